//! The settings for calls outside the cluster: the network, and the commands of tools.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    str::FromStr,
};

use caxton_capabilities::{Name, TenantId};

use super::{
    Mode,
    network::Network,
    resolve::Resolver,
    units::{InvalidValue, shown},
    values::{Given, bytes, parsed, path, word},
    yaml::{Entry, Node},
};

/// The section whose keys are names of commands.
pub(super) const COMMANDS: &str = "tools.commands";
/// The settings of one command.
const FIELDS: [&str; 8] = [
    "run",
    "tenants",
    "environment",
    "secret_variable",
    "read",
    "write",
    "network",
    "memory_bytes_max",
];
/// Separates the items of a command's lists, which may contain commas.
pub(super) const ITEM_END: &str = "\n";

/// Addresses that are not public, and that agents may connect to: `10.1.0.0/16`, `10.1.2.3` or `127.0.0.1:11434`, each
/// optionally followed by `@TENANT` or `@*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedAddresses {
    /// The network, or one address.
    pub network: Network,
    /// `None`: all ports.
    pub port: Option<u16>,
    tenants: AllowedTenants,
}

/// What follows the `@`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum AllowedTenants {
    Unnamed,
    One(TenantId),
    All,
}

impl AllowedAddresses {
    /// The only tenant that may connect to them; `None` if all may. Without an `@`, a production node admits only `default`.
    #[must_use]
    pub fn tenant(&self, mode: Mode) -> Option<TenantId> {
        match (&self.tenants, mode) {
            (AllowedTenants::One(tenant), _) => Some(tenant.clone()),
            (AllowedTenants::Unnamed, Mode::Production) => {
                Some("default".parse().expect("it is a valid name"))
            }
            (AllowedTenants::Unnamed, Mode::Development) | (AllowedTenants::All, _) => None,
        }
    }
}

impl FromStr for AllowedAddresses {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (text, tenants) = match text.split_once('@') {
            None => (text, AllowedTenants::Unnamed),
            Some((address, "*")) => (address, AllowedTenants::All),
            Some((address, tenant)) => {
                let invalid =
                    "write the name of a tenant or `*` after the `@`, as in `10.1.2.3@acme`";
                (
                    address,
                    AllowedTenants::One(tenant.parse().map_err(|_name| invalid)?),
                )
            }
        };
        let (network, port) = match (text.parse::<SocketAddr>(), text.parse::<IpAddr>()) {
            (Ok(socket), _) => (Some(socket.ip().into()), Some(socket.port())),
            (_, Ok(address)) => (Some(address.into()), None),
            _ => (text.parse().ok(), None),
        };
        let network = network.ok_or(
            "write addresses, not names, as in `127.0.0.1:11434`, `10.1.2.3` or `10.1.0.0/16`",
        )?;
        Ok(Self {
            network,
            port,
            tenants,
        })
    }
}

/// The label of a PKCS#11 token or key.
pub(super) fn label(given: Given<'_>) -> Result<String, InvalidValue> {
    if given.text.contains(char::is_control) {
        return Err(InvalidValue::new(
            format!("is invalid: `{}`", shown(given.text)),
            "a label has no control characters",
        ));
    }
    Ok(given.text.to_owned())
}

/// A list that is separated by commas.
pub(super) fn list<T: FromStr<Err: std::fmt::Display>>(
    given: Given<'_>,
) -> Result<Vec<T>, InvalidValue> {
    let items = given
        .text
        .split([',', '\n'])
        .map(str::trim)
        .filter(|text| !text.is_empty());
    items.map(|text| parsed(Given { text, ..given })).collect()
}

/// A command that serves tools on its standard input and output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolCommand {
    /// The absolute path of the program, and its arguments.
    pub run: Vec<String>,
    /// The tenants that may add it as a tool.
    pub tenants: Vec<TenantId>,
    /// Its variables.
    pub environment: BTreeMap<String, String>,
    /// The variable that receives the tool's secret.
    pub secret_variable: Option<String>,
    /// What it may read and execute, besides the system's programs and libraries.
    pub read: Vec<PathBuf>,
    /// What it may also write.
    pub write: Vec<PathBuf>,
    /// Whether it may use the network.
    pub network: bool,
    /// The memory of each of its processes.
    pub memory_bytes_max: u64,
}

/// The names of the commands in a file.
pub(super) fn command_names(entries: &[Entry]) -> Vec<String> {
    fn inner<'a>(entries: &'a [Entry], name: &str) -> &'a [Entry] {
        match entries.iter().find(|entry| entry.key == name) {
            Some(Entry {
                node: Node::Map(inner),
                ..
            }) => inner,
            _ => &[],
        }
    }
    let commands = COMMANDS.split('.').fold(entries, inner);
    commands.iter().map(|entry| entry.key.clone()).collect()
}

/// The keys of the settings of these commands. One without a name makes the section known.
pub(super) fn command_keys(names: &[String]) -> impl Iterator<Item = String> {
    let names = names.iter().map(String::as_str).chain(["NAME"]);
    names.flat_map(|name| FIELDS.map(|field| format!("{COMMANDS}.{name}.{field}")))
}

