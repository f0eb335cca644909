// What the files of the SDK share: conversions of texts, and the error of the reaction. Not for programs.
#ifndef CAXTON_INTERNAL_H
#define CAXTON_INTERNAL_H

#include <stdlib.h>
#include <string.h>

#include "host.h"

bool caxton_internal_has_failed(void);
// Fails the reaction with `KIND: REASON`. Returns NULL.
void *caxton_internal_fail_call(host_call_error_t error);
void *caxton_internal_fail_as(const char *kind, const char *reason);
// Lets `caxton_take_call_error` take the error of the function that is running, with its own kind. Returns NULL.
void *caxton_internal_name_error(void);

// The conversions that a blocking call shares with its task.
bool caxton_internal_set_outgoing(caxton_agent_types_outgoing_t *out, caxton_outgoing_t message);
bool caxton_internal_set_request(host_request_t *out, const caxton_request_t *request);
bool caxton_internal_set_prompt(host_prompt_t *out, const caxton_prompt_t *prompt);
caxton_message_t caxton_internal_take_message(caxton_agent_types_message_t *from);
const caxton_response_t *caxton_internal_take_response(host_response_t from);
const caxton_completion_t *caxton_internal_take_completion(host_completion_t from);
const caxton_tool_result_t *caxton_internal_result_of(const char *json);

// A copy with a zero byte behind it.
static inline char *copy_of(const void *bytes, size_t len) {
  char *copy = caxton_alloc(len + 1);
  if (len > 0) memcpy(copy, bytes, len);
  return copy;
}

// The two functions below turn a value that the node allocated into memory of the reaction.

static inline const char *take_bytes(uint8_t *bytes, size_t len) {
  const char *copy = copy_of(bytes, len);
  if (len > 0) free(bytes);
  return copy;
}

static inline const char *take_text(agent_string_t text) { return take_bytes(text.ptr, text.len); }

// The length of the character at the start of a text; 0 if it is not valid UTF-8.
static inline size_t char_len(const uint8_t *at) {
  uint8_t first = at[0];
  if (first < 0x80) return 1;
  size_t len = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : 2;
  if (first < 0xc2 || first > 0xf4) return 0;
  for (size_t next = 1; next < len; next++)
    if ((at[next] & 0xc0) != 0x80) return 0;
  // Overlong forms, surrogates, and what is behind the last character.
  if ((first == 0xe0 && at[1] < 0xa0) || (first == 0xed && at[1] > 0x9f)) return 0;
  if ((first == 0xf0 && at[1] < 0x90) || (first == 0xf4 && at[1] > 0x8f)) return 0;
  return len;
}

static inline bool is_utf8(const char *text) {
  for (const uint8_t *at = (const uint8_t *)text; *at;) {
    size_t len = char_len(at);
    if (len == 0) return false;
    at += len;
  }
  return true;
}

static inline void fail_with(caxton_agent_types_agent_error_t error) {
  caxton_fail((caxton_error_t)error.tag, take_text(error.val.failed)); // All variants contain a text.
}

// Whether a text can be passed to the node, which would end a program that passes anything but UTF-8.
static inline bool is_text(const char *what, const char *text) {
  if (text != NULL && is_utf8(text)) return true;
  caxton_fail(CAXTON_INVALID, caxton_format("%s: %s", what, text == NULL ? "must not be NULL" : "must be UTF-8"));
  return false;
}

static inline agent_string_t text_of(const char *text) {
  agent_string_t result = {(uint8_t *)(uintptr_t)text, strlen(text)};
  return result;
}

// Sets an optional text. Returns false if it cannot be passed to the node.
static inline bool set_option(agent_option_string_t *option, const char *what, const char *text) {
  if (text == NULL) return true;
  if (!is_text(what, text)) return false;
  option->is_some = true;
  option->val = text_of(text);
  return true;
}

static inline size_t text_len(const char *text) { return text ? strlen(text) : 0; }

// `fail_with` for a function whose error `caxton_take_call_error` takes. Returns NULL.
static inline void *refuse_call(host_error_t error) {
  fail_with(error);
  return caxton_internal_name_error();
}

#endif
