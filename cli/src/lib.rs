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
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod login;
pub mod node;
pub mod panic;
pub mod render;
mod signals;
pub mod spoken;
mod suggest;
mod temporary;
pub mod values;

use std::{ffi::OsString, io::Write, process::ExitCode};

use clap::{CommandFactory, Parser, error::ErrorKind};
use tokio::runtime::{Builder, Runtime};

use crate::{
    args::{Cli, Command, NodeCommand},
    commands::App,
    context::Environment,
    error::CliError,
    exit::Exit,
    render::{Format, Terminal, terminal::Color},
};

/// Most memory of a message is freed by another thread than the one that allocated it. That is slow with the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The process: the compile process of a node, the completion for a shell, or one command.
#[must_use]
pub fn main() -> ExitCode {
    // The compile process sandboxes itself, so it starts before anything opens or reads files.
    if std::env::args_os()
        .nth(1)
        .is_some_and(|first| first == node::COMPILE)
    {
        return node::compile();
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
    let cli = match Cli::try_parse_from(args) {
        Ok(cli) => cli,
        Err(error) => return usage(args, &error),
    };
    let global = cli.global;
    let terminal = Terminal::new(global.output, global.color, global.no_input, global.quiet);
    let app = App {
        terminal: terminal.clone(),
        global,
        environment,
    };
    let starts_node = matches!(&cli.command, Some(Command::Node(NodeCommand::Start(_))));
    panic::install(starts_node);
    let measures = matches!(&cli.command, Some(Command::Bench(_)));
    // A node handles signals itself; a signal ends any other command.
    let ended = if starts_node {
        threads(true).and_then(|runtime| runtime.block_on(commands::run(&app, cli.command)))
    } else {
        signals::run(move |stopped| {
            threads(measures)?.block_on(async {
                tokio::select! {
                    ended = commands::run(&app, cli.command) => ended,
                    _ = stopped => Err(CliError::quiet(Exit::Interrupted)),
                }
            })
        })
    };
    match ended {
        Ok(exit) => exit,
        Err(error) => {
            show(&terminal, &error);
            error.exit
        }
    }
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
fn show(terminal: &Terminal, error: &CliError) {
    if error.quiet {
        return;
    }
    let text = if terminal.format.is_json() {
        render::document::json(&render::error::problem(error))
    } else {
        render::error::human(error)
    };
    // If standard error is closed, there is nowhere to report that.
    let _shown = terminal.err().write_all(text.as_bytes());
}

/// Reports an error of clap; help and version are not errors.
fn usage(args: &[OsString], error: &clap::Error) -> Exit {
    let exit = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Some(Exit::Ok),
        // A command group without a command shows its help.
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand if !wants_json(args) => {
            Some(Exit::Usage)
        }
        _ => None,
    };
    if let Some(exit) = exit {
        // clap selects the stream and the colours. If the stream is closed, there is nowhere to report that.
        let _shown = error.print();
        return exit;
    }
    let text = error.to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text);
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    let what = lines.next().unwrap_or("the command does not parse");
    let mut error = CliError::new(&explain::USAGE, Exit::Usage, what);
    error.why = lines
        .filter(|line| !line.starts_with("For more information"))
        .map(|line| line.trim().to_owned())
        .collect();
    let format = if wants_json(args) {
        Format::Json
    } else {
        Format::Table
    };
    show(&Terminal::new(format, Color::Auto, true, false), &error);
    Exit::Usage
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
    Cli::command()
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

    #[test]
    fn help_succeeds_and_unknown_commands_are_usage_errors() {
        let of = |line: &str| run(&words(line), Environment::default());
        assert_eq!(of("caxton --version"), Exit::Ok);
        assert_eq!(of("caxton agent --help"), Exit::Ok);
        assert_eq!(of("caxton agnet list"), Exit::Usage);
        assert_eq!(of("caxton agent list --limti 3"), Exit::Usage);
        assert_eq!(of("caxton agent"), Exit::Usage);
    }
}
