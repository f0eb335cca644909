// The functions of external.h for tools, with enough JSON (RFC 8259) to read a result. The reader does not validate,
// because the node has parsed the text before, but it never reads behind the end of a text and does not recurse.
#include "internal.h"

#define SPACE " \t\r\n"
#define REPLACEMENT 0xfffd

static const char *skip_space(const char *at) { return at + strspn(at, SPACE); }

// The comma, colon or bracket behind the value that starts here, or the end of the text.
static const char *value_end(const char *at) {
  bool is_in_string = false;
  for (size_t depth = 0; *at; at++) {
    if (*at == '\\' && at[1])
      at++;
    else if (*at == '"')
      is_in_string = !is_in_string;
    else if (is_in_string)
      continue;
    else if (*at == '[' || *at == '{')
      depth++;
    else if (depth == 0 && strchr(",:]}", *at))
      break;
    else if (*at == ']' || *at == '}')
      depth--;
  }
  return at;
}

// The functions below take the start of a value, and accept and return NULL for a missing one.

static const char *first_inside(const char *value, char bracket) {
  return value && *value == bracket ? skip_space(value + 1) : NULL;
}

static const char *next_behind(const char *value, char separator) {
  const char *end = value ? value_end(value) : "";
  return *end == separator ? skip_space(end + 1) : NULL;
}

static bool starts_with(const char *value, const char *text) {
  return value && strncmp(value, text, strlen(text)) == 0;
}

// `name` has its quotation marks.
static const char *member(const char *object, const char *name) {
  for (const char *key = first_inside(object, '{'); key; key = next_behind(next_behind(key, ':'), ','))
    if (starts_with(key, name)) return next_behind(key, ':');
  return NULL;
}

// Reads an escape `\uXXXX` that is within these bounds. Returns 0, and reads nothing, if none starts here.
static uint32_t read_unit(const char **at, uint32_t min, uint32_t max) {
  char digits[5] = {0};
  if (!starts_with(*at, "\\u")) return 0;
  strncpy(digits, *at + 2, 4);
  uint32_t unit = (uint32_t)strtoul(digits, NULL, 16);
  if (strspn(digits, "0123456789abcdefABCDEF") < 4 || unit < min || unit > max) return 0;
  *at += 6;
  return unit;
}

// Reads the escape that starts here, and returns its character.
static uint32_t read_escape(const char **at) {
  const char *start = *at;
  uint32_t unit = read_unit(at, 0, 0xffff);
  if (*at == start) {
    static const char letters[] = "bfnrt";
    const char *letter = strchr(letters, start[1]);
    *at += 2;
    return (uint8_t)(letter ? "\b\f\n\r\t"[letter - letters] : start[1]);
  }
  uint32_t low = unit >= 0xd800 && unit < 0xdc00 ? read_unit(at, 0xdc00, 0xdfff) : 0;
  if (low) return 0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
  return unit == 0 || (unit >= 0xd800 && unit < 0xe000) ? REPLACEMENT : unit;
}

static char *write_utf8(char *out, uint32_t character) {
  static const uint8_t marks[] = {0, 0xc0, 0xe0, 0xf0};
  int more = (character >= 0x80) + (character >= 0x800) + (character >= 0x10000);
  *out++ = (char)(marks[more] | character >> 6 * more);
  while (more-- > 0) *out++ = (char)(0x80 | (character >> 6 * more & 0x3f));
  return out;
}

// Decodes the string behind a quotation mark. The result is never longer. Returns its end.
static char *write_string(char *out, const char *at) {
  while (*at && *at != '"') {
    if (*at == '\\' && at[1])
      out = write_utf8(out, read_escape(&at));
    else
      *out++ = *at++;
  }
  return out;
}

const caxton_tool_result_t *caxton_internal_result_of(const char *json) {
  const char *object = skip_space(json), *separator = "";
  char *text = caxton_alloc(strlen(json) + 1), *end = text;
  for (const char *block = first_inside(member(object, "\"content\""), '['); block; block = next_behind(block, ',')) {
    const char *string = member(block, "\"text\"");
    if (!starts_with(member(block, "\"type\""), "\"text\"") || !starts_with(string, "\"")) continue;
    end = write_string(write_string(end, separator), string + 1);
    separator = "\n";
  }
  caxton_tool_result_t *result = caxton_alloc(sizeof *result);
  *result = (caxton_tool_result_t){text, starts_with(member(object, "\"isError\""), "true"), json};
  return result;
}

const caxton_tool_result_t *caxton_call_tool(const char *name, const char *arguments) {
  if (caxton_internal_has_failed()) return NULL;
  if (!is_text("name", name) || !is_text("arguments", arguments)) return caxton_internal_name_error();
  agent_string_t tool = text_of(name), given = text_of(arguments), json;
  host_error_t error;
  if (!caxton_agent_tools_call(&tool, &given, &json, &error)) return refuse_call(error);
  return caxton_internal_result_of(take_text(json));
}

const caxton_tool_t *caxton_tools(void) {
  caxton_agent_tools_list_tool_t listed = {0};
  host_error_t error;
  if (!caxton_internal_has_failed() && !caxton_agent_tools_list_tools(&listed, &error)) refuse_call(error);
  caxton_tool_t *tools = caxton_alloc((listed.len + 1) * sizeof *tools);
  for (size_t at = 0; at < listed.len; at++) {
    caxton_agent_tools_tool_t tool = listed.ptr[at];
    tools[at] = (caxton_tool_t){take_text(tool.name), take_text(tool.description), take_text(tool.input_schema)};
  }
  if (listed.len > 0) free(listed.ptr);
  return tools;
}
