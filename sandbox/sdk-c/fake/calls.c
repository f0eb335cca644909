// The calls of the agent: replies that a test scripts, and the stored replies of durable messages. No time passes
// during a call, and protocols do not apply to it.
#include <string.h>

#include "../fake.h"
#include "node.h"

typedef struct {
  fake_response_t (*respond)(const caxton_message_t *request);
  uint64_t number; // The highest one applies if `agent` and `tenant/agent` both have a responder.
} responder_t;

// A request with its error, or with its reply if the error has no kind.
typedef struct {
  caxton_message_t request, reply;
  caxton_call_error_t error;
} call_t;

fake_response_t fake_reply(caxton_performative_t performative, const char *text) {
  return (fake_response_t){.reply = {.performative = performative, .text = keep_text(text)}};
}

fake_response_t fake_call_error(const char *kind, const char *reason) {
  return (fake_response_t){.error = {keep_text(kind), keep_text(reason)}};
}

void fake_on_ask(const char *receiver, fake_response_t (*respond)(const caxton_message_t *request)) {
  responder_t responder = {respond, ++node.ids};
  table_put(&node.responders, (entry_t){.name = keep_text(receiver), .data = keep(&responder, sizeof responder)});
}

size_t fake_asked_len(void) { return node.asked.len; }

const caxton_outgoing_t *fake_asked(size_t index) { return messages_at(node.asked, index, "asked with"); }

// A message of the reaction to `handled`, with the fields that a node fills in.
static caxton_message_t stamp(caxton_outgoing_t sent, const char *receiver, const caxton_message_t *handled) {
  return keep_message((caxton_message_t){
      .id = new_id(),
      .performative = sent.performative,
      .sender = handled->receiver,
      .receiver = receiver,
      .conversation = sent.conversation ? sent.conversation : handled->conversation,
      .protocol = protocol_of(sent.protocol) == PROTOCOL_NONE ? NULL : sent.protocol,
      .reply_with = sent.reply_with,
      .in_reply_to = sent.in_reply_to,
      .reply_by_ms = sent.reply_within_ms > 0 ? node.now_ms + sent.reply_within_ms : 0,
      .content_type = sent.content_type ? sent.content_type : "text/plain",
      .content = sent.bytes ? sent.bytes : sent.text,
      .content_bytes = sent.bytes  ? sent.bytes_len
                       : sent.text ? strlen(sent.text)
                                   : 0,
      .delivery = sent.delivery == CAXTON_AS_RECEIVED ? handled->delivery : sent.delivery,
  });
}

static call_t failed_call(const char *kind, const char *reason) { return (call_t){.error = {kind, reason}}; }

static const responder_t *responder_for(const char *receiver) {
  const responder_t *found = NULL;
  for (size_t at = 0; at < node.responders.len; at++) {
    const entry_t *entry = &node.responders.entries[at];
    const responder_t *responder = entry->data;
    const char *address = full_address(entry->name);
    bool covers = strcmp(address, receiver) == 0 || strcmp(address, without_entity(receiver)) == 0;
    if (covers && (!found || responder->number > found->number)) found = responder;
  }
  return found;
}

static call_t respond_to(const caxton_message_t *request) {
  const responder_t *responder = responder_for(request->receiver);
  if (!responder) return failed_call("unknown-receiver", keep_format("unknown agent `%s`", request->receiver));
  fake_response_t response = responder->respond(request);
  if (response.error.kind)
    return failed_call(keep_text(response.error.kind), keep_text(response.error.reason ? response.error.reason : ""));
  if (response.reply.performative == CAXTON_AGREE)
    return failed_call("no-reply", keep_format("`%s` did not reply", request->receiver));
  response.reply.in_reply_to = request->reply_with;
  call_t call = {.reply = stamp(response.reply, request->sender, request)};
  if (call.reply.content_bytes > node.received_bytes_max) node.received_bytes_max = call.reply.content_bytes;
  return call;
}

static bool is_repetition(const caxton_message_t *request, const caxton_message_t *stored) {
  return strcmp(request->receiver, stored->receiver) == 0 && request->performative == stored->performative &&
         strcmp(request->conversation, stored->conversation) == 0 &&
         strcmp(request->content_type, stored->content_type) == 0 && request->content_bytes == stored->content_bytes &&
         memcmp(request->content, stored->content, stored->content_bytes) == 0;
}

