// Memory and tables of the fake node. All of it stays allocated until `keep_nothing`.
#ifndef CAXTON_FAKE_MEMORY_H
#define CAXTON_FAKE_MEMORY_H

#include "../host.h"

// Copies, with a zero byte behind them.
void *keep(const void *bytes, size_t len);
const char *keep_text(const char *text);
const char *keep_string(const agent_string_t *text);
const char *keep_option(const agent_option_string_t *text);
const char *keep_format(const char *format, ...) __attribute__((format(printf, 1, 2)));
const char *keep_joined(const char *first, const char *second);
// A copy with `room` zero bytes behind it.
void *keep_with_room(const void *bytes, size_t len, size_t room);
// An array of `len` items with one more behind them. It must be NULL or a result of this function.
void *keep_appended(void *items, size_t len, const void *item, size_t item_bytes);
void keep_nothing(void);

// Values of one type, in their order. Their addresses do not change.
typedef struct {
  void **items;
  size_t len;
} records_t;

// Appends a copy, with a zero byte behind it.
void records_append(records_t *records, const void *record, size_t bytes);

// A table, sorted by name.
typedef struct {
  const char *name;
  const char *value;
  size_t len;
  const void *data; // For tables whose values are not bytes.
} entry_t;

typedef struct {
  entry_t *entries;
  size_t len, room;
} table_t;

entry_t *table_find(const table_t *table, const char *name);
table_t table_copy(const table_t *table);
void table_put(table_t *table, entry_t entry);
void table_drop(table_t *table, const char *name);
// The names. A NULL follows the last one.
const char *const *table_names(const table_t *table);

#endif
