// The imports of wasi.wit and of the contract's interfaces beside the world `agent`, in the Canonical ABI of the
// component model. imports.o contains their types.
#include "host.h"

#include <stdlib.h>
#include <string.h>

#define IMPORT(module, name) __attribute__((import_module(module), import_name(name)))
#define CLOCK "wasi:clocks/wall-clock@0.2.12"
#define RANDOM "wasi:random/random@0.2.12"
#define ENVIRONMENT "wasi:cli/environment@0.2.12"
#define AUTHORITY "caxton:agent/authority@0.1.0"
#define CALLS "caxton:agent/calls@0.1.0"
#define TIMERS "caxton:agent/timers@0.1.0"
#define TOPICS "caxton:agent/topics@0.1.0"
#define HTTP "caxton:agent/http@0.1.0"
#define MODELS "caxton:agent/models@0.1.0"
#define PARTS "caxton:agent/parts@0.1.0"
#define TASKS "caxton:agent/tasks@0.1.0"

typedef struct {
  uint64_t seconds;
  uint32_t nanoseconds;
} datetime_t;

// A `result` with an `agent-error`.
typedef struct {
  uint8_t is_err;
  union {
    host_error_t error;
    bool existed;
    host_timers_t timers;
  };
} result_t;

typedef struct {
  uint8_t is_err;
  union {
    caxton_agent_types_message_t reply;
    host_call_error_t error;
  };
} call_result_t;

// An optional value is a flag and the value; a list is its address and length.
#define NARROWING                                                                                                      \
  bool has_rights, const agent_string_t *rights, size_t rights_len, bool has_expiry, uint64_t expiry,                  \
      bool has_performatives, const uint8_t *performatives, size_t performatives_len, bool has_bytes, uint64_t bytes,  \
      bool conversation_only

IMPORT(CLOCK, "now") void import_now(datetime_t *now);
IMPORT(RANDOM, "get-random-bytes") void import_random(uint64_t len, agent_list_u8_t *bytes);
IMPORT(ENVIRONMENT, "get-environment") void import_environment(agent_list_string_t *pairs);
IMPORT(AUTHORITY, "narrow") void import_narrow(NARROWING, result_t *result);
IMPORT(AUTHORITY, "delegate")
void import_delegate(const char *receiver, size_t receiver_len, NARROWING, result_t *result);
IMPORT(AUTHORITY, "act-for-sender") void import_act_for_sender(result_t *result);
// A record of more than 16 values is passed by its address.
IMPORT(CALLS, "ask") void import_ask(const caxton_agent_types_outgoing_t *request, call_result_t *result);
IMPORT(TIMERS, "set")
void import_set_timer(const char *name, size_t name_len, host_due_t due, uint64_t ms, const char *content_type,
                      size_t content_type_len, const void *content, size_t content_len, result_t *result);
IMPORT(TIMERS, "cancel") void import_cancel_timer(const char *name, size_t name_len, result_t *result);
IMPORT(TIMERS, "list-timers")
void import_list_timers(const char *prefix, size_t prefix_len, bool has_after, const char *after, size_t after_len,
                        uint32_t limit, result_t *result);
IMPORT(TOPICS, "subscribe") void import_subscribe(const char *topic, size_t topic_len, result_t *result);
IMPORT(TOPICS, "unsubscribe") void import_unsubscribe(const char *topic, size_t topic_len, result_t *result);

uint64_t host_now_ms(void) {
  datetime_t now;
  import_now(&now);
  return now.seconds * 1000 + now.nanoseconds / 1000000;
}

void host_random(void *bytes, size_t len) {
  agent_list_u8_t random;
  import_random(len, &random);
  if (random.len != len) __builtin_trap();
  if (len == 0) return;
  memcpy(bytes, random.ptr, len);
  free(random.ptr);
}

agent_list_string_t host_environment(void) {
  agent_list_string_t pairs;
  import_environment(&pairs);
  pairs.len *= 2; // A tuple of two texts is two texts in a row.
  return pairs;
}

typedef struct {
  agent_string_t *rights;
  size_t rights_len;
  uint8_t performatives[CAXTON_CANCEL + 1];
  size_t performatives_len;
} lists_t;

