#include "node.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../fake.h"

node_t node;
reaction_t reaction;

void fake_reset(void) {
  keep_nothing();
  node = (node_t){.now_ms = 1767225600000, .has_journal = true};
  reaction = (reaction_t){0};
}

__attribute__((constructor)) static void start(void) { fake_reset(); }

void fake_offer(const char *service, const char *agent) {
  table_put(&node.services,
            (entry_t){.name = keep_format("%s %s", service, agent), .value = keep_text(service), .len = 0});
}

void fake_set_env(const char *name, const char *value) {
  table_put(&node.environment, (entry_t){.name = keep_text(name), .value = keep_text(value), .len = strlen(value)});
}

void fake_set_now(uint64_t ms) { node.now_ms = ms; }

void fake_declare(const char *protocol) {
  protocol_t declared = protocol_of(protocol);
  if (declared == PROTOCOL_NONE) {
    fprintf(stderr, "unknown protocol `%s`; expected request, query or contract-net\n", protocol);
    abort();
  }
  node.declared[declared] = true;
}

void fake_delegate(void) { node.is_delegated = true; }

void fake_set_value(const char *key, const char *value) {
  actor_t *actor = actor_of(node.selected_entity);
  actor->exists = true;
  table_put(&actor->keys, (entry_t){.name = keep_text(key), .value = keep_text(value), .len = strlen(value)});
}

const char *const *fake_keys(void) { return table_names(&actor_of(node.selected_entity)->keys); }

const char *fake_value(const char *key) {
  entry_t *entry = table_find(&actor_of(node.selected_entity)->keys, key);
  return entry ? entry->value : NULL;
}

void write_log(const char *level, const char *text) {
  size_t len = strlen(level) + strlen(text) + 3;
  char *log = keep_with_room(node.log, node.log_len, len + 1);
  snprintf(log + node.log_len, len + 1, "%s: %s\n", level, text);
  node.log = log;
  node.log_len += len;
}

const char *fake_log(void) { return node.log ? node.log : ""; }

const char *fake_error(void) { return reaction.error; }

void end_test(const char *text) {
  fprintf(stderr, "%s. The last error: %s. The log:\n%s", text, reaction.error ? reaction.error : "none", fake_log());
  abort();
}

void messages_append(messages_t *messages, caxton_outgoing_t message) {
  messages->items = keep_appended(messages->items, messages->len++, &message, sizeof message);
}

const caxton_outgoing_t *messages_at(messages_t messages, size_t index, const char *verb) {
  if (index >= messages.len) end_test(keep_format("the agent %s %zu messages", verb, messages.len));
  return &messages.items[index];
}

void *records_at(records_t records, size_t index, const char *noun) {
  if (index >= records.len) end_test(keep_format("the agent made %zu %s", records.len, noun));
  return records.items[index];
}

size_t fake_sent_len(void) { return node.sent.len; }

const caxton_outgoing_t *fake_sent(size_t index) { return messages_at(node.sent, index, "sent"); }

const char *new_id(void) { return keep_format("msg_%026llu", (unsigned long long)++node.ids); }

bool is_part(caxton_performative_t performative, const char *reply_with) {
  return performative == CAXTON_AGREE && reply_with && strcmp(reply_with, "caxton:part") == 0;
}

const char *full_address(const char *name) {
  bool is_full = strchr(name, '/') || strcmp(name, "node") == 0 || strncmp(name, "operator:", 9) == 0;
  int tenant_len = (int)strcspn(reaction.message.receiver, "/");
  return is_full ? name : keep_format("%.*s/%s", tenant_len, reaction.message.receiver, name);
}

// Sends the messages of the reaction, except those that violate a protocol.
static void send_legal_messages(void) {
  for (size_t at = 0; at < reaction.sent_len; at++) {
    caxton_outgoing_t sent = reaction.sent[at];
    if (has_prefix(sent.receiver, "topic:") || is_part(sent.performative, sent.reply_with)) {
      messages_append(&node.sent, sent);
      continue;
    }
    const caxton_message_t *handled = &reaction.message;
    const char *conversation = sent.conversation ? sent.conversation : handled->conversation;
    const char *peer = full_address(sent.receiver);
    bool is_same = strcmp(conversation, handled->conversation) == 0;
    // A protocol is inherited only in an answer.
    bool inherits = !sent.protocol && is_same && strcmp(peer, handled->sender) == 0;
    protocol_t protocol = protocol_of(inherits ? handled->protocol : sent.protocol);
    bool is_apart = !is_same || (sent.protocol && strcmp(sent.protocol, "none") == 0);
    const char *illegal = conversation_record(conversation, peer, protocol, sent.performative, true, is_apart);
    if (illegal)
      write_log("node", keep_format("%s to %s was refused: illegal-act: %s", performative_names[sent.performative],
                                    peer, illegal));
    else
      messages_append(&node.sent, sent);
  }
}

