// The functions of tasks.h: blocking handles over the host's `start` and `wait-any`.
#include "internal.h"

#define OPEN_MAX 256 // As in the contract.

struct caxton_task {
  uint32_t id;
  bool is_done, is_tool;
  const char *promise; // Its name, if it is one.
  caxton_task_result_t result;
  caxton_call_error_t error; // Without a kind, unless it has failed.
};

static void *refuse(const char *text) {
  caxton_fail(CAXTON_INVALID, text);
  return caxton_internal_name_error();
}

// Fails the reaction as the blocking function does. Returns NULL.
static void *fail_task(const caxton_task_t *task) {
  for (caxton_error_t kind = CAXTON_DENIED; task->is_tool && kind <= CAXTON_FAILED; kind++) {
    if (strcmp(task->error.kind, host_error_kind(kind)) != 0) continue;
    caxton_fail(kind, task->error.reason);
    return caxton_internal_name_error();
  }
  return caxton_internal_fail_as(task->error.kind, task->error.reason);
}

static caxton_call_error_t take_error(host_call_error_t error) {
  return (caxton_call_error_t){take_text(error.kind), take_text(error.reason)};
}

static caxton_task_t *start(host_work_t work) {
  caxton_task_t *task = caxton_alloc(sizeof *task);
  host_call_error_t error;
  task->is_tool = work.tag == HOST_WORK_CALL_TOOL;
  if (work.tag == HOST_WORK_PROMISE) task->promise = copy_of(work.promise.ptr, work.promise.len);
  if (host_start_task(&work, &task->id, &error)) return task;
  task->error = take_error(error);
  return fail_task(task);
}

caxton_task_t *caxton_start_ask_with(caxton_outgoing_t request) {
  host_work_t work = {.tag = HOST_WORK_ASK};
  if (caxton_internal_has_failed()) return NULL;
  return caxton_internal_set_outgoing(&work.ask, request) ? start(work) : caxton_internal_name_error();
}

caxton_task_t *caxton_start_ask(const char *receiver, const char *text) {
  return caxton_start_ask_with((caxton_outgoing_t){.receiver = receiver, .text = text});
}

caxton_task_t *caxton_start_fetch_with(caxton_request_t request) {
  host_work_t work = {.tag = HOST_WORK_FETCH};
  if (caxton_internal_has_failed()) return NULL;
  return caxton_internal_set_request(&work.request, &request) ? start(work) : caxton_internal_name_error();
}

caxton_task_t *caxton_start_fetch(const char *url) { return caxton_start_fetch_with((caxton_request_t){.url = url}); }

caxton_task_t *caxton_start_complete(caxton_prompt_t prompt) {
  host_work_t work = {.tag = HOST_WORK_COMPLETE};
  if (caxton_internal_has_failed()) return NULL;
  return caxton_internal_set_prompt(&work.prompt, &prompt) ? start(work) : caxton_internal_name_error();
}

caxton_task_t *caxton_start_tool(const char *name, const char *arguments) {
  if (caxton_internal_has_failed()) return NULL;
  if (!is_text("name", name) || !is_text("arguments", arguments)) return caxton_internal_name_error();
  return start((host_work_t){HOST_WORK_CALL_TOOL, .tool = {text_of(name), text_of(arguments)}});
}

static caxton_task_t *start_sleep(host_due_t due, uint64_t ms) {
  return caxton_internal_has_failed() ? NULL : start((host_work_t){HOST_WORK_SLEEP, .sleep = {(uint8_t)due, ms}});
}

caxton_task_t *caxton_start_sleep(uint64_t delay_ms) { return start_sleep(HOST_AFTER_MS, delay_ms); }

caxton_task_t *caxton_start_sleep_until(uint64_t time_ms) { return start_sleep(HOST_AT_MS, time_ms); }

caxton_task_t *caxton_start_promise(const char *name) {
  if (caxton_internal_has_failed()) return NULL;
  if (!is_text("name", name)) return caxton_internal_name_error();
  return start((host_work_t){HOST_WORK_PROMISE, .promise = text_of(name)});
}

