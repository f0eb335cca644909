//! Documentation from the command itself: introduction, help topics, the command tree as JSON, explanations of error codes,
//! completion scripts, manual pages, and the version.

use std::{fs, io, path::Path};

use clap::Command as Tree;
use clap_complete::Generator;
use serde_json::{Value, json};

use super::App;
use crate::{
    args::{Shell, common_options},
    error::CliError,
    exit::{Exit, TABLE},
    explain,
    render::{document, shapes},
    suggest,
};

/// The introduction, shown without a command.
const WELCOME: &str = concat!(
    "caxton ",
    env!("CARGO_PKG_VERSION"),
    ": run agents that you cannot fully trust, on your own machines\n",
    "  Run a demo           caxton demo\n",
    "  Start a node         caxton node start\n",
    "  Deploy an agent      caxton agent deploy demo:ping\n",
    "  Write an agent       caxton agent new my-agent\n",
    "  Run it in production caxton help production\n",
    "  Help                 caxton --help · caxton doctor\n",
);

/// The help topic `environment`.
const ENVIRONMENT: &str = "\
Environment variables. They take precedence over the context, and flags over them:
  CAXTON_CONTEXT    name of the context to use
  CAXTON_SERVER     address of the node, https://HOST:PORT
  CAXTON_CA_FILE    PEM file with the certificates to trust
  CAXTON_API_KEY    the API key itself
  CAXTON_DEPLOYER_KEY
                    the key itself that signs deployments, in place of the file deployer.key
  CAXTON_TENANT     tenant of agent names that are given without one
  CAXTON_CONFIG     configuration file of a node, in place of /etc/caxton/node.yaml
  CAXTON_DEVICE_DIR, CAXTON_AGENT_SOCKET
                    folder and socket of a remote agent on its device
  XDG_CONFIG_HOME   folder of the contexts: $XDG_CONFIG_HOME/caxton, or ~/.config/caxton
  CAXTON_PAGER      pager for long text on a terminal; else PAGER, else less. `cat` turns it off
  NO_COLOR          disables colours, as does TERM=dumb; CLICOLOR_FORCE=1 forces them, even in a pipe
";

/// The help topic `production`.
const PRODUCTION: &str = "\
A production cluster. All nodes share one file, /etc/caxton/node.yaml:

  node: { mode: production }
  api: { listen: 0.0.0.0:8443 }
  mesh:
    listen: 0.0.0.0:7946
    join:
      - node-1.acme.example:7946
      - node-2.acme.example:7946
      - node-3.acme.example:7946
  security: { ca_passphrase_file: /etc/caxton/ca-passphrase }

1. On the first machine, create the CA's passphrase and the cluster, and start
   its node. `cluster init` writes the context of the first operator, and the
   keys data.key and secrets.key in /etc/caxton. Keep copies of both elsewhere.

     (umask 077; head -c 24 /dev/urandom | base64 >/etc/caxton/ca-passphrase)
     caxton cluster init --trust-domain acme.example --node node-1 \\
         --data /var/lib/caxton --passphrase-file /etc/caxton/ca-passphrase
     caxton node start --config /etc/caxton/node.yaml

2. Create a join token. Copy it, the passphrase and secrets.key to the other
   machines, and start their nodes: each takes its host name, and creates its
   own data.key. Three survive the loss of one.

     (umask 077; caxton token create --join --uses 2 >join.token)
     caxton node start --config /etc/caxton/node.yaml --token-stdin <join.token

3. Check the cluster. Give each person an operator and a key, also yourself:
   unlike the key of the first context, these work through every node.

     caxton doctor
     caxton operator set ada --role administrator
     caxton apikey create ada-laptop --operator ada

As a service: systemctl enable --now caxton
";

/// The help topics besides the commands.
const TOPICS: [&str; 4] = ["options", "production", "environment", "exit-codes"];

pub(super) fn welcome(app: &App) -> Result<Exit, CliError> {
    app.terminal.write(WELCOME)?;
    Ok(Exit::Ok)
}

pub(super) fn version(app: &App) -> Result<Exit, CliError> {
    let version = json!({ "name": "caxton", "version": env!("CARGO_PKG_VERSION") });
    app.terminal.item_as(&shapes::OUTCOME, &version, |_| {
        format!("caxton {}\n", env!("CARGO_PKG_VERSION"))
    })?;
    Ok(Exit::Ok)
}

pub(super) fn help(app: &App, as_json: bool, of: &[String]) -> Result<Exit, CliError> {
    let mut tree = crate::command_tree();
    tree.build();
    if as_json {
        app.terminal.write(&document::json(&document::item(
            "CommandTree",
            command(&tree),
        )))?;
        return Ok(Exit::Ok);
    }
    match of.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["exit-codes"] => app.terminal.write(&exit_codes())?,
        ["production"] => app.terminal.write(PRODUCTION)?,
        ["options"] => app
            .terminal
            .write(&common_options().render_long_help().ansi().to_string())?,
        ["environment"] => app.terminal.write(ENVIRONMENT)?,
        path => {
            let mut found = &mut tree;
            for name in path {
                let names: Vec<String> = found
                    .get_subcommands()
                    .map(|inner| inner.get_name().to_owned())
                    .collect();
                found = found
                    .find_subcommand_mut(name)
                    .ok_or_else(|| no_help(name, &names))?;
            }
            app.terminal
                .write(&found.render_long_help().ansi().to_string())?;
        }
    }
    Ok(Exit::Ok)
}

fn no_help(name: &str, names: &[String]) -> CliError {
    let what = format!("unknown command or topic `{name}`");
    let error = CliError::new(&explain::USAGE, Exit::Usage, what)
        .why(format!("the topics are {}", TOPICS.join(", ")))
        .command("caxton --help");
    match suggest::nearest(name, names.iter().map(String::as_str).chain(TOPICS)) {
        Some(near) => error.corrected(name, near),
        None => error,
    }
}