static lists_t lists_of(const caxton_narrowing_t *limits) {
  lists_t lists = {0};
  while (limits->rights && limits->rights[lists.rights_len]) lists.rights_len++;
  lists.rights = caxton_alloc((lists.rights_len + 1) * sizeof *lists.rights);
  for (size_t at = 0; at < lists.rights_len; at++) agent_string_set(&lists.rights[at], limits->rights[at]);
  for (uint8_t act = 0; act <= CAXTON_CANCEL; act++)
    if (limits->performatives >> act & 1) lists.performatives[lists.performatives_len++] = act;
  return lists;
}

#define ARGUMENTS(limits, lists)                                                                                       \
  (limits)->rights != NULL, (lists).rights, (lists).rights_len, (limits)->expires_in_ms > 0, (limits)->expires_in_ms,  \
      (limits)->performatives != 0, (lists).performatives, (lists).performatives_len, (limits)->content_bytes_max > 0, \
      (limits)->content_bytes_max, (limits)->conversation_only

static bool is_ok(const result_t *result, host_error_t *error) {
  if (result->is_err) *error = result->error;
  return !result->is_err;
}

bool host_narrow(const caxton_narrowing_t *limits, host_error_t *error) {
  lists_t lists = lists_of(limits);
  result_t result;
  import_narrow(ARGUMENTS(limits, lists), &result);
  return is_ok(&result, error);
}

bool host_delegate(const char *receiver, const caxton_narrowing_t *limits, host_error_t *error) {
  lists_t lists = lists_of(limits);
  result_t result;
  import_delegate(receiver, strlen(receiver), ARGUMENTS(limits, lists), &result);
  return is_ok(&result, error);
}

bool host_act_for_sender(host_error_t *error) {
  result_t result;
  import_act_for_sender(&result);
  return is_ok(&result, error);
}

bool host_ask(const caxton_agent_types_outgoing_t *request, caxton_agent_types_message_t *reply,
              host_call_error_t *error) {
  call_result_t result;
  import_ask(request, &result);
  if (result.is_err)
    *error = result.error;
  else
    *reply = result.reply;
  return !result.is_err;
}

bool host_set_timer(const char *name, host_due_t due, uint64_t ms, const char *content_type, const void *content,
                    size_t len, host_error_t *error) {
  result_t result;
  import_set_timer(name, strlen(name), due, ms, content_type, strlen(content_type), content, len, &result);
  return is_ok(&result, error);
}

bool host_cancel_timer(const char *name, bool *existed, host_error_t *error) {
  result_t result;
  import_cancel_timer(name, strlen(name), &result);
  if (!result.is_err) *existed = result.existed;
  return is_ok(&result, error);
}

bool host_list_timers(const char *prefix, const char *after, uint32_t limit, host_timers_t *timers,
                      host_error_t *error) {
  result_t result;
  import_list_timers(prefix, strlen(prefix), after != NULL, after, after ? strlen(after) : 0, limit, &result);
  if (!result.is_err) *timers = result.timers;
  return is_ok(&result, error);
}

bool host_subscribe(const char *topic, host_error_t *error) {
  result_t result;
  import_subscribe(topic, strlen(topic), &result);
  return is_ok(&result, error);
}

bool host_unsubscribe(const char *topic, host_error_t *error) {
  result_t result;
  import_unsubscribe(topic, strlen(topic), &result);
  return is_ok(&result, error);
}

// A `result` with a kind and a reason. The alignment of the value decides where the error is, so each has its own type.
#define RESULT(type)                                                                                                   \
  struct {                                                                                                             \
    uint8_t is_err;                                                                                                    \
    union {                                                                                                            \
      type value;                                                                                                      \
      host_call_error_t error;                                                                                         \
    };                                                                                                                 \
  }
#define UNPACK(result, out, error_out)                                                                                 \
  ((result).is_err ? (*(error_out) = (result).error, false) : (*(out) = (result).value, true))

#define PROMPT                                                                                                         \
  const uint8_t *model, size_t model_len, const host_turn_t *turns, size_t turns_len,                                  \
      const caxton_agent_tools_tool_t *tools, size_t tools_len, bool has_max_tokens, uint32_t max_tokens,              \
      bool has_temperature, double temperature
#define PROMPT_ARGUMENTS(prompt)                                                                                       \
  (prompt)->model.ptr, (prompt)->model.len, (prompt)->turns, (prompt)->turns_len, (prompt)->tools.ptr,                 \
      (prompt)->tools.len, (prompt)->has_max_tokens, (prompt)->max_tokens, (prompt)->has_temperature,                  \
      (prompt)->temperature

