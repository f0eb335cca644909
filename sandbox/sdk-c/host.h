// The functions of a node beside those of the generated bindings. host.c imports them; in tests fake.c replaces them.
//
// They are written by hand, so that a program imports only the interfaces that it uses.
#ifndef CAXTON_HOST_H
#define CAXTON_HOST_H

#include "bindings/agent.h"
#include "caxton.h"

typedef caxton_agent_types_agent_error_t host_error_t;

// The name of an error in the contract.
static inline const char *host_error_kind(caxton_error_t error) {
  static const char *const kinds[] = {"denied", "not-found", "quota", "invalid", "failed"};
  return kinds[error];
}

uint64_t host_now_ms(void);
void host_random(void *bytes, size_t len);
// Names and values of the variables, alternately. The caller frees the list and its texts.
agent_list_string_t host_environment(void);

// The layouts are those of the contract's records.
typedef struct {
  agent_string_t kind, reason;
} host_call_error_t;

typedef struct {
  agent_string_t name;
  uint64_t due_ms;
} host_timer_t;

typedef struct {
  host_timer_t *ptr;
  size_t len;
} host_timers_t;

// The cases of the contract's `variant due`.
typedef enum { HOST_AFTER_MS, HOST_AT_MS } host_due_t;

// The caller frees all results and errors.
bool host_ask(const caxton_agent_types_outgoing_t *request, caxton_agent_types_message_t *reply,
              host_call_error_t *error);
bool host_set_timer(const char *name, host_due_t due, uint64_t ms, const char *content_type, const void *content,
                    size_t len, host_error_t *error);
bool host_cancel_timer(const char *name, bool *existed, host_error_t *error);
bool host_list_timers(const char *prefix, const char *after, uint32_t limit, host_timers_t *timers,
                      host_error_t *error);
bool host_subscribe(const char *topic, host_error_t *error);
bool host_unsubscribe(const char *topic, host_error_t *error);

typedef struct {
  agent_string_t name, value;
} host_header_t;

typedef struct {
  host_header_t *ptr;
  size_t len;
} host_headers_t;

typedef struct {
  agent_string_t method, url;
  host_headers_t headers;
  const void *body;
  size_t body_len;
  bool has_timeout;
  uint64_t timeout_ms;
  bool follows_redirects;
} host_request_t;

typedef struct {
  uint16_t status;
  host_headers_t headers;
  agent_list_u8_t body;
} host_response_t;

typedef struct {
  agent_string_t id, name, arguments;
} host_tool_call_t;

typedef struct {
  host_tool_call_t *ptr;
  size_t len;
} host_tool_calls_t;

typedef struct {
  uint8_t role;
  agent_string_t text;
  host_tool_calls_t tool_calls;
  agent_option_string_t tool_call_id;
} host_turn_t;

typedef struct {
  agent_string_t model;
  host_turn_t *turns;
  size_t turns_len;
  caxton_agent_tools_list_tool_t tools;
  bool has_max_tokens;
  uint32_t max_tokens;
  bool has_temperature;
  double temperature;
} host_prompt_t;

typedef struct {
  agent_string_t text;
  host_tool_calls_t tool_calls;
  agent_string_t stop_reason;
  uint64_t input_tokens, output_tokens;
} host_completion_t;

typedef struct {
  uint8_t is_done;
  union {
    agent_string_t text;
    host_completion_t completion;
  };
} host_piece_t;

typedef struct {
  uint32_t turn;
  agent_string_t url;
} host_image_t;

typedef struct {
  host_image_t *images;
  size_t images_len;
  agent_option_string_t tool_choice, schema;
} host_options_t;

typedef struct {
  float *ptr;
  size_t len;
} host_vector_t;

bool host_fetch(const host_request_t *request, host_response_t *response, host_call_error_t *error);
bool host_complete(const host_prompt_t *prompt, host_completion_t *completion, host_call_error_t *error);
bool host_start_stream(const host_prompt_t *prompt, uint32_t *id, host_call_error_t *error);
bool host_next_piece(uint32_t id, host_piece_t *piece, host_call_error_t *error);
void host_close_stream(uint32_t id);
void host_set_options(const host_options_t *options);
// The caller frees the vector.
bool host_embed(agent_string_t model, agent_string_t text, uint32_t dimensions, host_vector_t *vector,
                host_call_error_t *error);
bool host_send_part(const char *content_type, const void *content, size_t len, host_error_t *error);

// The cases of the contract's `variant work` and `variant event`.
enum {
  HOST_WORK_ASK,
  HOST_WORK_FETCH,
  HOST_WORK_FETCH_STREAM,
  HOST_WORK_COMPLETE,
  HOST_WORK_COMPLETE_STREAM,
  HOST_WORK_CALL_TOOL,
  HOST_WORK_SLEEP,
  HOST_WORK_PROMISE,
};

enum {
  HOST_EVENT_REPLY,
  HOST_EVENT_RESPONSE,
  HOST_EVENT_HEAD,
  HOST_EVENT_DATA,
  HOST_EVENT_TEXT,
  HOST_EVENT_COMPLETION,
  HOST_EVENT_TOOL_RESULT,
  HOST_EVENT_RESOLVED,
  HOST_EVENT_END,
  HOST_EVENT_FAILED,
};

typedef struct {
  uint8_t tag;
  union {
    caxton_agent_types_outgoing_t ask;
    host_request_t request;
    host_prompt_t prompt;
    struct {
      agent_string_t name, arguments;
    } tool;
    struct {
      uint8_t due; // A host_due_t.
      uint64_t ms;
    } sleep;
    agent_string_t promise;
  };
} host_work_t;

typedef struct {
  uint8_t tag;
  union {
    caxton_agent_types_message_t reply;
    host_response_t response; // Also of `head`.
    agent_string_t content;   // Of `data`, `text`, `tool-result` and `resolved`.
    host_completion_t completion;
    host_call_error_t error;
  };
} host_event_t;

typedef struct {
  uint32_t id;
  host_event_t event;
} host_task_event_t;

bool host_start_task(const host_work_t *work, uint32_t *id, host_call_error_t *error);
bool host_wait_any(const uint32_t *ids, size_t len, host_task_event_t *next, host_call_error_t *error);
void host_cancel_task(uint32_t id);
bool host_promise_url(const char *name, agent_string_t *url, host_call_error_t *error);

bool host_narrow(const caxton_narrowing_t *limits, host_error_t *error);
bool host_delegate(const char *receiver, const caxton_narrowing_t *limits, host_error_t *error);
bool host_act_for_sender(host_error_t *error);

#endif
