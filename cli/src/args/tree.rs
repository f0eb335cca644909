//! What all commands have in common: the layout of their help, the other words for their verbs, and `--dry-run`.

use std::{collections::BTreeMap, ffi::OsString, io::IsTerminal as _};

use clap::{
    Arg, ArgAction, ArgMatches, Args as _, Command, CommandFactory as _, FromArgMatches as _,
    error::ErrorKind,
};

use super::{
    Cli, Global,
    examples::examples,
    plain::{self, Plain},
    scope,
};
use crate::fixes::Invocation;

/// Each verb with the words that mean the same. Help shows only the verb.
const VERBS: [(&str, &[&str]); 3] = [
    ("list", &["ls"]),
    ("members", &["list", "ls"]),
    ("delete", &["rm"]),
];

/// The commands that get `--dry-run` here. The client passes it on to the node. `agent deploy`, `policy apply` and the
/// commands for dead letters have flags of their own, with other results.
const CHANGING: &[&str] = &[
    "agent classify",
    "agent delete",
    "agent freeze",
    "agent kv delete",
    "agent kv set",
    "agent reinstate",
    "agent revoke",
    "agent rollback",
    "agent start",
    "agent stop",
    "agent subscriptions cancel",
    "agent timers cancel",
    "agent unfreeze",
    "agent unpin",
    "apikey create",
    "apikey token",
    "approval approve",
    "approval refuse",
    "cluster delete",
    "cluster drain",
    "cluster leave",
    "cluster recover",
    "config reload",
    "context delete",
    "database add",
    "debug bundle",
    "dev down",
    "enroll-token create",
    "enroll-token revoke",
    "entity delete",
    "group add",
    "group delete",
    "group set",
    "hook add",
    "message publish",
    "model add",
    "node actors restart",
    "operator certificate",
    "operator key",
    "operator password",
    "operator reinstate",
    "operator set",
    "policy delete",
    "restore",
    "revoke agent",
    "revoke deployment",
    "revoke join-token",
    "revoke key",
    "revoke operator",
    "revoke token",
    "run cancel",
    "run resolve",
    "secret grant",
    "secret revoke",
    "secret rotate",
    "secret set",
    "security emergency-rotate",
    "security retire",
    "security revoke",
    "security rotate-intermediate",
    "security rotate-root",
    "security rotate-web-root",
    "security move-keys",
    "security set-crl-lifetime",
    "session terminate",
    "session terminate-all",
    "tenant block",
    "tenant delete",
    "tenant create",
    "tenant grant",
    "tenant quota",
    "tenant revoke",
    "token create",
    "tool add",
    "tool approve",
];

/// The id of that flag.
const DRY_RUN: &str = "only_evaluate";
/// Examples in the help of a group of commands.
const GROUP_EXAMPLES: usize = 4;
/// Replaces the options of all commands on each page.
const COMMON: &str = "Options of all commands (--context, -o, --jq, …): caxton help options";
const TOPICS: &str = "More topics: caxton help production · environment · exit-codes";
const TEMPLATE: &str =
    "{about-with-newline}\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}";

/// The texts of the examples, by the names of their command.
type Examples = BTreeMap<&'static str, Vec<&'static str>>;

/// The commands with their flags and help.
#[must_use]
pub fn tree() -> Command {
    let mut by_command = Examples::new();
    for example in examples() {
        (by_command.entry(example.command).or_default()).push(example.text);
    }
    let common = |argument: Arg| {
        let is_global = argument.is_global_set();
        argument
            .hide_short_help(is_global)
            .hide_long_help(is_global)
    };
    complete(plain::add(Cli::command().mut_args(common)), "", &by_command)
}

/// The help of the options that all commands have.
#[must_use]
pub fn common_options() -> Command {
    let options = Global::augment_args(Command::new("caxton")).max_term_width(100);
    options
        .disable_help_flag(true)
        .help_template("Options of all commands.\n\n{all-args}")
}

