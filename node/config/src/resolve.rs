//! Precedence of the sources, and the origin of each value.
//!
//! Flags override the environment, which overrides files, which override the default; among files the
//! earlier in the list wins. Overridden values are not checked, so a flag can replace an invalid value of a file.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};

use caxton_files::text;
use sha2::{Digest as _, Sha256};

use super::{
    problem::{Mark, Position, Problem},
    production::{self, CREDENTIALS},
    raw::File,
    typing_mistakes,
    units::{InvalidValue, shown},
    values::Given,
};

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The command line: the flag without its dashes.
    Flag(&'static str),
    /// The environment: the name of the variable.
    Environment(String),
    /// A file.
    File {
        /// Its path, as given.
        path: PathBuf,
        /// Its line, from 1.
        line: usize,
    },
    /// No source sets it.
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) => write!(f, "flag --{name}"),
            Self::Environment(name) => write!(f, "environment {name}"),
            Self::File { path, line } => write!(f, "file {}:{line}", path.display()),
            Self::Default => f.write_str("default"),
        }
    }
}

/// The effective value of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Its name, as in `api.listen`.
    pub key: String,
    /// Its value as given; empty for an optional setting that is not set.
    pub value: String,
    /// The source of the value.
    pub origin: Origin,
}

/// A summary of a configuration for log and audit, which allows comparison without showing any value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Hexadecimal SHA-256 over a line `name=value` for each setting, in the order of the example file.
    pub sha256: String,
    /// Names of the settings that differ from their defaults.
    pub changed: Vec<String>,
}

/// A flag on the command line: its name, its setting and its value.
#[derive(Clone, Debug)]
pub(super) struct GivenFlag {
    pub(super) flag: &'static str,
    pub(super) key: &'static str,
    pub(super) text: String,
}

/// The environment variable of a setting: `CAXTON_API_LISTEN` for `api.listen`.
pub(super) fn variable(key: &str) -> String {
    format!("CAXTON_{}", key.replace('.', "_").to_ascii_uppercase())
}

/// All sources, and the settings and problems found so far.
pub(super) struct Resolver<'a> {
    flags: Vec<GivenFlag>,
    pub(super) environment: &'a dyn Fn(&str) -> Option<String>,
    files: Vec<File>,
    /// Whether a part of a file was skipped, so that a value may be missing for that reason.
    is_partial: bool,
    /// The defaults of the node's mode, which replace those of the sections.
    defaults: BTreeMap<&'static str, String>,
    pub(super) settings: Vec<Setting>,
    /// Names of the settings that differ from their defaults.
    changed: Vec<String>,
    pub(super) problems: Vec<Problem>,
}

/// The same error with a fix that is valid at the place where the user will write it.
fn usable(
    wrong: InvalidValue,
    text: &str,
    is_in_file: bool,
    try_value: &dyn Fn(&str) -> Result<(), InvalidValue>,
) -> InvalidValue {
    let plain = typing_mistakes::plain(text);
    let unusual = text.chars().find_map(text::unusual_space);
    if let Some(name) = unusual.filter(|_| try_value(&plain).is_ok()) {
        let what = format!("contains {name}: `{}`", shown(text));
        return InvalidValue::new(what, format!("write `{plain}`"));
    }
    let InvalidValue { what, fix } = wrong;
    let suggested = ["write `", "write for example `"];
    let suggested = suggested.iter().find_map(|words| fix.split_once(words));
    // The text after the opening mark, so the parts at even indexes are values.
    let values: Vec<&str> =
        suggested.map_or_else(Vec::new, |(_, rest)| rest.split('`').step_by(2).collect());
    let tried: Vec<_> = values.iter().map(|value| try_value(value)).collect();
    let fix = match tried.iter().position(Result::is_ok) {
        // Drop suggested values that are invalid for this setting.
        Some(good) if tried.iter().any(Result::is_err) => {
            let value = values.get(good).copied().unwrap_or_default();
            format!("write `{value}`")
        }
        Some(_) => fix,
        None => match tried.into_iter().next() {
            Some(Err(next)) => next.fix,
            _ => fix,
        },
    };
    // In YAML a leading bracket starts a list, so an address needs quotation marks.
    let quoted = |(index, part): (usize, &str)| {
        if index % 2 == 1 && part.starts_with('[') {
            format!("\"{part}\"")
        } else {
            part.to_owned()
        }
    };
    let fix = if is_in_file {
        let parts = fix.split('`').enumerate().map(quoted);
        parts.collect::<Vec<_>>().join("`")
    } else {
        fix
    };
    InvalidValue { what, fix }
}

/// The value of a setting from the source with the highest precedence.
struct Found {
    text: String,
    origin: Origin,
    /// The index of the file and the range in it.
    file: Option<(usize, Mark)>,
}

impl<'a> Resolver<'a> {
    /// Takes all sources, the file with the highest precedence first, and the problems found in the files.
    pub(super) fn new(
        flags: Vec<GivenFlag>,
        environment: &'a dyn Fn(&str) -> Option<String>,
        files: Vec<File>,
        problems: Vec<Problem>,
    ) -> Self {
        let is_partial = !problems.is_empty();
        Self {
            flags,
            environment,
            files,
            is_partial,
            defaults: BTreeMap::new(),
            settings: Vec::new(),
            changed: Vec::new(),
            problems,
        }
    }

