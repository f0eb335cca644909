// The functions of external.h for tools.
#include "json.h"

const caxton_tool_result_t *caxton_internal_result_of(const char *json) {
  const char *object = skip_space(json), *separator = "";
  char *text = caxton_alloc(strlen(json) + 1), *end = text;
  for (const char *block = first_inside(member(object, "\"content\""), '['); block; block = next_behind(block, ',')) {
    const char *string = member(block, "\"text\"");
    if (!starts_with(member(block, "\"type\""), "\"text\"") || !starts_with(string, "\"")) continue;
    end = write_string(write_string(end, separator), string + 1);
    separator = "\n";
  }
  caxton_tool_result_t *result = caxton_alloc(sizeof *result);
  *result = (caxton_tool_result_t){text, starts_with(member(object, "\"isError\""), "true"), json};
  return result;
}

const caxton_tool_result_t *caxton_call_tool(const char *name, const char *arguments) {
  if (caxton_internal_has_failed()) return NULL;
  if (!is_text("name", name) || !is_text("arguments", arguments)) return caxton_internal_name_error();
  agent_string_t tool = text_of(name), given = text_of(arguments), json;
  host_error_t error;
  if (!caxton_agent_tools_call(&tool, &given, &json, &error)) return refuse_call(error);
  return caxton_internal_result_of(take_text(json));
}

const caxton_tool_t *caxton_tools(void) {
  caxton_agent_tools_list_tool_t listed = {0};
  host_error_t error;
  if (!caxton_internal_has_failed() && !caxton_agent_tools_list_tools(&listed, &error)) refuse_call(error);
  caxton_tool_t *tools = caxton_alloc((listed.len + 1) * sizeof *tools);
  for (size_t at = 0; at < listed.len; at++) {
    caxton_agent_tools_tool_t tool = listed.ptr[at];
    tools[at] = (caxton_tool_t){take_text(tool.name), take_text(tool.description), take_text(tool.input_schema)};
  }
  if (listed.len > 0) free(listed.ptr);
  return tools;
}
