// What an agent gets from its node, for `check.sh`: time, random numbers, a variable, output, a trap with names, calls,
// timers, topics, tasks and a migration.

#include <stdio.h>
#include <string.h>
#include <time.h>

#include "sdk/caxton.h"

__attribute__((noinline)) static int price_of(const char *item) {
  puts("price list opened");
  printf("looking for %s", item);
  if (strcmp(item, "book") != 0) __builtin_trap();
  return 12;
}

static const char *result_of(const char *receiver) {
  const caxton_message_t *reply = caxton_ask(receiver, "ping");
  return reply ? reply->content : caxton_take_call_error()->kind;
}

static const char *results_of_tasks(void) {
  caxton_task_t *paid = caxton_start_promise("paid");
  const char *url = caxton_promise_url(paid);
  caxton_task_t *one = caxton_start_ask("echo", "one"), *two = caxton_start_ask("echo", "two");
  if (!caxton_all(one, two, caxton_start_sleep(10))) return "failed";
  const char *unknown = caxton_wait(caxton_start_ask("nobody", "ping")) ? "replied" : caxton_take_call_error()->kind;
  caxton_task_t *timeout = caxton_start_sleep(3600000);
  if (caxton_first(timeout, paid) != paid) return "timeout";
  caxton_cancel(timeout);
  return caxton_format("%s %s %s %s %s", caxton_wait(one)->reply->content, caxton_wait(two)->reply->content,
                       caxton_wait(paid)->content, unknown, url);
}

static bool set_timers(void) {
  const uint64_t far_ms = 4102444800000; // The start of the year 2100.
  caxton_at(far_ms, "far", "");
  const caxton_timer_t *listed = caxton_timers("far");
  caxton_after(100, "near", "rang");
  caxton_subscribe("news-c");
  return listed[0].due_ms == far_ms && listed[1].name == NULL && caxton_cancel_timer("far");
}

static void record(const char *origin, const char *name, const char *text) {
  caxton_kv_set(caxton_format("event/%s:%s:%s", origin, name, text), "");
}

static const char *events(void) {
  const char *all = "";
  for (const char *const *key = caxton_kv_keys("event/"); *key; key++)
    all = caxton_format("%s%s%s", all, *all ? " " : "", *key + strlen("event/"));
  return all;
}

uint32_t caxton_state_format(void) { return 2; }

const char *caxton_migrate(uint32_t from, const char *cursor) {
  if (cursor == NULL) return "second-step";
  const char *asked = caxton_kv_get("asked");
  record(caxton_format("format:%u", from), cursor, asked ? asked : "");
  return NULL;
}

void caxton_handle(const caxton_message_t *message) {
  const char *asked = message->content, *answer;
  if (message->timer || message->topic) {
    record(message->timer ? "timer" : "topic", message->timer ? message->timer : message->topic, asked);
    return;
  }
  if (strcmp(asked, "calls") == 0) {
    const char *known = result_of("echo"), *unknown = result_of("nobody");
    answer = caxton_format("%s %s %s", known, unknown, result_of(message->receiver));
  } else if (strcmp(asked, "tasks") == 0) {
    answer = results_of_tasks();
  } else if (strcmp(asked, "timers") == 0) {
    answer = set_timers() ? "ok" : "wrong";
  } else if (strcmp(asked, "publish") == 0) {
    caxton_publish("news-c", "read");
    caxton_part(message, "one");
    caxton_part(message, "two");
    answer = "three";
  } else if (strcmp(asked, "events") == 0) {
    answer = events();
  } else if (strcmp(asked, "time") == 0) {
    uint64_t seconds = caxton_now() / 1000, of_library = (uint64_t)time(NULL);
    answer = caxton_format("%llu", (unsigned long long)(of_library - seconds <= 1 ? seconds : 0));
  } else if (strcmp(asked, "random") == 0) {
    answer = caxton_format("%llu", (unsigned long long)caxton_random());
  } else if (strcmp(asked, "variable") == 0) {
    answer = caxton_env("GREETING");
  } else {
    answer = caxton_format("%d", price_of(asked));
  }
  caxton_reply(message, CAXTON_INFORM, answer);
}
