// The functions of external.h for models and immediate parts.
#include "internal.h"

struct caxton_stream {
  uint32_t id;
  bool is_open;
  const caxton_completion_t *completion;
};

void caxton_add_turn(caxton_prompt_t *prompt, caxton_turn_t turn) {
  caxton_turn_t *turns = caxton_alloc((prompt->turns_len + 1) * sizeof *turns);
  if (prompt->turns_len > 0) memcpy(turns, prompt->turns, prompt->turns_len * sizeof *turns);
  turns[prompt->turns_len++] = turn;
  prompt->turns = turns;
}

void caxton_add_completion(caxton_prompt_t *prompt, const caxton_completion_t *completion) {
  if (completion)
    caxton_add_turn(prompt, (caxton_turn_t){CAXTON_ASSISTANT, completion->text, completion->tool_calls, NULL});
}

void caxton_add_tool_result(caxton_prompt_t *prompt, const char *call_id, const char *text) {
  caxton_add_turn(prompt, (caxton_turn_t){CAXTON_TOOL, text, NULL, call_id});
}

// The functions below convert a value for the node, and return false if it cannot be passed.

static bool set_text(agent_string_t *out, const char *what, const char *text) {
  if (!is_text(what, text)) return false;
  *out = text_of(text);
  return true;
}

static bool set_tool_calls(host_tool_calls_t *out, const caxton_tool_call_t *calls) {
  while (calls && calls[out->len].name) out->len++;
  out->ptr = caxton_alloc(out->len * sizeof *out->ptr);
  for (size_t at = 0; at < out->len; at++)
    if (!set_text(&out->ptr[at].id, "id", calls[at].id) || !set_text(&out->ptr[at].name, "name", calls[at].name) ||
        !set_text(&out->ptr[at].arguments, "arguments", calls[at].arguments))
      return false;
  return true;
}

static bool set_tools(caxton_agent_tools_list_tool_t *out, const caxton_tool_t *tools) {
  while (tools && tools[out->len].name) out->len++;
  out->ptr = caxton_alloc(out->len * sizeof *out->ptr);
  for (size_t at = 0; at < out->len; at++) {
    caxton_tool_t tool = tools[at];
    const char *schema = tool.input_schema ? tool.input_schema : "{\"type\":\"object\"}";
    if (!set_text(&out->ptr[at].name, "name", tool.name) ||
        !set_text(&out->ptr[at].description, "description", tool.description ? tool.description : "") ||
        !set_text(&out->ptr[at].input_schema, "input_schema", schema))
      return false;
  }
  return true;
}

static bool append_turn(host_prompt_t *prompt, caxton_turn_t turn) {
  if ((unsigned)turn.role > CAXTON_TOOL) {
    caxton_fail(CAXTON_INVALID, "role: must be one of caxton_role_t");
    return false;
  }
  host_turn_t *out = &prompt->turns[prompt->turns_len++];
  out->role = (uint8_t)turn.role;
  return set_text(&out->text, "text", turn.text ? turn.text : "") &&
         set_tool_calls(&out->tool_calls, turn.tool_calls) &&
         set_option(&out->tool_call_id, "tool_call_id", turn.tool_call_id);
}

// Passes the options at once, so the prompt must be sent next.
static bool set_options(const caxton_prompt_t *prompt, size_t turns_len) {
  host_options_t out = {0};
  while (prompt->images && prompt->images[out.images_len]) out.images_len++;
  if (out.images_len == 0 && !prompt->tool_choice && !prompt->schema) return true;
  out.images = caxton_alloc(out.images_len * sizeof *out.images);
  for (size_t at = 0; at < out.images_len; at++) {
    out.images[at].turn = (uint32_t)(turns_len - 1);
    if (!set_text(&out.images[at].url, "images", prompt->images[at])) return false;
  }
  if (!set_option(&out.tool_choice, "tool_choice", prompt->tool_choice) ||
      !set_option(&out.schema, "schema", prompt->schema))
    return false;
  host_set_options(&out);
  return true;
}

