// The subscriptions and publications of the agent.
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

bool host_subscribe(const char *topic, host_error_t *error) {
  if (!may_have_effect(error) || !check_topic(topic, error)) return false;
  if (reaction.actor->id)
    return host_fail(error, CAXTON_INVALID, "an entity cannot subscribe to topics: subscribe its agent");
  if (table_find(&node.topics, topic) || table_find(&node.declared_topics, topic)) return true;
  if (!is_within("topics", node.topics.len + 1, TOPICS_MAX, error)) return false;
  table_put(&node.topics, (entry_t){.name = keep_text(topic)});
  return true;
}

bool host_unsubscribe(const char *topic, host_error_t *error) {
  if (!may_have_effect(error) || !check_topic(topic, error)) return false;
  if (reaction.actor->id) return true; // An entity has no subscriptions.
  if (table_find(&node.declared_topics, topic))
    return host_fail(error, CAXTON_INVALID, keep_format("topic `%s` is a subscription of the deployment", topic));
  table_drop(&node.topics, topic);
  return true;
}

void fake_declare_topic(const char *topic) {
  if (!is_topic(topic)) end_test(MALFORMED);
  table_put(&node.declared_topics, (entry_t){.name = keep_text(topic)});
}

const char *const *fake_subscriptions(void) {
  table_t all = table_copy(&node.declared_topics);
  for (size_t at = 0; at < node.topics.len; at++) table_put(&all, node.topics.entries[at]);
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
