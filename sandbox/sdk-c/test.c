// Tests of the SDK and its fake node: `./build.sh test`.
#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fake.h"

// Each test sets the program.
static void (*program)(const caxton_message_t *message);

void caxton_handle(const caxton_message_t *message) { program(message); }

static uint32_t state_format;

uint32_t caxton_state_format(void) { return state_format; }

static caxton_message_t request(const char *content) { return fake_message("m1", CAXTON_REQUEST, content); }

static bool is(const char *text, const char *expected) { return text && strcmp(text, expected) == 0; }

static void counts(const caxton_message_t *message) {
  const char *before = caxton_kv_get("asked");
  caxton_kv_set("asked", caxton_format("%sI", before ? before : ""));
  caxton_log(CAXTON_INFO, "asked by %s", message->sender);
  if (is(message->content, "fail")) caxton_fail(CAXTON_INVALID, "told to");
  caxton_reply(message, CAXTON_INFORM, caxton_kv_get("asked"));
}

static void failed_reaction_is_rolled_back(void) {
  program = counts;
  assert(fake_deliver(request("")) && is(fake_sent(0)->text, "I"));
  assert(!fake_deliver(request("fail")));
  assert(is(fake_error(), "told to") && fake_sent_len() == 0 && is(fake_value("asked"), "I"));
  assert(fake_deliver(request("")) && is(fake_sent(0)->text, "II") && fake_error() == NULL);
  assert(is(fake_keys()[0], "asked") && fake_keys()[1] == NULL);
  assert(is(fake_log(), "info: asked by acme/tester\ninfo: asked by acme/tester\ninfo: asked by acme/tester\n"));
}

static void message_is_durable_unless_it_is_a_query(void) {
  assert(request("").delivery == CAXTON_AT_LEAST_ONCE);
  assert(fake_message("m", CAXTON_QUERY, "").delivery == CAXTON_AT_MOST_ONCE);
}

static void replies_refer_to_the_request(void) {
  program = counts;
  caxton_message_t message = request("");
  message.reply_with = "label", message.protocol = "request";
  assert(fake_deliver(message));
  const caxton_outgoing_t *reply = fake_sent(0);
  assert(is(reply->receiver, "acme/tester") && is(reply->in_reply_to, "label") && is(reply->protocol, "request"));
  assert(is(reply->content_type, "text/plain") && reply->conversation == NULL);
}

static void understands_nothing(const caxton_message_t *message) { caxton_not_understood(message, "no"); }

static void errors_are_not_answered(void) {
  program = understands_nothing;
  assert(fake_deliver(request("")) && fake_sent(0)->performative == CAXTON_NOT_UNDERSTOOD);
  assert(fake_deliver(fake_message("m", CAXTON_FAILURE, "")) && fake_sent_len() == 0);
  caxton_message_t from_node = request("");
  from_node.sender = "node";
  assert(fake_deliver(from_node) && fake_sent_len() == 0);
}

static void health_probe_is_answered_by_the_sdk(void) {
  program = understands_nothing;
  caxton_message_t probe = request("");
  probe.content_type = CAXTON_HEALTH_CONTENT_TYPE;
  assert(fake_deliver(probe) && is(fake_sent(0)->text, "{\"status\":\"ok\"}"));
  assert(is(fake_sent(0)->content_type, CAXTON_HEALTH_CONTENT_TYPE));
  probe.performative = CAXTON_INFORM;
  assert(fake_deliver(probe) && fake_sent_len() == 0);
}

