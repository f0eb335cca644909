//! Rules that hold for every command: examples, verbs, dry runs and `--watch`.

use super::*;
use crate::args::examples::Example;

/// Every command that help shows, with its path.
fn commands() -> Vec<(String, Command)> {
    let mut tree = tree();
    tree.build();
    let (mut found, mut open) = (Vec::new(), vec![(String::new(), tree)]);
    while let Some((path, command)) = open.pop() {
        for inner in command
            .get_subcommands()
            .filter(|inner| !inner.is_hide_set())
        {
            let path = format!("{path} {}", inner.get_name());
            open.push((path.trim_start().to_owned(), inner.clone()));
        }
        found.push((path, command));
    }
    found
}

fn has_flag(command: &Command, name: &str) -> bool {
    command
        .get_arguments()
        .any(|flag| flag.get_long() == Some(name))
}

fn parsed(line: &str) -> Result<Cli, clap::Error> {
    parse(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
}

/// The `caxton` commands of a line for a shell, as words.
fn caxton_commands(text: &str) -> Vec<Vec<OsString>> {
    let text = text.replace("\\\n", " ");
    let text = text.split("  #").next().unwrap();
    let mut words = Vec::new();
    for (at, part) in text.split('\'').enumerate() {
        if at % 2 == 1 {
            words.push(format!("'{part}"));
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    let pipeline = words.split(|word| word == "|");
    let own = pipeline.filter(|words| words.first().is_some_and(|first| first == "caxton"));
    own.map(|words| {
        let arguments = words.iter().filter(|word| !word.starts_with(['<', '>']));
        arguments
            .map(|word| word.trim_start_matches('\'').into())
            .collect()
    })
    .collect()
}

#[test]
fn every_example_parses_and_fits_80_columns() {
    let paths: Vec<String> = commands().into_iter().map(|(path, _)| path).collect();
    let mut parsed = 0;
    for Example { command, text, .. } in examples() {
        assert!(
            paths.iter().any(|path| path == command),
            "no command `{command}`"
        );
        assert!(
            text.lines().all(|line| line.chars().count() <= 78),
            "{text}"
        );
        for words in caxton_commands(text) {
            parse(&words).unwrap_or_else(|error| panic!("{text}: {error}"));
            parsed += 1;
        }
    }
    assert!(parsed > 150, "{parsed} examples");
}

#[test]
fn help_starts_with_examples_and_omits_the_common_options() {
    for (path, mut command) in commands() {
        let help = command.render_long_help().to_string();
        let second = help.split("\n\n").nth(1).unwrap_or_default();
        assert!(second.starts_with("Examples:"), "{path}: {help}");
        assert!(
            !help.contains("CAXTON_CA_FILE") && help.contains("caxton help options"),
            "{path}"
        );
    }
    let options = common_options().render_long_help().to_string();
    assert!(
        options.contains("CAXTON_CA_FILE") && options.contains("--jq"),
        "{options}"
    );
}

#[test]
fn help_shows_one_verb_for_each_meaning() {
    for (path, command) in commands() {
        let others = ["inspect", "ls", "remove", "rm", "watch", "stream"];
        assert!(!others.contains(&command.get_name()), "{path}");
        assert_eq!(command.get_visible_aliases().count(), 0, "{path}");
        assert!(
            !has_flag(&command, "follow") && !has_flag(&command, "remove"),
            "{path}"
        );
    }
    for line in ["caxton agent rm billing", "caxton cluster list"] {
        assert!(parsed(line).is_ok(), "{line}");
    }
}

#[test]
fn every_command_that_changes_the_cluster_has_a_dry_run() {
    let reading = [
        "list",
        "partitions",
        "show",
        "members",
        "status",
        "actors",
        "limits",
        "logs",
        "subscribe",
        "wait",
        "receipt",
        "get",
        "trace",
        "head",
        "export",
        "decrypt",
        "verify",
        "lint",
        "test",
        "explain",
        "import",
        "check",
        "validate",
        "example",
        "doctor",
        "proof",
        "try",
        "top",
        "whoami",
        "completion",
        "version",
        "help",
    ];
    // They create files or processes on this machine, or pass requests on.
    let others = [
        "node start",
        "backup",
        "cluster init",
        "dev up",
        "agent new",
        "agent dev",
        "token keygen",
        "token attenuate",
        "context add",
        "context select",
        "security init-ca",
        "security gen-cert",
        "security renew-cert",
        "security crl",
        "node proxy",
        "demo",
        "bench",
        "man",
        "api",
        "mcp serve",
        "console open",
        "console certificate",
        // They run on a device, without the REST API.
        "agent enroll",
        "agent unenroll",
        "agent connect",
        "agent diagnostics",
        "agent mcp",
        "agent cert info",
    ];
    for (path, command) in commands() {
        let is_exempt = command.has_subcommands()
            || reading.contains(&command.get_name())
            || others.contains(&path.as_str());
        let has_one = has_flag(&command, "dry-run") || has_flag(&command, "trace-only");
        assert!(has_one != is_exempt, "{path}");
    }
    let is_dry_run = |line| parsed(line).unwrap().global.is_dry_run;
    assert!(is_dry_run("caxton agent kv rm billing total --dry-run"));
    assert!(!is_dry_run("caxton agent kv rm billing total"));
    assert!(!is_dry_run("caxton agent list"));
}

#[test]
fn every_list_and_state_of_the_cluster_can_be_watched() {
    let local = [
        "context list",
        "context show",
        "config show",
        "token show",
        "message dead-letters show",
        "agent status",
    ];
    for (path, command) in commands() {
        let is_state = ["list", "show", "members", "status"].contains(&command.get_name());
        assert!(
            !is_state || local.contains(&path.as_str()) || has_flag(&command, "watch"),
            "{path}"
        );
    }
}

#[test]
fn invalid_command_lines_keep_their_valid_names() {
    let path =
        |line: &str| invocation(&line.split(' ').map(OsString::from).collect::<Vec<_>>()).path;
    assert_eq!(
        path("caxton --context agent -q agent kv rm list"),
        "agent kv delete"
    );
    assert_eq!(path("caxton -o json agent lsit show"), "agent");
}
