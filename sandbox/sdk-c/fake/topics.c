// The subscriptions and publications of the agent and its entities.
#include <string.h>

#include "../fake.h"
#include "node.h"

#define MALFORMED "topic: expected 1 to 64 of `a-z 0-9 . _ -`, the first a letter or digit"

static bool is_topic(const char *name) {
  size_t len = strlen(name);
  return len > 0 && len <= 64 && !strchr("._-", name[0]) &&
         strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") == len;
}

bool check_topic(const char *name, host_error_t *error) {
  return is_topic(name) || host_fail(error, CAXTON_INVALID, MALFORMED);
}

// The topics of the deployment belong only to the agent itself.
static bool is_declared(const char *topic) { return !reaction.actor->id && table_find(&node.declared_topics, topic); }

bool host_subscribe(const char *topic, host_error_t *error) {
  if (!may_have_effect(error) || !check_topic(topic, error)) return false;
  table_t *topics = &reaction.actor->topics;
  if (table_find(topics, topic) || is_declared(topic)) return true;
  if (!is_within("topics", topics->len + 1, TOPICS_MAX, error)) return false;
  table_put(topics, (entry_t){.name = keep_text(topic)});
  return true;
}

bool host_unsubscribe(const char *topic, host_error_t *error) {
  if (!may_have_effect(error) || !check_topic(topic, error)) return false;
  if (is_declared(topic))
    return host_fail(error, CAXTON_INVALID, keep_format("topic `%s` is a subscription of the deployment", topic));
  table_drop(&reaction.actor->topics, topic);
  return true;
}

void fake_declare_topic(const char *topic) {
  if (!is_topic(topic)) end_test(MALFORMED);
  table_put(&node.declared_topics, (entry_t){.name = keep_text(topic)});
}

const char *const *fake_subscriptions(void) {
  const table_t *topics = &actor_of(node.selected_entity)->topics;
  if (node.selected_entity) return table_names(topics);
  table_t all = table_copy(&node.declared_topics);
  for (size_t at = 0; at < topics->len; at++) table_put(&all, topics->entries[at]);
  return table_names(&all);
}

caxton_message_t fake_publication(const char *topic, const char *content) {
  if (!is_topic(topic)) end_test(MALFORMED);
  caxton_message_t message = fake_message(new_id(), CAXTON_INFORM, content);
  message.reply_with = keep_format("caxton:topic:%s", topic);
  return message;
}

static messages_t published(void) {
  messages_t found = {0};
  for (size_t at = 0; at < node.sent.len; at++)
    if (has_prefix(node.sent.items[at].receiver, "topic:")) messages_append(&found, node.sent.items[at]);
  return found;
}

size_t fake_published_len(void) { return published().len; }

const caxton_outgoing_t *fake_published(size_t index) { return messages_at(published(), index, "published"); }
