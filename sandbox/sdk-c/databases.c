// The functions of external.h for databases, which the node serves as tools.
#include "json.h"

// RFC 4648, section 4.
static const char base64_digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

// A text in the memory of the reaction, which doubles when it is full.
typedef struct {
  char *text;
  size_t len, room;
} buffer_t;

static void append(buffer_t *buffer, const char *bytes, size_t len) {
  if (buffer->len + len >= buffer->room) {
    char *before = buffer->text;
    buffer->room = 2 * (buffer->len + len) + 64;
    buffer->text = caxton_alloc(buffer->room);
    if (before) memcpy(buffer->text, before, buffer->len);
  }
  memcpy(buffer->text + buffer->len, bytes, len);
  buffer->len += len;
}

static void append_text(buffer_t *buffer, const char *text) { append(buffer, text, strlen(text)); }

// Escapes as the node does, so that the name of a column can be compared.
static void append_string(buffer_t *buffer, const char *text) {
  static const char special[] = "\"\\\b\f\n\r\t", digits[] = "0123456789abcdef";
  append_text(buffer, text ? "\"" : "null");
  for (const char *at = text; at && *at; at++) {
    const char *found = strchr(special, *at);
    if (found)
      append(buffer, (char[]){'\\', "\"\\bfnrt"[found - special]}, 2);
    else if ((unsigned char)*at < ' ')
      append(buffer, (char[]){'\\', 'u', '0', '0', digits[*at >> 4], digits[*at & 15]}, 6);
    else
      append(buffer, at, 1);
  }
  if (text) append_text(buffer, "\"");
}

static void append_strings(buffer_t *buffer, const char *const *texts, size_t len) {
  append_text(buffer, "[");
  for (size_t at = 0; at < len; at++) {
    if (at > 0) append_text(buffer, ",");
    append_string(buffer, texts[at]);
  }
  append_text(buffer, "]");
}

static void append_binary(buffer_t *buffer, const uint8_t *bytes, size_t len) {
  append_text(buffer, "{\"base64\":\"");
  for (size_t at = 0; at < len; at += 3) {
    uint32_t bits = 0;
    for (size_t byte = at; byte < at + 3; byte++) bits = bits << 8 | (byte < len ? bytes[byte] : 0);
    for (size_t digit = 0; digit < 4; digit++)
      append(buffer, at + digit > len ? "=" : &base64_digits[bits >> (18 - 6 * digit) & 63], 1);
  }
  append_text(buffer, "\"}");
}

// A value that was read. A zero byte follows its bytes, which are NULL for null.
typedef struct {
  const char *bytes;
  size_t len;
  bool is_lossy; // As a text it would change: it has a zero byte or half a surrogate pair, or is not UTF-8.
} value_t;

static value_t value_at(const char *json) {
  if (!json || starts_with(json, "null")) return (value_t){0};
  size_t len = (size_t)(value_end(json) - json);
  if (*json != '"') return (value_t){copy_of(json, len), len, false};
  char *text = caxton_alloc(len + 1), *end = text;
  bool is_lossy = false;
  for (const char *at = json + 1; *at && *at != '"';) {
    if (*at != '\\' || !at[1]) {
      *end++ = *at++;
      continue;
    }
    bool is_zero = starts_with(at, "\\u0000"), is_surrogate = starts_with(at, "\\ud") || starts_with(at, "\\uD");
    uint32_t character = read_escape(&at);
    is_lossy |= is_zero || (is_surrogate && character == REPLACEMENT);
    end = write_utf8(end, is_zero ? 0 : character);
  }
  return (value_t){text, (size_t)(end - text), is_lossy};
}

static const char *text_at(const char *json) { return value_at(json).bytes; }

// `value_at` for a reply of Redis, in which an object is always `{"base64": …}`.
static value_t reply_at(const char *json) {
  const char *digits = text_at(member(json, "\"base64\""));
  if (!digits) return value_at(json);
  uint8_t *bytes = caxton_alloc(strlen(digits) + 1);
  size_t len = 0;
  uint32_t bits = 0, bits_len = 0;
  for (const char *found; *digits && (found = strchr(base64_digits, *digits)); digits++) {
    bits = bits << 6 | (uint32_t)(found - base64_digits);
    bits_len += 6;
    if (bits_len < 8) continue;
    bits_len -= 8;
    bytes[len++] = (uint8_t)(bits >> bits_len);
  }
  return (value_t){(const char *)bytes, len, true};
}

