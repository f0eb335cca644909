#include "memory.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef struct kept {
  struct kept *next;
  max_align_t bytes[];
} kept_t;

static kept_t *all_kept;

// A copy with `room` zero bytes behind it, or more.
void *keep_with_room(const void *bytes, size_t len, size_t room) {
  kept_t *kept = calloc(1, sizeof *kept + len + room);
  if (kept == NULL) abort();
  kept->next = all_kept;
  all_kept = kept;
  if (bytes && len > 0) memcpy(kept->bytes, bytes, len);
  return kept->bytes;
}

void *keep(const void *bytes, size_t len) { return keep_with_room(bytes, len, 1); }

const char *keep_text(const char *text) { return text ? keep(text, strlen(text)) : NULL; }

const char *keep_string(const agent_string_t *text) { return keep(text->ptr, text->len); }

const char *keep_option(const agent_option_string_t *text) { return text->is_some ? keep_string(&text->val) : NULL; }

const char *keep_format(const char *format, ...) {
  char text[1024];
  va_list values;
  va_start(values, format);
  vsnprintf(text, sizeof text, format, values);
  va_end(values);
  return keep_text(text);
}

const char *keep_joined(const char *first, const char *second) {
  return strcat(keep_with_room(first, strlen(first), strlen(second) + 1), second);
}

void *keep_appended(void *items, size_t len, const void *item, size_t item_bytes) {
  bool is_full = (len & (len - 1)) == 0; // The room doubles at each power of two.
  char *all = is_full ? keep_with_room(items, len * item_bytes, (len + 1) * item_bytes) : items;
  memcpy(all + len * item_bytes, item, item_bytes);
  return all;
}

void records_append(records_t *records, const void *record, size_t bytes) {
  void *copy = keep(record, bytes);
  records->items = keep_appended(records->items, records->len++, &copy, sizeof copy);
}

void keep_nothing(void) {
  while (all_kept) {
    kept_t *next = all_kept->next;
    free(all_kept);
    all_kept = next;
  }
}

static size_t position(const table_t *table, const char *name) {
  size_t low = 0;
  for (size_t high = table->len; low < high;) {
    size_t middle = low + (high - low) / 2;
    if (strcmp(table->entries[middle].name, name) < 0)
      low = middle + 1;
    else
      high = middle;
  }
  return low;
}

entry_t *table_find(const table_t *table, const char *name) {
  size_t at = position(table, name);
  return at < table->len && strcmp(table->entries[at].name, name) == 0 ? &table->entries[at] : NULL;
}

table_t table_copy(const table_t *table) {
  size_t bytes = table->len * sizeof *table->entries;
  return (table_t){keep_with_room(table->entries, bytes, bytes + sizeof *table->entries), table->len,
                   2 * table->len + 1};
}

void table_put(table_t *table, entry_t entry) {
  entry_t *old = table_find(table, entry.name);
  if (old) {
    *old = entry;
    return;
  }
  if (table->len == table->room) *table = table_copy(table);
  size_t at = position(table, entry.name);
  memmove(table->entries + at + 1, table->entries + at, (table->len++ - at) * sizeof entry);
  table->entries[at] = entry;
}

void table_drop(table_t *table, const char *name) {
  entry_t *entry = table_find(table, name);
  if (entry) memmove(entry, entry + 1, (size_t)(table->entries + --table->len - entry) * sizeof *entry);
}

const char *const *table_names(const table_t *table) {
  const char **names = keep(NULL, (table->len + 1) * sizeof *names);
  for (size_t at = 0; at < table->len; at++) names[at] = table->entries[at].name;
  return names;
}
