// The HTTP servers, secrets, tools and models of the fake node; fake.h includes this file. Whatever a test has not
// registered is `denied`. The records of all reactions include refused calls, and an index above them ends the test.
//
// The fake node copies what a handler returns only after the handler has ended: its lists and texts must be static, or
// from `caxton_alloc` or `caxton_format`. A result whose `error` has a kind is that error.
#ifndef CAXTON_FAKE_EXTERNAL_H
#define CAXTON_FAKE_EXTERNAL_H

#include "../caxton.h"

typedef struct {
  caxton_response_t response; // Without `body_bytes`, the body is a text.
  caxton_call_error_t error;
} fake_fetch_result_t;

// Serves the requests that match a pattern: methods separated by commas and a space, unless all match, and a URL. A URL
// that ends with `*` is a prefix, and any other also matches with a query. The last matching pattern applies. The
// handler receives the request as a server does, with the values of secrets in place of their placeholders.
void fake_on_fetch(const char *pattern, fake_fetch_result_t (*handler)(const caxton_request_t *request));
// The same with one response to each request.
void fake_set_response(const char *pattern, caxton_response_t response);
// The requests as the agent made them, with placeholders. The body is both `text` and `bytes`.
size_t fake_fetched_len(void);
const caxton_request_t *fake_fetched(size_t index);

typedef struct {
  const char *value;
  const char *hosts;   // Names or `*.name`, separated by commas. By default with `https://` and the scheme's port.
  const char *headers; // In which the placeholder is replaced. By default `authorization,x-api-key,api-key`.
  bool allows_raw;     // The right `secret NAME`.
  bool allows_body;    // The placeholder is replaced in bodies too.
} fake_secret_t;

// Grants a secret, or rotates it. A request with its placeholder in the URL, or where it is not bound, is `denied`. In
// the responses of its hosts, a value of 8 bytes or more becomes `[masked]`.
void fake_set_secret(const char *name, fake_secret_t secret);

typedef struct {
  caxton_tool_result_t result; // `text` and `is_error`, or the whole `json`.
  caxton_call_error_t error;   // Its kind is `denied`, `not-found`, `quota`, `invalid` or `failed`.
} fake_tool_result_t;

typedef struct {
  const char *name, *arguments;
} fake_called_tool_t;

// Lists a tool and serves its calls. Arguments are not checked against the schema.
void fake_on_tool(caxton_tool_t tool, fake_tool_result_t (*handler)(const char *arguments));
// Serves `DATABASE/sql`, `DATABASE/redis` or `DATABASE/STATEMENT`. The handler receives the JSON of a call. It returns
// that of the result, such as `{"results": [{"rows": [], "count": 1}]}`, or a refusal as `CODE: TEXT`.
void fake_on_database(const char *name, const char *(*handler)(const char *arguments));
size_t fake_called_tools_len(void);
const fake_called_tool_t *fake_called_tool(size_t index);

typedef struct {
  caxton_completion_t completion; // The default stop reason is `end`, or `tool-calls` if it has any.
  caxton_call_error_t error;
} fake_prompt_result_t;

// Answers the prompts for a model. A stream delivers the text word by word. All turns of a prompt are in `turns`.
void fake_on_prompt(const char *model, fake_prompt_result_t (*handler)(const caxton_prompt_t *prompt));
// Scripts one more completion, which comes before the handler. After the last one a model without a handler has
// `failed`.
void fake_add_completion(const char *model, caxton_completion_t completion);
size_t fake_prompted_len(void);
const caxton_prompt_t *fake_prompted(size_t index);
// The vector that a model returns for each text from now on.
void fake_set_embedding(const char *model, const float *vector, size_t len);

// The texts of `caxton_send_part` in the last reaction, also if it failed, and for any sender. A NULL follows
// the last one.
const char *const *fake_sent_parts(void);

#endif
