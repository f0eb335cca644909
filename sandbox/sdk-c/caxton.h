// A Caxton agent in a few lines of C: define `caxton_handle`.
//
// One call of `caxton_handle` is one reaction: its messages and writes take effect together when it returns, and not
// at all if it traps, exceeds a limit or fails. Store durable state with `caxton_kv_set`, because memory may be
// discarded between two messages.
//
// Memory: every pointer that these functions return, and the message itself, is valid until `caxton_handle` returns.
// The SDK frees all of them; the program frees only what it allocated with `malloc`. All texts end with a zero byte.
//
// Errors: a function that fails returns NULL or false, and then the whole reaction fails with its error: no check is
// needed. A program that can go on without the result calls `caxton_take_error`, which clears the error.
#ifndef CAXTON_H
#define CAXTON_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "external.h" // HTTP, secrets, tools and models.

#define CAXTON_HEALTH_CONTENT_TYPE "application/vnd.caxton.health+json"
#define CAXTON_MIGRATE_CONTENT_TYPE "application/vnd.caxton.migrate+json"
#define CAXTON_DELETE_ENTITY_CONTENT_TYPE "application/vnd.caxton.delete-entity"

// Speech acts after FIPA SC00037J, in the order of the contract.
typedef enum {
  CAXTON_REQUEST,
  CAXTON_QUERY,
  CAXTON_INFORM,
  CAXTON_PROPOSE,
  CAXTON_ACCEPT_PROPOSAL,
  CAXTON_REJECT_PROPOSAL,
  CAXTON_CFP,
  CAXTON_AGREE,
  CAXTON_REFUSE,
  CAXTON_FAILURE,
  CAXTON_NOT_UNDERSTOOD,
  CAXTON_SUBSCRIBE,
  CAXTON_CANCEL,
} caxton_performative_t;

typedef enum { CAXTON_DEBUG, CAXTON_INFO, CAXTON_WARN, CAXTON_ERROR } caxton_level_t;

typedef enum { CAXTON_DENIED, CAXTON_NOT_FOUND, CAXTON_QUOTA, CAXTON_INVALID, CAXTON_FAILED } caxton_error_t;

// At least once: durable once accepted, and its effect is applied once.
typedef enum { CAXTON_AS_RECEIVED, CAXTON_AT_MOST_ONCE, CAXTON_AT_LEAST_ONCE } caxton_delivery_t;

// A received message. Optional texts are NULL if absent.
typedef struct {
  const char *id;
  caxton_performative_t performative;
  const char *sender; // `tenant/agent[/ID]`, `operator:name`, or `node` for an answer of the node itself.
  const char *receiver;
  const char *conversation;
  const char *protocol;
  const char *reply_with;
  const char *in_reply_to;
  uint64_t reply_by_ms; // Since the Unix epoch; 0: no deadline.
  const char *content_type;
  const char *content; // Followed by a zero byte; binary content may contain others.
  size_t content_bytes;
  caxton_delivery_t delivery;
  const char *timer;    // The name of the timer that this message delivers.
  const char *schedule; // The name of the deployment's schedule; the content is the scheduled time in RFC 3339.
  const char *topic;    // The topic on which the sender published this message.
} caxton_message_t;

// A message to send. Omitted fields are zero and have the default in the comment.
typedef struct {
  caxton_performative_t performative; // A request.
  const char *receiver;               // Required: `agent`, `tenant/agent[/ID]`, a sender, or `topic:NAME`.
  const char *conversation;           // The conversation of the message being handled.
  const char *protocol;               // Inherited in the same conversation with the same agent; "none" for no protocol.
  const char *reply_with;             // None. An answer repeats it in `in_reply_to`.
  const char *in_reply_to;            // None. For an answer to an earlier message: its reply_with, or its id.
  uint64_t reply_within_ms;           // No deadline. At most a year.
  const char *content_type;           // text/plain
  const char *text;                   // Empty.
  const void *bytes;                  // Binary content, in place of `text`.
  size_t bytes_len;
  caxton_delivery_t delivery; // As the message being handled was delivered.
} caxton_outgoing_t;

// The program: handles one message.
void caxton_handle(const caxton_message_t *message);

