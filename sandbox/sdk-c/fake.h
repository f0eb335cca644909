// A fake node to test an agent natively: compile handler.c with the SDK and this instead of a node.
//
// It keeps keys in memory, collects messages and rolls a failed reaction back, as a node does. It checks a node's
// default limits and, after `fake_declare`, interaction protocols, but no rights to send. There is one node;
// `fake_reset` replaces it by a new one. Texts that these functions return are valid until then.
#ifndef CAXTON_FAKE_H
#define CAXTON_FAKE_H

#include "caxton.h"
#include "fake/external.h" // HTTP servers, secrets, tools and models.

void fake_reset(void);

// A message as a node delivers it, from `acme/tester` to `acme/agent`. It is durable, unless it is a query.
// Its fields can be changed before the delivery.
caxton_message_t fake_message(const char *id, caxton_performative_t performative, const char *content);
// Runs one reaction. Returns false if it failed and was rolled back; that ends the conversation with the sender.
bool fake_deliver(caxton_message_t message);
// The error of the last reaction; NULL if it succeeded.
const char *fake_error(void);

// Repeats the last reaction, as a node does for a durable message after a crash, a trap or the replay of a dead letter.
// Durable calls get their stored replies; other or fewer calls fail the reaction with `diverged`. Ends the test unless
// that reaction failed and its message is CAXTON_AT_LEAST_ONCE.
bool fake_redeliver(void);

// The messages of the last reaction. One that violates a protocol is refused: it is in the log and not here.
size_t fake_sent_len(void);
// One of them; ends the test if there are fewer.
const caxton_outgoing_t *fake_sent(size_t index);
// Those of the messages whose receiver is `topic:NAME`.
size_t fake_published_len(void);
const caxton_outgoing_t *fake_published(size_t index);

// All keys in byte order. A NULL follows the last one.
const char *const *fake_keys(void);
// The value of a key; NULL if it does not exist.
const char *fake_value(const char *key);
// The agent's log, one line for each entry: `info: text`.
const char *fake_log(void);

// The ids of the existing entities, sorted. A NULL follows the last one. A message with the receiver `acme/agent/ID`
// creates one. Unlike on a node, entities share the program's static variables.
const char *const *fake_entities(void);
// Selects the entity of `fake_keys`, `fake_value`, `fake_set_value`, `fake_timers` and `fake_subscriptions`.
// NULL is the agent itself.
void fake_select_entity(const char *id);

// Adds an agent that offers a service.
void fake_offer(const char *service, const char *agent);
// Sets an environment variable of the agent.
void fake_set_env(const char *name, const char *value);
// Sets the clock, which starts at 2026-01-01. Only `fake_advance` and waits for tasks move it.
void fake_set_now(uint64_t ms);
// Enforces a protocol, as `caxton agent deploy --protocol` does.
void fake_declare(const char *protocol);
// Delivers the next message with authority that its sender delegated.
void fake_delegate(void);

// The result of a call: an error if it has a kind, or else the performative and the content of the reply.
typedef struct {
  caxton_outgoing_t reply;
  caxton_call_error_t error;
} fake_response_t;

fake_response_t fake_reply(caxton_performative_t performative, const char *text);
fake_response_t fake_call_error(const char *kind, const char *reason);
// Scripts the replies of a receiver, in place of earlier ones. A call of any other agent fails with `unknown-receiver`.
// An `agree` is no reply, so the call fails with `no-reply`. An agent covers its entities; the latest match applies.
void fake_on_ask(const char *receiver, fake_response_t (*responder)(const caxton_message_t *request));
// The requests of all reactions, failed ones included. A request with a stored reply is not sent again.
size_t fake_asked_len(void);
const caxton_outgoing_t *fake_asked(size_t index);

// The default is true, as on a node. Without a journal no message is a run, and the fake has lower limits.
void fake_set_journal(bool has_journal);
// Resolves the promise with this name in each run, this long after its start. A wait only for other promises fails the
// reaction with `stuck`, even if the program takes the error.
void fake_on_promise(const char *name, const char *content, uint64_t after_ms);
// Cancels the next run at this wait for a task, counted from 1. `caxton_all` waits once for each task, and blocking
// calls do not count.
void fake_cancel_at_wait(size_t number);

// The timers that are set, sorted by name. One whose name is NULL follows the last one.
const caxton_timer_t *fake_timers(void);
// Moves the clock and delivers each timer at its time, also those that these reactions set. Then `fake_sent` has the
// messages of all of them. Returns false at the first failed reaction: the clock stops at its timer.
bool fake_advance(uint64_t ms);
// The message of a schedule of the deployment, for the time of the clock.
caxton_message_t fake_schedule(const char *name);

// A subscriber's copy of a publication of `acme/tester`.
caxton_message_t fake_publication(const char *topic, const char *content);
// Subscribes the agent as `topics` in caxton.toml does. The agent cannot unsubscribe.
void fake_declare_topic(const char *topic);
// The agent's topics with those of the deployment, or the selected entity's, sorted. A NULL follows the last one.
const char *const *fake_subscriptions(void);

// Writes a key outside any reaction, as an earlier version of the agent left it.
void fake_set_value(const char *key, const char *value);
// Runs all steps of `caxton_migrate` for keys of the format `from`; none if the agent declares that format. Returns
// false, with `fake_error`, if a step failed or the agent declares a lower format. The keys are then unchanged.
bool fake_migrate(uint32_t from);

#endif