fn complete(mut command: Command, path: &str, examples: &Examples) -> Command {
    if CHANGING.contains(&path) || plain::is_changing(path) {
        let flag = Arg::new(DRY_RUN).long("dry-run").action(ArgAction::SetTrue);
        command = command.arg(flag.help("Show what the command would do, and change nothing"));
    }
    if let Some((_, words)) = VERBS.iter().find(|(verb, _)| *verb == command.get_name()) {
        command = command.aliases(*words);
    }
    let shown = shown_examples(&command, path, examples);
    if !shown.is_empty() {
        let header = *command.get_styles().get_header();
        let lines = shown.iter().flat_map(|example| example.lines());
        let lines: String = lines.map(|line| format!("\n  {line}")).collect();
        command = command.before_help(format!("{header}Examples:{header:#}{lines}"));
    }
    let own = command.get_after_help().map(|text| format!("{text}\n\n"));
    let topics = if path.is_empty() {
        format!("\n{TOPICS}")
    } else {
        String::new()
    };
    command
        .after_help(format!("{}{COMMON}{topics}", own.unwrap_or_default()))
        .help_template(TEMPLATE)
        .mut_subcommands(|inner| {
            let path = format!("{path} {}", inner.get_name());
            complete(inner, path.trim_start(), examples)
        })
}

/// The examples of a command; for a group, the first one of its first commands.
fn shown_examples(command: &Command, path: &str, examples: &Examples) -> Vec<&'static str> {
    if let Some(own) = examples.get(path) {
        return own.clone();
    }
    let inner = command.get_subcommands();
    let first = inner.filter_map(|inner| {
        let path = format!("{path} {}", inner.get_name());
        examples.get(path.as_str())?.first()
    });
    let bare = |text: &&'static str| text.split("  #").next().unwrap_or_default().trim_end();
    first.take(GROUP_EXAMPLES).map(bare).collect()
}

/// Parses a command line.
///
/// # Errors
/// It is not valid, or it asks for help or the version.
pub fn parse(args: &[OsString]) -> Result<Cli, clap::Error> {
    parse_by(tree(), args)
}

/// [`parse`] and [`invocation`] with one tree, which takes longer to build than many commands to run.
pub(crate) fn read(args: &[OsString]) -> (Result<Cli, clap::Error>, Invocation) {
    let tree = tree();
    let invocation = invocation_by(&tree, args);
    (parse_by(tree, args), invocation)
}

fn parse_by(tree: Command, args: &[OsString]) -> Result<Cli, clap::Error> {
    let matches = tree.try_get_matches_from(args)?;
    let mut cli = match Plain::parse(&matches)? {
        Some(plain) => Cli {
            global: Global::from_arg_matches(&matches)?,
            command: Some(super::Command::Plain(plain)),
        },
        None => Cli::from_arg_matches(&matches)?,
    };
    let inner = std::iter::successors(Some(&matches), |outer: &&ArgMatches| {
        Some(outer.subcommand()?.1)
    });
    // Each command with the flag has a value for it, also if it is not given.
    let mut flags = inner.filter(|matches| matches.ids().any(|id| id == DRY_RUN));
    cli.global.is_dry_run = flags.any(|matches| matches.get_flag(DRY_RUN));
    let names = std::iter::successors(matches.subcommand(), |(_, outer)| outer.subcommand());
    let path = Vec::from_iter(names.map(|(name, _)| name)).join(" ");
    let words = Vec::from_iter(args.iter().map(|word| word.to_string_lossy().into_owned()));
    match scope::refusal(&path, &words, &cli.global) {
        Some(refusal) => Err(clap::Error::raw(
            ErrorKind::ArgumentConflict,
            format!("{refusal}\n"),
        )),
        None => Ok(cli),
    }
}

/// A command line as errors refer to it, whether it is valid or not.
#[must_use]
pub fn invocation(args: &[OsString]) -> Invocation {
    invocation_by(&tree(), args)
}

fn invocation_by(tree: &Command, args: &[OsString]) -> Invocation {
    let words = args
        .iter()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
        .collect::<Vec<String>>();
    let has_value = |word: &str| {
        let mut flags = tree
            .get_arguments()
            .filter(|flag| flag.get_action().takes_values());
        word == "-o"
            || flags.any(|flag| {
                flag.get_long()
                    .is_some_and(|long| word.strip_prefix("--") == Some(long))
            })
    };
    let (mut command, mut path, mut rest) = (tree, Vec::new(), words.iter());
    while let Some(word) = rest.next() {
        if has_value(word) {
            rest.next();
        } else if let Some(inner) = command.find_subcommand(word) {
            path.push(inner.get_name());
            command = inner;
        } else if !word.starts_with('-') {
            break;
        }
    }
    Invocation {
        path: path.join(" "),
        is_on_terminal: std::io::stderr().is_terminal(),
        words,
    }
}

#[cfg(test)]
#[path = "tree_tests.rs"]
mod tests;
