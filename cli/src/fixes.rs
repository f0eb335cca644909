//! Makes the commands that an error suggests. Every error has at least one, and each can be pasted as it is: it has no
//! placeholder, and it addresses the same node as the command that failed.

use crate::{
    error::{CliError, Remedy},
    explain,
    values::shell_word,
};

/// Flags that select a node and credentials. Each has a value.
const NODE_FLAGS: [&str; 6] = [
    "--context",
    "--server",
    "--ca-file",
    "--api-key-file",
    "--local",
    "--tenant",
];
/// Flags whose values may be a tenant's data.
const DATA_FLAGS: [&str; 4] = ["--env", "--content", "--data", "--send"];

/// A command line that has failed.
#[derive(Clone, Debug, Default)]
pub struct Invocation {
    /// The words after the name of the program.
    pub words: Vec<String>,
    /// The names of the command, as far as they are valid: `agent kv get`.
    pub path: String,
    /// Whether a person reads the error, and no log.
    pub is_on_terminal: bool,
}

/// The remedies of an error, as they are shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fixes {
    /// Advice in words.
    pub hints: Vec<String>,
    /// Commands to paste.
    pub commands: Vec<String>,
}

impl Invocation {
    /// The advice and the commands for an error.
    #[must_use]
    pub fn fixes(&self, error: &CliError) -> Fixes {
        let mut fixes = Fixes::default();
        for remedy in &error.fix {
            let command = match remedy {
                Remedy::Advice(_) | Remedy::Similar(_) => None,
                Remedy::Command(command) => Some(self.on_same_node(command)),
                Remedy::WithFlag(flag) => self.with_flag(flag),
                Remedy::Corrected { typed, meant } => self.corrected(typed, meant),
            };
            let is_hint = command.is_none() || matches!(remedy, Remedy::Corrected { .. });
            if is_hint && !is_vague(&error.code, remedy) {
                fixes.hints.push(remedy.to_string());
            }
            fixes.commands.extend(command);
        }
        if fixes.commands.is_empty() {
            fixes.commands.push(self.general(error));
        }
        fixes
    }

    /// The next step after an error that names none.
    fn general(&self, error: &CliError) -> String {
        let help = || format!("caxton {} --help", self.path).replace("  ", " ");
        let command = match &*error.code {
            "CX0401" | "CX1004" => return "caxton context list".to_owned(),
            "CX1005" => return "caxton context add --help".to_owned(),
            "CX1009" => return "caxton version".to_owned(),
            "CX1011" => return "caxton config show --origin".to_owned(),
            "CX1016" => return "caxton config example".to_owned(),
            "CX0413" => return "caxton agent new my-agent".to_owned(),
            "CX0429" | "CX1013" => return self.repeated(self.words.clone()).unwrap_or_else(help),
            "CX0403" | "CX0420" => "caxton whoami",
            "CX0500" | "CX1099" => "caxton debug bundle",
            "CX0503" | "CX0504" | "CX0507" | "CX0508" | "CX1006" | "CX1007" | "CX1008"
            | "CX1020"
                if self.path != "doctor" =>
            {
                "caxton doctor"
            }
            // No list shows why a version conflicts with the one in use.
            "CX0409" if matches!(&*self.path, "agent deploy" | "agent rollback") => return help(),
            "CX0404" | "CX0409" | "CX1014" => match self.list() {
                Some(list) => return self.on_same_node(&list),
                None => return help(),
            },
            _ => return help(),
        };
        self.on_same_node(command)
    }

    /// The command that lists what the failed one is about.
    fn list(&self) -> Option<String> {
        const LISTS: [(&str, &str); 12] = [
            ("agent", "caxton agent list"),
            ("cluster", "caxton cluster members"),
            ("config", "caxton node list"),
            ("message dead-letters", "caxton message dead-letters list"),
            ("message send", "caxton agent list"),
            ("message", "caxton trace list"),
            ("node", "caxton node list"),
            ("policy", "caxton policy list"),
            ("revoke join-token", "caxton token list --join"),
            ("revoke token", "caxton token list"),
            ("security", "caxton security show"),
            ("trace", "caxton trace list"),
        ];
        let found = LISTS.iter().find(|(start, _)| self.path.starts_with(start));
        let resource = || caxton_api::resources::find(self.path.split(' ').next()?);
        (found.map(|(_, list)| (*list).to_owned())).or_else(|| Some(resource()?.list_command()))
    }

    /// Adds the flags that selected the node to a command of `caxton`.
    #[must_use]
    pub fn on_same_node(&self, command: &str) -> String {
        let mut command = command.to_owned();
        if !command.starts_with("caxton ")
            || command.starts_with("caxton context")
            || command.ends_with("--help")
        {
            return command;
        }
        let mut words = self.words.iter().take_while(|word| *word != "--");
        while let Some(word) = words.next() {
            let (flag, joined) = word
                .split_once('=')
                .map_or((word.as_str(), None), |(flag, value)| (flag, Some(value)));
            if NODE_FLAGS.contains(&flag)
                && let Some(value) = joined.or_else(|| words.next().map(String::as_str))
                && crate::args::scope::obeys(&Vec::from_iter(command.split(' ').skip(1)), flag)
            {
                command.push_str(&format!(" {flag} {}", shell_word(value)));
            }
        }
        command
    }

    fn with_flag(&self, flag: &str) -> Option<String> {
        let mut words = self.words.clone();
        let end = words.iter().position(|word| word == "--");
        words.insert(end.unwrap_or(words.len()), flag.to_owned());
        self.repeated(words)
    }