static void breaks_a_rule(const caxton_message_t *message) {
  static char large[300 << 10];
  memset(large, 'x', sizeof large - 1);
  if (is(message->content, "key")) caxton_kv_set("", "x");
  if (is(message->content, "value")) caxton_kv_set("k", large);
  if (is(message->content, "no value")) caxton_kv_set("k", caxton_kv_get("missing"));
  if (is(message->content, "message")) caxton_reply(message, CAXTON_INFORM, large);
  if (is(message->content, "receiver")) caxton_send((caxton_outgoing_t){.receiver = "No Name"});
  if (is(message->content, "null")) caxton_send((caxton_outgoing_t){.text = "to nobody"});
  if (is(message->content, "conversation")) caxton_send((caxton_outgoing_t){.receiver = "abc", .conversation = "mine"});
  if (is(message->content, "utf-8")) caxton_kv_set("\xff", "x");
  if (is(message->content, "topic")) caxton_publish(".a", "x");
  if (is(message->content, "timer name")) caxton_after(1, "a\n", "x");
  if (is(message->content, "timer content")) caxton_after(1, "a", large);
  if (is(message->content, "delay")) caxton_after(UINT64_MAX, "a", "x");
  if (is(message->content, "time")) caxton_at(253402207200001, "a", "x");
  for (int n = 0; is(message->content, "timers") && n < 18; n++) caxton_after_bytes(1, "a", "a/b", large, 60000);
  if (is(message->content, "request")) caxton_ask("stock", large);
  for (int n = 0; is(message->content, "number") && n <= 100; n++) caxton_reply(message, CAXTON_INFORM, "x");
}

static void broken_rules_fail_the_reaction(void) {
  fake_set_journal(false);
  program = breaks_a_rule;
  const char *cases[][2] = {
      {"key", "a key must not be empty"},
      {"value", "limit `kv_value_bytes` exceeded: 307199, allowed are 65536"},
      {"no value", "value: must not be NULL"},
      {"message", "limit `message_bytes` exceeded"},
      {"number", "limit `outgoing_messages` exceeded: 101, allowed are 100"},
      {"receiver", "receiver: expected"},
      {"null", "receiver: must not be NULL"},
      {"conversation", "conversation-id: an id is"},
      {"utf-8", "key: must be UTF-8"},
      {"topic", "topic: expected"},
      {"timer name", "timer name: expected"},
      {"timers", "limit `kv_write_bytes` exceeded"},
      {"request", "quota: limit `message_bytes` exceeded"},
      {"timer content", "limit `kv_value_bytes` exceeded"},
      {"delay", "before 30 December 9999, 22:00 UTC"},
      {"time", "before 30 December 9999, 22:00 UTC"},
  };
  for (size_t at = 0; at < sizeof cases / sizeof *cases; at++) {
    assert(!fake_deliver(request(cases[at][0])));
    assert(strstr(fake_error(), cases[at][1]) && fake_sent_len() == 0 && fake_keys()[0] == NULL);
  }
}

static void recovers(const caxton_message_t *message) {
  caxton_kv_set("", "x");
  const char *error = caxton_take_error();
  caxton_reply(message, CAXTON_INFORM, error);
  assert(caxton_take_error() == NULL);
}

static void program_can_continue_after_an_error(void) {
  program = recovers;
  assert(fake_deliver(request("")) && is(fake_sent(0)->text, "a key must not be empty"));
}

static void informs_others(const caxton_message_t *message) {
  const char *apart = caxton_sub_conversation(message->conversation, "audit");
  caxton_send((caxton_outgoing_t){.performative = CAXTON_INFORM, .receiver = "sink", .conversation = apart});
  caxton_reply(message, CAXTON_INFORM, "illegal before a proposal");
  caxton_reply(message, CAXTON_PROPOSE, "legal");
}

static void protocol_is_enforced_and_inherited_only_in_answers(void) {
  program = informs_others;
  fake_declare("contract-net");
  caxton_message_t call = fake_message("m1", CAXTON_CFP, "");
  call.protocol = "contract-net";
  assert(fake_deliver(call) && fake_sent_len() == 2);
  assert(is(fake_sent(0)->receiver, "sink") && is(fake_sent(1)->text, "legal"));
  assert(strstr(fake_log(), "`inform` is illegal in state `called` of protocol `contract-net`"));
  assert(!fake_deliver(call) && strstr(fake_error(), "`cfp` is illegal in state `proposed`"));
}

static void asks_the_system(const caxton_message_t *message) {
  const char *found = caxton_find("print")[0];
  uint64_t first = caxton_random(), second = caxton_random();
  caxton_reply(
      message, CAXTON_INFORM,
      caxton_format("%s %s %s %d", found, caxton_env("GREETING"), caxton_env("X") ? "set" : "unset", first != second));
  caxton_reply(message, CAXTON_INFORM, caxton_format("%llu", (unsigned long long)caxton_now()));
}