bool caxton_internal_set_prompt(host_prompt_t *out, const caxton_prompt_t *prompt) {
  *out = (host_prompt_t){
      .turns = caxton_alloc((prompt->turns_len + 2) * sizeof *out->turns),
      .has_max_tokens = prompt->max_tokens > 0,
      .max_tokens = prompt->max_tokens,
      .has_temperature = prompt->has_temperature || prompt->temperature != 0,
      .temperature = prompt->temperature,
  };
  if (prompt->system && !append_turn(out, (caxton_turn_t){.role = CAXTON_SYSTEM, .text = prompt->system})) return false;
  if (prompt->user && !append_turn(out, (caxton_turn_t){.role = CAXTON_USER, .text = prompt->user})) return false;
  for (size_t at = 0; at < prompt->turns_len; at++)
    if (!append_turn(out, prompt->turns[at])) return false;
  return set_text(&out->model, "model", prompt->model) && set_tools(&out->tools, prompt->tools) &&
         set_options(prompt, out->turns_len);
}

const caxton_completion_t *caxton_internal_take_completion(host_completion_t from) {
  caxton_tool_call_t *calls = caxton_alloc((from.tool_calls.len + 1) * sizeof *calls);
  for (size_t at = 0; at < from.tool_calls.len; at++) {
    host_tool_call_t call = from.tool_calls.ptr[at];
    calls[at] = (caxton_tool_call_t){take_text(call.id), take_text(call.name), take_text(call.arguments)};
  }
  if (from.tool_calls.len > 0) free(from.tool_calls.ptr);
  caxton_completion_t *completion = caxton_alloc(sizeof *completion);
  *completion = (caxton_completion_t){take_text(from.text), calls, take_text(from.stop_reason), from.input_tokens,
                                      from.output_tokens};
  return completion;
}

const caxton_completion_t *caxton_complete(caxton_prompt_t prompt) {
  host_prompt_t out;
  host_completion_t completion;
  host_call_error_t error;
  if (caxton_internal_has_failed()) return NULL;
  if (!caxton_internal_set_prompt(&out, &prompt)) return caxton_internal_name_error();
  if (!host_complete(&out, &completion, &error)) return caxton_internal_fail_call(error);
  return caxton_internal_take_completion(completion);
}

const float *caxton_embed(const char *model, const char *text, size_t *len) {
  host_vector_t vector;
  host_call_error_t error;
  uint32_t dimensions = (uint32_t)*len;
  *len = 0;
  if (caxton_internal_has_failed()) return NULL;
  if (!is_text("model", model) || !is_text("text", text)) return caxton_internal_name_error();
  if (!host_embed(text_of(model), text_of(text), dimensions, &vector, &error)) return caxton_internal_fail_call(error);
  float *numbers = caxton_alloc(vector.len * sizeof *numbers);
  memcpy(numbers, vector.ptr, vector.len * sizeof *numbers);
  free(vector.ptr);
  *len = vector.len;
  return numbers;
}

caxton_stream_t *caxton_stream(caxton_prompt_t prompt) {
  host_prompt_t out;
  host_call_error_t error;
  if (caxton_internal_has_failed()) return NULL;
  if (!caxton_internal_set_prompt(&out, &prompt)) return caxton_internal_name_error();
  caxton_stream_t *stream = caxton_alloc(sizeof *stream);
  stream->is_open = host_start_stream(&out, &stream->id, &error);
  return stream->is_open ? stream : caxton_internal_fail_call(error);
}

const char *caxton_stream_next(caxton_stream_t *stream) {
  host_piece_t piece;
  host_call_error_t error;
  if (stream == NULL || !stream->is_open || caxton_internal_has_failed()) return NULL;
  bool is_ok = host_next_piece(stream->id, &piece, &error);
  if (is_ok && !piece.is_done) return take_text(piece.text);
  stream->is_open = false;
  stream->completion = is_ok ? caxton_internal_take_completion(piece.completion) : caxton_internal_fail_call(error);
  return NULL;
}

const caxton_completion_t *caxton_stream_completion(caxton_stream_t *stream) {
  while (caxton_stream_next(stream)) continue;
  return stream ? stream->completion : NULL;
}

void caxton_stream_close(caxton_stream_t *stream) {
  if (stream == NULL || !stream->is_open) return;
  host_close_stream(stream->id);
  stream->is_open = false;
}

bool caxton_send_part_bytes(const char *content_type, const void *bytes, size_t bytes_len) {
  const char *type = content_type ? content_type : "text/plain";
  host_error_t error;
  if (caxton_internal_has_failed()) return false;
  if (!is_text("content_type", type))
    caxton_internal_name_error();
  else if (!host_send_part(type, bytes, bytes ? bytes_len : 0, &error))
    refuse_call(error);
  return !caxton_internal_has_failed();
}

bool caxton_send_part(const char *text) { return caxton_send_part_bytes(NULL, text, text_len(text)); }
