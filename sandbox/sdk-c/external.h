// HTTP, secrets, tools, models and immediate parts. caxton.h includes this file, and its rules for memory and errors
// apply.
//
// A request, a prompt, the call of a tool and a part leave at once, and stand if the reaction fails. So these functions
// fail while an earlier error is pending. `caxton_take_call_error` has the kind and the reason of each error. After
// `denied`, `invalid`, `not-found`, `quota`, `busy` and `unreachable` nothing was sent, unless the reason names a
// redirect. After `no-reply`, `too-large` and `failed` the call may have had an effect. `busy` and `failed` are also
// the errors of a model's provider. A program imports only what it calls.
#ifndef CAXTON_EXTERNAL_H
#define CAXTON_EXTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

// In a list, one whose name is NULL follows the last one.
typedef struct {
  const char *name, *value;
} caxton_header_t;

// Omitted fields are zero and have the default in the comment.
typedef struct {
  const char *url;                // Required.
  const char *method;             // GET
  const caxton_header_t *headers; // None.
  const char *text;               // The body. Empty.
  const char *json;  // In place of `text`, with the content type application/json unless a header sets one.
  const void *bytes; // A binary body, in place of both.
  size_t bytes_len;
  uint64_t timeout_ms; // For the whole exchange. The limit `wait`, which is also the maximum.
  bool no_redirects;   // The node follows up to five redirects, each of which a right must allow.
} caxton_request_t;

typedef struct {
  uint16_t status;
  const caxton_header_t *headers; // Names are in lower case.
  const char *body;               // Followed by a zero byte; a binary body may contain others.
  size_t body_bytes;
} caxton_response_t;

// Sends a GET and waits for the whole response, which may have any status. NULL: the call has failed. It needs a right such
// as `http GET,POST https://api.example.com/v1/*`.
const caxton_response_t *caxton_fetch(const char *url);
// The same for any request.
const caxton_response_t *caxton_fetch_with(caxton_request_t request);
// The value of the first header with this name, in any case; NULL if it is missing.
const char *caxton_header(const caxton_header_t *headers, const char *name);

// A text that the node replaces with a secret's value in the headers of requests to the hosts of the secret, so that
// the value never enters the program. It is valid only for this agent, also after the secret is rotated.
const char *caxton_secret_placeholder(const char *name);
// The raw value, which needs the right `secret NAME`.
const char *caxton_secret(const char *name);
// The same for a binary value; `len` receives the length.
const void *caxton_secret_bytes(const char *name, size_t *len);

// In a list, one whose name is NULL follows the last one.
typedef struct {
  const char *name; // `SERVER/TOOL`.
  const char *description;
  const char *input_schema; // The JSON Schema of the arguments. NULL: any object.
} caxton_tool_t;

typedef struct {
  const char *text; // The blocks of the type `text`, joined by line feeds. A zero character becomes U+FFFD.
  bool is_error;    // The tool ran and reported an error, which `text` explains.
  const char *json; // An object with `content`, `isError`, and `structuredContent` if the tool has one.
} caxton_tool_result_t;

// The tools that the agent's rights allow, sorted by name. A server that does not respond is left out. Never NULL.
const caxton_tool_t *caxton_tools(void);
// Calls a tool with a JSON object. `invalid` if it does not match the schema. Only after `failed` the tool may have
// run.
const caxton_tool_result_t *caxton_call_tool(const char *name, const char *arguments);

// The databases of PostgreSQL and Redis that an operator has added need the right `database NAME`. If a repeated
// reaction makes the same write again, it gets the first result. If the server refuses a call, the error is `failed`,
// and its reason starts with the server's code: `23505: …`.
typedef struct {
  const char *sql;               // With the parameters `$1`, `$2` and so on.
  const char *const *parameters; // As text; NULL is null.
  size_t parameters_len;
  bool has_expected_rows; // The transaction is rolled back unless it returns or changes `expected_rows` rows.
  uint32_t expected_rows;
} caxton_statement_t;

typedef struct {
  const char *const *rows; // JSON objects, for `caxton_column`.
  size_t rows_len;
  uint64_t count; // The rows that the statement has returned or changed.
} caxton_rows_t;