static void variables_clock_and_services_are_those_of_the_test(void) {
  program = asks_the_system;
  fake_offer("print", "acme/printer");
  fake_offer("printing", "acme/other");
  fake_set_env("GREETING", "hello");
  fake_set_now(5);
  assert(fake_deliver(request("")) && is(fake_sent(0)->text, "acme/printer hello unset 1") &&
         is(fake_sent(1)->text, "5"));
}

static void acts_for_sender(const caxton_message_t *message) {
  (void)message;
  caxton_act_for_sender();
  caxton_narrow((caxton_narrowing_t){.rights = (const char *const[]){"send acme/printer", NULL}});
}

static void agent_acts_only_for_a_sender_that_delegated(void) {
  program = acts_for_sender;
  assert(!fake_deliver(request("")) && strstr(fake_error(), "delegated no authority"));
  fake_delegate();
  assert(fake_deliver(request("")));
  assert(!fake_deliver(request("")));
}

static void lists_keys(const caxton_message_t *message) {
  for (int n = 0; n < 1500; n++) caxton_kv_set(caxton_format("k%04d", n), "");
  caxton_kv_set("l", "");
  caxton_kv_delete("k0000");
  size_t len = 0;
  for (const char *const *key = caxton_kv_keys("k"); *key; key++) len++;
  caxton_reply(message, CAXTON_INFORM, caxton_format("%zu %s", len, caxton_kv_keys("k")[0]));
}

static void all_keys_are_listed(void) {
  program = lists_keys;
  assert(fake_deliver(request("")) && is(fake_sent(0)->text, "1499 k0001"));
}

static void names_conversations(const caxton_message_t *message) {
  caxton_reply(message, CAXTON_INFORM, caxton_sub_conversation("cnv_1", "a"));
}

static void sub_conversations_have_the_same_ids_in_all_sdks(void) {
  program = names_conversations;
  assert(fake_deliver(request("")) && is(fake_sent(0)->text, "cnv_5fe49hjn2fyy6v29m7xrjbtkq9"));
}

static void writes_large_values(const caxton_message_t *message) {
  static char value[60001];
  memset(value, 'x', sizeof value - 1);
  for (int n = 0; n < 40; n++) caxton_kv_set(caxton_format("m%d", n % atoi(message->content)), value);
}

static void last_write_of_each_key_counts_towards_the_limit_of_a_reaction(void) {
  fake_set_journal(false);
  program = writes_large_values;
  assert(!fake_deliver(request("18")) && fake_keys()[0] == NULL);
  assert(is(fake_error(), "limit `kv_write_bytes` exceeded: 1080044, allowed are 1048576"));
  assert(fake_deliver(request("17")));
}

static void calls_often(const caxton_message_t *message) {
  caxton_kv_set("k", "v");
  caxton_log(CAXTON_INFO, "reading");
  for (int n = 2; n < atoi(message->content); n++) caxton_kv_get("k");
  caxton_take_error();
}

static void too_many_calls_fail_the_reaction_even_if_the_error_is_cleared(void) {
  fake_set_journal(false);
  program = calls_often;
  assert(!fake_deliver(request("10500")) && fake_keys()[0] == NULL);
  assert(is(fake_error(), "limit `host_calls` exceeded: 10001, allowed are 10000"));
  assert(fake_deliver(request("10000")));
}

static void failed_reaction_ends_its_conversation(void) {
  program = counts;
  fake_declare("request");
  assert(!fake_deliver(request("fail")) && is(fake_error(), "told to"));
  assert(fake_deliver(request("")) && fake_sent_len() == 1);
}

static bool has(const char *text, const char *part) { return text && strstr(text, part); }

// Replies with the number of all requests.
static fake_response_t stock(const caxton_message_t *asked) {
  assert(is(asked->sender, "acme/agent") && is(asked->receiver, "acme/stock"));
  return fake_reply(CAXTON_INFORM, caxton_format("%zu", fake_asked_len()));
}

