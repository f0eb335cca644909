// The imports of an agent, served from memory.
#include <stdlib.h>
#include <string.h>

#include "node.h"

void agent_string_set(agent_string_t *string, const char *text) {
  *string = (agent_string_t){(uint8_t *)(uintptr_t)text, strlen(text)};
}

void agent_string_dup_n(agent_string_t *copy, const char *text, size_t len) {
  *copy = (agent_string_t){len > 0 ? malloc(len) : NULL, len};
  if (len > 0) memcpy(copy->ptr, text, len);
}

void agent_string_free(agent_string_t *string) {
  if (string->len > 0) free(string->ptr);
}

bool host_fail(host_error_t *error, caxton_error_t kind, const char *text) {
  error->tag = (uint8_t)kind;
  error->val.failed = owned(text, strlen(text));
  return false;
}

static const char *exceeded(const char *limit, size_t value, size_t max) {
  return keep_format("limit `%s` exceeded: %zu, allowed are %zu", limit, value, max);
}

bool is_within(const char *limit, size_t value, size_t max, host_error_t *error) {
  return value <= max || host_fail(error, CAXTON_QUOTA, exceeded(limit, value, max));
}

const char *calls_error(void) {
  return reaction.calls > CALLS_MAX ? exceeded("host_calls", CALLS_MAX + 1, CALLS_MAX) : NULL;
}

bool may_call(host_error_t *error) {
  return ++reaction.calls <= CALLS_MAX || host_fail(error, CAXTON_QUOTA, calls_error());
}

static bool check_not_migrating(host_error_t *error) {
  return !node.is_migrating || host_fail(error, CAXTON_DENIED, "a migration may change only keys");
}

bool may_have_effect(host_error_t *error) { return may_call(error) && check_not_migrating(error); }

bool host_fail_call(host_call_error_t *error, const char *kind, const char *reason) {
  *error = (host_call_error_t){owned_text(kind), owned_text(reason)};
  return false;
}

bool may_call_outside(host_call_error_t *error) {
  host_error_t refusal;
  if (may_have_effect(&refusal)) return true;
  *error = (host_call_error_t){owned_text(host_error_kind(refusal.tag)), refusal.val.failed};
  return false;
}

bool has_prefix(const char *text, const char *prefix) { return text && strncmp(text, prefix, strlen(prefix)) == 0; }

void caxton_agent_log_write(caxton_agent_log_level_t level, agent_string_t *text) {
  static const char *const levels[] = {"debug", "info", "warn", "error"};
  reaction.calls++;
  write_log(levels[level], keep_string(text));
}

static bool is_name(const char *name, size_t len) {
  if (len < 3 || len > 64 || name[0] == '-' || name[len - 1] == '-') return false;
  return strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789-") >= len;
}

static bool is_receiver(const char *name) {
  if (strcmp(name, "node") == 0 || has_prefix(name, "topic:")) return true;
  if (strncmp(name, "operator:", 9) == 0) return is_name(name + 9, strlen(name + 9));
  const char *slash = strchr(name, '/');
  if (!slash) return is_name(name, strlen(name));
  return is_name(name, (size_t)(slash - name)) && is_name(slash + 1, strlen(slash + 1));
}

// Whether a program can know the conversation: it has the form of an id, or was seen in a message.
static bool is_conversation(const char *id) {
  if (strcmp(id, reaction.message.conversation) == 0) return true;
  return strncmp(id, "cnv_", 4) == 0 && strlen(id) == 30 && id[4] <= '7' &&
         strspn(id + 4, "0123456789abcdefghjkmnpqrstvwxyz") == 26;
}

bool is_label(const char *text, size_t bytes_max) {
  for (const char *at = text; *at; at++)
    if ((unsigned char)*at < 0x20 || *at == 0x7f) return false;
  return *text && strlen(text) <= bytes_max;
}

bool check_content_type(const char *content_type, host_error_t *error) {
  return (strchr(content_type, '/') && strlen(content_type) <= 127) ||
         host_fail(error, CAXTON_INVALID, "content-type: expected `type/subtype` of at most 127 bytes");
}

static bool is_protocol(const char *name) {
  return !name || strcmp(name, "none") == 0 || protocol_of(name) != PROTOCOL_NONE;
}

static const char *invalid_field(const caxton_outgoing_t *message) {
  const char *malformed = entity_id_error(caxton_entity(message->receiver));
  if (malformed) return malformed;
  if (!is_receiver(without_entity(message->receiver)))
    return "receiver: expected `agent`, `tenant/agent`, `tenant/agent/ID`, `operator:name`, `topic:name` or `node`";
  if (strcmp(message->receiver, "node") == 0 && is_part(message->performative, message->reply_with))
    return "a part cannot go to `node`: keep the sender and the reply token of the request, and address it to these";
  if (message->conversation && !is_conversation(message->conversation))
    return "conversation-id: an id is a prefix followed by 26 characters of Crockford's base 32";
  if (!is_protocol(message->protocol)) return "protocol: expected request, query, contract-net or none";
  if ((message->reply_with && !is_label(message->reply_with, 128)) ||
      (message->in_reply_to && !is_label(message->in_reply_to, 128)))
    return "reply-with, in-reply-to: expected 1 to 128 bytes without control characters";
  return NULL;
}

