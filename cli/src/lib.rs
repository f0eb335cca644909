//! The `caxton` command.
//!
//! The command uses only the REST API, through [`client`], so any other client can do the same. Commands that need no
//! running node call the code of the node, through [`node`]: `node start`, `config …`, `store …`, `security …`,
//! `cluster init`, and the hidden compile process.
//!
//! | module | purpose |
//! |---|---|
//! | [`args`] | commands and flags |
//! | [`commands`] | what the commands do, one file for each noun |
//! | [`client`] | HTTP requests, connection errors, event streams |
//! | [`context`] | address and credentials of the node; the environment |
//! | [`render`] | tables, documents, waterfalls, errors, progress |
//! | `login` | the context of a cluster's first operator |
//! | [`error`], [`exit`], [`explain`] | errors, exit codes and error codes |
//! | [`fixes`] | the commands that an error suggests |
//! | `signals` | how a signal ends a command |
//! | [`complete`] | dynamic completions |
//! | [`node`] | calls into the code of the node |
#![forbid(unsafe_code)]

pub mod args;
pub mod client;
pub mod commands;
pub mod complete;
pub mod context;
pub mod deployer;
pub mod error;
pub mod exit;
pub mod explain;
pub mod fixes;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod login;
pub mod node;
mod output_file;
pub mod panic;
pub mod render;
mod signals;
pub mod signed_message;
mod suggest;
mod temporary;
pub mod values;

use std::{ffi::OsString, io::Write, process::ExitCode, sync::Arc};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use tokio::runtime::{Builder, Runtime};

use crate::{
    args::{AgentCommand, Command, DeviceCommand, Global, NodeCommand},
    commands::App,
    context::Environment,
    error::CliError,
    exit::Exit,
    fixes::Invocation,
    render::{Format, Terminal, jq::Filter, pager::Pager, terminal::Color},
};

/// Most memory of a message is freed by another thread than the one that allocated it. That is slow with the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The process: the compile process, a worker or a tool of a node, the completion for a shell, or one command.
pub fn main() -> ExitCode {
    // These processes sandbox themselves, so they start before anything opens or reads files.
    match std::env::args_os().nth(1) {
        Some(first) if first == node::COMPILE => return node::compile(),
        Some(first) if first == node::WORKER => return node::worker(),
        Some(first) if first == node::TOOL => return node::tool(),
        Some(first) if first == commands::BARE_SERVER => return commands::bare_server(),
        Some(_) | None => {}
    }
    // Prints completions and exits if a shell asks for them (`COMPLETE=bash caxton`).
    clap_complete::CompleteEnv::with_factory(command_tree).complete();
    let args: Vec<OsString> = std::env::args_os().collect();
    // The panic hook has reported the panic; only the exit code is left.
    let ended = std::panic::catch_unwind(|| run(&args, Environment::of_process()));
    ended.unwrap_or(Exit::Failed).into()
}

/// Runs one command line.
pub fn run(args: &[OsString], environment: Environment) -> Exit {
    let args = &args::folder_for_output(args);
    let (parsed, invocation) = args::read(args);
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => return usage(args, &error, &invocation, &environment),
    };
    let global = cli.global;
    let mut terminal = Terminal::new(global.output, global.color, global.no_input, global.quiet);
    // Errors are documents only if `-o` asks for them, not with `--jq` alone.
    let for_errors = terminal.clone();
    if let Err(error) = add_filter(&mut terminal, &global) {
        show(&for_errors, &error, &invocation);
        return error.exit;
    }
    let starts_node = matches!(&cli.command, Some(Command::Node(NodeCommand::Start(_))));
    if terminal.format.is_human() && !(global.no_pager || global.no_input || starts_node) {
        terminal.pager = Pager::of(&environment);
    }
    let app = App {
        terminal,
        global,
        environment,
        invocation: invocation.clone(),
    };
    panic::install(starts_node, invocation.path.clone());
    let measures = matches!(&cli.command, Some(Command::Bench(_)));
    let serves = matches!(&cli.command, Some(Command::Mcp(_)))
        || matches!(&cli.command, Some(Command::Agent(agent)) if matches!(**agent, AgentCommand::Device(DeviceCommand::Mcp(_))));
    let connects = matches!(&cli.command, Some(Command::Agent(agent)) if matches!(**agent, AgentCommand::Device(DeviceCommand::Connect(_))))
        || matches!(&cli.command, Some(Command::Node(NodeCommand::Proxy(_))));
    // A node, a proxy and a device handle signals themselves; a signal ends any other command.
    let ended = if starts_node {
        threads(true).and_then(|runtime| runtime.block_on(commands::run(&app, cli.command)))
    } else if connects {
        threads(false).and_then(|runtime| {
            let ended = runtime.block_on(commands::run(&app, cli.command));
            // As below.
            runtime.shutdown_background();
            ended
        })
    } else {
        signals::run(move |stopped| {
            let runtime = threads(measures)?;
            let ended = runtime.block_on(async {
                tokio::select! {
                    ended = commands::run(&app, cli.command) => ended,
                    _ = stopped => Err(CliError::quiet(Exit::Interrupted)),
                }
            });
            if serves {
                // A thread still waits for standard input, and cannot be interrupted.
                runtime.shutdown_background();
            }
            ended
        })
    };
    match ended {
        Ok(exit) => exit,
        Err(error) => {
            show(&for_errors, &error, &invocation);
            error.exit
        }
    }
}