static fake_response_t refuses(const caxton_message_t *asked) { return fake_reply(CAXTON_REFUSE, asked->content); }

static fake_response_t only_agrees(const caxton_message_t *asked) { return fake_reply(CAXTON_AGREE, asked->content); }

static fake_response_t is_stopped(const caxton_message_t *asked) { return fake_call_error("stopped", asked->content); }

static void asks_without_a_check(const caxton_message_t *message) {
  const caxton_message_t *reply = caxton_ask(message->content, "book");
  if (reply) caxton_reply(message, reply->performative, caxton_format("%s %s", reply->sender, reply->content));
}

static void refusal_is_a_reply_and_a_call_error_fails_the_reaction(void) {
  program = asks_without_a_check;
  fake_on_ask("acme/shop", refuses);
  fake_on_ask("slow", only_agrees);
  fake_on_ask("down", is_stopped);
  assert(fake_deliver(request("shop")) && is(fake_sent(0)->text, "acme/shop book"));
  assert(fake_sent(0)->performative == CAXTON_REFUSE);
  const char *cases[][2] = {
      {"slow", "no-reply: "},          {"down", "stopped: book"},
      {"other", "unknown-receiver: "}, {"agent", "cycle: acme/agent → acme/agent"},
      {"node", "invalid: "},           {"topic:orders", "invalid: "},
      {"No Name", "invalid: "},
  };
  for (size_t at = 0; at < sizeof cases / sizeof *cases; at++)
    assert(!fake_deliver(request(cases[at][0])) && has(fake_error(), cases[at][1]));
  assert(fake_asked_len() == 4 && is(fake_asked(3)->receiver, "other"));
}

static void compensates(const caxton_message_t *message) {
  if (is(message->content, "after an error")) caxton_kv_set("", "x");
  if (caxton_ask("payments", "charge")) return;
  const caxton_call_error_t *error = caxton_take_call_error();
  caxton_log(CAXTON_INFO, "%s", error->kind);
  caxton_reply(message, CAXTON_REFUSE, error->reason);
}

static void call_error_can_be_taken_but_an_earlier_error_stays_and_stops_requests(void) {
  program = compensates;
  fake_on_ask("payments", is_stopped);
  assert(fake_deliver(request("")) && is(fake_sent(0)->text, "charge"));
  assert(!fake_deliver(request("after an error")) && is(fake_error(), "a key must not be empty"));
  assert(fake_asked_len() == 1 && is(fake_log(), "info: stopped\ninfo: failed\n"));
}

static void asks_often(const caxton_message_t *message) {
  for (int n = 0; n < 100; n++) assert(caxton_ask("stock", ""));
  assert(!caxton_ask("stock", "") && is(caxton_take_call_error()->kind, "quota"));
  caxton_reply(message, CAXTON_INFORM, "");
}

static void requests_and_messages_share_their_limit(void) {
  program = asks_often;
  fake_on_ask("stock", stock);
  assert(!fake_deliver(request("")) && has(fake_error(), "`outgoing_messages`") && fake_asked_len() == 100);
}

// Asks for the variable ITEM, ignores errors, and fails unless READY is set.
static void orders(const caxton_message_t *message) {
  const char *item = caxton_env("ITEM");
  const caxton_message_t *once =
      caxton_ask_with((caxton_outgoing_t){.receiver = "stock", .delivery = CAXTON_AT_MOST_ONCE});
  const caxton_message_t *reply = *item ? caxton_ask("stock", item) : NULL;
  caxton_take_error();
  if (reply) caxton_reply(message, CAXTON_INFORM, caxton_format("%s %s", once->content, reply->content));
  if (!caxton_env("READY")) caxton_fail(CAXTON_FAILED, "not ready");
}

static void repeated_reaction_gets_the_stored_replies_to_durable_requests_only(void) {
  program = orders;
  fake_on_ask("stock", stock);
  fake_set_env("ITEM", "book");
  assert(!fake_deliver(request("")) && fake_asked_len() == 2);
  fake_set_env("READY", "");
  assert(fake_redeliver() && is(fake_sent(0)->text, "3 2"));
  assert(fake_deliver(request("")) && is(fake_sent(0)->text, "4 5"));
}

