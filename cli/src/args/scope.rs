//! Which of the flags that select a node and a tenant each command obeys. It refuses the others: `agent freeze --tenant acme` must
//! not freeze every tenant, and `config show --context prod` must not show this machine's settings.

use super::Global;

/// What a command is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Files or processes of this machine, with these flags for its own purpose.
    Machine(&'static [&'static str]),
    /// A whole node or cluster.
    Cluster,
    /// What belongs to a tenant. An id names one such thing in the whole cluster.
    Tenant,
}

use Scope::{Cluster, Machine, Tenant};

const LOCAL: Scope = Machine(&[]);
const TENANT_FLAG: &str = "--tenant";

/// By the first words of a command. The longest entry counts.
const SCOPES: &[(&str, Scope)] = &[
    ("agent", Tenant),
    ("agent cert", LOCAL),
    ("agent connect", LOCAL),
    ("agent diagnostics", LOCAL),
    ("agent enroll", LOCAL),
    ("agent freeze", Cluster),
    ("agent mcp", LOCAL),
    ("agent new", LOCAL),
    ("agent status", LOCAL),
    ("agent unenroll", LOCAL),
    ("agent unfreeze", Cluster),
    ("api", Cluster),
    ("apikey", Cluster),
    ("approval", Tenant),
    ("audit", Cluster),
    ("audit verify", LOCAL),
    ("backup", Cluster),
    ("bench", LOCAL),
    ("cluster", Cluster),
    ("cluster init", Machine(&["--server"])),
    ("completion", LOCAL),
    ("config", LOCAL),
    ("config reload", Cluster),
    ("console", Cluster),
    ("context", LOCAL),
    (
        "context add",
        Machine(&["--server", "--ca-file", "--api-key-file", TENANT_FLAG]),
    ),
    ("context list", Machine(&["--context"])),
    ("context show", Machine(&["--context"])),
    ("database", Tenant),
    ("debug", Tenant),
    ("demo", LOCAL),
    ("dev", LOCAL),
    ("doctor", Tenant),
    ("enroll-token", Tenant),
    ("entity", Tenant),
    ("explain", LOCAL),
    ("group", Cluster),
    ("group add", Tenant),
    ("group delete", Tenant),
    ("hook", Tenant),
    ("man", LOCAL),
    ("mcp", Tenant),
    ("message", Tenant),
    ("model", Tenant),
    ("node", Cluster),
    ("node proxy", LOCAL),
    ("node start", LOCAL),
    ("operator", Cluster),
    ("policy", Cluster),
    ("policy explain", LOCAL),
    ("policy lint", LOCAL),
    ("policy test", LOCAL),
    ("restore", Tenant),
    ("revoke", Cluster),
    ("revoke agent", Tenant),
    ("revoke deployment", Tenant),
    ("run", Tenant),
    ("run verify", LOCAL),
    ("secret", Tenant),
    ("security", Cluster),
    ("session", Tenant),
    ("store", LOCAL),
    ("tenant", Cluster),
    ("token", LOCAL),
    ("token create", Cluster),
    ("token list", Cluster),
    ("tool", Tenant),
    ("top", Tenant),
    ("trace", Tenant),
    ("version", LOCAL),
    ("whoami", Cluster),
];

/// `words` begin with the command, and may have its flags. `None` for help, which takes anything.
fn scope(words: &[&str]) -> Option<Scope> {
    let has = |flag: &str| {
        words
            .iter()
            .any(|word| word.split('=').next() == Some(flag))
    };
    match words {
        ["security", ..] if has("--dir") || has("--ca-key") => return Some(LOCAL),
        ["restore", ..] if has("--verify") => return Some(LOCAL),
        ["restore", ..] if has("--list") => return Some(Machine(&[TENANT_FLAG])),
        // Without agents it follows the messages of all tenants.
        ["message", "list", ..] if !has("--agents") => return Some(Cluster),
        _ => {}
    }
    let is_begun = |path: &str| {
        path.split(' ')
            .enumerate()
            .all(|(at, word)| words.get(at) == Some(&word))
    };
    let entries = SCOPES.iter().filter(|(path, _)| is_begun(path));
    entries
        .max_by_key(|(path, _)| path.len())
        .map(|(_, scope)| *scope)
}

/// Whether a command obeys a flag that selects a node or a tenant. `words` begin with the command.
#[must_use]
pub fn obeys(words: &[&str], flag: &str) -> bool {
    match scope(words) {
        Some(Machine(own)) => own.contains(&flag),
        Some(Cluster) => flag != TENANT_FLAG,
        Some(Tenant) | None => true,
    }
}

/// Why a command line is refused, if its command would ignore one of its flags.
pub(super) fn refusal(path: &str, arguments: &[String], global: &Global) -> Option<String> {
    let words = Vec::from_iter(path.split(' ').chain(arguments.iter().map(String::as_str)));
    let given = [
        ("--context", global.context.is_some()),
        ("--server", global.server.is_some()),
        ("--ca-file", global.ca_file.is_some()),
        ("--api-key-file", global.api_key_file.is_some()),
        ("--local", global.local.is_some()),
        (TENANT_FLAG, global.tenant.is_some()),
    ];
    let (flag, _) =
        (given.into_iter()).find(|(flag, is_given)| *is_given && !obeys(&words, flag))?;
    let why = match scope(&words) {
        Some(Cluster) => "it is not limited to one tenant",
        _ => "it works on this machine, and asks no node",
    };
    let modes = ["--verify", "--list"];
    let mode = (modes.iter()).find(|mode| path == "restore" && words.contains(mode));
    let mode = mode.map(|mode| format!(" {mode}")).unwrap_or_default();
    Some(format!("`caxton {path}{mode}` does not take {flag}: {why}"))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::{
        super::{parse, tree},
        *,
    };

    #[test]
    fn every_command_has_a_scope_and_every_entry_a_command() {
        let tree = tree();
        let shown = tree
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        for name in shown
            .map(clap::Command::get_name)
            .filter(|name| *name != "help")
        {
            assert!(scope(&[name]).is_some(), "{name}");
        }
        for (path, _) in SCOPES {
            let found =
                (path.split(' ')).try_fold(&tree, |command, word| command.find_subcommand(word));
            assert!(found.is_some(), "{path}");
        }
        for resource in caxton_api::resources::ALL {
            assert_eq!(
                obeys(&[resource.noun, "list"], TENANT_FLAG),
                resource.by_tenant,
                "{}",
                resource.noun
            );
        }
    }

    #[test]
    fn command_refuses_a_flag_that_it_would_ignore() {
        for (line, refused) in [
            ("--tenant acme agent freeze --all", Some("--tenant")),
            ("backup b --tenant=acme", Some("--tenant")),
            ("tenant block acme --tenant other", Some("--tenant")),
            ("apikey ls --tenant acme", Some("--tenant")),
            ("message list --tenant acme", Some("--tenant")),
            ("config show --context prod", Some("--context")),
            (
                "security show --dir ca --server https://a",
                Some("--server"),
            ),
            ("message list --agents a --tenant acme", None),
            ("security show --server https://a", None),
            ("revoke agent a --tenant acme --context prod", None),
            ("context show --context prod", None),
        ] {
            let words = Vec::from_iter(
                ["caxton"]
                    .into_iter()
                    .chain(line.split(' '))
                    .map(OsString::from),
            );
            let error = parse(&words).err().map(|error| error.to_string());
            let flag = error
                .as_deref()
                .map(|text| text.split("does not take ").nth(1).expect(text));
            assert_eq!(
                flag.and_then(|rest| rest.split(':').next()),
                refused,
                "{line}"
            );
        }
    }
}