// The structured content of the result; NULL after an error.
static const char *perform(const char *name, const char *arguments) {
  const caxton_tool_result_t *result = caxton_call_tool(name, arguments);
  if (!result) return NULL;
  const char *content = member(skip_space(result->json), "\"structuredContent\"");
  if (!result->is_error) return content;
  const char *code = text_at(member(content, "\"code\""));
  caxton_fail(CAXTON_FAILED, caxton_format("%s: %s", code ? code : "", result->text));
  return caxton_internal_name_error();
}

// The first of the results.
static const char *perform_all(const char *database, const char *operation, const char *arguments) {
  if (caxton_internal_has_failed()) return NULL;
  if (!is_text("database", database)) return caxton_internal_name_error();
  return first_inside(member(perform(caxton_format("%s/%s", database, operation), arguments), "\"results\""), '[');
}

static caxton_rows_t rows_at(const char *result) {
  const char *first = first_inside(member(result, "\"rows\""), '['), *count = member(result, "\"count\"");
  size_t len = 0;
  for (const char *row = first; starts_with(row, "{"); row = next_behind(row, ',')) len++;
  const char **rows = caxton_alloc((len + 1) * sizeof *rows);
  for (size_t at = 0; at < len; at++, first = next_behind(first, ',')) rows[at] = text_at(first);
  return (caxton_rows_t){rows, len, count ? strtoull(count, NULL, 10) : 0};
}

static const caxton_rows_t *results_at(const char *result, size_t len) {
  if (!result) return NULL;
  caxton_rows_t *results = caxton_alloc(len * sizeof *results);
  for (size_t at = 0; at < len; at++, result = next_behind(result, ',')) results[at] = rows_at(result);
  return results;
}

const caxton_rows_t *caxton_transaction(const char *database, const caxton_statement_t *statements, size_t len) {
  buffer_t json = {0};
  append_text(&json, "{\"statements\":[");
  for (const caxton_statement_t *one = statements; one < statements + len; one++) {
    append_text(&json, one == statements ? "{\"sql\":" : ",{\"sql\":");
    append_string(&json, one->sql);
    append_text(&json, ",\"parameters\":");
    append_strings(&json, one->parameters, one->parameters_len);
    if (one->has_expected_rows) append_text(&json, caxton_format(",\"expect_rows\":%u", (unsigned)one->expected_rows));
    append_text(&json, "}");
  }
  append_text(&json, "]}");
  return results_at(perform_all(database, "sql", json.text), len);
}

const caxton_rows_t *caxton_query(const char *database, caxton_statement_t statement) {
  return caxton_transaction(database, &statement, 1);
}

const caxton_rows_t *caxton_call_statement(const char *name, const char *arguments) {
  return results_at(perform(name, arguments), 1);
}

const char *caxton_column(const char *row, const char *name) {
  buffer_t key = {0};
  append_string(&key, name);
  value_t value = value_at(member(row, key.text));
  if (!value.is_lossy) return value.bytes;
  caxton_fail(CAXTON_INVALID,
              caxton_format("column `%s` has a zero character or half a surrogate pair: cast it to `text`", name));
  return NULL;
}

const char *caxton_command(const char *database, const char *const *words) {
  size_t len = 0;
  while (words && words[len]) len++;
  buffer_t json = {0};
  append_text(&json, "{\"commands\":[");
  append_strings(&json, words, len);
  append_text(&json, "]}");
  value_t reply = reply_at(perform_all(database, "redis", json.text));
  if (!reply.is_lossy) return reply.bytes;
  caxton_fail(CAXTON_FAILED, "BINARY: the reply has a zero byte or is not UTF-8: use `caxton_command_bytes`");
  return caxton_internal_name_error();
}

const void *caxton_command_bytes(const char *database, const caxton_word_t *words, size_t words_len,
                                 size_t *reply_len) {
  buffer_t json = {0};
  append_text(&json, "{\"commands\":[[");
  for (size_t at = 0; at < words_len; at++) {
    if (at > 0) append_text(&json, ",");
    if (words[at].bytes)
      append_binary(&json, words[at].bytes, words[at].bytes_len);
    else
      append_string(&json, words[at].text);
  }
  append_text(&json, "]]}");
  value_t reply = reply_at(perform_all(database, "redis", json.text));
  if (reply_len) *reply_len = reply.len;
  return reply.bytes;
}
