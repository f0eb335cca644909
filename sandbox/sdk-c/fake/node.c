#include "node.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../fake.h"

node_t node;
reaction_t reaction;

void fake_reset(void) {
  keep_nothing();
  node = (node_t){.now_ms = 1767225600000};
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

const char *const *fake_keys(void) {
  const char **keys = keep(NULL, (node.keys.len + 1) * sizeof *keys);
  for (size_t at = 0; at < node.keys.len; at++) keys[at] = node.keys.entries[at].name;
  return keys;
}

const char *fake_value(const char *key) {
  entry_t *entry = table_find(&node.keys, key);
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

size_t fake_sent_len(void) { return reaction.sent_len; }

const caxton_outgoing_t *fake_sent(size_t index) {
  if (index < reaction.sent_len) return &reaction.sent[index];
  fprintf(stderr, "the reaction sent %zu messages. Its error: %s. The log:\n%s", reaction.sent_len,
          reaction.error ? reaction.error : "none", fake_log());
  abort();
}

// `agent` is an agent of the same tenant.
static const char *address(const char *name) {
  bool is_full = strchr(name, '/') || strcmp(name, "node") == 0 || strncmp(name, "operator:", 9) == 0;
  int tenant_len = (int)strcspn(reaction.message.receiver, "/");
  return is_full ? name : keep_format("%.*s/%s", tenant_len, reaction.message.receiver, name);
}

// Removes the messages that violate a protocol.
static void enforce_protocols(void) {
  size_t kept = 0;
  for (size_t at = 0; at < reaction.sent_len; at++) {
    caxton_outgoing_t sent = reaction.sent[at];
    const caxton_message_t *handled = &reaction.message;
    const char *conversation = sent.conversation ? sent.conversation : handled->conversation;
    const char *peer = address(sent.receiver);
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
      reaction.sent[kept++] = sent;
  }
  reaction.sent_len = kept;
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
      .delivery = CAXTON_AT_MOST_ONCE,
  };
}

agent_string_t owned(const char *text, size_t len) {
  agent_string_t copy;
  agent_string_dup_n(&copy, text, len);
  return copy;
}

static agent_option_string_t owned_option(const char *text) {
  agent_option_string_t option = {0};
  option.is_some = text != NULL;
  if (text) option.val = owned(text, strlen(text));
  return option;
}

static caxton_message_t keep_message(caxton_message_t message) {
  message.id = keep_text(message.id);
  message.sender = keep_text(message.sender);
  message.receiver = keep_text(message.receiver);
  message.conversation = keep_text(message.conversation);
  message.protocol = keep_text(message.protocol);
  return message;
}

static bool react(const caxton_message_t *message) {
  exports_caxton_agent_handler_message_t given = {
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
  exports_caxton_agent_handler_list_outgoing_t returned;
  exports_caxton_agent_handler_agent_error_t error;
  if (exports_caxton_agent_handler_handle_message(&given, &returned, &error)) return true;
  reaction.error = keep_string(&error.val.failed);
  agent_string_free(&error.val.failed);
  return false;
}

bool fake_deliver(caxton_message_t message) {
  reaction = (reaction_t){.message = keep_message(message), .is_delegated = node.is_delegated};
  node.is_delegated = false;
  reaction.error = conversation_record(message.conversation, message.sender, protocol_of(message.protocol),
                                       message.performative, false, false);
  if (reaction.error) return false; // The node refuses it; the agent does not receive it.
  if (message.content_bytes > node.received_bytes_max) node.received_bytes_max = message.content_bytes;
  table_t before = table_copy(&node.keys);
  bool is_ok = react(&message);
  const char *too_many = calls_error();
  if (too_many) reaction.error = too_many; // A node ends the program, so it cannot clear this error.
  if (is_ok && !too_many) {
    enforce_protocols();
    return true;
  }
  conversation_end(reaction.message.conversation, reaction.message.sender);
  node.keys = before;
  reaction.sent_len = 0;
  return false;
}
