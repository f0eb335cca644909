// Runs a migration with the messages that a node sends during the trial of a new version.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../fake.h"
#include "node.h"

#define STEPS_MAX 100000 // Ends the test of a migration whose cursor never reaches the end.

static bool deliver_from_node(const char *entity, const char *content_type, const char *content) {
  caxton_message_t message = fake_message(new_id(), CAXTON_REQUEST, content);
  message.sender = "node";
  if (entity) message.receiver = keep_format("%s/%s", message.receiver, entity);
  message.content_type = content_type;
  return fake_deliver(message);
}

static bool run_steps(const char *entity, unsigned long from) {
  // From the health answer, because `caxton_state_format` may call the SDK, which needs a reaction.
  if (!deliver_from_node(NULL, CAXTON_HEALTH_CONTENT_TYPE, "")) return false;
  const char *field = strstr(fake_sent(0)->text, "\"state_format\":");
  unsigned long to = field ? strtoul(strchr(field, ':') + 1, NULL, 10) : 1;
  if (to < from) reaction.error = keep_format("the program declares state format %lu, but the keys have %lu", to, from);
  if (to <= from) return to == from;
  char content[1100]; // The formats, and a cursor of 1,024 bytes.
  size_t len = (size_t)snprintf(content, sizeof content, "{\"from\":%lu,\"to\":%lu}", from, to);
  for (size_t step = 0; step < STEPS_MAX; step++) {
    if (!deliver_from_node(entity, CAXTON_MIGRATE_CONTENT_TYPE, content)) return false;
    const caxton_outgoing_t *reply = fake_sent(fake_sent_len() - 1);
    if (reply->performative == CAXTON_INFORM) return true;
    snprintf(content + len, sizeof content - len, "\n%s", reply->text);
  }
  reaction.error = keep_format("the migration did not end within %d steps", STEPS_MAX);
  return false;
}

bool fake_migrate(uint32_t from) {
  actor_of(NULL)->exists = true;
  table_t *before = keep(NULL, node.actors.len * sizeof *before);
  node.is_migrating = true;
  bool is_done = true;
  for (size_t at = 0; at < node.actors.len; at++) {
    const actor_t *actor = node.actors.items[at];
    before[at] = table_copy(&actor->keys);
    if (is_done && actor->exists) is_done = run_steps(actor->id, from);
  }
  node.is_migrating = false;
  node.sent = (messages_t){0};
  for (size_t at = 0; !is_done && at < node.actors.len; at++) ((actor_t *)node.actors.items[at])->keys = before[at];
  return is_done;
}
