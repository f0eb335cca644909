// The state of the fake node: node.c delivers messages, imports.c serves the agent's calls.
#ifndef CAXTON_FAKE_NODE_H
#define CAXTON_FAKE_NODE_H

#include "memory.h"
#include "protocol.h"

// Defaults of a node.
#define KEY_BYTES_MAX 256
#define VALUE_BYTES_MAX (64 << 10)
#define WRITE_BYTES_MAX (1 << 20)
#define MESSAGE_BYTES_MAX (256 << 10)
#define SENT_MAX 100
#define SENT_BYTES_MAX (1 << 20)
#define LIST_MAX 1000
#define CALLS_MAX 10000
#define AUTHORITY_CALLS_MAX 16

typedef struct {
  const char *id, *peer;
  protocol_t protocol;
  state_t state;
  bool is_initiator; // The agent started the conversation.
} conversation_t;

typedef struct {
  table_t keys, services, environment;
  conversation_t *conversations;
  size_t conversations_len;
  char *log;
  size_t log_len;
  size_t received_bytes_max; // Content of the largest received message.
  uint64_t ids, now_ms, random;
  bool declared[PROTOCOL_CONTRACT_NET + 1];
  bool is_delegated;
} node_t;

typedef struct {
  caxton_message_t message;
  caxton_outgoing_t sent[SENT_MAX];
  size_t sent_len, sent_bytes, write_bytes, calls;
  table_t writes; // The bytes of the last write of each key, as `len`: a node counts no earlier one.
  unsigned authority_calls;
  bool is_delegated, is_narrowed, acts_for_sender;
  const char *error;
} reaction_t;

extern node_t node;
extern reaction_t reaction; // The last one.

void write_log(const char *level, const char *text);
// The error of a reaction that has called the node too often; otherwise NULL.
const char *calls_error(void);
// Memory that its receiver frees, as the contract's texts.
agent_string_t owned(const char *text, size_t len);

// Records a message between the agent and `peer`. Returns NULL, or why it is illegal. A message that `is_apart` from the
// exchange being handled may have any performative, unless it names a protocol or a conversation is open.
const char *conversation_record(const char *id, const char *peer, protocol_t named, caxton_performative_t performative,
                                bool by_agent, bool is_apart);
// Ends a conversation, as the node's answer for a failed program does.
void conversation_end(const char *id, const char *peer);

#endif