    /// Reads one setting with `reader`. `None` when it is invalid; the problem is recorded.
    pub(super) fn read<T>(
        &mut self,
        key: &str,
        default: &str,
        reader: impl Fn(Given<'_>) -> Result<T, InvalidValue>,
    ) -> Option<T> {
        let default = self
            .defaults
            .get(key)
            .map_or(default, String::as_str)
            .to_owned();
        let Found { text, origin, file } = self.find(key).unwrap_or_else(|| Found {
            text: default.clone(),
            origin: Origin::Default,
            file: None,
        });
        let folder = file.and_then(|(index, _)| self.files.get(index)?.path.parent());
        let value = reader(Given {
            text: &text,
            folder,
        });
        match value {
            Ok(value) => {
                if text != default {
                    self.changed.push(key.to_owned());
                }
                self.settings.push(Setting {
                    key: key.to_owned(),
                    value: text,
                    origin,
                });
                Some(value)
            }
            Err(wrong) => {
                let is_in_file = file.is_some();
                let try_value = |text: &str| reader(Given { text, folder }).map(drop);
                let InvalidValue { what, fix } = usable(wrong, &text, is_in_file, &try_value);
                let problem = Problem::new(format!("`{key}` {what}"), self.place(key)).label(fix);
                self.problems.push(problem);
                None
            }
        }
    }

    /// Replaces the default of a setting that has not been read yet.
    pub(super) fn set_default(&mut self, key: &'static str, text: String) {
        self.defaults.insert(key, text);
    }

    /// The file with the lowest precedence: the system's, unless another one is named.
    pub(super) fn last_file(&self) -> Option<&Path> {
        self.files.last().map(|file| file.path.as_path())
    }

    /// The summary of all settings read so far.
    pub(super) fn summary(&self) -> Summary {
        let mut hash = Sha256::new();
        for Setting { key, value, .. } in &self.settings {
            hash.update(format!("{key}={value}\n"));
        }
        let digest = hash.finalize();
        Summary {
            sha256: digest.iter().map(|byte| format!("{byte:02x}")).collect(),
            changed: self.changed.clone(),
        }
    }

    /// The origin of a setting's value; `Default` for a setting that is invalid or was not read.
    pub(super) fn origin(&self, key: &str) -> Origin {
        let setting = self.settings.iter().find(|setting| setting.key == key);
        setting.map_or(Origin::Default, |setting| setting.origin.clone())
    }

    /// The text of a setting as given.
    pub(super) fn text(&self, key: &str) -> Option<String> {
        self.find(key).map(|found| found.text)
    }

    /// The names of the commands in all files.
    pub(super) fn command_names(&self) -> std::collections::BTreeSet<String> {
        self.files
            .iter()
            .flat_map(|file| file.commands.clone())
            .collect()
    }

    /// Whether any source sets a value, even an invalid one.
    pub(super) fn is_given(&self, key: &str) -> bool {
        self.find(key).is_some()
    }

    /// Records that settings contradict each other, at the first of `keys` that is set.
    ///
    /// Does nothing when a file has problems: the missing setting may have a misspelt key.
    pub(super) fn contradiction(&mut self, keys: &[&str], message: impl Into<String>, help: &str) {
        if self.is_partial {
            return;
        }
        let place = keys.iter().find_map(|key| self.place(key));
        self.problems.push(Problem::new(message, place).help(help));
    }

    /// Replaces the displayed value of a setting by a computed one.
    pub(super) fn show(&mut self, key: &str, value: String) {
        if let Some(setting) = self.settings.iter_mut().find(|setting| setting.key == key) {
            setting.value = value;
        }
    }

    fn place(&self, key: &str) -> Option<Position> {
        let found = self.find(key)?;
        match found.file {
            Some((index, mark)) => Some(self.files.get(index)?.place(mark)),
            None => Some(Position::Named(found.origin.to_string())),
        }
    }

    fn find(&self, key: &str) -> Option<Found> {
        let given = self.find_given(key)?;
        let credential = production::credential_for(self.environment, key, &given.text);
        Some(credential.map_or(given, |text| Found {
            text,
            origin: Origin::Environment(CREDENTIALS.to_owned()),
            file: None,
        }))
    }

    fn find_given(&self, key: &str) -> Option<Found> {
        if let Some(flag) = self.flags.iter().find(|flag| flag.key == key) {
            return Some(Found {
                text: flag.text.clone(),
                origin: Origin::Flag(flag.flag),
                file: None,
            });
        }
        let variable = variable(key);
        // An empty variable is treated as unset, because unit files and shells cannot always unset one.
        if let Some(text) = (self.environment)(&variable).filter(|text| !text.is_empty()) {
            return Some(Found {
                text,
                origin: Origin::Environment(variable),
                file: None,
            });
        }
        self.files.iter().enumerate().find_map(|(index, file)| {
            let (text, mark) = file.get(key)?;
            let origin = Origin::File {
                path: file.path.clone(),
                line: mark.line,
            };
            Some(Found {
                text: text.to_owned(),
                origin,
                file: Some((index, mark)),
            })
        })
    }
}
