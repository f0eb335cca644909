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

// Passed field by field, as a prompt is, so its layout is free. Zero: no timeout.
typedef struct {
  agent_string_t method, url;
  host_headers_t headers;
  const void *body;
  size_t body_len;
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
  uint32_t max_tokens; // Zero: none.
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

bool host_fetch(const host_request_t *request, host_response_t *response, host_call_error_t *error);
bool host_complete(const host_prompt_t *prompt, host_completion_t *completion, host_call_error_t *error);
bool host_start_stream(const host_prompt_t *prompt, uint32_t *id, host_call_error_t *error);
bool host_next_piece(uint32_t id, host_piece_t *piece, host_call_error_t *error);
void host_close_stream(uint32_t id);
bool host_send_part(const char *content_type, const void *content, size_t len, host_error_t *error);

bool host_narrow(const caxton_narrowing_t *limits, host_error_t *error);
bool host_delegate(const char *receiver, const caxton_narrowing_t *limits, host_error_t *error);
bool host_act_for_sender(host_error_t *error);

#endif
