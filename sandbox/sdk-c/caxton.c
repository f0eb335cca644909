// The functions of caxton.h over the generated bindings: converts texts and lists, and keeps a reaction's memory and
// error.
#include "caxton.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "internal.h"

#define PAGE_MAX 1000 // The most keys or timers that one call of the contract returns.
#define CURSOR_BYTES_MAX 1024

// Memory of the running reaction.
typedef struct block {
  struct block *next;
  max_align_t bytes[];
} block_t;

static block_t *blocks;
static bool has_failed;
static caxton_error_t error_kind;
static const char *error_text;
static const caxton_call_error_t *call_error; // The pending error, if it is that of a call.

void *caxton_alloc(size_t len) {
  block_t *block = len > SIZE_MAX - sizeof *block ? NULL : calloc(1, sizeof *block + len);
  if (block == NULL) __builtin_trap(); // Out of memory: the trap rolls the reaction back.
  block->next = blocks;
  blocks = block;
  return block->bytes;
}

static void free_all(void) {
  while (blocks) {
    block_t *next = blocks->next;
    free(blocks);
    blocks = next;
  }
}

static const char *take_option(agent_option_string_t text) { return text.is_some ? take_text(text.val) : NULL; }

static const char **take_list(agent_list_string_t list) {
  const char **texts = caxton_alloc((list.len + 1) * sizeof *texts);
  for (size_t at = 0; at < list.len; at++) texts[at] = take_text(list.ptr[at]);
  if (list.len > 0) free(list.ptr);
  return texts;
}

// A text for people, who can read it even if some bytes are wrong: those become `?`.
static agent_string_t readable(const char *text) {
  char *copy = copy_of(text, strlen(text));
  for (uint8_t *at = (uint8_t *)copy; *at;) {
    size_t len = char_len(at);
    if (len == 0) *at = '?';
    at += len == 0 ? 1 : len;
  }
  agent_string_t result = {(uint8_t *)copy, strlen(copy)};
  return result;
}

void caxton_fail(caxton_error_t error, const char *text) {
  if (has_failed) return; // The first error is the cause of the others.
  has_failed = true;
  error_kind = error;
  error_text = copy_of(text, strlen(text));
}

const char *caxton_take_error(void) {
  const char *text = has_failed ? error_text : NULL;
  has_failed = false;
  call_error = NULL;
  return text;
}

// Converts a message for the node. Returns false if it cannot be passed.
bool caxton_internal_set_outgoing(caxton_agent_types_outgoing_t *out, caxton_outgoing_t message) {
  const char *type = message.content_type ? message.content_type : "text/plain";
  if (!is_text("receiver", message.receiver) || !is_text("content_type", type) ||
      !set_option(&out->conversation_id, "conversation", message.conversation) ||
      !set_option(&out->protocol, "protocol", message.protocol) ||
      !set_option(&out->reply_with, "reply_with", message.reply_with) ||
      !set_option(&out->in_reply_to, "in_reply_to", message.in_reply_to))
    return false;
  out->performative = (uint8_t)message.performative;
  out->receiver = text_of(message.receiver);
  out->content_type = text_of(type);
  out->reply_by.is_some = message.reply_within_ms > 0;
  out->reply_by.val = message.reply_within_ms; // The node reads a value up to a year as a duration.
  out->delivery.is_some = message.delivery != CAXTON_AS_RECEIVED;
  if (out->delivery.is_some) out->delivery.val = message.delivery == CAXTON_AT_LEAST_ONCE;
  const void *content = message.bytes ? message.bytes : message.text;
  out->content.ptr = (uint8_t *)(uintptr_t)content;
  out->content.len = message.bytes ? message.bytes_len : message.text ? strlen(message.text) : 0;
  return true;
}

const char *caxton_send(caxton_outgoing_t message) {
  caxton_agent_types_outgoing_t out = {0};
  if (!caxton_internal_set_outgoing(&out, message)) return NULL;
  agent_string_t id;
  caxton_agent_messaging_agent_error_t error;
  if (caxton_agent_messaging_send(&out, &id, &error)) return take_text(id);
  fail_with(error);
  return NULL;
}