caxton_message_t fake_message(const char *id, caxton_performative_t performative, const char *content) {
  return (caxton_message_t){
      .id = id,
      .performative = performative,
      .sender = "acme/tester",
      .receiver = "acme/agent",
      .conversation = "cnv_00000000000000000000000001",
      .content_type = "text/plain",
      .content = content,
      .content_bytes = strlen(content),
      .delivery = performative == CAXTON_QUERY ? CAXTON_AT_MOST_ONCE : CAXTON_AT_LEAST_ONCE,
  };
}

agent_string_t owned(const char *text, size_t len) {
  agent_string_t copy;
  agent_string_dup_n(&copy, text, len);
  return copy;
}

agent_string_t owned_text(const char *text) { return owned(text, text ? strlen(text) : 0); }

void *owned_list(size_t len, size_t item_bytes) { return len > 0 ? calloc(len, item_bytes) : NULL; }

static agent_option_string_t owned_option(const char *text) {
  agent_option_string_t option = {0};
  option.is_some = text != NULL;
  if (text) option.val = owned(text, strlen(text));
  return option;
}

caxton_message_t keep_message(caxton_message_t message) {
  message.id = keep_text(message.id);
  message.sender = keep_text(message.sender);
  message.receiver = keep_text(message.receiver);
  message.conversation = keep_text(message.conversation);
  message.protocol = keep_text(message.protocol);
  message.reply_with = keep_text(message.reply_with);
  message.in_reply_to = keep_text(message.in_reply_to);
  message.content_type = keep_text(message.content_type);
  message.content = keep(message.content, message.content_bytes);
  return message;
}

caxton_agent_types_message_t owned_message(const caxton_message_t *message) {
  caxton_agent_types_message_t given = {
      .id = owned(message->id, strlen(message->id)),
      .performative = (uint8_t)message->performative,
      .sender = owned(message->sender, strlen(message->sender)),
      .receiver = owned(message->receiver, strlen(message->receiver)),
      .conversation_id = owned(message->conversation, strlen(message->conversation)),
      .protocol = owned_option(message->protocol),
      .reply_with = owned_option(message->reply_with),
      .in_reply_to = owned_option(message->in_reply_to),
      .reply_by = {message->reply_by_ms > 0, message->reply_by_ms},
      .content_type = owned(message->content_type, strlen(message->content_type)),
      .delivery = message->delivery == CAXTON_AT_LEAST_ONCE,
  };
  agent_string_t content = owned(message->content, message->content_bytes);
  given.content = (agent_list_u8_t){content.ptr, content.len};
  return given;
}

static bool react(const caxton_message_t *message) {
  caxton_agent_types_message_t given = owned_message(message);
  exports_caxton_agent_handler_list_outgoing_t returned;
  exports_caxton_agent_handler_agent_error_t error;
  if (exports_caxton_agent_handler_handle_message(&given, &returned, &error)) return true;
  reaction.error = keep_string(&error.val.failed);
  agent_string_free(&error.val.failed);
  return false;
}

bool run_reaction(caxton_message_t message) {
  reaction = (reaction_t){.message = keep_message(message), .is_delegated = node.is_delegated};
  node.is_delegated = false;
  reaction.error = entity_id_error(caxton_entity(message.receiver));
  if (reaction.error) return false;
  actor_t *actor = reaction.actor = actor_of(caxton_entity(message.receiver));
  if (!has_prefix(message.reply_with, "caxton:topic:") && !is_part(message.performative, message.reply_with))
    reaction.error = conversation_record(message.conversation, message.sender, protocol_of(message.protocol),
                                         message.performative, false, false);
  if (reaction.error) return false; // The node refuses it; the agent does not receive it.
  if (message.content_bytes > node.received_bytes_max) node.received_bytes_max = message.content_bytes;
  drop_unanswered_calls();
  // Timers are copied at their first change, because there may be many.
  table_t keys = table_copy(&actor->keys), topics = table_copy(&actor->topics), timers = actor->timers;
  bool is_ok = react(&message);
  close_tasks();
  // On a node the program does not continue after these errors, so it cannot clear them.
  const char *fatal = reaction.stuck ? reaction.stuck : calls_error();
  if (!fatal) fatal = settle_calls(is_ok);
  if (fatal) reaction.error = fatal;
  if (is_ok && !fatal) {
    actor->exists = true;
    send_legal_messages();
    if (reaction.deletes_entity) *actor = (actor_t){.id = actor->id};
    return true;
  }
  conversation_end(reaction.message.conversation, reaction.message.sender);
  actor->keys = keys;
  actor->topics = topics;
  actor->timers = timers;
  return false;
}

bool fake_deliver(caxton_message_t message) {
  node.sent = (messages_t){0};
  return run_reaction(message);
}

bool fake_redeliver(void) {
  if (!reaction.error || reaction.message.delivery != CAXTON_AT_LEAST_ONCE)
    end_test("only a durable message whose reaction failed is repeated");
  return fake_deliver(reaction.message);
}
