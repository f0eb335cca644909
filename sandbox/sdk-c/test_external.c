// Tests of HTTP, secrets, tools, models and immediate parts: `./build.sh test`. Each test runs as one reaction.
#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "fake.h"

#define HEADERS(...) ((caxton_header_t[]){__VA_ARGS__, {0}})

static void (*program)(void);

void caxton_handle(const caxton_message_t *message) {
  (void)message;
  program();
}

static bool react(void (*test)(void)) {
  program = test;
  return fake_deliver(fake_message("m1", CAXTON_REQUEST, ""));
}

static bool is(const char *text, const char *expected) { return text && strcmp(text, expected) == 0; }

static bool fails(const void *result, const char *kind) { return !result && is(caxton_take_call_error()->kind, kind); }

static fake_fetch_result_t mirror(const caxton_request_t *request) {
  return (fake_fetch_result_t){.response = {200, request->headers, request->bytes, request->bytes_len}};
}

static void url_is_a_get_that_follows_redirects(void) {
  fake_set_response("GET https://a.example/x", (caxton_response_t){404, HEADERS({"Retry-After", "7"}), "no", 0});
  const caxton_response_t *response = caxton_fetch("https://a.example/x");
  assert(response->status == 404 && is(response->body, "no") && response->body_bytes == 2);
  assert(is(response->headers[0].name, "retry-after") && is(caxton_header(response->headers, "RETRY-after"), "7"));
  assert(!caxton_header(response->headers, "retry") && !caxton_header(response->headers, "retry-after-ms"));
  assert(is(fake_fetched(0)->method, "GET") && !fake_fetched(0)->no_redirects && fake_fetched(0)->timeout_ms == 0);
}

static void request_carries_its_settings(void) {
  fake_on_fetch("PUT https://*", mirror);
  caxton_request_t request = {"https://a.example/", "PUT", .json = "{}", .timeout_ms = 5, .no_redirects = true};
  const caxton_response_t *response = caxton_fetch_with(request);
  assert(is(response->body, "{}") && is(caxton_header(response->headers, "content-type"), "application/json"));
  assert(fake_fetched(0)->no_redirects && fake_fetched(0)->timeout_ms == 5);
  request.headers = HEADERS({"Content-Type", "a/b+json"});
  response = caxton_fetch_with(request);
  assert(is(response->headers[0].value, "a/b+json") && !response->headers[1].name);
  response = caxton_fetch_with((caxton_request_t){request.url, "PUT", .bytes = "a\0b", .bytes_len = 3});
  assert(response->body_bytes == 3 && memcmp(response->body, "a\0b", 3) == 0);
}

static void last_matching_pattern_applies_and_all_else_is_denied(void) {
  fake_set_response("PUT,GET https://a.example/v1/*", (caxton_response_t){.status = 200});
  fake_set_response("https://a.example/v1/x", (caxton_response_t){.status = 201});
  assert(caxton_fetch("https://a.example/v1/xy")->status == 200);
  assert(caxton_fetch("https://a.example/v1/x?q=1")->status == 201);
  assert(fails(caxton_fetch_with((caxton_request_t){.url = "https://a.example/v1/y", .method = "POST"}), "denied"));
  assert(fails(caxton_fetch("https://a.example/v2/x"), "denied"));
  assert(fails(caxton_fetch("a.example/v1/x"), "invalid") && fake_fetched_len() == 5);
}

static void malformed_arguments_reach_no_node(void) {
  assert(fails(caxton_fetch(NULL), "invalid") && fails(caxton_call_tool("a/b", "\xff"), "invalid"));
  assert(
      fails(caxton_fetch_with((caxton_request_t){"https://a.example/", .headers = HEADERS({"a", NULL})}), "invalid"));
  assert(fails(caxton_complete((caxton_prompt_t){.user = "a"}), "invalid"));
  caxton_prompt_t prompt = {.model = "m", .turns = &(caxton_turn_t){.role = (caxton_role_t)4}, .turns_len = 1};
  assert(fails(caxton_stream(prompt), "invalid") && fails(caxton_secret(NULL), "invalid"));
  assert(fake_fetched_len() + fake_called_tools_len() + fake_prompted_len() == 0);
}