    fn corrected(&self, typed: &str, meant: &str) -> Option<String> {
        let mut words = self.words.clone();
        // SECURITY: a guess must not be carried out without its prompt.
        words.retain(|word| !["--yes", "-y", "--immediate"].contains(&word.as_str()));
        let several: Vec<&str> = typed.split(' ').collect();
        if let Some(at) = words
            .windows(several.len())
            .position(|found| found == several)
        {
            words.splice(at..at + several.len(), meant.split(' ').map(str::to_owned));
            return self.repeated(words);
        }
        let correct = |word: &str| {
            let (before, after) = word.rsplit_once(typed)?;
            let is_whole = (before.is_empty() || before.ends_with('='))
                && (after.is_empty() || after.starts_with(['@', '=']));
            is_whole.then(|| format!("{before}{meant}{after}"))
        };
        let (word, corrected) = words
            .iter_mut()
            .find_map(|word| correct(word).map(|corrected| (word, corrected)))?;
        *word = corrected;
        self.repeated(words)
    }

    /// SECURITY: a command with a tenant's data is repeated only on the terminal where it was typed.
    fn repeated(&self, words: Vec<String>) -> Option<String> {
        let is_data = |word: &String| {
            let flag = word.split('=').next().unwrap_or_default();
            let is_folder = flag == "--data" && self.path == "cluster recover";
            DATA_FLAGS.contains(&flag) && !is_folder
        };
        let has_data = self.path == "agent kv set" || words.iter().any(is_data);
        let has_controls = words.iter().any(|word| word.contains(char::is_control));
        if (has_data && !self.is_on_terminal) || has_controls {
            return None;
        }
        let words: Vec<String> = words.iter().map(|word| shell_word(word)).collect();
        Some(format!("caxton {}", words.join(" ")))
    }
}

/// Whether advice is the general one of a code for many causes, which adds nothing to the reason.
fn is_vague(code: &str, remedy: &Remedy) -> bool {
    let codes = [
        "CX0404", "CX0409", "CX0416", "CX0422", "CX1001", "CX1002", "CX1011",
    ];
    codes.contains(&code) && explain::find(code).is_some_and(|code| *remedy == code.remedy)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::{args, exit::Exit};

    fn failed(line: &str) -> Invocation {
        let words: Vec<OsString> = format!("caxton {line}")
            .split(' ')
            .map(OsString::from)
            .collect();
        Invocation {
            is_on_terminal: false,
            ..args::invocation(&words)
        }
    }

    fn error() -> CliError {
        CliError::new(&explain::CONFIRM, Exit::Usage, "failed")
    }

    #[test]
    fn every_error_code_has_a_command_that_parses() {
        for line in [
            "agent show a",
            "tenant block a",
            "revoke join-token a",
            "doctor",
            "message dead-letters show a",
        ] {
            for code in explain::all() {
                let fixes = failed(line).fixes(&CliError::new(code, Exit::Failed, ""));
                let [command] = fixes.commands.as_slice() else {
                    panic!("{}: {fixes:?}", code.code)
                };
                let words: Vec<OsString> = command.split(' ').map(OsString::from).collect();
                let kind = args::parse(&words).err().map(|error| error.kind());
                assert!(
                    kind.is_none_or(|kind| kind == clap::error::ErrorKind::DisplayHelp),
                    "{command}"
                );
            }
        }
    }

    #[test]
    fn commands_address_the_same_node() {
        let fixes = failed("--context prod agent show a --tenant=acme")
            .fixes(&error().command("caxton agent list"));
        assert_eq!(
            fixes.commands,
            ["caxton agent list --context prod --tenant acme"]
        );
        assert!(fixes.hints.is_empty(), "{fixes:?}");
    }

    #[test]
    fn failed_commands_are_repeated_with_the_correction() {
        let command = |line, error| failed(line).fixes(&error).commands.remove(0);
        assert_eq!(
            command("agent delete it's", error().repeat_with("--yes")),
            "caxton agent delete 'it'\\''s' --yes"
        );
        assert_eq!(
            command("agent kv delete a -- -k", error().repeat_with("--yes")),
            "caxton agent kv delete a --yes -- -k"
        );
        assert_eq!(
            command("revoke deployment age@3", error().corrected("age", "ago")),
            "caxton revoke deployment ago@3"
        );
        assert_eq!(
            command("message send --to=ecko", error().corrected("ecko", "echo")),
            "caxton message send --to=echo"
        );
    }

    #[test]
    fn data_of_tenants_is_not_repeated_in_logs() {
        for line in [
            "message send --to ecko --content hunter2",
            "agent deploy ecko --env=A=hunter2",
            "agent kv set ecko k hunter2",
            "api POST ecko --data hunter2",
        ] {
            let error = error().corrected("ecko", "echo");
            assert!(
                !format!("{:?}", failed(line).fixes(&error)).contains("hunter2"),
                "{line}"
            );
            let typed = Invocation {
                is_on_terminal: true,
                ..failed(line)
            };
            assert!(
                typed.fixes(&error).commands[0].contains("hunter2"),
                "{line}"
            );
        }
    }

    #[test]
    fn guessed_names_need_a_new_confirmation() {
        let fixes = failed("agent delete bill --yes").fixes(&error().corrected("bill", "billing"));
        assert_eq!(fixes.commands, ["caxton agent delete billing"]);
        let fixes =
            failed("apikey delete adm -y").fixes(&error().corrected("apikey delete", "revoke key"));
        assert_eq!(fixes.commands, ["caxton revoke key adm"]);
    }

    #[test]
    fn recovery_is_repeated_with_its_data_folder() {
        let fixes = failed("cluster recover --data node").fixes(&error().repeat_with("--yes"));
        assert_eq!(fixes.commands, ["caxton cluster recover --data node --yes"]);
    }
}
