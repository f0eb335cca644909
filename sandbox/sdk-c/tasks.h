// Calls and waits that a reaction starts, and waits for later. caxton.h includes this file, and its rules for memory
// and errors apply: while an error is pending, nothing starts or waits. All functions accept the NULL of a failed start.
//
// Each call has the arguments, the result and the errors of its blocking function. At most 256 tasks are open at a
// time, and 16 of them call servers, models or tools. The end of the reaction cancels all.
#ifndef CAXTON_TASKS_H
#define CAXTON_TASKS_H

#include "caxton.h"

typedef struct caxton_task caxton_task_t;

// Only the field for the kind of the task is set; for a sleep, none.
typedef struct {
  const caxton_message_t *reply;
  const caxton_response_t *response;
  const caxton_completion_t *completion;
  const caxton_tool_result_t *tool;
  const char *content; // Of a promise. Followed by a zero byte; binary content may contain others.
  size_t content_bytes;
} caxton_task_result_t;

// A durable request of a durable message needs a journal.
caxton_task_t *caxton_start_ask(const char *receiver, const char *text);
caxton_task_t *caxton_start_ask_with(caxton_outgoing_t request);
caxton_task_t *caxton_start_fetch(const char *url);
caxton_task_t *caxton_start_fetch_with(caxton_request_t request);
caxton_task_t *caxton_start_complete(caxton_prompt_t prompt);
caxton_task_t *caxton_start_tool(const char *name, const char *arguments);
// Only a run may sleep longer than the limit `wait`.
caxton_task_t *caxton_start_sleep(uint64_t delay_ms);
// The same for a time in milliseconds since the Unix epoch.
caxton_task_t *caxton_start_sleep_until(uint64_t time_ms);
// Starts the run's promise with this name: 1 to 64 of `A-Z a-z 0-9 _ -`. Only a run has promises.
caxton_task_t *caxton_start_promise(const char *name);
// The URL at which a POST resolves a promise. It needs no other credential.
const char *caxton_promise_url(const caxton_task_t *promise);

// Waits for the result. NULL: the task has failed, and so does the reaction unless the program takes the error. A later
// call gives the same.
const caxton_task_result_t *caxton_wait(caxton_task_t *task);
// Makes the task fail as `cancelled`, unless it is done. A request that has left may still have its effect.
void caxton_cancel(caxton_task_t *task);
// Whether a wait has received its result or its failure, or `caxton_cancel` has ended it.
bool caxton_is_done(const caxton_task_t *task);

// Waits until one of the tasks is done and returns it, or NULL with its error. The others stay open.
caxton_task_t *caxton_first_of(caxton_task_t *const *tasks, size_t len);
// Waits for all tasks; `caxton_wait` then has their results. False at the first failure, and the others stay open.
bool caxton_all_of(caxton_task_t *const *tasks, size_t len);
// The same with the tasks as arguments.
#define caxton_first(...) caxton_first_of(CAXTON_TASKS(__VA_ARGS__))
#define caxton_all(...) caxton_all_of(CAXTON_TASKS(__VA_ARGS__))
#define CAXTON_TASKS(...) (caxton_task_t *[]){__VA_ARGS__}, sizeof((caxton_task_t *[]){__VA_ARGS__}) / sizeof(void *)

// Whether the pending error is that of a task or a blocking call that was cancelled, by itself or with its run. Calls
// after `caxton_take_error` are made.
bool caxton_is_cancelled(void);

#endif
