// What an agent gets from its node, for `check.sh`: time, random numbers, a variable, output, and a trap with names.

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

void caxton_handle(const caxton_message_t *message) {
  const char *asked = message->content, *answer;
  if (strcmp(asked, "time") == 0) {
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