const char *caxton_publish(const char *topic, const char *text) {
  if (!is_text("topic", topic)) return NULL;
  const char *receiver = caxton_format("topic:%s", topic);
  return caxton_send((caxton_outgoing_t){.performative = CAXTON_INFORM, .receiver = receiver, .text = text});
}

const char *caxton_entity(const char *address) {
  const char *slash = address ? strchr(address, '/') : NULL;
  if (slash) slash = strchr(slash + 1, '/');
  return slash ? slash + 1 : NULL;
}

const char *caxton_entity_address(const caxton_message_t *message, const char *agent, const char *id) {
  if (!is_text("agent", agent) || !is_text("id", id)) return NULL;
  const char *other_id = caxton_entity(agent);
  if (other_id) return caxton_format("%.*s%s", (int)(other_id - agent), agent, id);
  if (strchr(agent, '/')) return caxton_format("%s/%s", agent, id);
  return caxton_format("%.*s/%s/%s", (int)strcspn(message->receiver, "/"), message->receiver, agent, id);
}

bool caxton_delete_entity(void) {
  caxton_outgoing_t request = {.receiver = "node", .content_type = CAXTON_DELETE_ENTITY_CONTENT_TYPE};
  return caxton_send(request) != NULL;
}

static caxton_outgoing_t reply_to(const caxton_message_t *message, caxton_performative_t performative) {
  return (caxton_outgoing_t){
      .performative = performative,
      .receiver = message->sender,
      .protocol = message->protocol,
      .in_reply_to = message->reply_with ? message->reply_with : message->id,
  };
}

void caxton_reply(const caxton_message_t *message, caxton_performative_t performative, const char *text) {
  caxton_outgoing_t reply = reply_to(message, performative);
  reply.text = text;
  caxton_send(reply);
}

void caxton_reply_bytes(const caxton_message_t *message, caxton_performative_t performative, const char *content_type,
                        const void *bytes, size_t bytes_len) {
  caxton_outgoing_t reply = reply_to(message, performative);
  reply.content_type = content_type;
  reply.bytes = bytes;
  reply.bytes_len = bytes_len;
  caxton_send(reply);
}

void caxton_part(const caxton_message_t *message, const char *text) {
  caxton_part_bytes(message, NULL, text, text_len(text));
}

void caxton_part_bytes(const caxton_message_t *message, const char *content_type, const void *bytes, size_t bytes_len) {
  caxton_outgoing_t part = reply_to(message, CAXTON_AGREE);
  part.reply_with = "caxton:part";
  part.content_type = content_type;
  part.bytes = bytes;
  part.bytes_len = bytes_len;
  caxton_send(part);
}

void caxton_not_understood(const caxton_message_t *message, const char *reason) {
  bool is_error = message->performative == CAXTON_NOT_UNDERSTOOD || message->performative == CAXTON_FAILURE;
  if (!is_error && strcmp(message->sender, "node") != 0) caxton_reply(message, CAXTON_NOT_UNDERSTOOD, reason);
}

const char *const *caxton_find(const char *service) {
  agent_list_string_t agents = {0};
  if (is_text("service", service)) {
    agent_string_t name = text_of(service);
    caxton_agent_messaging_find(&name, &agents);
  }
  return take_list(agents);
}

const char *caxton_sub_conversation(const char *conversation, const char *part) {
  // A 128-bit FNV-1a hash of both texts with a zero byte between them.
  unsigned __int128 hash = (unsigned __int128)0x6c62272e07bb0142 << 64 | 0x62b821756295c58d;
  const unsigned __int128 prime = (unsigned __int128)0x0000000001000000 << 64 | 0x13b;
  const char *texts[] = {conversation, part};
  for (size_t text = 0; text < 2; text++) {
    size_t len = strlen(texts[text]) + (text == 0); // With the zero byte behind the first one.
    for (size_t at = 0; at < len; at++) hash = (hash ^ (uint8_t)texts[text][at]) * prime;
  }
  // An id is its prefix and 128 bits as 26 digits of Crockford's base 32.
  char *id = copy_of("cnv_00000000000000000000000000", 30);
  for (size_t digit = 29; digit >= 4; digit--, hash >>= 5) id[digit] = "0123456789abcdefghjkmnpqrstvwxyz"[hash & 31];
  return id;
}

