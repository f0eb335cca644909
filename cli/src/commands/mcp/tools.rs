//! The tools of `caxton mcp serve`, and the command line for a call. Pure, except that it looks at the file of a program.

use std::path::Path;

use rmcp::model::{JsonObject, ToolAnnotations};
use serde_json::{Value, json};

/// Items of a list by default: a model pays for each.
const ITEMS: u32 = 25;

/// How an argument reaches the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Passed {
    /// As an argument without a flag; required.
    Position,
    /// Likewise, and it must be a program, not a project.
    Program,
    Text(&'static str),
    Required(&'static str),
    Number(&'static str),
    /// A number of items, which is [`ITEMS`] if absent.
    Items(&'static str),
    Switch(&'static str),
    /// A list of texts, each with the flag.
    Each(&'static str),
    /// On standard input, where other users of the machine cannot see it.
    Input,
}

/// The name of a parameter, how it is passed, and its description.
type Parameter = (&'static str, Passed, &'static str);

/// A command that is offered as a tool.
#[derive(Debug)]
pub(super) struct Tool {
    pub(super) name: &'static str,
    description: &'static str,
    /// The command with its fixed flags.
    command: &'static str,
    parameters: &'static [Parameter],
    pub(super) is_read_only: bool,
}

/// The arguments and the input of a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) words: Vec<String>,
    pub(super) input: String,
}

const AGENT: Parameter = (
    "agent",
    Passed::Position,
    "Name, tenant/name or id of the agent",
);
const LIMIT: Parameter = (
    "limit",
    Passed::Items("--limit"),
    "Maximum number of items; absent: 25",
);
const DRY_RUN: Parameter = (
    "dry_run",
    Passed::Switch("--dry-run"),
    "Only report what would happen",
);

const fn reading(
    name: &'static str,
    description: &'static str,
    command: &'static str,
    parameters: &'static [Parameter],
) -> Tool {
    Tool {
        name,
        description,
        command,
        parameters,
        is_read_only: true,
    }
}

const fn changing(
    name: &'static str,
    description: &'static str,
    command: &'static str,
    parameters: &'static [Parameter],
) -> Tool {
    Tool {
        is_read_only: false,
        ..reading(name, description, command, parameters)
    }
}

/// All tools.
pub(super) const TOOLS: &[Tool] = &[
    reading(
        "cluster_overview",
        "The state of the cluster, its problems, and the busiest agents",
        "top",
        &[LIMIT],
    ),
    reading(
        "diagnose",
        "Checks of all nodes, with advice for each finding",
        "doctor",
        &[],
    ),
    reading(
        "list_agents",
        "Agents with their states and counters",
        "agent list",
        &[LIMIT],
    ),
    reading(
        "show_agent",
        "An agent with its versions, limits and rights",
        "agent show",
        &[AGENT],
    ),
    reading(
        "read_log",
        "The last lines of an agent's log",
        "agent logs",
        &[
            AGENT,
            (
                "tail",
                Passed::Items("--tail"),
                "Number of lines; absent: 25",
            ),
            (
                "grep",
                Passed::Text("--grep"),
                "Only lines that contain this text",
            ),
        ],
    ),
    reading(
        "list_traces",
        "Recent traces, the newest first",
        "trace list",
        &[LIMIT],
    ),
    reading(
        "show_trace",
        "Each message of a trace with its node, rule, state and timing",
        "trace show",
        &[(
            "id",
            Passed::Position,
            "Id of a trace, message or conversation, or its beginning",
        )],
    ),
    reading(
        "list_dead_letters",
        "Messages that could not be delivered, with the reason",
        "message dead-letters list",
        &[
            ("agent", Passed::Text("--agent"), "Only those to this agent"),
            LIMIT,
        ],
    ),
    reading(
        "explain_error",
        "The meaning of an error code",
        "explain",
        &[("code", Passed::Position, "A code such as CX0404")],
    ),
    changing(
        "send_message",
        "Sends a message to an agent",
        "message send --content-file=-",
        &[
            (
                "to",
                Passed::Required("--to"),
                "Name, tenant/name or id of the agent",
            ),
            ("content", Passed::Input, "The content"),
            (
                "content_type",
                Passed::Text("--content-type"),
                "Media type; absent: text/plain",
            ),
            (
                "performative",
                Passed::Text("--performative"),
                "FIPA act, such as request, inform or query; absent: request",
            ),
            (
                "wait",
                Passed::Switch("--wait"),
                "Wait up to 30 s for the reply, and return it as `answer`",
            ),
            (
                "conversation",
                Passed::Text("--conversation"),
                "Id of a conversation to continue",
            ),
            (
                "idempotency_key",
                Passed::Text("--idempotency-key"),
                "Makes a repeated call harmless",
            ),
            DRY_RUN,
        ],
    ),
    changing(
        "deploy_agent",
        "Deploys a program as a new agent, or as the next version of one",
        "agent deploy --no-build",
        &[
            (
                "program",
                Passed::Program,
                "demo:NAME, sha256:DIGEST, or the path of a .wasm file on this machine",
            ),
            (
                "name",
                Passed::Text("--name"),
                "Name of the agent; absent: that of the demo or file",
            ),
            (
                "limits",
                Passed::Each("--limit"),
                "Limits, such as memory=64MiB or wall=2s",
            ),
            (
                "if_version",
                Passed::Number("--if-version"),
                "Only if this is the current version; 0: only if the agent is new",
            ),
            DRY_RUN,
        ],
    ),
    changing(
        "start_agent",
        "Starts a stopped agent",
        "agent start",
        &[AGENT, DRY_RUN],
    ),
    changing(
        "stop_agent",
        "Stops an agent; durable messages wait for it",
        "agent stop",
        &[AGENT, DRY_RUN],
    ),
    changing(
        "roll_back_agent",
        "Runs an earlier version of an agent",
        "agent rollback",
        &[
            AGENT,
            (
                "version",
                Passed::Number("--to"),
                "The version; absent: the previous one",
            ),
            DRY_RUN,
        ],
    ),
];

impl Passed {
    const fn is_required(self) -> bool {
        matches!(self, Self::Position | Self::Program | Self::Required(_))
    }

    const fn json_type(self) -> &'static str {
        match self {
            Self::Position | Self::Program | Self::Text(_) | Self::Required(_) | Self::Input => {
                "string"
            }
            Self::Number(_) | Self::Items(_) => "integer",
            Self::Switch(_) => "boolean",
            Self::Each(_) => "array",
        }
    }
}

impl Tool {
    /// The tool as clients list it.
    pub(super) fn described(&self) -> rmcp::model::Tool {
        let property = |&(name, passed, description): &Parameter| {
            let mut schema = JsonObject::from_iter([
                ("type".to_owned(), passed.json_type().into()),
                ("description".to_owned(), description.into()),
            ]);
            if matches!(passed, Passed::Each(_)) {
                schema.insert("items".to_owned(), json!({ "type": "string" }));
            }
            (name.to_owned(), Value::Object(schema))
        };
        let required = self
            .parameters
            .iter()
            .filter(|(_, passed, _)| passed.is_required());
        let schema = [
            ("type", "object".into()),
            ("properties", self.parameters.iter().map(property).collect()),
            ("required", required.map(|(name, ..)| *name).collect()),
            ("additionalProperties", false.into()),
        ];
        let schema = JsonObject::from_iter(schema.map(|(name, value)| (name.to_owned(), value)));
        rmcp::model::Tool::new(self.name, self.description, schema)
            .annotate(ToolAnnotations::new().read_only(self.is_read_only))
    }

    /// The command for these arguments, or what is wrong with them.
    ///
    /// SECURITY: no value can become a flag, which could select another node or key: it is joined to its own flag, or follows
    /// `--`.
    pub(super) fn call(&self, arguments: &JsonObject) -> Result<Call, String> {
        let names: Vec<&str> = self.parameters.iter().map(|(name, ..)| *name).collect();
        if let Some(unknown) = arguments
            .keys()
            .find(|name| !names.contains(&name.as_str()))
        {
            return Err(format!(
                "unknown argument `{unknown}`; the tool has: {}",
                names.join(", ")
            ));
        }
        let mut words: Vec<String> = self.command.split(' ').map(str::to_owned).collect();
        let (mut positions, mut input) = (vec!["--".to_owned()], String::new());
        for &(name, passed, _) in self.parameters {
            let mistyped = || format!("`{name}` must be of the type {}", passed.json_type());
            match (passed, arguments.get(name).unwrap_or(&Value::Null)) {
                (_, Value::Null) if passed.is_required() => {
                    return Err(format!("`{name}` is required"));
                }
                (Passed::Items(flag), Value::Null) => words.push(format!("{flag}={ITEMS}")),
                (_, Value::Null) | (Passed::Switch(_), Value::Bool(false)) => {}
                (Passed::Program, Value::String(text)) if !is_program(text) => {
                    return Err(format!(
                        "`{text}` is neither demo:NAME, sha256:DIGEST nor an existing .wasm file"
                    ));
                }
                (Passed::Position | Passed::Program, Value::String(text)) => {
                    positions.push(text.clone())
                }
                (Passed::Text(flag) | Passed::Required(flag), Value::String(text)) => {
                    words.push(format!("{flag}={text}"))
                }
                (Passed::Number(flag) | Passed::Items(flag), Value::Number(number)) => words.push(
                    format!("{flag}={}", number.to_string().trim_end_matches(".0")),
                ),
                (Passed::Switch(flag), Value::Bool(true)) => words.push(flag.to_owned()),
                (Passed::Input, Value::String(text)) => input.clone_from(text),
                (Passed::Each(flag), Value::Array(items)) => {
                    for item in items {
                        words.push(format!("{flag}={}", item.as_str().ok_or_else(mistyped)?));
                    }
                }
                _ => return Err(mistyped()),
            }
        }
        words.extend(positions);
        Ok(Call { words, input })
    }
}

/// SECURITY: not a folder, whose project could name any file of this machine, and no other file than a program.
fn is_program(text: &str) -> bool {
    let is_named = text.starts_with("demo:") || text.starts_with("sha256:");
    let path = Path::new(text);
    (is_named && !path.exists()) || (text.ends_with(".wasm") && path.is_file())
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::args::{self, Cli};

    fn call(name: &str, arguments: &Value) -> Result<Call, String> {
        TOOLS
            .iter()
            .find(|tool| tool.name == name)
            .unwrap()
            .call(arguments.as_object().unwrap())
    }

    fn parsed(call: &Call) -> Cli {
        let words = std::iter::once("caxton").chain(call.words.iter().map(String::as_str));
        args::parse(&Vec::from_iter(words.map(OsString::from)))
            .unwrap_or_else(|error| panic!("{call:?}: {error}"))
    }

    #[test]
    fn every_tool_runs_a_valid_command_and_values_never_become_flags() {
        for tool in TOOLS {
            let value = |&(name, passed, _): &Parameter| {
                let value = match passed {
                    Passed::Program => json!("demo:ping"),
                    Passed::Number(_) | Passed::Items(_) => json!(3.0),
                    Passed::Switch(_) => json!(true),
                    Passed::Each(_) => json!(["wall=2s"]),
                    _ if name == "performative" => json!("inform"),
                    _ => json!("--server=https://127.0.0.1:1"),
                };
                (name.to_owned(), value)
            };
            let call = tool
                .call(&tool.parameters.iter().map(value).collect())
                .unwrap();
            assert_eq!(parsed(&call).global.server, None, "{call:?}");
        }
    }

    #[test]
    fn invalid_arguments_are_named() {
        let folder = tempfile::Builder::new().suffix(".wasm").tempdir().unwrap();
        for (name, arguments, expected) in [
            ("show_agent", json!({}), "`agent` is required"),
            (
                "show_agent",
                json!({ "agent": 7 }),
                "must be of the type string",
            ),
            (
                "list_agents",
                json!({ "server": "x" }),
                "unknown argument `server`",
            ),
            (
                "deploy_agent",
                json!({ "program": "demo:ping", "limits": [1] }),
                "`limits` must be",
            ),
            (
                "deploy_agent",
                json!({ "program": "/etc/passwd" }),
                "is neither",
            ),
            (
                "deploy_agent",
                json!({ "program": folder.path() }),
                "is neither",
            ),
        ] {
            let problem = call(name, &arguments).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn contents_are_not_arguments() {
        let call = call(
            "send_message",
            &json!({ "to": "echo", "content": "hunter2" }),
        )
        .unwrap();
        assert!(call.input == "hunter2" && !call.words.concat().contains("hunter2"));
    }
}
