// The open conversations of the agent, by id and peer.
#include <string.h>

#include "node.h"

static conversation_t *open_conversation(const char *id, const char *peer) {
  for (size_t at = 0; at < reaction.actor->conversations_len; at++) {
    conversation_t *open = &reaction.actor->conversations[at];
    if (open->state != STATE_START && strcmp(open->id, id) == 0 && strcmp(open->peer, peer) == 0) return open;
  }
  return NULL;
}

void conversation_end(const char *id, const char *peer) {
  conversation_t *open = open_conversation(id, peer);
  if (open) open->state = STATE_START;
}

// The declared protocol that covers the first message of a conversation.
static protocol_t first_protocol(protocol_t named, caxton_performative_t performative) {
  if (named != PROTOCOL_NONE && node.declared[named]) return named;
  protocol_t started = protocol_started_by(performative);
  if (started != PROTOCOL_NONE) return node.declared[started] ? started : PROTOCOL_NONE;
  switch (performative) {
  case CAXTON_PROPOSE:
  case CAXTON_ACCEPT_PROPOSAL:
  case CAXTON_REJECT_PROPOSAL: return node.declared[PROTOCOL_CONTRACT_NET] ? PROTOCOL_CONTRACT_NET : PROTOCOL_NONE;
  case CAXTON_AGREE:
  case CAXTON_REFUSE:
  case CAXTON_CANCEL:
    for (protocol_t protocol = PROTOCOL_REQUEST; protocol <= PROTOCOL_CONTRACT_NET; protocol++)
      if (node.declared[protocol]) return protocol;
    return PROTOCOL_NONE;
  default: return PROTOCOL_NONE;
  }
}

const char *conversation_record(const char *id, const char *peer, protocol_t named, caxton_performative_t performative,
                                bool by_agent, bool is_apart) {
  if (strcmp(peer, "node") == 0) return NULL;
  conversation_t *open = open_conversation(id, peer);
  conversation_t now =
      open ? *open : (conversation_t){keep_text(id), keep_text(peer), PROTOCOL_NONE, STATE_START, by_agent};
  if (!open) now.protocol = first_protocol(named, performative);
  if (now.protocol == PROTOCOL_NONE) return NULL;
  state_t next = protocol_next(now.protocol, now.state, now.is_initiator == by_agent, performative);
  if (next == STATE_ILLEGAL) {
    if (!open && is_apart && named == PROTOCOL_NONE) return NULL; // It is not an answer to anything.
    return keep_format("`%s` is illegal in state `%s` of protocol `%s`", performative_names[performative],
                       state_names[now.state], protocol_names[now.protocol]);
  }
  now.state = next;
  if (open) {
    *open = now;
    return NULL;
  }
  size_t len = reaction.actor->conversations_len++;
  reaction.actor->conversations = keep_with_room(reaction.actor->conversations, len * sizeof now, sizeof now);
  reaction.actor->conversations[len] = now;
  return NULL;
}