const void *caxton_kv_get_bytes(const char *key, size_t *len) {
  *len = 0;
  if (!is_text("key", key)) return NULL;
  agent_string_t name = text_of(key);
  agent_option_list_u8_t value;
  caxton_agent_kv_agent_error_t error;
  if (!caxton_agent_kv_get(&name, &value, &error)) {
    fail_with(error);
    return NULL;
  }
  if (!value.is_some) return NULL;
  *len = value.val.len;
  return take_bytes(value.val.ptr, value.val.len);
}

const char *caxton_kv_get(const char *key) {
  size_t len;
  return caxton_kv_get_bytes(key, &len);
}

bool caxton_kv_set_bytes(const char *key, const void *value, size_t len) {
  if (!is_text("key", key)) return false;
  agent_string_t name = text_of(key);
  agent_list_u8_t bytes = {(uint8_t *)(uintptr_t)value, len};
  caxton_agent_kv_agent_error_t error;
  if (caxton_agent_kv_set(&name, &bytes, &error)) return true;
  fail_with(error);
  return false;
}

bool caxton_kv_set(const char *key, const char *value) {
  if (value != NULL) return caxton_kv_set_bytes(key, value, strlen(value));
  // WebAssembly can read address 0, so this would store other memory of the program.
  caxton_fail(CAXTON_INVALID, "value: must not be NULL; caxton_kv_delete removes a key");
  return false;
}

bool caxton_kv_delete(const char *key) {
  if (!is_text("key", key)) return false;
  agent_string_t name = text_of(key);
  caxton_agent_kv_agent_error_t error;
  if (caxton_agent_kv_delete(&name, &error)) return true;
  fail_with(error);
  return false;
}

static agent_list_string_t list_keys(const char *prefix, const char *start_after, uint32_t limit) {
  agent_list_string_t page = {0};
  agent_option_string_t after = {0};
  if (!is_text("prefix", prefix) || !set_option(&after, "start_after", start_after)) return page;
  agent_string_t start = text_of(prefix);
  caxton_agent_kv_agent_error_t error;
  if (!caxton_agent_kv_list_keys(&start, after.is_some ? &after.val : NULL, limit, &page, &error)) fail_with(error);
  return page;
}

const char *const *caxton_kv_page(const char *prefix, const char *start_after, uint32_t limit) {
  return take_list(list_keys(prefix, start_after, limit));
}

const char *const *caxton_kv_keys(const char *prefix) {
  const char **keys = caxton_alloc(sizeof *keys);
  for (size_t len = 0;;) {
    agent_list_string_t page = list_keys(prefix, len > 0 ? keys[len - 1] : NULL, PAGE_MAX);
    size_t more = page.len;
    const char **all = caxton_alloc((len + more + 1) * sizeof *all);
    memcpy(all, keys, len * sizeof *all);
    memcpy(all + len, take_list(page), more * sizeof *all);
    keys = all;
    len += more;
    if (more < PAGE_MAX) return keys;
  }
}

static const char *format_with(const char *format, va_list values) {
  va_list again;
  va_copy(again, values);
  int len = vsnprintf(NULL, 0, format, values);
  if (len < 0) __builtin_trap();
  char *text = caxton_alloc((size_t)len + 1);
  vsnprintf(text, (size_t)len + 1, format, again);
  va_end(again);
  return text;
}

const char *caxton_format(const char *format, ...) {
  va_list values;
  va_start(values, format);
  const char *text = format_with(format, values);
  va_end(values);
  return text;
}

