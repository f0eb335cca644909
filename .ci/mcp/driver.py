"""The client that the conformance suite starts: adds the scenario's server to the node, and lets `demo:script` call its tools.

    driver.py URL      with CAXTON (the binary) and the suite's variables in the environment

Only the node connects to the URL. The driver selects tools and arguments, as an agent's author would.
"""

import contextlib
import json
import os
import subprocess
import sys

SCENARIO = os.environ["MCP_CONFORMANCE_SCENARIO"]
AGENT = SERVER = "suite"
# The tool of this scenario never returns: it waits for an elicitation, on a stream that the node does not open.
TIMEOUT = "2s" if SCENARIO == "elicitation-sep1034-client-defaults" else "30s"
SAMPLES = {"string": "text", "number": 2, "integer": 2, "boolean": True, "object": {}, "array": []}


def caxton(*words):
    ran = subprocess.run([os.environ["CAXTON"], "--no-input", "-o", "json", *words], stdout=subprocess.PIPE, text=True)
    if ran.returncode != 0:
        sys.exit(f"caxton {' '.join(words)}: {ran.stdout}")
    return json.loads(ran.stdout)


def script(line):
    output = caxton("message", "send", "--to", AGENT, "--wait", "--timeout", TIMEOUT, "--content", line)["answer"]["content"]
    print(f"{line}\n  {output}")


def select_calls(schemas):
    """The calls that the scenario prescribes, or else one of each tool, with its required arguments."""
    context = json.loads(os.environ.get("MCP_CONFORMANCE_CONTEXT", "{}"))
    if "toolCalls" in context:
        # The suite passes null for a boolean, which the node refuses by the tool's schema. Its check also covers omission.
        return [
            (call["name"], {name: value for name, value in call["arguments"].items() if value is not None})
            for call in context["toolCalls"]
        ]
    if SCENARIO == "json-schema-2020-12-preservation":
        return [("json_schema_echo", {"schema": schemas["json_schema_2020_12_tool"]})]
    return [
        (tool, {name: SAMPLES.get(schema["properties"][name].get("type"), {}) for name in schema.get("required", [])})
        for tool, schema in schemas.items()
    ]


def main():
    with contextlib.ExitStack() as cleanup:
        caxton("tool", "add", SERVER, "--url", sys.argv[1])
        cleanup.callback(caxton, "tool", "delete", SERVER, "--yes")
        caxton("agent", "deploy", "demo:script", "--name", AGENT, "--right", f"tool {SERVER}/*", "--grant")
        cleanup.callback(caxton, "agent", "delete", AGENT, "--yes")
        script("tools")
        schemas = {tool["name"]: json.loads(tool["input_schema"]) for tool in caxton("tool", "show", SERVER)["tools"]}
        for tool, arguments in select_calls(schemas):
            script(f"tool {SERVER}/{tool} {json.dumps(arguments)}")


main()
