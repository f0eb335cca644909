// Tests of tasks: `./build.sh test`. Each test runs as one reaction, except those with seeded programs.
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

#define HOUR 3600000
#define TASKS_MAX 5
#define UNDOS_MAX 4

typedef enum { ASK, SLEEP, SLEEP_UNTIL, PROMISE, TASK_KINDS } task_kind_t;
// How a step of a compensation makes its request. AFTER_FAILURES first reads those of the tasks that were open.
typedef enum { BLOCKING, AS_TASK, AFTER_SLEEP, AFTER_TIMEOUT, AFTER_FAILURES, UNDO_KINDS } undo_kind_t;

// A program that starts its tasks, and reports the end of each with a request and a timer. If it is cancelled, it
// compensates.
static struct {
  unsigned seed;
  size_t tasks_len, undos_len;
  task_kind_t tasks[TASKS_MAX];
  uint64_t hours[TASKS_MAX]; // When each task ends.
  size_t rotation;           // The waits name the tasks from this one on, so a position is neither a time nor an id.
  undo_kind_t undos[UNDOS_MAX];
  size_t requests_left; // Until the attempt crashes.
} seeded;

// Numbers below a bound, the same for the same first state.
static size_t below(uint64_t *state, size_t bound) { return (*state = *state * 48271 % 2147483647) % bound; }

static void generate(unsigned seed) {
  uint64_t state = seed * 7919 + 1;
  seeded.seed = seed;
  seeded.tasks_len = 2 + below(&state, TASKS_MAX - 1);
  seeded.undos_len = 1 + below(&state, UNDOS_MAX);
  seeded.rotation = below(&state, seeded.tasks_len);
  for (size_t at = 0; at < seeded.tasks_len; at++) {
    seeded.tasks[at] = (task_kind_t)below(&state, TASK_KINDS);
    seeded.hours[at] = seeded.tasks[at] == ASK ? 0 : below(&state, 7);
  }
  for (size_t at = 0; at < seeded.undos_len; at++) seeded.undos[at] = (undo_kind_t)below(&state, UNDO_KINDS);
}

// Counts a request. Returns false if the attempt crashes here.
static bool survives(void) {
  if (--seeded.requests_left == 0) caxton_fail(CAXTON_FAILED, "crash");
  return seeded.requests_left > 0;
}

static void compensate(caxton_task_t *const *open, size_t open_len) {
  for (size_t at = 0; at < seeded.undos_len; at++) {
    const char *name = caxton_format("undo-%zu", at);
    undo_kind_t kind = seeded.undos[at];
    if (kind == AFTER_SLEEP) assert(caxton_wait(caxton_start_sleep(DAY)));
    if (kind == AFTER_TIMEOUT) {
      caxton_task_t *timeout = caxton_start_sleep(DAY);
      assert(timeout && caxton_first(caxton_start_promise(name), timeout) == timeout);
    }
    for (size_t task = 0; kind == AFTER_FAILURES && task < open_len; task++)
      assert(fails(caxton_wait(open[task]), "cancelled"));
    assert(kind == AS_TASK ? !!caxton_wait(caxton_start_ask("stock", name)) : !!caxton_ask("stock", name));
    if (!survives()) return;
  }
}

static void run_seeded(void) {
  caxton_task_t *started[TASKS_MAX];
  for (size_t at = 0; at < seeded.tasks_len; at++) {
    const char *name = caxton_format("task-%zu", at);
    uint64_t delay_ms = seeded.hours[at] * HOUR;
    fake_on_promise(name, "", delay_ms);
    switch (seeded.tasks[at]) {
    case ASK: started[at] = caxton_start_ask("stock", name); break;
    case SLEEP: started[at] = caxton_start_sleep(delay_ms); break;
    case SLEEP_UNTIL: started[at] = caxton_start_sleep_until(caxton_now() + delay_ms); break;
    default: started[at] = caxton_start_promise(name);
    }
    if (seeded.tasks[at] == ASK && !survives()) return;
  }
  for (size_t ended = 0; ended < seeded.tasks_len; ended++) {
    caxton_task_t *open[TASKS_MAX];
    size_t open_len = 0, number = 0;
    for (size_t at = 0; at < seeded.tasks_len; at++) {
      caxton_task_t *task = started[(at + seeded.rotation) % seeded.tasks_len];
      if (!caxton_is_done(task)) open[open_len++] = task;
    }
    caxton_task_t *first = caxton_first_of(open, open_len);
    if (!first) {
      assert(caxton_is_cancelled() && caxton_take_error());
      compensate(open, open_len);
      return;
    }
    while (started[number] != first) number++;
    const char *name = caxton_format("ended-%zu", number);
    assert(caxton_after(DAY, name, "") && caxton_ask("stock", name));
    if (!survives()) return;
  }
}

