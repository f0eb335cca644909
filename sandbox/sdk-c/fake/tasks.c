// The tasks of a reaction. A call is answered when it starts, and a wait moves the clock to the earliest event.
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "../fake.h"
#include "node.h"

// The contract's limits for open tasks, and for those among them that call servers, models or tools.
#define OPEN_MAX 256
#define EXTERNAL_MAX 16
#define NAME_BYTES_MAX 64

#define NEVER UINT64_MAX
#define RUN "a run: a durable message, on a node with a journal"

typedef struct {
  bool is_open, is_external, is_cancelled;
  const char *promise; // Its name, if it is one.
  uint64_t due_ms;
  host_event_t event; // The task owns it while it is open.
} task_t;

void fake_set_journal(bool has_journal) { node.has_journal = has_journal; }

void fake_on_promise(const char *name, const char *content, uint64_t after_ms) {
  entry_t promise = {.name = keep_text(name), .value = keep_text(content), .data = keep(&after_ms, sizeof after_ms)};
  table_put(&node.promises, promise);
}

void fake_cancel_at_wait(size_t number) {
  if (!node.has_journal || number == 0) end_test("expected a number from 1, on a node with a journal");
  node.cancelled_wait = number;
}

static bool is_durable(void) { return reaction.message.delivery == CAXTON_AT_LEAST_ONCE; }

static bool is_run(void) { return node.has_journal && is_durable(); }

static task_t *task_at(size_t id) { return records_at(reaction.tasks, id, "tasks"); }

static uint64_t time_after(uint64_t ms) { return ms < NEVER - node.now_ms ? node.now_ms + ms : NEVER; }

#define FREE_TEXTS(...)                                                                                                \
  for (agent_string_t **text = (agent_string_t *[]){__VA_ARGS__, NULL}; *text; text++) agent_string_free(*text)

static void free_event(host_event_t event) {
  switch (event.tag) {
  case HOST_EVENT_REPLY:
    FREE_TEXTS(&event.reply.id, &event.reply.sender, &event.reply.receiver, &event.reply.conversation_id,
               &event.reply.protocol.val, &event.reply.reply_with.val, &event.reply.in_reply_to.val,
               &event.reply.content_type);
    if (event.reply.content.len > 0) free(event.reply.content.ptr);
    break;
  case HOST_EVENT_RESPONSE:
    for (size_t at = 0; at < event.response.headers.len; at++)
      FREE_TEXTS(&event.response.headers.ptr[at].name, &event.response.headers.ptr[at].value);
    free(event.response.headers.ptr);
    if (event.response.body.len > 0) free(event.response.body.ptr);
    break;
  case HOST_EVENT_COMPLETION:
    for (size_t at = 0; at < event.completion.tool_calls.len; at++) {
      host_tool_call_t call = event.completion.tool_calls.ptr[at];
      FREE_TEXTS(&call.id, &call.name, &call.arguments);
    }
    free(event.completion.tool_calls.ptr);
    FREE_TEXTS(&event.completion.text, &event.completion.stop_reason);
    break;
  case HOST_EVENT_FAILED: FREE_TEXTS(&event.error.kind, &event.error.reason); break;
  case HOST_EVENT_END: break;
  default: agent_string_free(&event.content);
  }
}

static void close_task(task_t *task) {
  if (task->is_open) free_event(task->event);
  task->is_open = false;
}

void close_tasks(void) {
  for (size_t id = 0; id < reaction.tasks.len; id++) close_task(task_at(id));
  if (is_run()) node.cancelled_wait = 0;
}

static host_event_t call(host_work_t work) {
  host_event_t event, failed = {.tag = HOST_EVENT_FAILED};
  host_error_t error;
  switch (work.tag) {
  case HOST_WORK_ASK:
    event.tag = HOST_EVENT_REPLY;
    return host_ask(&work.ask, &event.reply, &failed.error) ? event : failed;
  case HOST_WORK_FETCH:
    event.tag = HOST_EVENT_RESPONSE;
    return host_fetch(&work.request, &event.response, &failed.error) ? event : failed;
  case HOST_WORK_COMPLETE:
    event.tag = HOST_EVENT_COMPLETION;
    return host_complete(&work.prompt, &event.completion, &failed.error) ? event : failed;
  case HOST_WORK_CALL_TOOL:
    event.tag = HOST_EVENT_TOOL_RESULT;
    if (caxton_agent_tools_call(&work.tool.name, &work.tool.arguments, &event.content, &error)) return event;
    failed.error = (host_call_error_t){owned_text(host_error_kind(error.tag)), error.val.failed};
    return failed;
  default: end_test("the fake node has no tasks that stream");
  }
}

