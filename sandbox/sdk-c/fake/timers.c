// The timers of the agent, which `fake_advance` delivers, and the messages of schedules.
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "../fake.h"
#include "node.h"

#define NAME_BYTES_MAX 100
#define DUE_MS_MAX 253402207200000

typedef struct {
  uint64_t due_ms;
  caxton_message_t message;
} pending_t;

static caxton_message_t from_node(const char *label, const char *name, const char *content) {
  caxton_message_t message = fake_message(new_id(), CAXTON_INFORM, content);
  message.sender = "node";
  message.reply_with = keep_format("caxton:%s:%s", label, name);
  message.delivery = CAXTON_AT_LEAST_ONCE;
  return message;
}

// The timers for a change. The first one of a reaction copies them, so that the original remains for a rollback.
static table_t *changed_timers(void) {
  if (!reaction.has_changed_timers) reaction.actor->timers = table_copy(&reaction.actor->timers);
  reaction.has_changed_timers = true;
  return &reaction.actor->timers;
}

bool host_set_timer(const char *name, host_due_t due, uint64_t ms, const char *content_type, const void *content,
                    size_t len, host_error_t *error) {
  if (!may_have_effect(error)) return false;
  if (!is_label(name, NAME_BYTES_MAX))
    return host_fail(error, CAXTON_INVALID, "timer name: expected 1 to 100 bytes without control characters");
  uint64_t due_ms = due == HOST_AFTER_MS ? node.now_ms + ms : ms;
  if (ms > DUE_MS_MAX || due_ms > DUE_MS_MAX)
    return host_fail(error, CAXTON_INVALID, "a timer must be due before 30 December 9999, 22:00 UTC");
  size_t total = reaction.write_bytes + strlen(name) + strlen(content_type) + len;
  if (!check_content_type(content_type, error) || !is_within("kv_value_bytes", len, VALUE_BYTES_MAX, error) ||
      !is_within("kv_write_bytes", total, WRITE_BYTES_MAX, error) ||
      !is_within("timers", reaction.actor->timers.len + !table_find(&reaction.actor->timers, name), TIMERS_MAX, error))
    return false;
  pending_t timer = {due_ms, from_node("timer", name, "")};
  timer.message.receiver = reaction.message.receiver;
  timer.message.conversation = reaction.message.conversation;
  timer.message.content_type = keep_text(content_type);
  timer.message.content = keep(content, len);
  timer.message.content_bytes = len;
  table_put(changed_timers(), (entry_t){.name = keep_text(name), .data = keep(&timer, sizeof timer)});
  reaction.write_bytes = total;
  return true;
}

bool host_cancel_timer(const char *name, bool *existed, host_error_t *error) {
  if (!may_have_effect(error)) return false;
  *existed = table_find(&reaction.actor->timers, name) != NULL;
  if (*existed) table_drop(changed_timers(), name);
  return true;
}

static const pending_t *pending_of(const entry_t *entry) { return entry->data; }

bool host_list_timers(const char *prefix, const char *after, uint32_t limit, host_timers_t *timers,
                      host_error_t *error) {
  if (!may_call(error)) return false;
  *timers = (host_timers_t){calloc(LIST_MAX, sizeof *timers->ptr), 0};
  for (size_t at = 0; at < reaction.actor->timers.len && timers->len < limit && timers->len < LIST_MAX; at++) {
    const entry_t *entry = &reaction.actor->timers.entries[at];
    if (has_prefix(entry->name, prefix) && (!after || strcmp(entry->name, after) > 0))
      timers->ptr[timers->len++] = (host_timer_t){owned(entry->name, strlen(entry->name)), pending_of(entry)->due_ms};
  }
  if (timers->len == 0) free(timers->ptr);
  return true;
}

const caxton_timer_t *fake_timers(void) {
  const table_t *set = &actor_of(node.selected_entity)->timers;
  caxton_timer_t *timers = keep(NULL, (set->len + 1) * sizeof *timers);
  for (size_t at = 0; at < set->len; at++)
    timers[at] = (caxton_timer_t){set->entries[at].name, pending_of(&set->entries[at])->due_ms};
  return timers;
}

// Removes the earliest timer, if it is due by this time; of several, the first by name, which is the table's order.
static const pending_t *take_first(uint64_t end_ms) {
  const entry_t *first = NULL;
  for (size_t index = 0; index < node.actors.len; index++) {
    const actor_t *actor = node.actors.items[index];
    for (size_t at = 0; at < actor->timers.len; at++) {
      const entry_t *entry = &actor->timers.entries[at];
      if (!first || pending_of(entry)->due_ms < pending_of(first)->due_ms) first = entry;
    }
  }
  if (!first || pending_of(first)->due_ms > end_ms) return NULL;
  const pending_t *timer = pending_of(first);
  table_drop(&actor_of(caxton_entity(timer->message.receiver))->timers, first->name);
  return timer;
}

bool fake_advance(uint64_t ms) {
  uint64_t end_ms = ms > UINT64_MAX - node.now_ms ? UINT64_MAX : node.now_ms + ms;
  size_t simultaneous = 0;
  node.sent = (messages_t){0};
  for (const pending_t *timer; (timer = take_first(end_ms));) {
    if (timer->due_ms > node.now_ms) {
      node.now_ms = timer->due_ms;
      simultaneous = 0;
    }
    if (++simultaneous > 10 * TIMERS_MAX) end_test("timers without a delay set each other without end");
    if (!run_reaction(timer->message)) return false;
  }
  if (end_ms > node.now_ms) node.now_ms = end_ms;
  return true;
}

caxton_message_t fake_schedule(const char *name) {
  char text[sizeof "2026-01-01T00:00:00Z"];
  time_t seconds = (time_t)(node.now_ms / 1000);
  if (node.now_ms > DUE_MS_MAX) end_test("the clock is after 30 December 9999, 22:00 UTC");
  strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", gmtime(&seconds));
  caxton_message_t message = from_node("schedule", name, keep_text(text));
  message.conversation = keep_format("cnv_1%025llu", (unsigned long long)node.ids);
  return message;
}