static size_t text_len(const char *text) { return text ? strlen(text) : 0; }

bool admit_message(const caxton_agent_types_outgoing_t *from, caxton_outgoing_t *admitted, host_error_t *error) {
  caxton_outgoing_t message = {
      .performative = (caxton_performative_t)from->performative,
      .receiver = keep_string(&from->receiver),
      .conversation = keep_option(&from->conversation_id),
      .protocol = keep_option(&from->protocol),
      .reply_with = keep_option(&from->reply_with),
      .in_reply_to = keep_option(&from->in_reply_to),
      .reply_within_ms = from->reply_by.is_some ? from->reply_by.val : 0,
      .content_type = keep_string(&from->content_type),
      .text = keep(from->content.ptr, from->content.len),
      .bytes_len = from->content.len,
      .delivery = !from->delivery.is_some ? CAXTON_AS_RECEIVED
                  : from->delivery.val    ? CAXTON_AT_LEAST_ONCE
                                          : CAXTON_AT_MOST_ONCE,
  };
  message.bytes = message.text;
  size_t bytes = message.bytes_len + text_len(message.receiver) + text_len(message.conversation) +
                 text_len(message.protocol) + text_len(message.reply_with) + text_len(message.in_reply_to) +
                 text_len(message.content_type);
  // A node delivers a message above its default limit only to an agent whose limits were raised.
  size_t raised = 2 * node.received_bytes_max;
  if (!is_within("message_bytes", bytes, raised > MESSAGE_BYTES_MAX ? raised : MESSAGE_BYTES_MAX, error) ||
      !is_within("outgoing_messages", reaction.sent_len + reaction.asked_len + 1, SENT_MAX, error) ||
      !is_within("outgoing_bytes", reaction.sent_bytes + bytes, raised > SENT_BYTES_MAX ? raised : SENT_BYTES_MAX,
                 error))
    return false;
  const char *invalid = invalid_field(&message);
  if (invalid) return host_fail(error, CAXTON_INVALID, invalid);
  if (!check_content_type(message.content_type, error)) return false;
  if (has_prefix(message.receiver, "topic:") && !check_topic(message.receiver + strlen("topic:"), error)) return false;
  if (strcmp(message.receiver, "node") != 0 && !check_not_migrating(error)) return false;
  reaction.sent_bytes += bytes;
  *admitted = message;
  return true;
}

static bool is_deletion(const caxton_outgoing_t *message) {
  return message->performative == CAXTON_REQUEST && strcmp(message->receiver, "node") == 0 &&
         strcmp(message->content_type, CAXTON_DELETE_ENTITY_CONTENT_TYPE) == 0;
}

bool caxton_agent_messaging_send(caxton_agent_messaging_outgoing_t *from, agent_string_t *id, host_error_t *error) {
  caxton_outgoing_t message;
  if (!may_call(error) || !admit_message(from, &message, error)) return false;
  if (is_deletion(&message)) {
    if (!check_not_migrating(error)) return false;
    if (!reaction.actor->id) return host_fail(error, CAXTON_INVALID, "only an entity can delete itself");
    reaction.deletes_entity = true;
  } else {
    reaction.sent[reaction.sent_len++] = message;
  }
  const char *name = new_id();
  *id = owned(name, strlen(name));
  return true;
}

void caxton_agent_messaging_find(agent_string_t *service, agent_list_string_t *agents) {
  reaction.calls++;
  const char *name = keep_string(service);
  *agents = (agent_list_string_t){calloc(node.services.len + 1, sizeof *agents->ptr), 0};
  for (size_t at = 0; at < node.services.len; at++) {
    const entry_t *offer = &node.services.entries[at];
    const char *agent = offer->name + strlen(offer->value) + 1;
    if (strcmp(offer->value, name) == 0) agents->ptr[agents->len++] = owned(agent, strlen(agent));
  }
  if (agents->len == 0) free(agents->ptr);
}

bool caxton_agent_kv_get(agent_string_t *key, agent_option_list_u8_t *value, host_error_t *error) {
  if (!may_call(error) || !is_within("kv_key_bytes", key->len, KEY_BYTES_MAX, error)) return false;
  entry_t *entry = table_find(&reaction.actor->keys, keep_string(key));
  value->is_some = entry != NULL;
  if (entry) {
    agent_string_t copy = owned(entry->value, entry->len);
    value->val = (agent_list_u8_t){copy.ptr, copy.len};
  }
  return true;
}