static bool start_call(task_t *task, const host_work_t *work, host_call_error_t *error) {
  bool asks_durably = work->tag == HOST_WORK_ASK && (!work->ask.delivery.is_some || work->ask.delivery.val);
  if (asks_durably && is_durable() && !is_run())
    return host_fail_call(error, "invalid", "a task with a durable request needs " RUN);
  task->event = call(*work);
  task->due_ms = node.now_ms;
  return true;
}

static bool start_sleep(task_t *task, const host_work_t *work, host_call_error_t *error) {
  if (!may_call_outside(error)) return false;
  task->due_ms = work->sleep.due == HOST_AFTER_MS ? time_after(work->sleep.ms) : work->sleep.ms;
  task->event.tag = HOST_EVENT_END;
  return is_run() || task->due_ms <= time_after(WAIT_MS_MAX) ||
         host_fail_call(error, "invalid", "a sleep beyond the limit `wait` needs " RUN);
}

static bool start_promise(task_t *task, const host_work_t *work, host_call_error_t *error) {
  if (!may_call_outside(error)) return false;
  if (!is_run()) return host_fail_call(error, "invalid", "a promise needs " RUN);
  const char *name = task->promise = keep_string(&work->promise), *end = name;
  while (isalnum((unsigned char)*end) || *end == '_' || *end == '-') end++;
  if (*end || !is_label(name, NAME_BYTES_MAX))
    return host_fail_call(error, "invalid", "promise name: expected 1 to 64 of `A-Z a-z 0-9 _ -`");
  const entry_t *scripted = table_find(&node.promises, name);
  task->due_ms = scripted ? time_after(*(const uint64_t *)scripted->data) : NEVER;
  for (size_t id = 0; id < reaction.tasks.len; id++)
    if (task_at(id)->promise && strcmp(task_at(id)->promise, name) == 0) task->due_ms = task_at(id)->due_ms;
  task->event = (host_event_t){HOST_EVENT_RESOLVED, .content = owned_text(scripted ? scripted->value : NULL)};
  return true;
}

bool host_start_task(const host_work_t *work, uint32_t *id, host_call_error_t *error) {
  task_t task = {.is_open = true, .is_external = work->tag >= HOST_WORK_FETCH && work->tag <= HOST_WORK_CALL_TOOL};
  size_t open = 0, external = 0;
  for (size_t at = 0; at < reaction.tasks.len; at++) {
    open += task_at(at)->is_open;
    external += task_at(at)->is_open && task_at(at)->is_external;
  }
  if (open == OPEN_MAX) return host_fail_call(error, "quota", "256 tasks are open");
  if (task.is_external && external == EXTERNAL_MAX)
    return host_fail_call(error, "quota", "16 tasks call servers, models or tools");
  bool has_started = work->tag == HOST_WORK_SLEEP     ? start_sleep(&task, work, error)
                     : work->tag == HOST_WORK_PROMISE ? start_promise(&task, work, error)
                                                      : start_call(&task, work, error);
  if (!has_started) return false;
  *id = (uint32_t)reaction.tasks.len;
  records_append(&reaction.tasks, &task, sizeof task);
  return true;
}

static uint64_t end_of(uint32_t id) { return task_at(id)->is_cancelled ? 0 : task_at(id)->due_ms; }

bool host_wait_any(const uint32_t *ids, size_t len, host_task_event_t *next, host_call_error_t *error) {
  if (!may_call_outside(error)) return false;
  if (is_run() && ++reaction.waits == node.cancelled_wait)
    for (size_t id = 0; id < reaction.tasks.len; id++) task_at(id)->is_cancelled = true;
  uint32_t id = ids[0];
  for (size_t at = 1; at < len; at++)
    if (end_of(ids[at]) < end_of(id) || (end_of(ids[at]) == end_of(id) && ids[at] < id)) id = ids[at];
  task_t *task = task_at(id);
  if (end_of(id) == NEVER) {
    reaction.stuck = "stuck: the sleep never ends";
    if (task->promise)
      reaction.stuck =
          keep_format("stuck: promise `%s` is never resolved; `fake_on_promise` resolves it", task->promise);
    return host_fail_call(error, "failed", reaction.stuck);
  }
  if (end_of(id) > node.now_ms) node.now_ms = end_of(id);
  if (task->is_cancelled) {
    free_event(task->event);
    task->event.tag = HOST_EVENT_FAILED;
    host_fail_call(&task->event.error, "cancelled", "the run was cancelled");
  }
  *next = (host_task_event_t){id, task->event};
  task->is_open = false;
  return true;
}

void host_cancel_task(uint32_t id) {
  reaction.calls++;
  close_task(task_at(id));
}

bool host_promise_url(const char *name, agent_string_t *url, host_call_error_t *error) {
  if (!may_call_outside(error)) return false;
  *url = owned_text(keep_format("https://node.invalid/promises/%s-%s", reaction.message.id, name));
  return true;
}
