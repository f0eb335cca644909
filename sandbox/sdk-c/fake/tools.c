// The tools of a test.
#include <stdio.h>
#include <string.h>

#include "../fake.h"
#include "node.h"

typedef struct {
  const char *description, *input_schema;
  fake_tool_result_t (*handler)(const char *arguments);
  const char *(*database)(const char *arguments); // In place of `handler`.
} tool_t;

void fake_on_tool(caxton_tool_t tool, fake_tool_result_t (*handler)(const char *arguments)) {
  tool_t kept = {keep_text(tool.description),
                 keep_text(tool.input_schema ? tool.input_schema : "{\"type\":\"object\"}"), handler, NULL};
  table_put(&node.tools, (entry_t){.name = keep_text(tool.name), .data = keep(&kept, sizeof kept)});
}

void fake_on_database(const char *name, const char *(*handler)(const char *arguments)) {
  tool_t kept = {"", "{\"type\":\"object\"}", NULL, handler};
  table_put(&node.tools, (entry_t){.name = keep_text(name), .data = keep(&kept, sizeof kept)});
}

// Of a database, only the named statements are listed.
static bool is_listed(const entry_t *entry) {
  const char *operation = strchr(entry->name, '/');
  if (!((const tool_t *)entry->data)->database || !operation) return true;
  return strcmp(operation, "/sql") != 0 && strcmp(operation, "/redis") != 0;
}

size_t fake_called_tools_len(void) { return node.called_tools.len; }

const fake_called_tool_t *fake_called_tool(size_t index) { return records_at(node.called_tools, index, "tool calls"); }

bool caxton_agent_tools_list_tools(caxton_agent_tools_list_tool_t *tools, host_error_t *error) {
  if (!may_have_effect(error)) return false;
  size_t len = 0;
  for (size_t at = 0; at < node.tools.len; at++) len += is_listed(&node.tools.entries[at]);
  *tools = (caxton_agent_tools_list_tool_t){owned_list(len, sizeof *tools->ptr), 0};
  for (const entry_t *entry = node.tools.entries; tools->len < len; entry++) {
    const tool_t *tool = entry->data;
    if (!is_listed(entry)) continue;
    tools->ptr[tools->len++] = (caxton_agent_tools_tool_t){owned_text(entry->name), owned_text(tool->description),
                                                           owned_text(tool->input_schema)};
  }
  return true;
}

static const char *json_of(caxton_tool_result_t result) {
  if (result.json) return result.json;
  const char *text = result.text ? result.text : "";
  char *escaped = keep(NULL, 6 * strlen(text)), *end = escaped;
  for (; *text; text++) {
    bool is_special = (unsigned char)*text < ' ' || *text == '"' || *text == '\\';
    end += is_special ? sprintf(end, "\\u%04x", (unsigned)*text) : sprintf(end, "%c", *text);
  }
  const char *start = keep_joined("{\"content\":[{\"type\":\"text\",\"text\":\"", escaped);
  return keep_joined(start, result.is_error ? "\"}],\"isError\":true}" : "\"}],\"isError\":false}");
}

static const char *database_json(const char *answer) {
  if (*answer == '{') return keep_joined(keep_joined("{\"content\":[],\"structuredContent\":", answer), "}");
  size_t code_len = strcspn(answer, ":");
  const char *text = answer + code_len + strspn(answer + code_len, ": ");
  const char *word = keep(answer, code_len), *code = keep_format("{\"structuredContent\":{\"code\":\"%s\"},", word);
  return keep_joined(code, json_of((caxton_tool_result_t){.text = text, .is_error = true}) + 1);
}

static caxton_error_t error_of(const char *kind) {
  caxton_error_t error = CAXTON_DENIED;
  while (error < CAXTON_FAILED && strcmp(host_error_kind(error), kind) != 0) error++;
  return error;
}

bool caxton_agent_tools_call(agent_string_t *name, agent_string_t *arguments, agent_string_t *json,
                             host_error_t *error) {
  if (!may_have_effect(error)) return false;
  fake_called_tool_t call = {keep_string(name), keep_string(arguments)};
  records_append(&node.called_tools, &call, sizeof call);
  const entry_t *entry = table_find(&node.tools, call.name);
  if (!entry) return host_fail(error, CAXTON_DENIED, keep_format("the test has no tool `%s`", call.name));
  const tool_t *tool = entry->data;
  fake_tool_result_t answer = {0};
  if (tool->database)
    answer.result.json = database_json(tool->database(call.arguments));
  else
    answer = tool->handler(call.arguments);
  if (answer.error.kind)
    return host_fail(error, error_of(answer.error.kind), answer.error.reason ? answer.error.reason : "");
  *json = owned_text(json_of(answer.result));
  return true;
}
