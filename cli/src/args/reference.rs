//! Makes the reference page of the commands from their help. Only tests contain this module.

use std::fmt::Write as _;

use clap::{Arg, Command};

const INTRODUCTION: &str = "# Commands

<!-- Generated from cli/src/args. -->

Every command with its arguments. `caxton COMMAND --help` has the same, with examples. [Command line](command-line.md) has what
they share: options, output and exit codes.
";

/// Text that stays text in Markdown, also in a table.
fn escaped(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    text.replace('|', "\\|")
        .replace('<', "&lt;")
        .replace('[', "\\[")
        .replace('*', "\\*")
}

fn row(argument: &Arg) -> String {
    let mut name = Vec::from_iter(argument.get_long().map(|long| format!("--{long}")));
    if argument.get_action().takes_values() {
        let values = argument.get_value_names().unwrap_or_default();
        name.extend(values.iter().map(|value| value.replace('|', "\\|")));
    }
    let mut help = argument
        .get_help()
        .map(ToString::to_string)
        .unwrap_or_default();
    let defaults = argument.get_default_values().iter();
    let default = Vec::from_iter(defaults.map(|value| value.to_string_lossy())).join(",");
    if !default.is_empty() && argument.get_action().takes_values() {
        write!(help, " (default: {default})").unwrap();
    }
    format!("| `{}` | {} |\n", name.join(" "), escaped(&help))
}

fn describe(command: &Command, path: &str, page: &mut String) {
    let is_shown = |inner: &&Command| !inner.is_hide_set() && inner.get_name() != "help";
    for inner in command.get_subcommands().filter(is_shown) {
        let path = format!("{path} {}", inner.get_name());
        let level = if path.split(' ').count() == 2 {
            "##"
        } else {
            "###"
        };
        let about = inner
            .get_about()
            .map(ToString::to_string)
            .unwrap_or_default();
        writeln!(page, "\n{level} {path}\n\n{}.", escaped(&about)).unwrap();
        let is_own = |argument: &&Arg| {
            !argument.is_hide_set() && !argument.is_global_set() && argument.get_id() != "help"
        };
        let rows = String::from_iter(inner.get_arguments().filter(is_own).map(row));
        if !rows.is_empty() {
            write!(page, "\n| argument | meaning |\n|---|---|\n{rows}").unwrap();
        }
        describe(inner, &path, page);
    }
}

#[test]
fn the_checked_in_reference_is_current() {
    let (mut tree, mut page) = (crate::command_tree(), INTRODUCTION.to_owned());
    tree.build();
    describe(&tree, "caxton", &mut page);
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
    if std::env::var_os("CAXTON_BLESS").is_some() {
        std::fs::write(file, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(file).unwrap_or_default() == page,
        "docs/reference/commands.md is out of date: CAXTON_BLESS=1 cargo test -p caxton-cli checked_in"
    );
}
