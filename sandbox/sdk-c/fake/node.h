// The state of the fake node: node.c delivers messages, and the other files serve the agent's imports.
#ifndef CAXTON_FAKE_NODE_H
#define CAXTON_FAKE_NODE_H

#include "memory.h"
#include "protocol.h"

// Defaults of a node.
#define KEY_BYTES_MAX 256
#define VALUE_BYTES_MAX (node.has_journal ? 8u << 20 : 64u << 10)
#define WRITE_BYTES_MAX (node.has_journal ? 16u << 20 : 1u << 20)
#define MESSAGE_BYTES_MAX (256 << 10)
#define SENT_MAX 100
#define SENT_BYTES_MAX (1 << 20)
#define LIST_MAX 1000
#define CALLS_MAX (node.has_journal ? 100000u : 10000u)
#define WAIT_MS_MAX (node.has_journal ? 900000u : 60000u)
#define AUTHORITY_CALLS_MAX 16
#define TIMERS_MAX 10000
#define TOPICS_MAX 64

typedef struct {
  const char *id, *peer;
  protocol_t protocol;
  state_t state;
  bool is_initiator; // The agent started the conversation.
} conversation_t;

typedef struct {
  caxton_outgoing_t *items;
  size_t len;
} messages_t;

// The state of the agent itself, or of one entity.
typedef struct {
  const char *id; // NULL for the agent.
  bool exists;
  table_t keys, timers, topics;
  conversation_t *conversations;
  size_t conversations_len;
} actor_t;

typedef struct {
  records_t actors;
  const char *selected_entity;
  table_t services, environment;
  table_t declared_topics;
  table_t responders;   // By receiver, as the test named it.
  table_t stored_calls; // By the id of a durable message whose reaction has not succeeded yet.
  table_t secrets, tools, models, promises;
  size_t cancelled_wait; // Of the next run; 0: none.
  records_t servers, fetched, called_tools, prompted;
  messages_t asked;
  messages_t sent; // By the last reaction, or by all reactions of `fake_advance`.
  char *log;
  size_t log_len;
  size_t received_bytes_max; // Content of the largest received message.
  uint64_t ids, now_ms, random;
  bool declared[PROTOCOL_CONTRACT_NET + 1];
  bool is_delegated, is_migrating, has_journal;
} node_t;

typedef struct {
  caxton_message_t message;
  actor_t *actor; // Its receiver.
  bool deletes_entity;
  caxton_outgoing_t sent[SENT_MAX];
  size_t sent_len, sent_bytes, write_bytes, calls;
  table_t writes; // The bytes of the last write of each key, as `len`: a node counts no earlier one.
  unsigned authority_calls;
  bool is_delegated, is_narrowed, acts_for_sender;
  size_t asked_len, durable_calls;
  const char *divergence; // How the calls differ from those of an earlier reaction to the same message.
  bool has_changed_timers;
  records_t streams, parts, tasks;
  caxton_prompt_t next_prompt; // Only its options.
  size_t waits;
  const char *stuck; // The error of a wait that would not have ended.
  const char *error;
} reaction_t;

extern node_t node;
extern reaction_t reaction; // The last one.

void write_log(const char *level, const char *text);
// The error of a reaction that has called the node too often; otherwise NULL.
const char *calls_error(void);
// Memory that its receiver frees, as the contract's texts.
agent_string_t owned(const char *text, size_t len);
// NULL is an empty text.
agent_string_t owned_text(const char *text);
void *owned_list(size_t len, size_t item_bytes);
caxton_agent_types_message_t owned_message(const caxton_message_t *message);
caxton_message_t keep_message(caxton_message_t message);
const char *new_id(void);
// The full address of a receiver that the agent names.
const char *full_address(const char *name);
// The state of an entity, which is empty if it does not exist, or with NULL that of the agent.
actor_t *actor_of(const char *id);
// An address without the id of an entity.
const char *without_entity(const char *address);
// Why a node refuses the id of an entity. NULL if the id is valid or NULL.
const char *entity_id_error(const char *id);
// Ends the test with a text.
_Noreturn void end_test(const char *text);
// `fake_deliver` that keeps the messages of earlier reactions in `node.sent`.
bool run_reaction(caxton_message_t message);
void messages_append(messages_t *messages, caxton_outgoing_t message);
// Ends the test if there are fewer.
const caxton_outgoing_t *messages_at(messages_t messages, size_t index, const char *verb);
void *records_at(records_t records, size_t index, const char *noun);

// The functions below return false and set the error if the node refuses the call.

bool host_fail(host_error_t *error, caxton_error_t kind, const char *text);
bool is_within(const char *limit, size_t value, size_t max, host_error_t *error);
// Counts a call, and refuses it above the limit. Imports that cannot return an error only count.
bool may_call(host_error_t *error);
// The same for a call that changes something else than keys.
bool may_have_effect(host_error_t *error);
bool host_fail_call(host_call_error_t *error, const char *kind, const char *reason);
// `may_have_effect` for a call of an HTTP server or a model.
bool may_call_outside(host_call_error_t *error);
// Checks that one more stream or request may be open.
bool may_open_request(host_call_error_t *error);
bool check_topic(const char *name, host_error_t *error);
bool check_content_type(const char *content_type, host_error_t *error);
// Copies a message or the request of a call, checks it and counts its bytes.
bool admit_message(const caxton_agent_types_outgoing_t *from, caxton_outgoing_t *admitted, host_error_t *error);

// Whether a text has 1 to `bytes_max` bytes without control characters.
bool is_label(const char *text, size_t bytes_max);
bool has_prefix(const char *text, const char *prefix);
bool is_part(caxton_performative_t performative, const char *reply_with);
// Drops the refusals and timeouts that end the stored calls: a node stores these only with a later durable call.
void drop_unanswered_calls(void);
// The error of a reaction whose calls diverged; otherwise NULL. A successful reaction drops its stored replies.
const char *settle_calls(bool is_ok);
// Cancels the open tasks at the end of a reaction.
void close_tasks(void);

// Records a message between the agent and `peer`. Returns NULL, or why it is illegal. A message that `is_apart` from
// the exchange being handled may have any performative, unless it names a protocol or a conversation is open.
const char *conversation_record(const char *id, const char *peer, protocol_t named, caxton_performative_t performative,
                                bool by_agent, bool is_apart);
// Ends a conversation, as the node's answer for a failed program does.
void conversation_end(const char *id, const char *peer);

#endif