// Whether the server receives the value. Otherwise the request must be denied. Without a header it is in the body.
static bool is_sent(const char *url, const char *header) {
  const char *placeholder = caxton_secret_placeholder("key"), *value = caxton_format("%s %s", placeholder, placeholder);
  const caxton_response_t *response =
      caxton_fetch_with((caxton_request_t){url, "POST", HEADERS({header, value}), .text = header ? "" : value});
  const caxton_request_t *made = fake_fetched(fake_fetched_len() - 1);
  assert(is(header ? made->headers[0].value : made->text, value));
  assert(response ? is(header ? caxton_header(response->headers, header) : response->body, "s3cret s3cret")
                  : fails(response, "denied"));
  return response;
}

static void placeholder_is_denied_wherever_its_secret_is_not_bound(void) {
  const char *url = "https://a.example/";
  fake_on_fetch("*", mirror);
  fake_set_secret("key", (fake_secret_t){.value = "s3cret", .hosts = "a.example,*.b.example:8443"});
  assert(is_sent(url, "Authorization") && is_sent("https://A.example:443/", "x-api-key"));
  assert(is_sent("https://x.b.example:8443/", "api-key") && !is_sent("https://b.example:8443/", "api-key"));
  assert(!is_sent("https://a.example:1/", "api-key") && !is_sent("http://a.example/", "api-key"));
  assert(!is_sent("https://a.example.org/", "authorization") && !is_sent(url, "x-api") && !is_sent(url, NULL));
  fake_set_secret("key", (fake_secret_t){"s3cret", "a.example", "x-token", .allows_body = true});
  assert(is_sent(url, "x-token") && !is_sent(url, "authorization"));
  assert(is_sent(url, NULL) && !is_sent("https://c.example/", NULL));
  assert(fails(caxton_fetch(caxton_format("%s?key=%s", url, caxton_secret_placeholder("key"))), "denied"));
}

static void value_is_masked_in_the_responses_of_its_hosts(void) {
  fake_set_secret("key", (fake_secret_t){.value = "ten bytes!", .hosts = "a.example"});
  fake_set_response("https://*", (caxton_response_t){200, HEADERS({"etag", "ten bytes!"}), "\0ten bytes!>", 12});
  const caxton_response_t *response = caxton_fetch("https://a.example/");
  assert(response->body_bytes == 10 && memcmp(response->body, "\0[masked]>", 10) == 0);
  assert(is(caxton_header(response->headers, "etag"), "[masked]"));
  assert(caxton_fetch("https://b.example/")->body_bytes == 12);
}

static void placeholder_survives_a_rotation_and_the_raw_value_needs_a_right(void) {
  assert(fails(caxton_secret_placeholder("key"), "denied"));
  fake_set_secret("key", (fake_secret_t){.value = "old"});
  const char *placeholder = caxton_secret_placeholder("key");
  assert(strncmp(placeholder, "cxph_key_", 9) == 0 && strspn(placeholder + 9, "0123456789abcdef") == 32);
  assert(fails(caxton_secret("key"), "denied"));
  fake_set_secret("key", (fake_secret_t){.value = "new", .allows_raw = true});
  assert(is(caxton_secret_placeholder("key"), placeholder) && is(caxton_secret("key"), "new"));
}

static fake_tool_result_t complains(const char *arguments) {
  if (is(arguments, "{}")) return (fake_tool_result_t){.error = {"not-found", "gone"}};
  return (fake_tool_result_t){.result = {.text = arguments, .is_error = true}};
}

static fake_tool_result_t returns_arguments(const char *json) { return (fake_tool_result_t){.result.json = json}; }

static const char *two_results(const char *arguments) {
  assert(!strcmp(arguments, "{\"statements\":[{\"sql\":\"A\",\"parameters\":[\"'\\\"\\n\\u0001\",null]},"
                            "{\"sql\":\"B\",\"parameters\":[],\"expect_rows\":3}]}"));
  return "{\"results\":[{\"rows\":[{\"a\\\"b\":\"x\\ny\",\"n\":7,\"none\":null},{\"n\":[1,2]}],\"count\":2},"
         "{\"rows\":[],\"count\":3}]}";
}

static const char *wrong_type(const char *arguments) {
  return strstr(arguments, "INCR") ? "WRONGTYPE: not a number" : "{\"results\":[\"v\"]}";
}