static void other_or_fewer_calls_diverge(void) {
  program = orders;
  fake_on_ask("stock", stock);
  fake_set_env("ITEM", "book");
  assert(!fake_deliver(request("")) && is(fake_error(), "not ready"));
  fake_set_env("READY", "");
  fake_set_env("ITEM", "boot");
  assert(!fake_redeliver() && is(fake_error(), "diverged: call 1 differs from the stored call"));
  fake_set_env("ITEM", "");
  assert(!fake_redeliver() && is(fake_error(), "diverged: the reaction made 0 of its 1 stored calls"));
  fake_set_env("ITEM", "book");
  assert(fake_redeliver() && is(fake_sent(0)->text, "5 2"));
}

static fake_response_t fails(const caxton_message_t *asked) { return fake_call_error("agent-error", asked->content); }

// Logs the result of its first call, makes a second one if the message has content, and fails.
static void pays_and_fails(const caxton_message_t *message) {
  const caxton_message_t *reply = caxton_ask("bank", "paid");
  caxton_log(CAXTON_INFO, "%s", reply ? reply->content : caxton_take_call_error()->kind);
  if (*message->content) caxton_ask("stock", "");
  caxton_fail(CAXTON_FAILED, "told to");
}

static void refusal_or_timeout_is_stored_only_with_a_later_call(void) {
  program = pays_and_fails;
  struct {
    fake_response_t (*first)(const caxton_message_t *request);
    const char *content, *log;
  } cases[] = {
      {is_stopped, "", "info: stopped\ninfo: paid\n"},
      {only_agrees, "", "info: no-reply\ninfo: paid\n"},
      {is_stopped, "more", "info: stopped\ninfo: stopped\n"},
      {fails, "", "info: agent-error\ninfo: agent-error\n"},
  };
  for (size_t at = 0; at < sizeof cases / sizeof *cases; at++) {
    fake_reset();
    fake_on_ask("stock", stock);
    fake_on_ask("bank", cases[at].first);
    assert(!fake_deliver(request(cases[at].content)));
    fake_on_ask("bank", refuses);
    assert(!fake_redeliver() && is(fake_log(), cases[at].log));
  }
}

static void sets_latest_timers(const caxton_message_t *message) {
  if (message->timer) {
    caxton_log(CAXTON_INFO, "%s", message->timer);
    if (is(message->timer, "z")) caxton_part(message, "");
  } else {
    caxton_at(253402207200000, "z", "");
    caxton_at(253402207200000, "a", "");
  }
}

static void simultaneous_timers_arrive_by_name_and_a_part_cannot_answer_them(void) {
  program = sets_latest_timers;
  assert(fake_deliver(request("")) && !fake_advance(UINT64_MAX));
  assert(is(fake_log(), "info: a\ninfo: z\n") && has(fake_error(), "a part cannot go to `node`"));
}

static void sets_timers(const caxton_message_t *message) {
  if (message->timer) {
    assert(caxton_timers(message->timer)->name == NULL && message->delivery == CAXTON_AT_LEAST_ONCE);
    if (is(message->timer, "b")) caxton_after(1000, "d", "second");
    caxton_publish("log", caxton_format("%s %llu", message->content, (unsigned long long)caxton_now()));
  } else if (is(message->content, "fail")) {
    assert(caxton_cancel_timer("a") && !caxton_cancel_timer("a") && !caxton_cancel_timer(""));
    caxton_after(1, "b", "");
    caxton_after(1, "e", "");
    caxton_fail(CAXTON_FAILED, "told to");
  } else {
    caxton_after(3000, "a", "third");
    caxton_after(9000, "b", "replaced");
    caxton_at(1005, "b", "first");
    caxton_after(3001, "c", "later");
  }
}