// The stored calls of the message being handled: `len` of them in `data`.
static entry_t stored_calls(void) {
  const entry_t *stored = table_find(&node.stored_calls, reaction.message.id);
  return stored ? *stored : (entry_t){.name = reaction.message.id};
}

static bool is_unanswered(const call_t *call) {
  static const char *const kinds[] = {"denied",    "not-accepted", "unknown-receiver", "stopped", "busy",
                                      "too-large", "quota",        "invalid",          "cycle",   "too-deep",
                                      "no-reply",  "unreachable",  "reply-refused"};
  for (size_t at = 0; call->error.kind && at < sizeof kinds / sizeof *kinds; at++)
    if (strcmp(call->error.kind, kinds[at]) == 0) return true;
  return false;
}

void drop_unanswered_calls(void) {
  entry_t *stored = table_find(&node.stored_calls, reaction.message.id);
  while (stored && stored->len > 0 && is_unanswered((const call_t *)stored->data + stored->len - 1)) stored->len--;
}

// Sends a request, unless it has a stored result.
static call_t send_or_replay(caxton_outgoing_t sent, caxton_message_t request) {
  bool is_durable = reaction.message.delivery == CAXTON_AT_LEAST_ONCE && request.delivery == CAXTON_AT_LEAST_ONCE;
  entry_t stored = stored_calls();
  if (is_durable && reaction.durable_calls < stored.len) {
    const call_t *call = (const call_t *)stored.data + reaction.durable_calls++;
    if (is_repetition(&request, &call->request)) return *call;
    reaction.divergence = keep_format("call %zu differs from the stored call", reaction.durable_calls);
    return failed_call("diverged", reaction.divergence);
  }
  messages_append(&node.asked, sent);
  call_t call = respond_to(&request);
  call.request = request;
  if (is_durable) {
    stored.data = keep_appended((void *)stored.data, stored.len++, &call, sizeof call);
    table_put(&node.stored_calls, stored);
    reaction.durable_calls++;
  }
  return call;
}

static call_t serve(const caxton_agent_types_outgoing_t *from) {
  static const char *const kinds[] = {"denied", "unknown-receiver", "quota", "invalid", "failed"};
  caxton_outgoing_t sent;
  host_error_t error;
  if (reaction.divergence) return failed_call("diverged", reaction.divergence);
  if (!may_have_effect(&error) || !admit_message(from, &sent, &error)) {
    call_t refused = failed_call(kinds[error.tag], keep_string(&error.val.failed));
    agent_string_free(&error.val.failed);
    return refused;
  }
  reaction.asked_len++;
  if (strcmp(sent.receiver, "node") == 0 || strchr(without_entity(sent.receiver), ':'))
    return failed_call("invalid", keep_format("`%s` is not an agent", sent.receiver));
  caxton_message_t request = stamp(sent, full_address(sent.receiver), &reaction.message);
  request.reply_with = request.id;
  if (strcmp(request.receiver, request.sender) == 0)
    return failed_call("cycle", keep_format("%s → %s", request.sender, request.receiver));
  return send_or_replay(sent, request);
}

bool host_ask(const caxton_agent_types_outgoing_t *request, caxton_agent_types_message_t *reply,
              host_call_error_t *error) {
  call_t call = serve(request);
  const char *kind = call.error.kind, *reason = call.error.reason;
  if (kind)
    *error = (host_call_error_t){owned(kind, strlen(kind)), owned(reason, strlen(reason))};
  else
    *reply = owned_message(&call.reply);
  return kind == NULL;
}

const char *settle_calls(bool is_ok) {
  if (reaction.divergence) return keep_format("diverged: %s", reaction.divergence);
  if (!is_ok || reaction.message.delivery != CAXTON_AT_LEAST_ONCE) return NULL;
  size_t stored = stored_calls().len;
  if (reaction.durable_calls < stored)
    return keep_format("diverged: the reaction made %zu of its %zu stored calls", reaction.durable_calls, stored);
  table_drop(&node.stored_calls, reaction.message.id);
  return NULL;
}
