// The functions of external.h for databases, which the node serves as tools.
#include "json.h"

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

static const char *text_at(const char *value) {
  if (!value || starts_with(value, "null")) return NULL;
  size_t len = (size_t)(value_end(value) - value);
  if (*value != '"') return copy_of(value, len);
  char *text = caxton_alloc(len + 1);
  write_string(text, value + 1);
  return text;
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
  return text_at(member(row, key.text));
}

const char *caxton_command(const char *database, const char *const *words) {
  size_t len = 0;
  while (words && words[len]) len++;
  buffer_t json = {0};
  append_text(&json, "{\"commands\":[");
  append_strings(&json, words, len);
  append_text(&json, "]}");
  return text_at(perform_all(database, "redis", json.text));
}