// Optional: the format of the program's keys, 1 by default. If a new version declares a higher format than the stored
// one, the node calls `caxton_migrate` before that version handles a message.
uint32_t caxton_state_format(void);
// Optional: runs one step of the conversion of the keys from the format `from`. `cursor` is NULL in the first step.
// Returns NULL when it is done, or the cursor of the next step: UTF-8 of 1 to 1,024 bytes, which must outlive the call,
// as texts of the SDK do. Each step has the limits of one reaction, works on a copy of the keys, and may change only
// keys. An error fails the deployment and changes nothing.
const char *caxton_migrate(uint32_t from, const char *cursor);

// Answers the sender in the same conversation and protocol, as text/plain. For an answer without a protocol, call
// `caxton_send` with `.protocol = "none"` and `.in_reply_to`.
void caxton_reply(const caxton_message_t *message, caxton_performative_t performative, const char *text);
// The same for other content.
void caxton_reply_bytes(const caxton_message_t *message, caxton_performative_t performative, const char *content_type,
                        const void *bytes, size_t bytes_len);
// Sends one part of the reply. Parts leave in order with their reaction, and an ordinary reply ends them. A part to an
// operator or a waiting caller is outside any protocol; to any other agent it is an ordinary `agree`. A part to `node`,
// the sender of timers, is CAXTON_INVALID.
void caxton_part(const caxton_message_t *message, const char *text);
void caxton_part_bytes(const caxton_message_t *message, const char *content_type, const void *bytes, size_t bytes_len);
// Answers `not-understood` with the reason. Sends nothing if the message is itself an error or comes from the node, so
// that two agents do not answer each other without end.
void caxton_not_understood(const caxton_message_t *message, const char *reason);

// Sends a message when the reaction ends: caxton_send((caxton_outgoing_t){.receiver = "printer", .text = "a page"}).
// Returns its id.
const char *caxton_send(caxton_outgoing_t message);
// Sends an `inform` to all subscribers of a topic in the same tenant, and returns its id. No subscriber is no error.
// For other content or another delivery, call `caxton_send` with the receiver `topic:NAME`.
const char *caxton_publish(const char *topic, const char *text);
// Running agents of the same tenant that offer a service, sorted. A NULL follows the last one.
const char *const *caxton_find(const char *service);
// The id of a conversation that belongs to another one. The same arguments always give the same id, as in all SDKs.
const char *caxton_sub_conversation(const char *conversation, const char *part);

// The id in the address of an entity: `alice` for `acme/chat/alice`. NULL for any other address. A program's own id is
// that of `message->receiver`. Entities of different agents and tenants can have the same id.
const char *caxton_entity(const char *address);
// The address `tenant/agent/ID`. `agent` is a name in the tenant of the message's receiver, `tenant/agent`, or the
// address of another entity of that agent. The node checks the id when a message is sent.
const char *caxton_entity_address(const caxton_message_t *message, const char *agent, const char *id);
// Deletes this entity with its keys, timers and conversations when the reaction succeeds. The reaction's messages are
// sent, and a later message creates the entity again. CAXTON_INVALID if the program does not run as an entity.
bool caxton_delete_entity(void);

// The agent's own durable keys. Reads see the writes of the same reaction. NULL: the key does not exist.
const char *caxton_kv_get(const char *key);
// The same for binary values; `len` receives the length.
const void *caxton_kv_get_bytes(const char *key, size_t *len);
bool caxton_kv_set(const char *key, const char *value);
bool caxton_kv_set_bytes(const char *key, const void *value, size_t len);
bool caxton_kv_delete(const char *key);
// All keys with a prefix, in byte order. A NULL follows the last one.
const char *const *caxton_kv_keys(const char *prefix);
// Up to `limit` of them (1,000 at most) after the key `start_after`, which may be NULL: one step of a migration.
const char *const *caxton_kv_page(const char *prefix, const char *start_after, uint32_t limit);

// Writes a line of the agent's log.
void caxton_log(caxton_level_t level, const char *format, ...) __attribute__((format(printf, 2, 3)));
// A formatted text.
const char *caxton_format(const char *format, ...) __attribute__((format(printf, 1, 2)));
// Zeroed memory.
void *caxton_alloc(size_t len);

