// Tests of the SDK and its fake node: `./test.sh`.
#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fake.h"

// Each test sets the program.
static void (*program)(const caxton_message_t *message);

void caxton_handle(const caxton_message_t *message) { program(message); }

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
  for (int n = 0; is(message->content, "number") && n <= 100; n++) caxton_reply(message, CAXTON_INFORM, "x");
}

static void broken_rules_fail_the_reaction(void) {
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

int main(void) {
  void (*tests[])(void) = {
      failed_reaction_is_rolled_back,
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
  };
  for (size_t at = 0; at < sizeof tests / sizeof *tests; at++) {
    fake_reset();
    tests[at]();
  }
  fake_reset();
  printf("%zu tests passed\n", sizeof tests / sizeof *tests);
}
