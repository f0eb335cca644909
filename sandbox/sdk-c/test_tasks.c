// Tests of tasks: `./build.sh test`. Each test runs as one reaction.
#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "fake.h"

#define API "https://api.example.com/"
#define DAY 86400000
#define PROMPT ((caxton_prompt_t){.model = "chat", .user = "hi"})

static void (*program)(void);

void caxton_handle(const caxton_message_t *message) {
  (void)message;
  program();
}

static bool is(const char *text, const char *expected) { return text && strcmp(text, expected) == 0; }

static bool fails(bool is_ok, const char *kind) { return !is_ok && is(caxton_take_call_error()->kind, kind); }

static fake_response_t echo(const caxton_message_t *request) { return fake_reply(CAXTON_INFORM, request->content); }

static fake_tool_result_t mirror(const char *arguments) { return (fake_tool_result_t){.result.text = arguments}; }

static bool react(void (*test)(void), bool has_journal) {
  fake_reset();
  if (!has_journal) fake_set_journal(false);
  fake_on_ask("stock", echo);
  fake_on_tool((caxton_tool_t){.name = "shop/price"}, mirror);
  fake_set_response(API, (caxton_response_t){200, (caxton_header_t[]){{"a", "b"}, {0}}, "page", 0});
  caxton_tool_call_t calls[] = {{"1", "shop/price", "{}"}, {0}};
  fake_add_completion("chat", (caxton_completion_t){.text = "hello", .tool_calls = calls});
  caxton_message_t message = fake_message("m1", CAXTON_REQUEST, "");
  program = test;
  return fake_deliver(message);
}

static void all_waits_for_each_result(void) {
  caxton_task_t *stock = caxton_start_ask("stock", "pen"), *page = caxton_start_fetch(API);
  caxton_task_t *chat = caxton_start_complete(PROMPT), *price = caxton_start_tool("shop/price", "{}");
  assert(caxton_all(caxton_start_sleep(DAY), stock, stock, page, chat, price) && caxton_all_of(NULL, 0));
  caxton_cancel(stock);
  assert(is(caxton_wait(stock)->reply->content, "pen") && is(caxton_wait(page)->response->body, "page"));
  assert(is(caxton_wait(chat)->completion->text, "hello") && is(caxton_wait(price)->tool->text, "{}"));
}

static void first_is_the_earliest_and_leaves_the_others_open(void) {
  uint64_t start = caxton_now();
  fake_on_promise("paid", "yes", 2 * DAY);
  caxton_task_t *paid = caxton_start_promise("paid"), *reminder = caxton_start_sleep_until(start + DAY);
  assert(strstr(caxton_promise_url(paid), "/promises/"));
  assert(caxton_first(paid, reminder) == reminder && !caxton_is_done(paid));
  assert(caxton_first(caxton_start_sleep(2 * DAY), paid) == paid && caxton_now() == start + 2 * DAY);
  assert(is(caxton_wait(paid)->content, "yes") && caxton_wait(paid)->content_bytes == 3);
}

static void failure_ends_the_wait_and_is_repeated(void) {
  caxton_task_t *never = caxton_start_promise("never"), *tool = caxton_start_tool("shop/other", "{}");
  assert(!caxton_first(never, tool) && !caxton_is_cancelled());
  assert(fails(caxton_start_fetch(API), "denied") && fake_fetched_len() == 0);
  assert(fails(caxton_all(never, tool), "denied"));
  assert(fails(caxton_all(never, caxton_start_ask("nobody", "")), "unknown-receiver"));
}

static void malformed_arguments_are_invalid(void) {
  assert(fails(caxton_wait(NULL), "invalid") && fails(caxton_first_of(NULL, 0), "invalid"));
  assert(fails(caxton_start_promise("a b"), "invalid") && fails(caxton_start_promise(NULL), "invalid"));
  assert(fails(caxton_wait(caxton_start_fetch(NULL)), "invalid") && fails(caxton_start_tool("a/b", NULL), "invalid"));
  assert(fails(caxton_promise_url(caxton_start_sleep(1)), "invalid"));
}

static void cancellation_fails_open_tasks_and_later_calls_are_made(void) {
  fake_cancel_at_wait(2);
  caxton_task_t *stock = caxton_start_ask("stock", "pen"), *chat = caxton_start_complete(PROMPT);
  assert(caxton_wait(caxton_start_sleep(1)));
  assert(!caxton_wait(caxton_start_promise("paid")) && caxton_is_cancelled() && caxton_take_error());
  assert(fails(caxton_all(stock, chat), "cancelled") && caxton_wait(caxton_start_ask("stock", "release")));
}

static void open_tasks_are_limited_and_cancel_frees_a_place(void) {
  caxton_task_t *last = NULL;
  for (int count = 0; count < 16; count++) assert((last = caxton_start_fetch(API)));
  assert(fails(caxton_start_fetch(API), "quota"));
  for (int count = 16; count < 256; count++) assert(caxton_start_sleep(1));
  assert(fails(caxton_start_sleep(1), "quota"));
  caxton_cancel(last);
  assert(fails(caxton_wait(last), "cancelled") && caxton_start_fetch("https://other.example/"));
}

static void journal_raises_the_limits(void) {
  const void *value = caxton_alloc(9 << 20);
  assert(caxton_kv_set_bytes("a", value, 8 << 20) && !caxton_kv_set_bytes("a", value, 9 << 20) && caxton_take_error());
}

static void promises_long_sleeps_and_durable_requests_need_a_run(void) {
  assert(fails(caxton_start_promise("paid"), "invalid") && fails(caxton_start_ask("stock", ""), "invalid"));
  assert(fails(caxton_start_sleep(60001), "invalid") && caxton_wait(caxton_start_sleep(60000)));
}

static void failure_is_the_error_of_the_reaction(void) { caxton_wait(caxton_start_ask("nobody", "")); }

static void unresolved_promise_fails_the_reaction_even_if_taken(void) {
  caxton_wait(caxton_start_promise("paid"));
  caxton_take_error();
}

int main(void) {
  assert(react(all_waits_for_each_result, true));
  assert(react(first_is_the_earliest_and_leaves_the_others_open, true));
  assert(react(failure_ends_the_wait_and_is_repeated, true));
  assert(react(malformed_arguments_are_invalid, true));
  assert(react(cancellation_fails_open_tasks_and_later_calls_are_made, true));
  assert(react(open_tasks_are_limited_and_cancel_frees_a_place, true));
  assert(react(journal_raises_the_limits, true));
  assert(react(promises_long_sleeps_and_durable_requests_need_a_run, false));
  assert(!react(failure_is_the_error_of_the_reaction, true) && strstr(fake_error(), "unknown-receiver: "));
  assert(!react(unresolved_promise_fails_the_reaction_even_if_taken, true) && strstr(fake_error(), "promise `paid`"));
  fake_reset();
  puts("the tests of tasks passed");
}
