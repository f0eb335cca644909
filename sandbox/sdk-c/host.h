// The functions of a node beside those of the generated bindings. host.c imports them; in tests fake.c replaces them.
//
// They are written by hand, so that a program imports only the interfaces that it uses.
#ifndef CAXTON_HOST_H
#define CAXTON_HOST_H

#include "bindings/agent.h"
#include "caxton.h"

typedef caxton_agent_types_agent_error_t host_error_t;

uint64_t host_now_ms(void);
void host_random(void *bytes, size_t len);
// Names and values of the variables, alternately. The caller frees the list and its texts.
agent_list_string_t host_environment(void);

// The layouts are those of the contract's records.
typedef struct {
  agent_string_t kind, reason;
} host_call_error_t;

typedef struct {
  agent_string_t name;
  uint64_t due_ms;
} host_timer_t;

typedef struct {
  host_timer_t *ptr;
  size_t len;
} host_timers_t;

// The cases of the contract's `variant due`.
typedef enum { HOST_AFTER_MS, HOST_AT_MS } host_due_t;

// The caller frees all results and errors.
bool host_ask(const caxton_agent_types_outgoing_t *request, caxton_agent_types_message_t *reply,
              host_call_error_t *error);
bool host_set_timer(const char *name, host_due_t due, uint64_t ms, const char *content_type, const void *content,
                    size_t len, host_error_t *error);
bool host_cancel_timer(const char *name, bool *existed, host_error_t *error);
bool host_list_timers(const char *prefix, const char *after, uint32_t limit, host_timers_t *timers,
                      host_error_t *error);
bool host_subscribe(const char *topic, host_error_t *error);
bool host_unsubscribe(const char *topic, host_error_t *error);

bool host_narrow(const caxton_narrowing_t *limits, host_error_t *error);
bool host_delegate(const char *receiver, const caxton_narrowing_t *limits, host_error_t *error);
bool host_act_for_sender(host_error_t *error);

#endif
