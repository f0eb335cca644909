// The models of a test, their streams, and the immediate parts of the agent.
#include <string.h>

#include "../fake.h"
#include "node.h"

// Streams and requests that are open at a time, as in the contract.
#define OPEN_MAX 16

typedef struct {
  fake_prompt_result_t (*handler)(const caxton_prompt_t *prompt);
  records_t script;
  size_t used; // Completions of the script.
  const float *vector;
  size_t vector_len;
} model_t;

typedef struct {
  caxton_completion_t completion;
  const char *unread;
  bool is_open;
} stream_t;

static model_t *model_named(const char *name) {
  if (!table_find(&node.models, name))
    table_put(&node.models, (entry_t){.name = keep_text(name), .data = keep(NULL, sizeof(model_t))});
  return (model_t *)table_find(&node.models, name)->data;
}

static caxton_completion_t keep_completion(caxton_completion_t completion) {
  size_t len = 0;
  while (completion.tool_calls && completion.tool_calls[len].name) len++;
  caxton_tool_call_t *calls = keep(NULL, (len + 1) * sizeof *calls);
  for (size_t at = 0; at < len; at++) {
    caxton_tool_call_t call = completion.tool_calls[at];
    calls[at] = (caxton_tool_call_t){keep_text(call.id), keep_text(call.name), keep_text(call.arguments)};
  }
  completion.tool_calls = calls;
  completion.text = keep_text(completion.text ? completion.text : "");
  completion.stop_reason = completion.stop_reason ? keep_text(completion.stop_reason) : len > 0 ? "tool-calls" : "end";
  return completion;
}

void fake_on_prompt(const char *model, fake_prompt_result_t (*handler)(const caxton_prompt_t *prompt)) {
  model_named(model)->handler = handler;
}

void fake_add_completion(const char *model, caxton_completion_t completion) {
  completion = keep_completion(completion);
  records_append(&model_named(model)->script, &completion, sizeof completion);
}

void fake_set_embedding(const char *model, const float *vector, size_t len) {
  model_named(model)->vector = keep(vector, len * sizeof *vector);
  model_named(model)->vector_len = len;
}

bool host_embed(agent_string_t name, agent_string_t text, uint32_t dimensions, host_vector_t *vector,
                host_call_error_t *error) {
  (void)text, (void)dimensions;
  if (!may_call_outside(error)) return false;
  const char *wanted = keep_string(&name);
  const model_t *model = table_find(&node.models, wanted) ? model_named(wanted) : NULL;
  if (!model || model->vector_len == 0)
    return host_fail_call(error, "denied", keep_format("the test has no embedding of model `%s`", wanted));
  *vector = (host_vector_t){owned_list(model->vector_len, sizeof(float)), model->vector_len};
  memcpy(vector->ptr, model->vector, vector->len * sizeof(float));
  return true;
}

void host_set_options(const host_options_t *options) {
  const char **images = keep(NULL, (options->images_len + 1) * sizeof *images);
  for (size_t at = 0; at < options->images_len; at++) images[at] = keep_string(&options->images[at].url);
  reaction.calls++;
  reaction.next_prompt = (caxton_prompt_t){
      .images = images, .tool_choice = keep_option(&options->tool_choice), .schema = keep_option(&options->schema)};
}

size_t fake_prompted_len(void) { return node.prompted.len; }

const caxton_prompt_t *fake_prompted(size_t index) { return records_at(node.prompted, index, "prompts"); }

static caxton_turn_t keep_turn(const host_turn_t *from) {
  caxton_tool_call_t *calls = keep(NULL, (from->tool_calls.len + 1) * sizeof *calls);
  for (size_t at = 0; at < from->tool_calls.len; at++) {
    const host_tool_call_t *call = &from->tool_calls.ptr[at];
    calls[at] = (caxton_tool_call_t){keep_string(&call->id), keep_string(&call->name), keep_string(&call->arguments)};
  }
  return (caxton_turn_t){(caxton_role_t)from->role, keep_string(&from->text), calls, keep_option(&from->tool_call_id)};
}