IMPORT(HTTP, "fetch")
void import_fetch(const uint8_t *method, size_t method_len, const uint8_t *url, size_t url_len,
                  const host_header_t *headers, size_t headers_len, const void *body, size_t body_len, bool has_timeout,
                  uint64_t timeout_ms, bool follows_redirects, void *result);
IMPORT(MODELS, "complete") void import_complete(PROMPT, void *result);
IMPORT(MODELS, "start") void import_start(PROMPT, void *result);
IMPORT(MODELS, "next-piece") void import_next_piece(uint32_t id, void *result);
IMPORT(MODELS, "close") void import_close(uint32_t id);
IMPORT(MODELS, "set-options")
void import_set_options(const host_image_t *images, size_t images_len, bool has_choice, const uint8_t *choice,
                        size_t choice_len, bool has_schema, const uint8_t *schema, size_t schema_len);
IMPORT(MODELS, "embed")
void import_embed(const uint8_t *model, size_t model_len, const agent_string_t *texts, size_t texts_len,
                  bool has_dimensions, uint32_t dimensions, void *result);
IMPORT(PARTS, "send-now")
void import_send_now(const char *content_type, size_t content_type_len, const void *content, size_t content_len,
                     result_t *result);

bool host_fetch(const host_request_t *request, host_response_t *response, host_call_error_t *error) {
  RESULT(host_response_t) result;
  import_fetch(request->method.ptr, request->method.len, request->url.ptr, request->url.len, request->headers.ptr,
               request->headers.len, request->body, request->body_len, request->has_timeout, request->timeout_ms,
               request->follows_redirects, &result);
  return UNPACK(result, response, error);
}

bool host_complete(const host_prompt_t *prompt, host_completion_t *completion, host_call_error_t *error) {
  RESULT(host_completion_t) result;
  import_complete(PROMPT_ARGUMENTS(prompt), &result);
  return UNPACK(result, completion, error);
}

bool host_start_stream(const host_prompt_t *prompt, uint32_t *id, host_call_error_t *error) {
  RESULT(uint32_t) result;
  import_start(PROMPT_ARGUMENTS(prompt), &result);
  return UNPACK(result, id, error);
}

void host_set_options(const host_options_t *options) {
  agent_option_string_t choice = options->tool_choice, schema = options->schema;
  import_set_options(options->images, options->images_len, choice.is_some, choice.val.ptr, choice.val.len,
                     schema.is_some, schema.val.ptr, schema.val.len);
}

bool host_embed(agent_string_t model, agent_string_t text, uint32_t dimensions, host_vector_t *vector,
                host_call_error_t *error) {
  typedef struct {
    host_vector_t *ptr;
    size_t len;
  } vectors_t;
  RESULT(vectors_t) result;
  vectors_t vectors;
  import_embed(model.ptr, model.len, &text, 1, dimensions > 0, dimensions, &result);
  if (!UNPACK(result, &vectors, error)) return false;
  *vector = vectors.ptr[0];
  free(vectors.ptr);
  return true;
}

bool host_next_piece(uint32_t id, host_piece_t *piece, host_call_error_t *error) {
  RESULT(host_piece_t) result;
  import_next_piece(id, &result);
  return UNPACK(result, piece, error);
}

void host_close_stream(uint32_t id) { import_close(id); }

bool host_send_part(const char *content_type, const void *content, size_t len, host_error_t *error) {
  result_t result;
  import_send_now(content_type, strlen(content_type), content, len, &result);
  return is_ok(&result, error);
}

IMPORT(TASKS, "start") void import_start_task(const host_work_t *work, void *result);
IMPORT(TASKS, "wait-any") void import_wait_any(const uint32_t *ids, size_t len, void *result);
IMPORT(TASKS, "cancel") void import_cancel_task(uint32_t id);
IMPORT(TASKS, "promise-url") void import_promise_url(const char *name, size_t name_len, void *result);

bool host_start_task(const host_work_t *work, uint32_t *id, host_call_error_t *error) {
  RESULT(uint32_t) result;
  import_start_task(work, &result);
  return UNPACK(result, id, error);
}

bool host_wait_any(const uint32_t *ids, size_t len, host_task_event_t *next, host_call_error_t *error) {
  RESULT(host_task_event_t) result;
  import_wait_any(ids, len, &result);
  return UNPACK(result, next, error);
}

void host_cancel_task(uint32_t id) { import_cancel_task(id); }

bool host_promise_url(const char *name, agent_string_t *url, host_call_error_t *error) {
  RESULT(agent_string_t) result;
  import_promise_url(name, strlen(name), &result);
  return UNPACK(result, url, error);
}