static void statements_have_rows_and_a_refusal_has_its_code(void) {
  fake_on_database("shop/sql", two_results);
  fake_on_database("cache/redis", wrong_type);
  assert(caxton_tools()->name == NULL);
  caxton_statement_t both[] = {{.sql = "A", .parameters = (const char *[]){"'\"\n\1", NULL}, .parameters_len = 2},
                               {.sql = "B", .has_expected_rows = true, .expected_rows = 3}};
  const caxton_rows_t *found = caxton_transaction("shop", both, 2);
  assert(found[0].rows_len == 2 && found[1].rows_len == 0 && found[1].count == 3);
  assert(!strcmp(caxton_column(found->rows[0], "a\"b"), "x\ny") && !strcmp(caxton_column(found->rows[0], "n"), "7"));
  assert(!caxton_column(found->rows[0], "none") && !strcmp(caxton_column(found->rows[1], "n"), "[1,2]"));
  assert(!strcmp(caxton_command("cache", (const char *[]){"GET", "k", NULL}), "v"));
  assert(!caxton_command("cache", (const char *[]){"INCR", "k", NULL}));
  assert(!strcmp(caxton_take_call_error()->reason, "WRONGTYPE: not a number"));
}

// Replies with the only word of the command.
static const char *only_word(const char *arguments) {
  const char *word = arguments + strlen("{\"commands\":[[");
  return caxton_format("{\"results\":[%.*s]}", (int)(strlen(word) - strlen("]]}")), word);
}

static const char *binary_replies(const char *arguments) {
  return strstr(arguments, "zero") ? "{\"results\":[\"a\\u0000b\"]}" : "{\"results\":[{\"base64\":\"AP9B+w==\"}]}";
}

static void binary_words_and_replies_are_unchanged(void) {
  uint8_t all[256];
  size_t len;
  for (size_t at = 0; at < sizeof all; at++) all[at] = (uint8_t)at;
  fake_on_database("cache/redis", only_word);
  for (size_t left = 0; left <= sizeof all; left += left < 4 ? 1 : 12) {
    caxton_word_t word = {.bytes = all + sizeof all - left, .bytes_len = left};
    const void *reply = caxton_command_bytes("cache", &word, 1, &len);
    assert(len == left && memcmp(reply, word.bytes, len) == 0);
  }
  fake_on_database("cache/redis", binary_replies);
  caxton_word_t words[] = {{.text = "zero"}, {.bytes = "\0\377A\373", .bytes_len = 4}};
  assert(memcmp(caxton_command_bytes("cache", words, 2, &len), "a\0b", 4) == 0 && len == 3);
  assert(is(fake_called_tool(fake_called_tools_len() - 1)->arguments,
            "{\"commands\":[[\"zero\",{\"base64\":\"AP9B+w==\"}]]}"));
}

static void value_that_would_change_as_a_text_is_refused(void) {
  fake_on_database("cache/redis", binary_replies);
  for (const char **key = (const char *[]){"zero", "other", NULL}; *key; key++) {
    assert(!caxton_command("cache", (const char *[]){"GET", *key, NULL}));
    assert(strstr(caxton_take_call_error()->reason, "BINARY: "));
  }
  const char *row = "{\"zero\":\"a\\u0000\",\"half\":\"\\uD83D\",\"whole\":\"\\ud83d\\ude00\\ufffd\\\\u0000\"}";
  assert(!caxton_column(row, "zero") && strstr(caxton_take_error(), "`zero`"));
  assert(!caxton_column(row, "half") && strstr(caxton_take_error(), "`half`"));
  assert(is(caxton_column(row, "whole"), "😀\ufffd\\u0000"));
}

static void registered_tools_are_listed_and_called_and_others_are_denied(void) {
  assert(!caxton_tools()[0].name && fails(caxton_call_tool("a/x", "{}"), "denied"));
  fake_on_tool((caxton_tool_t){.name = "b/y"}, complains);
  fake_on_tool((caxton_tool_t){"a/x", "Complains", "{}"}, complains);
  const caxton_tool_t *tools = caxton_tools();
  assert(is(tools[0].description, "Complains") && is(tools[1].name, "b/y") && !tools[2].name);
  const caxton_tool_result_t *result = caxton_call_tool("a/x", "{\"é\":\n\"\\\\\"}");
  assert(result->is_error && is(result->text, fake_called_tool(1)->arguments));
  assert(fails(caxton_call_tool("b/y", "{}"), "not-found") && fake_called_tools_len() == 3);
}