typedef struct {
  char texts[2 * TASKS_MAX + UNDOS_MAX][32];
  size_t len;
} requests_t;

static void expect(requests_t *requests, const char *what, size_t number) {
  snprintf(requests->texts[requests->len++], sizeof *requests->texts, "%s-%zu", what, number);
}

// The requests of a run that is cancelled at this wait. Of two tasks with one time, the older ends first.
static requests_t expected_requests(size_t cancelled_wait) {
  requests_t requests = {0};
  size_t ended = 0;
  for (size_t at = 0; at < seeded.tasks_len; at++)
    if (seeded.tasks[at] == ASK) expect(&requests, "task", at);
  for (uint64_t hour = 0; ended < seeded.tasks_len; hour++)
    for (size_t at = 0; at < seeded.tasks_len; at++)
      if (seeded.hours[at] == hour && ++ended < cancelled_wait) expect(&requests, "ended", at);
  for (size_t at = 0; cancelled_wait <= seeded.tasks_len && at < seeded.undos_len; at++) expect(&requests, "undo", at);
  return requests;
}

static size_t timers_len(void) {
  size_t len = 0;
  for (const caxton_timer_t *timer = fake_timers(); timer->name; timer++) len++;
  return len;
}

// Makes an attempt that crashes for each request from `first_crash` to `last_crash`, and then one that succeeds.
static void check_seeded(size_t cancelled_wait, size_t first_crash, size_t last_crash) {
  fake_reset();
  fake_on_ask("stock", echo);
  program = run_seeded;
  bool is_right = true;
  for (size_t step = first_crash; is_right && step <= last_crash + 1; step++) {
    seeded.requests_left = step <= last_crash ? step : SIZE_MAX;
    fake_cancel_at_wait(cancelled_wait); // A node's journal repeats the cancellation; the fake node has none.
    bool is_ok = step == first_crash ? fake_deliver(fake_message("m1", CAXTON_REQUEST, "")) : fake_redeliver();
    is_right = step <= last_crash ? !is_ok && strstr(fake_error(), "crash") && timers_len() == 0 : is_ok;
  }
  requests_t expected = expected_requests(cancelled_wait);
  is_right = is_right && timers_len() == cancelled_wait - 1 && fake_asked_len() == expected.len;
  for (size_t at = 0; is_right && at < expected.len; at++) is_right = is(fake_asked(at)->text, expected.texts[at]);
  if (!is_right)
    fprintf(stderr, "seed %u, wait %zu, crashes %zu to %zu\n", seeded.seed, cancelled_wait, first_crash, last_crash);
  assert(is_right);
}

static void tasks_end_in_the_order_of_their_times(void) { check_seeded(seeded.tasks_len + 1, 1, 0); }

static void compensation_runs_to_its_end_whichever_tasks_were_open(void) {
  for (size_t wait = 1; wait <= seeded.tasks_len; wait++) check_seeded(wait, 1, 0);
}

static void crash_at_any_step_repeats_no_request(void) {
  for (size_t wait = 1; wait <= seeded.tasks_len + 1; wait++) {
    size_t steps = expected_requests(wait).len;
    for (size_t step = 1; step <= steps; step++) check_seeded(wait, step, step);
    check_seeded(wait, 1, steps);
  }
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
  for (unsigned seed = 0; seed < 200; seed++) {
    generate(seed);
    tasks_end_in_the_order_of_their_times();
    compensation_runs_to_its_end_whichever_tasks_were_open();
    crash_at_any_step_repeats_no_request();
  }
  fake_reset();
  puts("the tests of tasks passed");
}