void caxton_log(caxton_level_t level, const char *format, ...) {
  va_list values;
  va_start(values, format);
  agent_string_t line = readable(format_with(format, values));
  va_end(values);
  caxton_agent_log_write((uint8_t)level, &line);
}

const char *caxton_env(const char *name) {
  const char **pairs = take_list(host_environment());
  for (; pairs[0]; pairs += 2)
    if (strcmp(pairs[0], name) == 0) return pairs[1];
  return NULL;
}

uint64_t caxton_now(void) { return host_now_ms(); }

void caxton_random_bytes(void *bytes, size_t len) { host_random(bytes, len); }

uint64_t caxton_random(void) {
  uint64_t number;
  host_random(&number, sizeof number);
  return number;
}

static bool check(bool is_ok, host_error_t error) {
  if (!is_ok) fail_with(error);
  return is_ok;
}

static bool are_texts(const caxton_narrowing_t *limits) {
  for (const char *const *right = limits->rights; right && *right; right++)
    if (!is_text("rights", *right)) return false;
  return true;
}

bool caxton_narrow(caxton_narrowing_t limits) {
  host_error_t error = {0};
  if (!are_texts(&limits)) return false;
  bool is_ok = host_narrow(&limits, &error);
  return check(is_ok, error);
}

bool caxton_delegate(const char *receiver, caxton_narrowing_t limits) {
  host_error_t error = {0};
  if (!is_text("receiver", receiver) || !are_texts(&limits)) return false;
  bool is_ok = host_delegate(receiver, &limits, &error);
  return check(is_ok, error);
}

bool caxton_act_for_sender(void) {
  host_error_t error = {0};
  bool is_ok = host_act_for_sender(&error);
  return check(is_ok, error);
}

static bool set_timer(host_due_t due, uint64_t ms, const char *name, const char *content_type, const void *bytes,
                      size_t len) {
  const char *type = content_type ? content_type : "text/plain";
  host_error_t error = {0};
  if (!is_text("name", name) || !is_text("content_type", type)) return false;
  bool is_ok = host_set_timer(name, due, ms, type, bytes, bytes ? len : 0, &error);
  return check(is_ok, error);
}

bool caxton_after(uint64_t delay_ms, const char *name, const char *text) {
  return set_timer(HOST_AFTER_MS, delay_ms, name, NULL, text, text_len(text));
}

bool caxton_at(uint64_t time_ms, const char *name, const char *text) {
  return set_timer(HOST_AT_MS, time_ms, name, NULL, text, text_len(text));
}

bool caxton_after_bytes(uint64_t delay_ms, const char *name, const char *content_type, const void *bytes, size_t len) {
  return set_timer(HOST_AFTER_MS, delay_ms, name, content_type, bytes, len);
}

bool caxton_at_bytes(uint64_t time_ms, const char *name, const char *content_type, const void *bytes, size_t len) {
  return set_timer(HOST_AT_MS, time_ms, name, content_type, bytes, len);
}

bool caxton_cancel_timer(const char *name) {
  host_error_t error = {0};
  bool existed = false;
  if (!is_text("name", name)) return false;
  bool is_ok = host_cancel_timer(name, &existed, &error);
  return check(is_ok, error) && existed;
}

const caxton_timer_t *caxton_timers(const char *prefix) {
  caxton_timer_t *timers = caxton_alloc(sizeof *timers);
  if (!is_text("prefix", prefix)) return timers;
  for (size_t len = 0;;) {
    host_timers_t page = {0};
    host_error_t error = {0};
    bool is_ok = host_list_timers(prefix, len > 0 ? timers[len - 1].name : NULL, PAGE_MAX, &page, &error);
    if (!check(is_ok, error)) return timers;
    timers = memcpy(caxton_alloc((len + page.len + 1) * sizeof *timers), timers, len * sizeof *timers);
    for (size_t at = 0; at < page.len; at++)
      timers[len++] = (caxton_timer_t){take_text(page.ptr[at].name), page.ptr[at].due_ms};
    if (page.len > 0) free(page.ptr);
    if (page.len < PAGE_MAX) return timers;
  }
}

