// The entities of the agent, and a node's rules for their ids.
#include "../fake.h"
#include "../internal.h"
#include "node.h"

#define ID_BYTES_MAX 256

actor_t *actor_of(const char *id) {
  for (size_t at = 0; at < node.actors.len; at++) {
    actor_t *actor = node.actors.items[at];
    if (id && actor->id ? strcmp(id, actor->id) == 0 : id == actor->id) return actor;
  }
  records_append(&node.actors, &(actor_t){.id = keep_text(id)}, sizeof(actor_t));
  return node.actors.items[node.actors.len - 1];
}

const char *const *fake_entities(void) {
  table_t ids = {0};
  for (size_t at = 0; at < node.actors.len; at++) {
    const actor_t *actor = node.actors.items[at];
    if (actor->id && actor->exists) table_put(&ids, (entry_t){.name = actor->id});
  }
  return table_names(&ids);
}

void fake_select_entity(const char *id) {
  if (entity_id_error(id)) end_test(entity_id_error(id));
  node.selected_entity = keep_text(id);
}

const char *without_entity(const char *address) {
  const char *id = caxton_entity(address);
  return id ? keep(address, (size_t)(id - 1 - address)) : address;
}

// Also line separators, overrides of the direction, and the byte order mark.
static bool is_control(uint32_t c) {
  return c < 0x20 || (c >= 0x7f && c <= 0x9f) || (c >= 0x2028 && c <= 0x202e) || (c >= 0x2066 && c <= 0x2069) ||
         c == 0xfeff;
}

// Unicode's White_Space, except for controls.
static bool is_space(uint32_t c) {
  return c == ' ' || c == 0xa0 || c == 0x1680 || (c >= 0x2000 && c <= 0x200a) || c == 0x202f || c == 0x205f ||
         c == 0x3000;
}

static bool is_id(const char *id) {
  const uint8_t *bytes = (const uint8_t *)id;
  for (size_t at = 0, len; bytes[at]; at += len) {
    len = char_len(bytes + at);
    if (len == 0) return false;
    uint32_t c = bytes[at] & (0xffu >> len);
    for (size_t next = 1; next < len; next++) c = c << 6 | (bytes[at + next] & 0x3fu);
    if (is_control(c) || (is_space(c) && (at == 0 || !bytes[at + len]))) return false;
  }
  return *id && strlen(id) <= ID_BYTES_MAX && strcmp(id, "*") != 0;
}

const char *entity_id_error(const char *id) {
  if (!id || is_id(id)) return NULL;
  return "entity id: expected 1 to 256 bytes without control characters or white space at the ends, and not `*`";
}
