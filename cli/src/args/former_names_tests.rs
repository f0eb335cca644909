//! Names of earlier versions, which scripts use: each still parses, and to the same command as the new name.

use std::ffi::OsString;

use super::{ApiKeyCommand, Command, SecurityCommand, TokenCommand, folder_for_output, parse};

/// Every command of the releases with its flags, except the global ones.
const RELEASED: &str = include_str!("released_commands.txt");

/// The global flags of the releases.
const RELEASED_GLOBAL: &str = "--api-key-file --ca-file --color --context --help --jq --local --no-pager --no-input --output --quiet --server --tenant";

fn command(line: &str) -> Command {
    let words = std::iter::once("caxton").chain(line.split(' '));
    let words: Vec<OsString> = words.map(OsString::from).collect();
    let parsed = parse(&folder_for_output(&words));
    let parsed = parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
    parsed.command.expect("the line names a command")
}

#[test]
fn released_commands_and_flags_still_exist() {
    let mut tree = crate::command_tree();
    tree.build();
    let mut commands = 0;
    for line in RELEASED.lines() {
        let (path, flags): (Vec<&str>, Vec<&str>) =
            line.split(' ').partition(|word| !word.starts_with("--"));
        let mut found = &tree;
        for name in &path {
            let inner = found.find_subcommand(name);
            found = inner.unwrap_or_else(|| panic!("{line}: there is no `{name}`"));
        }
        for flag in flags.into_iter().chain(RELEASED_GLOBAL.split(' ')) {
            let name = flag.trim_start_matches("--");
            let is_known = found.get_arguments().any(|argument| {
                let aliases = argument.get_all_aliases().unwrap_or_default();
                argument.get_long() == Some(name) || aliases.contains(&name)
            });
            assert!(is_known, "{line}: there is no {flag}");
        }
        commands += 1;
    }
    assert!(commands > 100, "{commands} commands");
}

#[test]
fn renamed_commands_parse_to_the_same_command() {
    for (former, current) in [
        ("agents list", "agent list"),
        ("agent inspect ping --watch", "agent show ping --watch"),
        ("node inspect node-1", "node show node-1"),
        ("cluster inspect node-1", "cluster show node-1"),
        (
            "message dead-letters inspect msg_1",
            "message dead-letters show msg_1",
        ),
        (
            "token inspect --token-file bot.token",
            "token show --token-file bot.token",
        ),
        (
            "agent deploy demo:ping --plan",
            "agent deploy demo:ping --dry-run",
        ),
        (
            "security gen-cert --node-id node-1 --dir ca.key --out certs --lifetime 9d",
            "security gen-cert --node-id node-1 --dir ca.key --out certs --ttl 9d",
        ),
        (
            "cluster init --name a.example --data d --node node-1",
            "cluster init --trust-domain a.example --data d --node node-1",
        ),
        (
            "token create --issuer-key-file k --domain a.example",
            "token create --issuer-key-file k --trust-domain a.example",
        ),
        (
            "token verify --token-file t --issuer k --domain a.example",
            "token verify --token-file t --issuer k --trust-domain a.example",
        ),
        ("context ls", "context list"),
        ("context remove dev", "context delete dev"),
        ("agent remove ping", "agent delete ping"),
        ("cluster remove node-2", "cluster delete node-2"),
        ("agent logs ping -f", "agent logs ping --watch"),
        ("agent logs ping --follow", "agent logs ping -w"),
        ("message status msg_1", "message show msg_1"),
        ("operator key ada --remove 1", "operator key ada --delete 1"),
        (
            "audit verify --folder a --key-file k",
            "audit verify --dir a --key-file k",
        ),
        (
            "policy remove messages --yes",
            "policy delete messages --yes",
        ),
        (
            "security gen-cert --node-id node-1 --ca-cert ca.crt --ca-key ca.key --output certs/",
            "security gen-cert --node-id node-1 --ca-cert ca.crt --dir ca.key --out certs/",
        ),
    ] {
        let [former, current] = [former, current].map(|line| format!("{:?}", command(line)));
        assert_eq!(former, current);
    }
}

/// These forms are hidden commands and flags of their own, and `caxton_cli::commands` runs the new command for them.
#[test]
fn replaced_commands_still_parse() {
    let Command::Token(token) = command("token revoke tok_1 --reason lost --yes") else {
        panic!("another command");
    };
    assert!(matches!(*token, TokenCommand::Revoke { join: false, id, .. } if id == "tok_1"));
    let Command::Token(token) = command("token revoke --join jt_1") else {
        panic!("another command");
    };
    assert!(matches!(*token, TokenCommand::Revoke { join: true, id, .. } if id == "jt_1"));
    let key = command("apikey revoke laptop --reason lost --yes");
    assert!(matches!(
        key,
        Command::Apikey(ApiKeyCommand::Revoke { name, options }) if name == "laptop" && options.yes
    ));
    let Command::Security(security) = command("security inspect a.pem b.pem") else {
        panic!("another command");
    };
    assert!(matches!(*security, SecurityCommand::Inspect { files } if files.len() == 2));
}

#[test]
fn documented_security_commands_parse() {
    for line in [
        "security init-ca --ca-cert ./ca.crt --ca-key ./ca.key",
        "security gen-cert --node-id node-1 --ca-cert ./ca.crt --ca-key ./ca.key --output ./certs/",
        "security renew-cert --before-expiry 30d",
    ] {
        assert!(matches!(command(line), Command::Security(_)), "{line}");
    }
}

#[test]
fn help_shows_only_the_current_names() {
    let mut tree = crate::command_tree();
    tree.build();
    for (path, former) in [
        ("agent", "inspect"),
        ("agent freeze", "--undo"),
        ("agent deploy", "--plan"),
        ("apikey", "revoke"),
        ("cluster", "inspect"),
        ("cluster init", "--name"),
        ("context", "ls"),
        ("message dead-letters", "inspect"),
        ("node", "inspect"),
        ("operator certificate", "--days"),
        ("security", "inspect"),
        ("security gen-cert", "--lifetime"),
        ("token", "inspect"),
        ("token", "revoke"),
        ("token create", "--domain"),
        ("token verify", "--domain"),
    ] {
        let mut found = &mut tree;
        for name in path.split(' ') {
            found = found.find_subcommand_mut(name).expect("a current command");
        }
        let help = found.render_long_help().to_string();
        let words: Vec<&str> = help
            .split(|c: char| c.is_whitespace() || c == ',')
            .collect();
        assert!(!words.contains(&former), "{path}: {help}");
    }
}