/// Compiles the expression of `--jq` before the command changes anything, and selects JSON.
fn add_filter(terminal: &mut Terminal, global: &Global) -> Result<(), CliError> {
    let Some(expression) = &global.jq else {
        return Ok(());
    };
    if matches!(terminal.format, Format::Yaml | Format::Name | Format::Wide) {
        return Err(CliError::new(
            &explain::USAGE,
            Exit::Usage,
            "--jq filters JSON, but -o selects another format",
        )
        .fix("omit -o, or use -o ndjson to filter each item of a list"));
    }
    terminal.filter = Some(Arc::new(Filter::parse(expression)?));
    if terminal.format == Format::Table {
        terminal.format = Format::Json;
    }
    Ok(())
}

/// A node uses every core; other commands wait for one response at a time.
fn threads(many: bool) -> Result<Runtime, CliError> {
    let mut builder = if many {
        Builder::new_multi_thread()
    } else {
        Builder::new_current_thread()
    };
    Ok(builder.enable_all().build()?)
}

/// Shows an error, as JSON if that is the output format.
fn show(terminal: &Terminal, error: &CliError, invocation: &Invocation) {
    if error.quiet {
        return;
    }
    let text = if terminal.format.is_json() {
        render::document::json(&render::error::problem(error, invocation))
    } else {
        render::error::human(error, invocation)
    };
    // If standard error is closed, there is nowhere to report that.
    let _shown = terminal.err().write_all(text.as_bytes());
}

/// Reports an error of clap; help and version are not errors.
fn usage(
    args: &[OsString],
    error: &clap::Error,
    invocation: &Invocation,
    environment: &Environment,
) -> Exit {
    let has = |flag: &str| args.iter().any(|word| word == flag);
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            let mut terminal = Terminal::new(Format::Table, Color::Auto, true, false);
            terminal.pager =
                Pager::of(environment).filter(|_| !has("--no-pager") && !has("--no-input"));
            // If the stream is closed, there is nowhere to report that.
            let _shown = terminal.write(&error.render().ansi().to_string());
            return Exit::Ok;
        }
        // A command group without a command shows its help.
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand if !wants_json(args) => {
            let _shown = error.print();
            return Exit::Usage;
        }
        _ => {}
    }
    let text = error.to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text);
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    let what = lines.next().unwrap_or("the command does not parse");
    let mut shown = CliError::new(&explain::USAGE, Exit::Usage, what);
    shown.fix.clear();
    let correction = correction(error, &invocation.path);
    let is_tip = |line: &&str| line.contains("tip:") && line.contains("similar");
    shown.why = lines
        .filter(|line| !line.starts_with("For more information") && !is_tip(line))
        .map(|line| line.trim().to_owned())
        .collect();
    if let Some((typed, meant)) = &correction {
        shown = shown.corrected(typed, meant);
    }
    let format = if wants_json(args) {
        Format::Json
    } else {
        Format::Table
    };
    show(
        &Terminal::new(format, Color::Auto, true, false),
        &shown,
        invocation,
    );
    Exit::Usage
}

/// A misspelt command, flag or value, and the one that was probably meant. `path` is the valid part of the command.
fn correction(error: &clap::Error, path: &str) -> Option<(String, String)> {
    let word = |kind| match error.get(kind)? {
        ContextValue::String(word) => Some(word.clone()),
        // The most similar comes last.
        ContextValue::Strings(words) => words.last().cloned(),
        _ => None,
    };
    let command = word(ContextKind::InvalidSubcommand)
        .map(|last| format!("{path} {last}").trim_start().to_owned());
    if let Some(typed) = command.or_else(|| word(ContextKind::InvalidArg))
        && let Some(meant) = suggest::elsewhere(&typed)
    {
        return Some((typed, meant.to_owned()));
    }
    [
        (
            ContextKind::InvalidSubcommand,
            ContextKind::SuggestedSubcommand,
        ),
        (ContextKind::InvalidValue, ContextKind::SuggestedValue),
        (ContextKind::InvalidArg, ContextKind::SuggestedArg),
    ]
    .into_iter()
    .find_map(|(typed, meant)| word(typed).zip(word(meant)))
    .filter(|(typed, meant)| suggest::is_misspelt(typed, meant))
}

/// Whether a command line that does not parse contains `-o json`.
fn wants_json(args: &[OsString]) -> bool {
    let words: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).collect();
    let json = |word: &str| matches!(word, "json" | "ndjson");
    words
        .windows(2)
        .any(|pair| matches!(pair, ["-o" | "--output", format] if json(format)))
        || words.iter().any(|word| {
            ["--output=", "-o=", "-o"]
                .iter()
                .any(|flag| word.strip_prefix(flag).is_some_and(json))
        })
}

/// The command tree, for help, completion and manual pages.
#[must_use]
pub fn command_tree() -> clap::Command {
    args::tree()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn usage_errors_respect_the_output_flag() {
        for line in [
            "caxton x -o json",
            "caxton x --output=ndjson",
            "caxton -ojson x",
            "caxton --output json",
        ] {
            assert!(wants_json(&words(line)), "{line}");
        }
        for line in ["caxton x", "caxton x -o yaml", "caxton json -o"] {
            assert!(!wants_json(&words(line)), "{line}");
        }
    }
}
