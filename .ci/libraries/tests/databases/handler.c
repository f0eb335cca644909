// Stores the value that a message names, and replies with the text that comes back.

#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "sdk/caxton.h"

typedef struct {
  const char *name, *text;
  const char *json;  // What no text can express. Only a named statement takes it.
  const char *bytes; // For Redis, in place of `text`.
  size_t bytes_len;
} value_t;

static value_t value_of(const char *name) {
  const value_t values[] = {
      {"text", .text = "Zoë '\";\\"},
      {"empty", .text = ""},
      {"zero", .json = "\"a\\u0000b\"", .bytes = "a\0b", .bytes_len = 3},
      {"euro", .text = "€"},
      {"null", .text = NULL},
      {"false", .text = "false"},
      {"integer", .text = "-7"},
      {"large", .text = caxton_format("%lld", (long long)INT64_MAX)},
      {"least", .text = caxton_format("%lld", (long long)INT64_MIN)},
      {"float", .text = caxton_format("%.17g", 0.1 + 0.2)},
      {"tiny", .text = caxton_format("%.17g", DBL_TRUE_MIN)},
      {"huge", .text = caxton_format("%.17g", DBL_MAX)},
      {"infinite", .text = caxton_format("%.17g", -INFINITY)},
      {"nan", .text = caxton_format("%.17g", NAN)},
      {"decimal", .text = "0.100000000000000000001"},
      {"bytes", .text = "\\x00ff41", .bytes = "\0\377A", .bytes_len = 3},
      {"time", .text = "2030-03-04T12:00:00.25Z"},
      {"empty-list", .json = "[]"},
      {"list", .json = "[\"a,b\", null, \"\\\"\"]"},
      {"nested", .text = "{{1},{2}}"},
      {"object", .text = "{\"a\": [], \"b\": {\"c\": null}}"},
      {"json", .text = "{\"id\": 1234567890123456789, \"price\": 0.12345678901234567890123}"},
      {"not-utf8", .text = "\377"},
  };
  for (size_t at = 0; at < sizeof values / sizeof *values; at++)
    if (strcmp(values[at].name, name) == 0) return values[at];
  abort();
}

static const char *json_of_text(const char *text, size_t len) {
  const char *json = "";
  for (const unsigned char *at = (const unsigned char *)text; len > 0; at++, len--)
    json = caxton_format(*at < ' ' || *at == '"' || *at == '\\' ? "%s\\u%04x" : "%s%c", json, *at);
  return caxton_format("\"%s\"", json);
}

static const char *json_of_bytes(const unsigned char *bytes, size_t len) {
  const char *json = "";
  for (size_t at = 0; at < len; at++) json = caxton_format("%s%s%d", json, at > 0 ? "," : "", bytes[at]);
  return caxton_format("[%s]", json);
}

static const char *through_redis(value_t value, const char *key) {
  caxton_word_t set[] = {{.text = "SET"}, {.text = key}, {value.text, value.bytes, value.bytes_len}};
  size_t len;
  if (!caxton_command_bytes("cache", set, 3, &len)) return NULL;
  const char *text = caxton_command("cache", (const char *[]){"GET", key, NULL});
  if (text) return json_of_text(text, strlen(text));
  if (!strstr(caxton_take_call_error()->reason, "BINARY: ")) abort();
  const char *bytes = caxton_command_bytes("cache", (caxton_word_t[]){{.text = "GET"}, {.text = key}}, 2, &len);
  return memchr(bytes, 0xff, len) ? json_of_bytes((const unsigned char *)bytes, len) : json_of_text(bytes, len);
}

static const char *through_postgres(const char *database, value_t value, const char *column) {
  const char *sql = caxton_format("INSERT INTO cells (%s) VALUES ($1) RETURNING %s", column, column);
  const caxton_rows_t *found =
      value.json ? caxton_call_statement(caxton_format("%s/insert-%s", database, column),
                                         caxton_format("{\"value\": %s}", value.json))
                 : caxton_query(database, (caxton_statement_t){sql, &value.text, .parameters_len = 1});
  if (!found) return NULL;
  const char *text = caxton_column(found->rows[0], column);
  return text ? json_of_text(text, strlen(text)) : "null";
}

void caxton_handle(const caxton_message_t *message) {
  char database[16], name[16], target[16];
  if (sscanf(message->content, "%15s %15s %15s", database, name, target) != 3) abort();
  value_t value = value_of(name);
  const char *json = strcmp(database, "cache") ? through_postgres(database, value, target) : through_redis(value, target);
  if (!json) {
    const caxton_call_error_t *error = caxton_take_call_error();
    const char *code = strcmp(error->kind, "failed") ? error->kind : error->reason;
    json = caxton_format("\"refused %.*s\"", (int)strcspn(code, ":"), code);
  }
  caxton_reply(message, CAXTON_INFORM, json);
}