static caxton_prompt_t keep_prompt(const host_prompt_t *from) {
  caxton_turn_t *turns = keep(NULL, from->turns_len * sizeof *turns);
  for (size_t at = 0; at < from->turns_len; at++) turns[at] = keep_turn(&from->turns[at]);
  caxton_tool_t *tools = keep(NULL, (from->tools.len + 1) * sizeof *tools);
  for (size_t at = 0; at < from->tools.len; at++) {
    const caxton_agent_tools_tool_t *tool = &from->tools.ptr[at];
    tools[at] =
        (caxton_tool_t){keep_string(&tool->name), keep_string(&tool->description), keep_string(&tool->input_schema)};
  }
  caxton_prompt_t options = reaction.next_prompt;
  reaction.next_prompt = (caxton_prompt_t){0};
  return (caxton_prompt_t){
      .model = keep_string(&from->model),
      .turns = turns,
      .turns_len = from->turns_len,
      .tools = tools,
      .max_tokens = from->max_tokens,
      .has_temperature = from->has_temperature,
      .temperature = from->temperature,
      .images = options.images,
      .tool_choice = options.tool_choice,
      .schema = options.schema,
  };
}

static host_completion_t owned_completion(caxton_completion_t from) {
  host_tool_calls_t calls = {0};
  while (from.tool_calls[calls.len].name) calls.len++;
  calls.ptr = owned_list(calls.len, sizeof *calls.ptr);
  for (size_t at = 0; at < calls.len; at++) {
    caxton_tool_call_t call = from.tool_calls[at];
    calls.ptr[at] = (host_tool_call_t){owned_text(call.id), owned_text(call.name), owned_text(call.arguments)};
  }
  return (host_completion_t){owned_text(from.text), calls, owned_text(from.stop_reason), from.input_tokens,
                             from.output_tokens};
}

bool may_open_request(host_call_error_t *error) {
  size_t open = 0;
  for (size_t at = 0; at < reaction.streams.len; at++) open += ((stream_t *)reaction.streams.items[at])->is_open;
  return open < OPEN_MAX || host_fail_call(error, "quota", "at most 16 streams and requests are open at a time");
}

static bool answer(const host_prompt_t *from, caxton_completion_t *completion, host_call_error_t *error) {
  if (!may_call_outside(error)) return false;
  caxton_prompt_t prompt = keep_prompt(from);
  records_append(&node.prompted, &prompt, sizeof prompt);
  if (!may_open_request(error)) return false;
  if (!table_find(&node.models, prompt.model))
    return host_fail_call(error, "denied", keep_format("the test has no model `%s`", prompt.model));
  model_t *model = model_named(prompt.model);
  if (model->used < model->script.len) {
    *completion = *(caxton_completion_t *)model->script.items[model->used++];
    return true;
  }
  if (!model->handler) return host_fail_call(error, "failed", "the test has no more completions");
  fake_prompt_result_t result = model->handler(&prompt);
  *completion = keep_completion(result.completion);
  return !result.error.kind || host_fail_call(error, result.error.kind, result.error.reason);
}

bool host_complete(const host_prompt_t *prompt, host_completion_t *completion, host_call_error_t *error) {
  caxton_completion_t kept;
  if (!answer(prompt, &kept, error)) return false;
  *completion = owned_completion(kept);
  return true;
}

bool host_start_stream(const host_prompt_t *prompt, uint32_t *id, host_call_error_t *error) {
  stream_t stream = {.is_open = true};
  if (!answer(prompt, &stream.completion, error)) return false;
  stream.unread = stream.completion.text;
  *id = (uint32_t)reaction.streams.len;
  records_append(&reaction.streams, &stream, sizeof stream);
  return true;
}

bool host_next_piece(uint32_t id, host_piece_t *piece, host_call_error_t *error) {
  if (!may_call_outside(error)) return false;
  stream_t *stream = records_at(reaction.streams, id, "streams");
  size_t len = strcspn(stream->unread, " ");
  len += stream->unread[len] == ' ';
  stream->is_open = len > 0;
  if (stream->is_open)
    *piece = (host_piece_t){.text = owned(stream->unread, len)};
  else
    *piece = (host_piece_t){.is_done = true, .completion = owned_completion(stream->completion)};
  stream->unread += len;
  return true;
}

void host_close_stream(uint32_t id) {
  reaction.calls++;
  ((stream_t *)records_at(reaction.streams, id, "streams"))->is_open = false;
}

bool host_send_part(const char *content_type, const void *content, size_t len, host_error_t *error) {
  if (!may_have_effect(error) || !check_content_type(content_type, error)) return false;
  records_append(&reaction.parts, content, len);
  return true;
}

const char *const *fake_sent_parts(void) {
  const char **parts = keep(NULL, (reaction.parts.len + 1) * sizeof *parts);
  for (size_t at = 0; at < reaction.parts.len; at++) parts[at] = reaction.parts.items[at];
  return parts;
}
