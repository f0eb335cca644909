// Enough JSON (RFC 8259) to read the result of a tool or a database. The reader does not validate, because the node has
// parsed the text before, but it never reads behind the end of a text and does not recurse.
#ifndef CAXTON_JSON_H
#define CAXTON_JSON_H

#include "internal.h"

#define SPACE " \t\r\n"
#define REPLACEMENT 0xfffd

static inline const char *skip_space(const char *at) { return at + strspn(at, SPACE); }

// The comma, colon or bracket behind the value that starts here, or the end of the text.
static inline const char *value_end(const char *at) {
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

static inline const char *first_inside(const char *value, char bracket) {
  return value && *value == bracket ? skip_space(value + 1) : NULL;
}

static inline const char *next_behind(const char *value, char separator) {
  const char *end = value ? value_end(value) : "";
  return *end == separator ? skip_space(end + 1) : NULL;
}

static inline bool starts_with(const char *value, const char *text) {
  return value && strncmp(value, text, strlen(text)) == 0;
}

// `name` has its quotation marks.
static inline const char *member(const char *object, const char *name) {
  for (const char *key = first_inside(object, '{'); key; key = next_behind(next_behind(key, ':'), ','))
    if (starts_with(key, name)) return next_behind(key, ':');
  return NULL;
}

// Reads an escape `\uXXXX` that is within these bounds. Returns 0, and reads nothing, if none starts here.
static inline uint32_t read_unit(const char **at, uint32_t min, uint32_t max) {
  char digits[5] = {0};
  if (!starts_with(*at, "\\u")) return 0;
  strncpy(digits, *at + 2, 4);
  uint32_t unit = (uint32_t)strtoul(digits, NULL, 16);
  if (strspn(digits, "0123456789abcdefABCDEF") < 4 || unit < min || unit > max) return 0;
  *at += 6;
  return unit;
}

// Reads the escape that starts here, and returns its character.
static inline uint32_t read_escape(const char **at) {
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

static inline char *write_utf8(char *out, uint32_t character) {
  static const uint8_t marks[] = {0, 0xc0, 0xe0, 0xf0};
  int more = (character >= 0x80) + (character >= 0x800) + (character >= 0x10000);
  *out++ = (char)(marks[more] | character >> 6 * more);
  while (more-- > 0) *out++ = (char)(0x80 | (character >> 6 * more & 0x3f));
  return out;
}

// Decodes the string behind a quotation mark. The result is never longer. Returns its end.
static inline char *write_string(char *out, const char *at) {
  while (*at && *at != '"') {
    if (*at == '\\' && at[1])
      out = write_utf8(out, read_escape(&at));
    else
      *out++ = *at++;
  }
  return out;
}

#endif