bool caxton_subscribe(const char *topic) {
  host_error_t error = {0};
  if (!is_text("topic", topic)) return false;
  bool is_ok = host_subscribe(topic, &error);
  return check(is_ok, error);
}

bool caxton_unsubscribe(const char *topic) {
  host_error_t error = {0};
  if (!is_text("topic", topic)) return false;
  bool is_ok = host_unsubscribe(topic, &error);
  return check(is_ok, error);
}

// The rest of a text after a prefix; NULL if it does not start with it.
static const char *after_prefix(const char *text, const char *prefix) {
  return text && strncmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix) : NULL;
}

caxton_message_t caxton_internal_take_message(caxton_agent_types_message_t *from) {
  caxton_message_t message = {
      .id = take_text(from->id),
      .performative = (caxton_performative_t)from->performative,
      .sender = take_text(from->sender),
      .receiver = take_text(from->receiver),
      .conversation = take_text(from->conversation_id),
      .protocol = take_option(from->protocol),
      .reply_with = take_option(from->reply_with),
      .in_reply_to = take_option(from->in_reply_to),
      .reply_by_ms = from->reply_by.is_some ? from->reply_by.val : 0,
      .content_type = take_text(from->content_type),
      .content_bytes = from->content.len,
      .content = take_bytes(from->content.ptr, from->content.len),
      .delivery =
          from->delivery == CAXTON_AGENT_TYPES_DELIVERY_AT_LEAST_ONCE ? CAXTON_AT_LEAST_ONCE : CAXTON_AT_MOST_ONCE,
  };
  if (strcmp(message.sender, "node") == 0) {
    message.timer = after_prefix(message.reply_with, "caxton:timer:");
    message.schedule = after_prefix(message.reply_with, "caxton:schedule:");
  }
  message.topic = after_prefix(message.reply_with, "caxton:topic:");
  return message;
}

static const caxton_call_error_t *new_call_error(const char *kind, const char *reason) {
  caxton_call_error_t *error = caxton_alloc(sizeof *error);
  *error = (caxton_call_error_t){kind, reason};
  return error;
}

bool caxton_internal_has_failed(void) { return has_failed; }

// By the text, because a blocking call of a tool has only the kinds of caxton_error_t.
bool caxton_is_cancelled(void) {
  return has_failed && error_kind == CAXTON_FAILED && after_prefix(error_text, "cancelled: ");
}

void *caxton_internal_fail_call(host_call_error_t error) {
  return caxton_internal_fail_as(take_text(error.kind), take_text(error.reason));
}

void *caxton_internal_fail_as(const char *kind, const char *reason) {
  call_error = new_call_error(kind, reason);
  caxton_fail(CAXTON_FAILED, caxton_format("%s: %s", call_error->kind, call_error->reason));
  return NULL;
}

void *caxton_internal_name_error(void) {
  call_error = new_call_error(host_error_kind(error_kind), error_text);
  return NULL;
}

const caxton_message_t *caxton_ask_with(caxton_outgoing_t request) {
  caxton_agent_types_outgoing_t out = {0};
  caxton_agent_types_message_t received;
  host_call_error_t error;
  if (has_failed) return NULL;
  if (!caxton_internal_set_outgoing(&out, request)) return caxton_internal_name_error();
  if (!host_ask(&out, &received, &error)) return caxton_internal_fail_call(error);
  caxton_message_t *reply = caxton_alloc(sizeof *reply);
  *reply = caxton_internal_take_message(&received);
  return reply;
}

const caxton_message_t *caxton_ask(const char *receiver, const char *text) {
  return caxton_ask_with((caxton_outgoing_t){.receiver = receiver, .text = text});
}

const caxton_call_error_t *caxton_take_call_error(void) {
  const caxton_call_error_t *error = call_error;
  if (error == NULL) return has_failed ? new_call_error("failed", error_text) : NULL;
  caxton_take_error();
  return error;
}