static bool is_read_as(const char *json, const char *text, bool is_error) {
  fake_on_tool((caxton_tool_t){.name = "a/x"}, returns_arguments);
  const caxton_tool_result_t *result = caxton_call_tool("a/x", json);
  return is(result->json, json) && is(result->text, text) && result->is_error == is_error;
}

static void only_text_blocks_are_joined_and_escapes_are_decoded(void) {
  assert(is_read_as(" { \"structuredContent\": {\"isError\": true, \"content\": [\"]}\\\"\", 1.5e3]}, \"content\" : [ "
                    "{\"text\": \"a\", \"type\": \"text\"}, {\"type\": \"image\", \"text\": \"no\"}, null, {}, "
                    "{\"type\":\"text\",\"text\":\"b, c\"} ] , \"isError\" : false } ",
                    "a\nb, c", false));
  assert(is_read_as("{\"content\":[],\"isError\": true }", "", true) && is_read_as("[]", "", false));
  const char *escapes = "{\"content\":[{\"type\":\"text\",\"text\":"
                        "\"\\\"\\\\\\/\\b\\f\\n\\r\\t\\u00e9\\u20AC\\ud83d\\ude00\\ud83d\\u0041\\u0000\"}]}";
  const char *decoded = "\"\\/\b\f\n\r\té€😀\ufffdA\ufffd";
  assert(is_read_as(escapes, decoded, false));
  // The sanitizer ends the test if the reader passes the end of a truncated result.
  for (int len = 0; escapes[len]; len++)
    assert(strlen(caxton_call_tool("a/x", caxton_format("%.*s", len, escapes))->text) <= (size_t)len);
}

static void completions_follow_their_script_and_prompts_are_recorded(void) {
  caxton_prompt_t prompt = {"m", "s", "u", .tools = (caxton_tool_t[]){{.name = "a/b"}, {0}}, .max_tokens = 9};
  assert(fails(caxton_complete(prompt), "denied"));
  fake_add_completion("m",
                      (caxton_completion_t){"wait", .tool_calls = (caxton_tool_call_t[]){{"c1", "a/b", "{}"}, {0}}});
  fake_add_completion("m", (caxton_completion_t){"done", .input_tokens = 3, .output_tokens = 5});
  const caxton_completion_t *completion = caxton_complete(prompt);
  assert(is(completion->stop_reason, "tool-calls") && !completion->tool_calls[1].name);
  caxton_add_completion(&prompt, completion);
  caxton_add_tool_result(&prompt, completion->tool_calls[0].id, "r");
  prompt.temperature = 0.5;
  completion = caxton_complete(prompt);
  assert(is(completion->text, "done") && is(completion->stop_reason, "end") && completion->output_tokens == 5);
  assert(fails(caxton_complete(prompt), "failed"));
  const caxton_prompt_t *sent = fake_prompted(2);
  const char *texts[] = {"s", "u", "wait", "r"};
  for (unsigned at = 0; at < 4; at++) assert(sent->turns[at].role == at && is(sent->turns[at].text, texts[at]));
  assert(sent->turns_len == 4 && is(sent->turns[2].tool_calls[0].name, "a/b") && is(sent->turns[3].tool_call_id, "c1"));
  assert(is(sent->tools[0].input_schema, "{\"type\":\"object\"}") && sent->max_tokens == 9);
  assert(sent->has_temperature && sent->temperature == 0.5 && !fake_prompted(1)->has_temperature);
}

static void options_apply_to_one_prompt_and_a_text_has_a_vector(void) {
  fake_add_completion("m", (caxton_completion_t){.text = "{}"});
  fake_add_completion("m", (caxton_completion_t){.text = "b"});
  const char *images[] = {"data:image/png;base64,AA==", NULL};
  assert(caxton_complete((caxton_prompt_t){"m", .user = "a", .images = images, .tool_choice = "none", .schema = "{}"}));
  assert(caxton_complete((caxton_prompt_t){"m", .user = "a"}));
  const caxton_prompt_t *first = fake_prompted(0), *second = fake_prompted(1);
  assert(!strcmp(first->images[0], images[0]) && !strcmp(first->tool_choice, "none") && !strcmp(first->schema, "{}"));
  assert(!second->images && !second->tool_choice && !second->schema);
  size_t len = 0;
  assert(fails(caxton_embed("m", "a", &len), "denied"));
  fake_set_embedding("m", (float[]){1, 0.5}, 2);
  const float *vector = caxton_embed("m", "a", &len);
  assert(len == 2 && vector[0] == 1 && vector[1] == 0.5);
}