fn exit_codes() -> String {
    let mut text = "Exit codes:\n".to_owned();
    for (exit, meaning) in TABLE {
        text.push_str(&format!("  {:>3}  {meaning}\n", exit.code()));
    }
    text
}

/// A command with its flags and subcommands.
fn command(tree: &Tree) -> Value {
    let text = |styled: Option<&clap::builder::StyledStr>| styled.map(ToString::to_string);
    let arguments: Vec<Value> = tree
        .get_arguments()
        .filter(|argument| !argument.is_hide_set() && !argument.is_global_set())
        .map(|argument| {
            json!({
                "name": argument.get_id().as_str(),
                "long": argument.get_long(),
                "short": argument.get_short(),
                "takes_value": argument.get_action().takes_values(),
                "required": argument.is_required_set(),
                "values": argument.get_possible_values().iter().map(|v| v.get_name().to_owned()).collect::<Vec<_>>(),
                "default": argument.get_default_values().iter().map(|v| v.to_string_lossy().into_owned()).collect::<Vec<_>>(),
                "help": text(argument.get_help()),
            })
        })
        .collect();
    let inner: Vec<Value> = tree
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
        .map(command)
        .collect();
    json!({
        "name": tree.get_name(),
        "about": text(tree.get_about()),
        "examples": text(tree.get_before_help()),
        "notes": text(tree.get_after_help()),
        "arguments": arguments,
        "commands": inner,
    })
}

pub(super) fn explain(app: &App, code: Option<&str>) -> Result<Exit, CliError> {
    let shown = |code: &caxton_api::codes::Code| {
        json!({
            "code": code.code, "title": code.title, "remedy": code.remedy, "more": code.more,
            "status": (code.status != 0).then_some(code.status),
        })
    };
    let Some(code) = code else {
        let all: Vec<Value> = explain::all().map(shown).collect();
        app.terminal.list(&shapes::CODE, &all)?;
        return Ok(Exit::Ok);
    };
    let found = explain::find(code).ok_or_else(|| {
        CliError::new(
            &explain::USAGE,
            Exit::NotFound,
            format!("unknown error code `{code}`"),
        )
        .command("caxton explain")
    })?;
    app.terminal.item_as(&shapes::CODE, &shown(found), |_| {
        format!(
            "{}: {}\n\n{}\n\nWhat to do: {}\n",
            found.code, found.title, found.more, found.remedy
        )
    })?;
    Ok(Exit::Ok)
}

pub(super) fn completion(app: &App, shell: Shell) -> Result<Exit, CliError> {
    use clap_complete::Shell as Of;
    let mut tree = crate::command_tree();
    tree.set_bin_name("caxton");
    tree.build();
    let shell = match shell {
        Shell::Bash => Of::Bash,
        Shell::Elvish => Of::Elvish,
        Shell::Fish => Of::Fish,
        Shell::Powershell => Of::PowerShell,
        Shell::Zsh => Of::Zsh,
    };
    // Into memory first: the generator panics if writing fails, for example into a closed pipe.
    let mut script = Vec::new();
    shell.generate(&tree, &mut script);
    app.terminal.raw(&script)?;
    Ok(Exit::Ok)
}

/// Moves the examples to where a manual page has them.
fn with_examples_last(tree: Tree) -> Tree {
    let parts = [tree.get_before_help(), tree.get_after_help()]
        .into_iter()
        .flatten();
    let text = Vec::from_iter(parts.map(ToString::to_string)).join("\n\n");
    tree.after_help(text)
        .before_help(None::<&str>)
        .mut_subcommands(with_examples_last)
}

pub(super) fn manual(app: &App, dir: Option<&Path>) -> Result<Exit, CliError> {
    let tree = with_examples_last(crate::command_tree());
    let Some(dir) = dir else {
        let mut page = Vec::new();
        clap_mangen::Man::new(tree).render(&mut page)?;
        app.terminal.raw(&page)?;
        return Ok(Exit::Ok);
    };
    let written = || -> io::Result<()> {
        fs::create_dir_all(dir)?;
        clap_mangen::generate_to(tree, dir)
    };
    written().map_err(|error| {
        let what = format!("{} cannot be written", dir.display());
        CliError::new(&explain::OUTPUT, Exit::Failed, what).because(&error)
    })?;
    app.terminal
        .hint(&format!("✓ manual pages written to {}", dir.display()));
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn introduction_is_short_and_shows_commands() {
        assert!(WELCOME.lines().count() <= 15);
        assert!(WELCOME.matches("caxton ").count() >= 4);
    }

    #[test]
    fn json_command_tree_omits_hidden_commands() {
        let mut tree = crate::command_tree();
        tree.build();
        let tree = command(&tree);
        let text = tree.to_string();
        for name in [
            "node",
            "agent",
            "message",
            "dead-letters",
            "rollback",
            "doctor",
            "demo",
        ] {
            assert!(text.contains(&format!("\"name\":\"{name}\"")), "{name}");
        }
        assert!(!text.contains("__compile"));
    }

    #[test]
    fn exit_code_topic_lists_every_code() {
        let text = exit_codes();
        for code in ["  0  ", "  8  ", "130  ", "143  "] {
            assert!(text.contains(code), "{code}");
        }
    }

    #[test]
    fn unknown_help_topic_is_a_usage_error() {
        let error = no_help("agnet", &["agent".to_owned()]);
        assert_eq!(
            (error.exit, error.fix[0].to_string().as_str()),
            (Exit::Usage, "did you mean `agent`?")
        );
    }
}