const char *caxton_promise_url(const caxton_task_t *promise) {
  agent_string_t url;
  host_call_error_t error;
  if (caxton_internal_has_failed()) return NULL;
  if (promise == NULL || promise->promise == NULL) return refuse("the task is not a promise");
  return host_promise_url(promise->promise, &url, &error) ? take_text(url) : caxton_internal_fail_call(error);
}

static void end_task(caxton_task_t *task, host_event_t event) {
  caxton_task_result_t *result = &task->result;
  task->is_done = true;
  switch (event.tag) {
  case HOST_EVENT_REPLY: {
    caxton_message_t *reply = caxton_alloc(sizeof *reply);
    *reply = caxton_internal_take_message(&event.reply);
    result->reply = reply;
    break;
  }
  case HOST_EVENT_RESPONSE: result->response = caxton_internal_take_response(event.response); break;
  case HOST_EVENT_COMPLETION: result->completion = caxton_internal_take_completion(event.completion); break;
  case HOST_EVENT_TOOL_RESULT: result->tool = caxton_internal_result_of(take_text(event.content)); break;
  case HOST_EVENT_RESOLVED:
    result->content = take_text(event.content);
    result->content_bytes = event.content.len;
    break;
  case HOST_EVENT_FAILED: task->error = take_error(event.error); break;
  default: break;
  }
}

// Waits for the end of one of the tasks that are not done. NULL if it has failed, or if all are done.
static caxton_task_t *wait_next(caxton_task_t *const *tasks, size_t len) {
  uint32_t ids[OPEN_MAX];
  size_t ids_len = 0;
  for (size_t at = 0; at < len && ids_len < OPEN_MAX; at++) {
    bool is_new = !tasks[at]->is_done;
    for (size_t seen = 0; is_new && seen < ids_len; seen++) is_new = ids[seen] != tasks[at]->id;
    if (is_new) ids[ids_len++] = tasks[at]->id;
  }
  if (ids_len == 0) return NULL;
  host_task_event_t next;
  host_call_error_t error;
  if (!host_wait_any(ids, ids_len, &next, &error)) return caxton_internal_fail_call(error);
  while ((*tasks)->is_done || (*tasks)->id != next.id) tasks++;
  end_task(*tasks, next.event);
  return (*tasks)->error.kind ? fail_task(*tasks) : *tasks;
}

static bool may_wait(caxton_task_t *const *tasks, size_t len) {
  for (size_t at = 0; at < len && !caxton_internal_has_failed(); at++)
    if (tasks == NULL || tasks[at] == NULL) refuse("task: must not be NULL");
  return !caxton_internal_has_failed();
}

caxton_task_t *caxton_first_of(caxton_task_t *const *tasks, size_t len) {
  if (!may_wait(tasks, len)) return NULL;
  if (len == 0) return refuse("`caxton_first_of` needs at least one task");
  for (size_t at = 0; at < len; at++)
    if (tasks[at]->is_done) return tasks[at]->error.kind ? fail_task(tasks[at]) : tasks[at];
  return wait_next(tasks, len);
}

bool caxton_all_of(caxton_task_t *const *tasks, size_t len) {
  if (!may_wait(tasks, len)) return false;
  for (size_t at = 0; at < len; at++)
    if (tasks[at]->is_done && !caxton_wait(tasks[at])) return false;
  while (wait_next(tasks, len)) continue;
  return !caxton_internal_has_failed();
}

const caxton_task_result_t *caxton_wait(caxton_task_t *task) { return caxton_first(task) ? &task->result : NULL; }

bool caxton_is_done(const caxton_task_t *task) { return task == NULL || task->is_done; }

void caxton_cancel(caxton_task_t *task) {
  if (caxton_is_done(task)) return;
  host_cancel_task(task->id);
  task->is_done = true;
  task->error = (caxton_call_error_t){"cancelled", "the program cancelled the task"};
}