static void due_timers_arrive_in_order_and_a_failed_reaction_changes_none(void) {
  program = sets_timers;
  fake_set_now(5);
  assert(fake_deliver(request("")) && !fake_deliver(request("fail")));
  assert(fake_advance(3000) && fake_sent_len() == 3 && is(fake_sent(0)->text, "first 1005"));
  assert(is(fake_sent(1)->text, "second 2005") && is(fake_sent(2)->text, "third 3005"));
  assert(is(fake_timers()[0].name, "c") && fake_timers()[0].due_ms == 3006 && fake_timers()[1].name == NULL);
}

static void sets_many_timers(const caxton_message_t *message) {
  for (int n = 0; n < 5000; n++) caxton_after(1, caxton_format("%s%04d", message->content, n), NULL);
  size_t len = 0;
  for (const caxton_timer_t *timer = caxton_timers(message->content); timer->name; timer++) len++;
  caxton_reply(message, CAXTON_INFORM, caxton_format("%zu", len));
}

static void all_timers_are_listed_up_to_the_limit(void) {
  program = sets_many_timers;
  assert(fake_deliver(request("a")) && fake_deliver(request("b")) && is(fake_sent(0)->text, "5000"));
  assert(fake_deliver(request("a")));
  assert(!fake_deliver(request("c")) && is(fake_error(), "limit `timers` exceeded: 10001, allowed are 10000"));
}

static void names_its_origin(const caxton_message_t *message) {
  const char *names[] = {message->timer, message->schedule, message->topic};
  for (size_t at = 0; at < 3; at++)
    if (names[at]) caxton_log(CAXTON_INFO, "%zu %s %s", at, names[at], message->content);
}

static void only_the_node_sends_timers_and_schedules(void) {
  program = names_its_origin;
  fake_set_now(1709251199999);
  caxton_message_t message = fake_schedule("nightly");
  assert(fake_deliver(message) && fake_deliver(fake_publication("news", "read")));
  message.sender = "acme/forger";
  assert(fake_deliver(message));
  message.reply_with = "caxton:timer:a";
  assert(fake_deliver(message));
  assert(is(fake_log(), "info: 1 nightly 2024-02-29T23:59:59Z\ninfo: 2 news read\n"));
}

static void streams(const caxton_message_t *message) {
  caxton_part(message, "a");
  caxton_part(message, "b");
  caxton_send((caxton_outgoing_t){.performative = CAXTON_REFUSE, .receiver = "topic:orders.eu"});
  caxton_reply(message, CAXTON_INFORM, "end");
}

static void publications_and_parts_are_outside_protocols(void) {
  program = streams;
  fake_declare("request");
  assert(fake_deliver(request("")) && fake_sent_len() == 4);
  const caxton_outgoing_t *part = fake_sent(1);
  assert(part->performative == CAXTON_AGREE && is(part->reply_with, "caxton:part") && is(part->in_reply_to, "m1"));
  assert(fake_published_len() == 1 && is(fake_published(0)->receiver, "topic:orders.eu"));
}

static void subscribes(const caxton_message_t *message) {
  caxton_unsubscribe("t0");
  for (int n = 1; n <= atoi(message->content); n++) caxton_subscribe(caxton_format("t%d", n));
  if (is(message->content, "0")) caxton_subscribe("t0");
  if (is(message->content, "fixed")) caxton_unsubscribe("fixed");
  if (is(message->content, "name")) caxton_subscribe("Orders");
}

static void subscriptions_are_idempotent_limited_and_rolled_back(void) {
  program = subscribes;
  fake_declare_topic("fixed");
  assert(fake_deliver(request("1")) && fake_deliver(request("1")) && fake_deliver(request("0")));
  assert(!fake_deliver(request("65")) && has(fake_error(), "65, allowed are 64"));
  assert(!fake_deliver(request("fixed")) && has(fake_error(), "of the deployment"));
  assert(!fake_deliver(request("name")) && has(fake_error(), "topic: expected"));
  const char *const *topics = fake_subscriptions();
  assert(is(topics[0], "fixed") && is(topics[1], "t0") && is(topics[2], "t1") && topics[3] == NULL);
}

