//! The settings of an agent's version, with their three rules: how a deployment changes them ([`Settings::merge`]), how two versions
//! differ ([`Settings::diff`]), and which differences need a grant ([`Settings::widens`]).
//!
//! Each setting is one row of the table below. Its type decides how it is merged and shown (`setting`), and the row names the function
//! that decides whether it widens access (`widening`). So a setting that lacks one of the rules does not compile. The body of a request
//! and the stored version are encodings of [`Settings`], and their conversions name every field.
//!
//! Values are texts as the deployer has written them. The node validates them after the merge.

mod setting;
mod widening;

use std::collections::{BTreeMap, BTreeSet};

use self::setting::{Setting, Shown};
use crate::Schedule;

/// Generates [`Settings`] and its rules from rows of the form `name: Type => function that lists its widenings;`.
macro_rules! settings {
    ($( $(#[$doc:meta])* $name:ident: $type:ty => $widens:path; )*) => {
        /// The settings of a version, or those that a deployment changes. An absent setting has its default in the first case, and keeps
        /// its value in the second.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Settings {
            $( $(#[$doc])* pub $name: $type, )*
        }

        impl Settings {
            /// These settings with the changes of `patch`. Maps and objects change entry by entry, and a list replaces the whole list.
            #[must_use]
            pub fn merge(self, patch: Self) -> Self {
                Self { $( $name: self.$name.merge(patch.$name), )* }
            }

            /// The differences from `before`, in the order of the table.
            #[must_use]
            pub fn diff(&self, before: &Self) -> Vec<Change> {
                let mut changes = Vec::new();
                $(
                    let name = stringify!($name);
                    changes.extend(differences(&before.$name.shown(name), &self.$name.shown(name)));
                )*
                changes
            }

            /// What these settings permit or accept beyond `current`, each as a line for people. The limits of both MUST include the
            /// defaults.
            #[must_use]
            pub fn widens(&self, current: &Self) -> Vec<String> {
                let mut more = Vec::new();
                $( more.extend($widens(&current.$name, &self.$name)); )*
                more
            }

            /// Returns a field, or one of its entries, to its default; `false` if it is unknown.
            fn unset_field(&mut self, field: &str, entry: Option<&str>) -> bool {
                match (field, entry) {
                    $(
                        (stringify!($name), None) => {
                            self.$name = Default::default();
                            true
                        }
                        (stringify!($name), Some(entry)) => self.$name.unset(entry),
                    )*
                    _ => false,
                }
            }
        }
    };
}

settings! {
    /// Limits that differ from the defaults, by name.
    limits: BTreeMap<String, u64> => widening::higher_limits;
    /// Interaction protocols that the node enforces.
    protocols: Option<Vec<String>> => widening::removed_protocols;
    /// Services under which other agents find the agent.
    services: Option<Vec<String>> => widening::new_services;
    /// The rights of its token, each as `ACTION PATTERN`.
    rights: Option<Vec<String>> => widening::new_rights;
    /// Restrictions on the messages that it accepts.
    accepts: Option<Restrictions> => widening::more_messages;
    /// The variables that its program reads, by name.
    environment: BTreeMap<String, String> => widening::never;
    /// The topics whose publications it receives.
    topics: Option<Vec<String>> => widening::new_topics;
    /// Its schedules, by name.
    schedules: BTreeMap<String, Schedule> => widening::never;
    /// It leaves memory after this time without a message; 0: never.
    idle_after_ms: Option<u64> => widening::never;
    /// What it does, for its callers.
    description: Option<String> => widening::never;
    /// The JSON Schema of its arguments as a tool.
    input_schema: Option<String> => widening::never;
    /// Present if it serves entities. They have the rights and restrictions of their agent.
    entities: Option<Entities> => widening::never;
}

/// Restrictions on the messages that an agent accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// Patterns of the permitted senders; empty: all.
    pub senders: Option<Vec<String>>,
    /// Permitted performatives; empty: all.
    pub performatives: Option<Vec<String>>,
    /// The rate limit for each sender, `N/SECONDS`.
    pub rate: Option<String>,
    /// Whether messages of operators must be signed.
    pub signed: Option<bool>,
}

/// The number and the lifetime of an agent's entities.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Entities {
    /// The maximum number of entities.
    pub max: Option<u64>,
    /// An entity leaves memory after this time without a message.
    pub idle_after_ms: Option<u64>,
    /// An entity is deleted this long after its last reaction.
    pub expire_after_ms: Option<u64>,
}

/// One difference between two versions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The field that differs.
    pub field: String,
    /// The value before.
    pub from: Option<String>,
    /// The value after.
    pub to: Option<String>,
}

/// A deployment resets a setting that does not exist. It holds the printable start of the name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "unknown setting `{0}` in `unset`; expected a field such as `rights`, or an entry such as `limits.cpu`"
)]
pub struct UnknownSetting(String);

impl Settings {
    /// Returns a setting such as `rights`, or an entry such as `limits.cpu`, to its default.
    ///
    /// # Errors
    /// The setting is unknown. Nothing was changed.
    pub fn unset(&mut self, setting: &str) -> Result<(), UnknownSetting> {
        let split = setting.split_once('.');
        let (field, entry) = split.map_or((setting, None), |(field, entry)| (field, Some(entry)));
        if !self.unset_field(field, entry) {
            return Err(UnknownSetting(setting.escape_debug().take(64).collect()));
        }
        if field == "description" {
            // A schema needs a description.
            self.input_schema = None;
        }
        Ok(())
    }
}

fn differences(before: &Shown, after: &Shown) -> Vec<Change> {
    let fields: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changes = fields.into_iter().map(|field| Change {
        field: field.clone(),
        from: before.get(field).cloned(),
        to: after.get(field).cloned(),
    });
    changes.filter(|change| change.from != change.to).collect()
}