// Fails the reaction: it is rolled back, and the sender receives `failure`, or `not-understood` for CAXTON_INVALID.
void caxton_fail(caxton_error_t error, const char *text);
// The text of the error since the last call, which is cleared; NULL if no function failed.
const char *caxton_take_error(void);

// The functions below import interfaces beside the contract's basic ones. A program imports only what it calls.

// An environment variable of the deployment; NULL if it is not set.
const char *caxton_env(const char *name);
// Milliseconds since the Unix epoch.
uint64_t caxton_now(void);
// Secure random numbers.
uint64_t caxton_random(void);
void caxton_random_bytes(void *bytes, size_t len);

// Why a call has no reply. external.h has the kinds of its own functions.
typedef struct {
  // A stable word. After `no-reply`, `unreachable` and `reply-refused` the request may have been handled, or may still
  // be. After all others it has no effect: `cycle`, `too-deep`, `denied`, `not-accepted`, `unknown-receiver`,
  // `stopped`, `busy`, `too-large`, `quota`, `invalid`, or a fault of the receiver, such as `agent-error` or `trap`.
  const char *kind;
  const char *reason;
} caxton_call_error_t;

// Sends a `request` to an agent and waits for its reply, which may be its `refuse` or `failure`. NULL: there is no
// reply, and the reaction fails with `KIND: REASON` unless the program takes the error.
//
// The request leaves at once and stands if the reaction fails. So nothing is sent while an earlier error is pending. If
// a durable message is handled again, its durable requests are not sent again and get the stored replies. They must
// then be the same, so they may contain the time or random numbers only with a journal. They may depend on keys,
// but other messages can change those before the replay of a dead letter.
const caxton_message_t *caxton_ask(const char *receiver, const char *text);
// The same with other content, another performative or delivery, or a timeout (`reply_within_ms`).
const caxton_message_t *caxton_ask_with(caxton_outgoing_t request);
// `caxton_take_error` for a failed call. If the pending error is that of another function, it stays, and the result has
// the kind `failed` and its text. NULL if no function failed.
const caxton_call_error_t *caxton_take_call_error(void);

typedef struct {
  const char *name;
  uint64_t due_ms; // Since the Unix epoch.
} caxton_timer_t;

// Sets a durable timer, in place of one with the same name (1 to 100 bytes without control characters). It is due this
// long after the end of the reaction, and arrives as an `inform` from `node` in the conversation being handled.
bool caxton_after(uint64_t delay_ms, const char *name, const char *text);
// The same for a time in milliseconds since the Unix epoch.
bool caxton_at(uint64_t time_ms, const char *name, const char *text);
// The same for other content.
bool caxton_after_bytes(uint64_t delay_ms, const char *name, const char *content_type, const void *bytes, size_t len);
bool caxton_at_bytes(uint64_t time_ms, const char *name, const char *content_type, const void *bytes, size_t len);
// Cancels a timer, even if it is due. Returns whether it existed.
bool caxton_cancel_timer(const char *name);
// All timers whose names have a prefix, in byte order. One whose name is NULL follows the last one.
const caxton_timer_t *caxton_timers(const char *prefix);

// Subscribes to a topic of the tenant, durably; 64 at most. A second subscription changes nothing.
bool caxton_subscribe(const char *topic);
// Ends a subscription, if it exists. Fails for a topic of the deployment.
bool caxton_unsubscribe(const char *topic);

// Limits of an authority. Omitted fields leave their limit unchanged.
typedef struct {
  const char *const *rights; // As in a deployment: `send acme/printer`. A NULL follows the last one.
  uint64_t expires_in_ms;
  uint32_t performatives; // A bit for each: 1 << CAXTON_REQUEST.
  uint64_t content_bytes_max;
  bool conversation_only; // Only in the conversation being handled.
} caxton_narrowing_t;

// Narrows the authority of later messages until the reaction ends.
bool caxton_narrow(caxton_narrowing_t limits);
// Delegates a part of this agent's authority with later messages to `receiver`.
bool caxton_delegate(const char *receiver, caxton_narrowing_t limits);
// Later messages carry the authority that the sender of the message being handled delegated.
bool caxton_act_for_sender(void);

#include "tasks.h" // Calls in parallel, sleeps and promises.

#endif