fn items(given: Given<'_>) -> impl Iterator<Item = &str> {
    given
        .text
        .split(ITEM_END)
        .filter(move |_| !given.text.is_empty())
}

fn words(given: Given<'_>) -> Result<Vec<String>, InvalidValue> {
    let words: Vec<String> = items(given).map(str::to_owned).collect();
    let has_arguments_inside = |program: &str| words.len() == 1 && program.contains(' ');
    match words.first() {
        Some(program)
            if program.starts_with('/')
                && !has_arguments_inside(program)
                && !given.text.contains('\0') =>
        {
            Ok(words)
        }
        _ => Err(InvalidValue::new(
            "must be a list of the program's absolute path and its arguments",
            "no shell runs it; for example: [/usr/bin/python3, /opt/tools/server.py]",
        )),
    }
}

fn is_variable(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn variables(given: Given<'_>) -> Result<BTreeMap<String, String>, InvalidValue> {
    let variable = |item: &str| match item.split_once('=') {
        // SECURITY: these would apply to the node's own binary, before it has confined itself.
        Some((name, _)) if name.starts_with("LD_") => Err(InvalidValue::new(
            format!("must not set `{name}`"),
            "set it in a script that `run` starts",
        )),
        Some((name, value)) if is_variable(name) && !value.contains('\0') => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err(InvalidValue::new(
            "has an item that is not a variable",
            "each item is NAME=VALUE",
        )),
    };
    items(given).map(variable).collect()
}

fn variable(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    match given.text {
        "" => Ok(None),
        name if is_variable(name) => Ok(Some(name.to_owned())),
        other => Err(InvalidValue::new(
            format!("is not the name of a variable: `{}`", shown(other)),
            "use letters, digits and `_`",
        )),
    }
}

fn paths(given: Given<'_>) -> Result<Vec<PathBuf>, InvalidValue> {
    let paths = items(given).map(|text| path(Given { text, ..given }));
    paths.filter_map(Result::transpose).collect()
}

fn tenants(given: Given<'_>) -> Result<Vec<TenantId>, InvalidValue> {
    let tenants = list(given)?;
    if tenants.is_empty() {
        return Err(InvalidValue::new(
            "names no tenant",
            "list the tenants that may use the command, such as [default]",
        ));
    }
    Ok(tenants)
}

/// The commands of all files; `None` when one is invalid.
pub(super) fn commands(from: &mut Resolver<'_>) -> Option<BTreeMap<Name, ToolCommand>> {
    let all: Vec<_> = from
        .command_names()
        .iter()
        .map(|name| command(from, name))
        .collect();
    all.into_iter().collect()
}

fn command(from: &mut Resolver<'_>, name: &str) -> Option<(Name, ToolCommand)> {
    let key = |field: &str| format!("{COMMANDS}.{name}.{field}");
    let run = from.read(&key("run"), "", words);
    let tenants = from.read(&key("tenants"), "", tenants);
    let environment = from.read(&key("environment"), "", variables);
    let secret_variable = from.read(&key("secret_variable"), "", variable);
    let (read, write) = (
        from.read(&key("read"), "", paths),
        from.read(&key("write"), "", paths),
    );
    let network = from.read(&key("network"), "false", word);
    let memory_bytes_max = from.read(&key("memory_bytes_max"), "1GiB", bytes(16 << 20, 1 << 40));
    for field in FIELDS {
        let text = from
            .text(&key(field))
            .filter(|text| text.contains(ITEM_END));
        text.into_iter()
            .for_each(|text| from.show(&key(field), text.replace(ITEM_END, ", ")));
    }
    let parsed = name.parse::<Name>().inspect_err(|error| {
        from.contradiction(
            &[&key("run")],
            format!("`{}` is not a valid name of a command", shown(name)),
            &error.to_string(),
        );
    });
    let command = ToolCommand {
        run: run?,
        tenants: tenants?,
        environment: environment?,
        secret_variable: secret_variable?,
        read: read?,
        write: write?,
        network: network?,
        memory_bytes_max: memory_bytes_max?,
    };
    if command.tenants.len() > 1 && !command.write.is_empty() {
        from.contradiction(
            &[&key("write"), &key("tenants")],
            format!(
                "the tenants of command `{}` would share its `write` folders",
                shown(name)
            ),
            "give each tenant a command with folders of its own",
        );
    }
    Some((parsed.ok()?, command))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_address_is_open_to_all_tenants_of_a_production_node_only_with_a_star() {
        for (text, development, production) in [
            ("10.1.0.0/16", None, Some("default")),
            ("[::1]:80@acme", Some("acme"), Some("acme")),
            ("10.1.2.3@*", None, None),
        ] {
            let allowed: AllowedAddresses = text.parse().unwrap();
            let found = [Mode::Development, Mode::Production].map(|mode| allowed.tenant(mode));
            let expected =
                [development, production].map(|name| name.map(|name| name.parse().unwrap()));
            assert_eq!(found, expected, "{text}");
        }
        for text in ["10.1.2.3@", "10.1.2.3@a@b", "acme@10.1.2.3"] {
            assert!(text.parse::<AllowedAddresses>().is_err(), "{text}");
        }
    }
}