// Appends `00` to one value in each step.
const char *caxton_migrate(uint32_t from, const char *cursor) {
  const char *key = caxton_kv_page("", cursor, 1)[0];
  if (key == NULL) return NULL;
  const char *value = caxton_kv_get(key);
  if (is(value, "publish")) caxton_publish("news", "");
  if (is(value, "timer")) caxton_after(1, "a", "");
  if (is(value, "empty")) return "";
  caxton_log(CAXTON_INFO, "from %u", (unsigned)from);
  caxton_kv_set(key, caxton_format("%s00", value));
  return key;
}

static void health_answer_has_a_declared_format(void) {
  state_format = 3;
  caxton_message_t probe = request("");
  probe.content_type = CAXTON_HEALTH_CONTENT_TYPE;
  assert(fake_deliver(probe) && is(fake_sent(0)->text, "{\"status\":\"ok\",\"state_format\":3}"));
}

static void migration_runs_all_steps_or_changes_nothing(void) {
  state_format = 3;
  fake_set_value("a\n", "1");
  const char *cases[][2] = {{"publish", "only keys"}, {"timer", "only keys"}, {"empty", "1 to 1024 bytes"}};
  for (size_t at = 0; at < sizeof cases / sizeof *cases; at++) {
    fake_set_value("b", cases[at][0]);
    assert(!fake_migrate(1) && has(fake_error(), cases[at][1]) && is(fake_value("a\n"), "1"));
  }
  fake_set_value("b", "2");
  assert(!fake_migrate(4) && fake_migrate(3) && is(fake_value("b"), "2"));
  assert(fake_migrate(2) && is(fake_value("a\n"), "100") && is(fake_value("b"), "200") && has(fake_log(), "from 2"));
}

static void another_agent_cannot_start_a_migration(void) {
  program = understands_nothing;
  state_format = 3;
  caxton_message_t forged = request("{\"from\":1,\"to\":3}");
  forged.content_type = CAXTON_MIGRATE_CONTENT_TYPE;
  assert(fake_deliver(forged) && fake_sent(0)->performative == CAXTON_NOT_UNDERSTOOD);
}

static bool deliver_to(const char *id, const char *content) {
  char receiver[300];
  snprintf(receiver, sizeof receiver, "acme/agent/%s", id);
  caxton_message_t message = request(content);
  message.receiver = receiver;
  return fake_deliver(message);
}

static void informs_entity(const caxton_message_t *message) {
  const char *receiver = caxton_entity_address(message, "agent", message->content);
  assert(is(caxton_entity(receiver), message->content) && !caxton_entity(message->sender));
  assert(is(caxton_entity_address(message, message->receiver, message->content), receiver));
  caxton_send((caxton_outgoing_t){.performative = CAXTON_INFORM, .receiver = receiver});
}

static void entity_ids_are_checked_as_on_a_node(void) {
  program = informs_entity;
  char too_long[258] = {0};
  memset(too_long, 'a', 257);
  const char *good[] = {"a", "a b/c:@\"ü", "**", too_long + 1, NULL};
  const char *bad[] = {"", "*", " a", "a\u00a0", "a\nb", "a\u2028b", too_long, NULL};
  for (const char **id = good; *id; id++) assert(deliver_to(*id, *id));
  for (const char **id = bad; *id; id++) assert(!deliver_to(*id, "a") && !fake_deliver(request(*id)));
}

static void counts_or_deletes(const caxton_message_t *message) {
  if (message->content_bytes > 0) caxton_delete_entity();
  caxton_after(10, "tick", "");
  counts(message);
}

static void entity_has_its_own_keys_and_timers_until_it_deletes_itself(void) {
  program = counts_or_deletes;
  assert(deliver_to("a", "") && deliver_to("b", "") && !deliver_to("a", "fail"));
  assert(!fake_deliver(request("delete")) && is(fake_error(), "only an entity can delete itself"));
  assert(deliver_to("b", "delete") && fake_sent_len() == 1 && is(fake_sent(0)->text, "II"));
  assert(fake_advance(10) && is(fake_entities()[0], "a") && !fake_entities()[1]);
  assert(!fake_keys()[0] && !fake_timers()[0].name);
  fake_select_entity("a");
  assert(is(fake_value("asked"), "II") && is(fake_timers()[0].name, "tick"));
  assert(deliver_to("b", "") && is(fake_sent(0)->text, "I"));
}