static bool may_write(const agent_string_t *key, size_t len, host_error_t *error) {
  if (!may_call(error)) return false;
  if (key->len == 0) return host_fail(error, CAXTON_INVALID, "a key must not be empty");
  entry_t write = {.name = keep_string(key), .len = key->len + len};
  const entry_t *replaced = table_find(&reaction.writes, write.name);
  size_t total = reaction.write_bytes - (replaced ? replaced->len : 0) + write.len;
  if (!is_within("kv_key_bytes", key->len, KEY_BYTES_MAX, error) ||
      !is_within("kv_value_bytes", len, VALUE_BYTES_MAX, error) ||
      !is_within("kv_write_bytes", total, WRITE_BYTES_MAX, error))
    return false;
  table_put(&reaction.writes, write);
  reaction.write_bytes = total;
  return true;
}

bool caxton_agent_kv_set(agent_string_t *key, agent_list_u8_t *value, host_error_t *error) {
  if (!may_write(key, value->len, error)) return false;
  table_put(&reaction.actor->keys,
            (entry_t){.name = keep_string(key), .value = keep(value->ptr, value->len), .len = value->len});
  return true;
}

bool caxton_agent_kv_delete(agent_string_t *key, host_error_t *error) {
  if (!may_write(key, 0, error)) return false;
  table_drop(&reaction.actor->keys, keep_string(key));
  return true;
}

bool caxton_agent_kv_list_keys(agent_string_t *prefix, agent_string_t *after, uint32_t limit, agent_list_string_t *keys,
                               host_error_t *error) {
  if (!may_call(error)) return false;
  const char *start = keep_string(prefix), *last = after ? keep_string(after) : "";
  *keys = (agent_list_string_t){calloc(reaction.actor->keys.len + 1, sizeof *keys->ptr), 0};
  for (size_t at = 0; at < reaction.actor->keys.len && keys->len < limit && keys->len < LIST_MAX; at++) {
    const char *name = reaction.actor->keys.entries[at].name;
    bool is_listed = strncmp(name, start, strlen(start)) == 0 && strcmp(name, last) > 0;
    if (is_listed) keys->ptr[keys->len++] = owned(name, strlen(name));
  }
  if (keys->len == 0) free(keys->ptr);
  return true;
}

uint64_t host_now_ms(void) {
  reaction.calls++;
  return node.now_ms;
}

// Not secure, but the same in each run of a test (SplitMix64).
void host_random(void *bytes, size_t len) {
  reaction.calls++;
  for (uint8_t *at = bytes; len > 0; at++, len--) {
    uint64_t mixed = node.random += 0x9e3779b97f4a7c15;
    mixed = (mixed ^ mixed >> 30) * 0xbf58476d1ce4e5b9;
    mixed = (mixed ^ mixed >> 27) * 0x94d049bb133111eb;
    *at = (uint8_t)(mixed >> 56);
  }
}

agent_list_string_t host_environment(void) {
  reaction.calls++;
  const table_t *variables = &node.environment;
  agent_list_string_t pairs = {calloc(2 * variables->len + 1, sizeof *pairs.ptr), 2 * variables->len};
  for (size_t at = 0; at < variables->len; at++) {
    pairs.ptr[2 * at] = owned(variables->entries[at].name, strlen(variables->entries[at].name));
    pairs.ptr[2 * at + 1] = owned(variables->entries[at].value, variables->entries[at].len);
  }
  if (pairs.len == 0) free(pairs.ptr);
  return pairs;
}

static bool may_change_authority(host_error_t *error) {
  if (!may_call(error)) return false;
  if (++reaction.authority_calls <= AUTHORITY_CALLS_MAX) return true;
  return host_fail(error, CAXTON_QUOTA, "a reaction may change its authority at most 16 times");
}

bool host_narrow(const caxton_narrowing_t *limits, host_error_t *error) {
  (void)limits;
  if (!may_change_authority(error)) return false;
  reaction.is_narrowed = true;
  return true;
}

bool host_delegate(const char *receiver, const caxton_narrowing_t *limits, host_error_t *error) {
  (void)receiver, (void)limits;
  return may_change_authority(error);
}

bool host_act_for_sender(host_error_t *error) {
  if (!may_change_authority(error)) return false;
  if (reaction.acts_for_sender) return true;
  const char *denied = reaction.is_narrowed     ? "authority was narrowed: call act-for-sender before narrow"
                       : !reaction.is_delegated ? "the sender of this message delegated no authority"
                                                : NULL;
  if (denied) return host_fail(error, CAXTON_DENIED, denied);
  reaction.acts_for_sender = true;
  return true;
}