__attribute__((weak)) uint32_t caxton_state_format(void) { return 1; }

__attribute__((weak)) const char *caxton_migrate(uint32_t from, const char *cursor) {
  (void)cursor;
  caxton_fail(CAXTON_FAILED,
              caxton_format("the program declares state format %u, but has no `caxton_migrate` for keys of format %u",
                            (unsigned)caxton_state_format(), (unsigned)from));
  return NULL;
}

// SECURITY: Any agent can send this content type, but only the node may start a migration.
static bool is_migration(const caxton_message_t *message) {
  return strcmp(message->content_type, CAXTON_MIGRATE_CONTENT_TYPE) == 0 && message->performative == CAXTON_REQUEST &&
         strcmp(message->sender, "node") == 0;
}

// Runs one step. The content is `{"from":1,"to":2}`, and in each later step a line feed and the cursor follow.
static void migrate(const caxton_message_t *message) {
  const char *from = after_prefix(message->content, "{\"from\":"), *line_end = strchr(message->content, '\n');
  if (from == NULL) {
    caxton_fail(CAXTON_INVALID, "the migration request is malformed");
    return;
  }
  const char *next = caxton_migrate((uint32_t)strtoul(from, NULL, 10), line_end ? line_end + 1 : NULL);
  size_t len = text_len(next);
  if (next && (len == 0 || len > CURSOR_BYTES_MAX || !is_utf8(next)))
    caxton_fail(CAXTON_FAILED, "the cursor of `caxton_migrate` must be UTF-8 of 1 to 1024 bytes");
  else
    caxton_reply_bytes(message, next ? CAXTON_AGREE : CAXTON_INFORM, CAXTON_MIGRATE_CONTENT_TYPE, next, len);
}

// Answers a health probe. A health message that is itself an answer gets none, or two agents would answer each other
// for ever.
static void answer_probe(const caxton_message_t *message) {
  switch (message->performative) {
  case CAXTON_INFORM:
  case CAXTON_PROPOSE:
  case CAXTON_AGREE:
  case CAXTON_REFUSE:
  case CAXTON_FAILURE:
  case CAXTON_NOT_UNDERSTOOD: return;
  default: break;
  }
  unsigned format = caxton_state_format();
  const char *status =
      format == 1 ? "{\"status\":\"ok\"}" : caxton_format("{\"status\":\"ok\",\"state_format\":%u}", format);
  caxton_reply_bytes(message, CAXTON_INFORM, CAXTON_HEALTH_CONTENT_TYPE, status, strlen(status));
}

#ifdef __wasi__
// Weak, so that it links no standard output, and none of its imports, into a program that does not print.
extern FILE *const stdout __attribute__((weak));

// The C library buffers output that goes to no terminal: a line would be logged with a later message, or lost in a
// trap. The node joins the pieces of a line.
__attribute__((constructor(101))) static void unbuffer_output(void) {
  if (&stdout != NULL) setvbuf(stdout, NULL, _IONBF, 0);
}
#endif

bool exports_caxton_agent_handler_handle_message(exports_caxton_agent_handler_message_t *from,
                                                 exports_caxton_agent_handler_list_outgoing_t *returned,
                                                 exports_caxton_agent_handler_agent_error_t *error) {
  returned->ptr = NULL; // All messages are sent by `caxton_send`, which reports an error where it happens.
  returned->len = 0;
  has_failed = false;
  call_error = NULL;
  caxton_message_t message = caxton_internal_take_message(from);
  if (strcmp(message.content_type, CAXTON_HEALTH_CONTENT_TYPE) == 0)
    answer_probe(&message);
  else if (is_migration(&message))
    migrate(&message);
  else
    caxton_handle(&message);
  bool is_ok = !has_failed;
  if (!is_ok) {
    agent_string_t text = readable(error_text);
    error->tag = (uint8_t)error_kind;
    agent_string_dup_n(&error->val.failed, (const char *)text.ptr, text.len);
  }
  free_all();
  return is_ok;
}