static fake_response_t names_entity(const caxton_message_t *asked) {
  return fake_reply(CAXTON_INFORM, caxton_entity(asked->receiver));
}

static void calls_entity(const caxton_message_t *message) {
  assert(is(caxton_ask("acme/agent/urn:7", "")->content, "urn:7"));
  assert(!caxton_ask(message->receiver, "") && is(caxton_take_call_error()->kind, "cycle"));
}

static void entity_has_calls_and_conversations(void) {
  program = calls_entity;
  fake_declare("request");
  fake_on_ask("agent", names_entity);
  assert(deliver_to("a", "") && deliver_to("b", "") && !deliver_to("a", ""));
}

static void subscribes_entity(const caxton_message_t *message) {
  assert(message->content_bytes > 0 ? caxton_unsubscribe("news") : caxton_subscribe("news"));
  counts(message);
}

static void entity_has_its_own_subscriptions_until_it_deletes_itself(void) {
  program = subscribes_entity;
  fake_declare_topic("news");
  fake_select_entity("a");
  assert(deliver_to("b", "") && !fake_subscriptions()[0]);
  assert(deliver_to("a", "") && !deliver_to("a", "fail") && is(fake_subscriptions()[0], "news"));
  assert(deliver_to("a", "unsubscribe") && !fake_subscriptions()[0]);
  program = counts_or_deletes;
  fake_select_entity("b");
  assert(fake_subscriptions()[0] && deliver_to("b", "delete") && !fake_subscriptions()[0]);
}

static void entity_whose_first_reaction_fails_is_not_kept(void) {
  program = counts;
  assert(!deliver_to("a", "fail") && !fake_entities()[0]);
}

int main(void) {
  void (*tests[])(void) = {
      failed_reaction_is_rolled_back,
      message_is_durable_unless_it_is_a_query,
      replies_refer_to_the_request,
      errors_are_not_answered,
      health_probe_is_answered_by_the_sdk,
      broken_rules_fail_the_reaction,
      program_can_continue_after_an_error,
      protocol_is_enforced_and_inherited_only_in_answers,
      variables_clock_and_services_are_those_of_the_test,
      agent_acts_only_for_a_sender_that_delegated,
      all_keys_are_listed,
      sub_conversations_have_the_same_ids_in_all_sdks,
      last_write_of_each_key_counts_towards_the_limit_of_a_reaction,
      too_many_calls_fail_the_reaction_even_if_the_error_is_cleared,
      failed_reaction_ends_its_conversation,
      refusal_is_a_reply_and_a_call_error_fails_the_reaction,
      call_error_can_be_taken_but_an_earlier_error_stays_and_stops_requests,
      requests_and_messages_share_their_limit,
      repeated_reaction_gets_the_stored_replies_to_durable_requests_only,
      other_or_fewer_calls_diverge,
      refusal_or_timeout_is_stored_only_with_a_later_call,
      simultaneous_timers_arrive_by_name_and_a_part_cannot_answer_them,
      due_timers_arrive_in_order_and_a_failed_reaction_changes_none,
      all_timers_are_listed_up_to_the_limit,
      only_the_node_sends_timers_and_schedules,
      publications_and_parts_are_outside_protocols,
      subscriptions_are_idempotent_limited_and_rolled_back,
      health_answer_has_a_declared_format,
      migration_runs_all_steps_or_changes_nothing,
      another_agent_cannot_start_a_migration,
      entity_ids_are_checked_as_on_a_node,
      entity_has_its_own_keys_and_timers_until_it_deletes_itself,
      entity_has_calls_and_conversations,
      entity_has_its_own_subscriptions_until_it_deletes_itself,
      entity_whose_first_reaction_fails_is_not_kept,
  };
  for (size_t at = 0; at < sizeof tests / sizeof *tests; at++) {
    fake_reset();
    state_format = 1;
    tests[at]();
  }
  fake_reset();
  printf("%zu tests passed\n", sizeof tests / sizeof *tests);
}