const caxton_rows_t *caxton_query(const char *database, caxton_statement_t statement);
// Commits all statements or none, and returns a result for each.
const caxton_rows_t *caxton_transaction(const char *database, const caxton_statement_t *statements, size_t len);
// Runs the named statement `DATABASE/STATEMENT` with a JSON object.
const caxton_rows_t *caxton_call_statement(const char *name, const char *arguments);
// A text as it is, and any other value as JSON. NULL if the value is null, or the row has no such column. A string
// with a zero character or half a surrogate pair, which a column of the type `json` can have, is CAXTON_INVALID.
const char *caxton_column(const char *row, const char *name);
// Sends a command to Redis: its words, and then NULL. Returns the reply in the form of `caxton_column`, so it is also
// NULL for a missing value. If the reply has a zero byte or is not UTF-8, the command stands, but the error is `failed`
// with the code `BINARY`. In the JSON of a list, bytes that are not UTF-8 are `{"base64": …}`.
const char *caxton_command(const char *database, const char *const *words);

typedef struct {
  const char *text;
  const void *bytes; // A binary word, in place of `text`.
  size_t bytes_len;
} caxton_word_t;

// The same for binary words and replies; `reply_len` receives the length.
const void *caxton_command_bytes(const char *database, const caxton_word_t *words, size_t words_len, size_t *reply_len);

// In the order of the contract.
typedef enum { CAXTON_SYSTEM, CAXTON_USER, CAXTON_ASSISTANT, CAXTON_TOOL } caxton_role_t;

// A call that a model requests; the program decides whether to make it. In a list, one whose name is NULL follows the
// last.
typedef struct {
  const char *id, *name;
  const char *arguments; // JSON, as the model wrote it.
} caxton_tool_call_t;

typedef struct {
  caxton_role_t role;
  const char *text;
  const caxton_tool_call_t *tool_calls; // Of an assistant's turn.
  const char *tool_call_id;             // Of a tool's turn: the call whose result `text` is.
} caxton_turn_t;

// The model reads `system`, `user` and `turns` in this order. Omitted fields have the default in the comment.
typedef struct {
  const char *model;          // Required: the name under which the model was added.
  const char *system;         // No instructions.
  const char *user;           // No first turn of the user.
  const caxton_turn_t *turns; // None.
  size_t turns_len;
  const caxton_tool_t *tools; // The model may request none.
  uint32_t max_tokens;        // Of the completion. The model's setting, which is also the maximum.
  double temperature;         // The provider's default.
  bool has_temperature;       // Needed only for a temperature of 0.
  const char *const *images;  // Of the last turn: URLs such as `data:image/png;base64,…`, and then NULL. None.
  const char *tool_choice;    // `auto`. Or `none`, `required`, or the name of the tool that the model must request.
  const char *schema;         // The JSON Schema of the completion's text. Any text.
} caxton_prompt_t;

typedef struct {
  const char *text;
  const caxton_tool_call_t *tool_calls;
  const char *stop_reason; // `end`, `length`, `tool-calls`, or the provider's own word.
  uint64_t input_tokens, output_tokens;
} caxton_completion_t;

// These append to `turns`. They do not copy the texts.
void caxton_add_turn(caxton_prompt_t *prompt, caxton_turn_t turn);
// An earlier answer with the calls that it requested. A result must follow for each call.
void caxton_add_completion(caxton_prompt_t *prompt, const caxton_completion_t *completion);
void caxton_add_tool_result(caxton_prompt_t *prompt, const char *call_id, const char *text);

// Sends a prompt and waits for the whole completion. It needs the right `model NAME`. `quota`: a budget is used up.
const caxton_completion_t *caxton_complete(caxton_prompt_t prompt);
// The vector of a text. `len` has the length that is wanted, or 0 for the model's own, and receives the length.
const float *caxton_embed(const char *model, const char *text, size_t *len);

// A completion whose text arrives in pieces. It is closed by its end, an error, `caxton_stream_close` or the end of the
// reaction. At most 16 streams and requests are open at a time. The functions accept the NULL of a failed start.
typedef struct caxton_stream caxton_stream_t;

caxton_stream_t *caxton_stream(caxton_prompt_t prompt);
// Waits for more text. NULL at the end, and while an error is pending.
const char *caxton_stream_next(caxton_stream_t *stream);
// Waits for the end, and returns the completion with the whole text. NULL if the stream failed or was closed.
const caxton_completion_t *caxton_stream_completion(caxton_stream_t *stream);
void caxton_stream_close(caxton_stream_t *stream);

// Streams a part of the reply to the operator who sent the message being handled. Unlike `caxton_part` it does not wait
// for the end of the reaction. For any other sender it is dropped.
bool caxton_send_part(const char *text);
bool caxton_send_part_bytes(const char *content_type, const void *bytes, size_t bytes_len);

#endif
