// A fake node to test an agent natively: compile handler.c with the SDK and this instead of a node.
//
// It keeps keys in memory, collects messages and rolls a failed reaction back, as a node does. It checks a node's
// default limits and, after `fake_declare`, interaction protocols, but no rights. There is one node; `fake_reset`
// replaces it by a new one. Texts that these functions return are valid until then.
#ifndef CAXTON_FAKE_H
#define CAXTON_FAKE_H

#include "caxton.h"

void fake_reset(void);

// A message as a node delivers it, from `acme/tester` to `acme/agent`. Other fields can be changed before the delivery.
caxton_message_t fake_message(const char *id, caxton_performative_t performative, const char *content);
// Runs one reaction. Returns false if it failed and was rolled back; that ends the conversation with the sender.
bool fake_deliver(caxton_message_t message);
// The error of the last reaction; NULL if it succeeded.
const char *fake_error(void);

// The messages of the last reaction. One that violates a protocol is refused: it is in the log and not here.
size_t fake_sent_len(void);
// One of them; ends the test if there are fewer.
const caxton_outgoing_t *fake_sent(size_t index);

// All keys in byte order. A NULL follows the last one.
const char *const *fake_keys(void);
// The value of a key; NULL if it does not exist.
const char *fake_value(const char *key);
// The agent's log, one line for each entry: `info: text`.
const char *fake_log(void);

// Adds an agent that offers a service.
void fake_offer(const char *service, const char *agent);
// Sets an environment variable of the agent.
void fake_set_env(const char *name, const char *value);
// Sets the clock, which otherwise stands still at 2026-01-01.
void fake_set_now(uint64_t ms);
// Enforces a protocol, as `caxton agent deploy --protocol` does.
void fake_declare(const char *protocol);
// Delivers the next message with authority that its sender delegated.
void fake_delegate(void);

#endif