static fake_prompt_result_t repeats(const caxton_prompt_t *prompt) {
  if (prompt->turns_len == 0) return (fake_prompt_result_t){.error = {"quota", "0 tokens left"}};
  return (fake_prompt_result_t){.completion.text = prompt->turns[0].text};
}

static void stream_has_the_pieces_and_then_the_completion(void) {
  fake_on_prompt("m", repeats);
  caxton_prompt_t prompt = {"m", .user = "one two"};
  caxton_stream_t *stream = caxton_stream(prompt);
  assert(is(caxton_stream_next(stream), "one ") && is(caxton_stream_next(stream), "two"));
  assert(!caxton_stream_next(stream) && is(caxton_stream_completion(stream)->text, "one two"));
  assert(is(caxton_stream_completion(caxton_stream(prompt))->text, "one two"));
  assert(fails(caxton_stream_completion(caxton_stream((caxton_prompt_t){.model = "m"})), "quota"));
  for (int open = 0; open < 16; open++) assert((stream = caxton_stream(prompt)));
  assert(fails(caxton_stream(prompt), "quota"));
  caxton_stream_close(stream);
  assert(!caxton_stream_next(stream) && !caxton_stream_completion(stream) && caxton_stream(prompt));
}

static void goes_on_after_an_error(void) {
  caxton_send_part("a");
  caxton_complete((caxton_prompt_t){.model = "m"});
  caxton_secret_placeholder("none");
  caxton_send_part("b");
  caxton_fetch("https://a.example/");
  caxton_call_tool("a/x", "{}");
  caxton_stream((caxton_prompt_t){"m", .user = "a"});
}

static void first_error_fails_the_reaction_and_stops_calls_but_earlier_parts_stand(void) {
  fake_on_prompt("m", repeats);
  assert(!react(goes_on_after_an_error) && is(fake_error(), "quota: 0 tokens left"));
  assert(is(fake_sent_parts()[0], "a") && !fake_sent_parts()[1]);
  assert(fake_prompted_len() == 1 && fake_fetched_len() + fake_called_tools_len() == 0);
}

uint32_t caxton_state_format(void) { return 2; }

const char *caxton_migrate(uint32_t from, const char *cursor) {
  (void)from, (void)cursor;
  assert(!caxton_send_part("a") && is(caxton_take_call_error()->kind, "denied"));
  caxton_fetch("https://a.example/");
  return NULL;
}

static void migration_reaches_nothing_outside(void) {
  fake_on_fetch("https://*", mirror);
  assert(!fake_migrate(1) && is(fake_error(), "denied: a migration may change only keys"));
}

int main(void) {
  void (*tests[])(void) = {
      url_is_a_get_that_follows_redirects,
      request_carries_its_settings,
      last_matching_pattern_applies_and_all_else_is_denied,
      malformed_arguments_reach_no_node,
      placeholder_is_denied_wherever_its_secret_is_not_bound,
      value_is_masked_in_the_responses_of_its_hosts,
      placeholder_survives_a_rotation_and_the_raw_value_needs_a_right,
      registered_tools_are_listed_and_called_and_others_are_denied,
      statements_have_rows_and_a_refusal_has_its_code,
      binary_words_and_replies_are_unchanged,
      value_that_would_change_as_a_text_is_refused,
      only_text_blocks_are_joined_and_escapes_are_decoded,
      completions_follow_their_script_and_prompts_are_recorded,
      options_apply_to_one_prompt_and_a_text_has_a_vector,
      stream_has_the_pieces_and_then_the_completion,
  };
  for (size_t at = 0; at < sizeof tests / sizeof *tests; at++) {
    assert(react(tests[at]));
    fake_reset();
  }
  // These two run their own reactions.
  first_error_fails_the_reaction_and_stops_calls_but_earlier_parts_stand();
  fake_reset();
  migration_reaches_nothing_outside();
  fake_reset();
  printf("%zu tests passed\n", sizeof tests / sizeof *tests + 2);
}
