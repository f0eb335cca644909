//! The limits of programs, each with default, maximum, unit and cost.
//!
//! Pure. [`crate::instance`], `state` and `draft` enforce the limits. The table [`LIMITS`] and the struct are
//! generated from one list, so that the documentation, the command line and the checks always agree.

use std::time::Duration;

/// The description of one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitInfo {
    /// Its name in configuration, manifests and errors.
    pub name: &'static str,
    /// The unit; `ms` for durations.
    pub unit: &'static str,
    /// The default.
    pub default: u64,
    /// The smallest allowed value.
    pub min: u64,
    /// The largest allowed value.
    pub max: u64,
    /// What a larger value costs the node.
    pub price: &'static str,
}

/// Invalid limits. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The sandbox permits so much memory, and the node does not.
    #[error(
        "`memory_bytes` is {value}, and the node's setting `agents.memory_bytes_max` permits {max}"
    )]
    Memory {
        /// The limit.
        value: usize,
        /// The setting.
        max: usize,
    },
    /// Unknown name of a limit.
    #[error("unknown limit `{name}`")]
    Unknown {
        /// The given name.
        name: String,
    },
    /// The value is outside the allowed range.
    #[error("limit `{name}` is {value} {unit}; allowed are {min} to {max}")]
    OutOfRange {
        /// The limit's name.
        name: &'static str,
        /// The given value.
        value: u64,
        /// The smallest allowed value.
        min: u64,
        /// The largest allowed value.
        max: u64,
        /// The unit of the values.
        unit: &'static str,
    },
    /// Two values contradict each other.
    #[error(
        "limit `{smaller}` is {value} {unit}, but must not exceed limit `{larger}` of {max} {unit}: lower `{smaller}` too, or \
         raise `{larger}`"
    )]
    Order {
        /// The limit that must be the smaller one.
        smaller: &'static str,
        /// The limit that must be the larger one.
        larger: &'static str,
        /// The value of the first.
        value: u64,
        /// The value of the second.
        max: u64,
        /// The unit of both.
        unit: &'static str,
    },
}

/// Converts a limit's value from and to a number.
trait Quantity: Copy {
    fn from_number(number: u64) -> Self;
    fn number(self) -> u64;
}

impl Quantity for u64 {
    fn from_number(number: u64) -> Self {
        number
    }
    fn number(self) -> u64 {
        self
    }
}

impl Quantity for usize {
    fn from_number(number: u64) -> Self {
        Self::try_from(number).unwrap_or(Self::MAX)
    }
    fn number(self) -> u64 {
        u64::try_from(self).unwrap_or(u64::MAX)
    }
}

impl Quantity for Duration {
    fn from_number(number: u64) -> Self {
        Self::from_millis(number)
    }
    fn number(self) -> u64 {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX)
    }
}

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
const DAY_MS: u64 = 86_400_000;

/// The value of `run_calls` and `run_tokens` for a run without such a budget.
pub const UNLIMITED: u64 = 1 << 40;

/// Generates the struct, its defaults and the table from one list.
macro_rules! limits {
    ($( $(#[$doc:meta])* $name:ident: $type:ty = $default:expr, $min:expr => $max:expr, $unit:literal, $price:literal; )*) => {
        /// The limits of one agent's program. Made by [`Limits::default`] or [`Limits::checked`].
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Limits {
            $( $(#[$doc])* pub $name: $type, )*
        }

        /// All limits, in the order of the documentation.
        pub const LIMITS: &[LimitInfo] = &[
            $( LimitInfo { name: stringify!($name), unit: $unit, default: $default, min: $min, max: $max, price: $price }, )*
        ];

        impl Default for Limits {
            fn default() -> Self {
                Self { $( $name: Quantity::from_number($default), )* }
            }
        }

        impl Limits {
            /// The value of the limit `name` in its unit.
            #[must_use]
            pub fn get(&self, name: &str) -> Option<u64> {
                match name {
                    $( stringify!($name) => Some(self.$name.number()), )*
                    _ => None,
                }
            }

            /// Sets a value that was already checked.
            fn put(&mut self, name: &str, value: u64) {
                match name {
                    $( stringify!($name) => self.$name = Quantity::from_number(value), )*
                    _ => {}
                }
            }
        }
    };
}

// The defaults fit a chat with a history of some megabytes in one key, and an answer of 32,000 tokens at 40 a second.
limits! {
    /// Linear memory of the instance, all its memories together.
    memory_bytes: usize = 64 * MIB, 64 * KIB => 4_096 * MIB, "bytes",
        "resident memory of the node, as far as the program touches it";
    /// Elements of one table.
    table_elements: usize = 20_000, 16 => 65_536, "elements",
        "8 bytes an element and table of reserved address space, resident once touched";
    /// Core instances inside the component.
    instances: usize = 64, 1 => 64, "instances",
        "start time, and up to 2 MiB of the node's heap each";
    /// Linear memories inside the component.
    memories: usize = 8, 1 => 8, "memories",
        "4 GiB of address space and 4 of the kernel's mappings each";
    /// Tables inside the component.
    tables: usize = 64, 1 => 64, "tables",
        "`table_elements` x 8 bytes of address space each";
    /// Time from a message's delivery to the end of its reaction.
    wall: Duration = 60_000, 1 => 60_000, "ms",
        "how long a mailbox can stand still behind one message";
    /// Processor time of one reaction.
    cpu: Duration = 20_000, 1 => 30_000, "ms",
        "a core's time; after 2 ms the reaction continues at `agents.long_reaction_priority`";
    /// Calls of one reaction to the node.
    host_calls: u64 = 100_000, 1 => 1_000_000, "calls",
        "0.2 to 1 microsecond of processor time a call (tens in a worker), plus what the call itself does";
    /// Bytes that one call, or a reaction's result, may make the node copy.
    copy_bytes: usize = 16 * MIB, KIB => 64 * MIB, "bytes",
        "memory of the node for the time of the call";
    /// Size of one message: content and texts.
    message_bytes: usize = 256 * KIB, KIB => 16 * MIB, "bytes",
        "x mailbox length = memory an agent's queue can hold";
    /// Messages that one reaction may send.
    outgoing_messages: usize = 100, 1 => 1_000, "messages",
        "x `message_bytes`, as far as `outgoing_bytes` lets it; routing work after the reaction";
    /// Bytes of all messages that one reaction sends.
    outgoing_bytes: usize = MIB, KIB => 64 * MIB, "bytes",
        "memory of the node until the reaction ends";
    /// Length of one key in the agent's store.
    kv_key_bytes: usize = 256, 1 => KIB, "bytes",
        "space in the store and its index";
    /// Size of one value in the agent's store.
    kv_value_bytes: usize = 8 * MIB, 1 => 8 * MIB, "bytes",
        "space in the store; a read copies it into the program";
    /// Total size of the keys and values that one reaction writes.
    kv_write_bytes: usize = 16 * MIB, 1 => 64 * MIB, "bytes",
        "memory until the reaction ends, then one transaction of that size";
    /// Log lines per second, and in one burst.
    log_lines_per_s: u64 = 20, 1 => 1_000, "lines/s",
        "space in the node's log";
    /// Length of one log line; longer lines are cut.
    log_line_bytes: usize = KIB, 16 => 8 * KIB, "bytes",
        "space in the node's log";
    /// Messages after which the instance is replaced by a new one.
    recycle_after_messages: u64 = 1_000_000, 1 => 1_000_000_000, "messages",
        "small values cost a start (3 to 600 microseconds) more often; large ones let leaks grow";
    /// Share of `memory_bytes` at which the instance is replaced by a new one.
    recycle_at_memory_percent: u64 = 75, 1 => 100, "percent",
        "a language runtime that leaks is replaced before it traps; small values replace more often";
    /// Time that one call may wait for its reply. It counts neither as `wall` nor as `cpu`.
    wait: Duration = 900_000, 1 => 3_600_000, "ms",
        "how long a mailbox can stand still behind each call of another agent or a server";
    /// Pending timers of the agent.
    timers: u64 = 10_000, 1 => 1_000_000, "timers",
        "two keys in the store each, with the content; no memory";
    /// HTTP requests, and calls of models, tools and `secrets.get`, in one reaction.
    external_calls: u64 = 1_000, 1 => 10_000, "calls",
        "x `wait` = how long a mailbox can stand still behind one message";
    /// Size of one external request, and of its response.
    external_bytes: usize = 16 * MIB, KIB => 64 * MIB, "bytes",
        "memory of the node for each of up to 16 open calls";
    /// Bytes of the agent's HTTP requests and responses in one day (UTC).
    external_bytes_per_day: u64 = 1024 * MIB, KIB => 1 << 49, "bytes",
        "traffic of the cluster";
    /// Size of the journal of one run; 0 for no journal.
    journal_bytes: usize = 32 * MIB, 0 => 64 * MIB, "bytes",
        "a new instance for each durable message, a commit for each call, and space in the store until the run ends";
    /// How often the node repeats a call of a model that is busy, cannot be reached or answers with 5xx.
    model_retries: u64 = 5, 0 => 20, "retries",
        "requests to the provider, within `wait`";
    /// The same for HTTP requests and tools, whose effect may then be repeated.
    call_retries: u64 = 0, 0 => 20, "retries",
        "requests to the server, within `wait`";
    /// Calls of one run. A value that is given also covers the agents that the run asks.
    run_calls: u64 = 1_000, 1 => UNLIMITED, "calls",
        "requests that one message can cause";
    /// Tokens of models in one run. A value that is given also covers the agents that the run asks.
    run_tokens: u64 = 10_000_000, 1 => UNLIMITED, "tokens",
        "the provider's charge for one message";
    /// Time after which the node cancels a run.
    run_time: Duration = 366 * DAY_MS, 1 => 3_660 * DAY_MS, "ms",
        "how long a run can block its agent or entity, and keep its journal and its version";
}

/// Pairs of limits of which the first must not be set above the second. Its default may be higher: a program then reaches the second first.
const ORDER: &[(&str, &str)] = &[
    ("message_bytes", "copy_bytes"),
    ("message_bytes", "outgoing_bytes"),
    ("kv_value_bytes", "copy_bytes"),
    ("kv_value_bytes", "kv_write_bytes"),
    ("cpu", "wall"),
];

impl Limits {
    /// The limits with these values, in the order of [`LIMITS`].
    pub(crate) fn of_values(values: Vec<u64>) -> Self {
        let mut limits = Self::default();
        for (info, value) in LIMITS.iter().zip(values) {
            limits.put(info.name, value);
        }
        limits
    }

    /// The defaults, replaced by `overrides` (name, and number in the limit's unit).
    ///
    /// # Errors
    /// An unknown name, a value out of range, or two values that contradict each other.
    pub fn checked<'a>(
        overrides: impl IntoIterator<Item = (&'a str, u64)>,
    ) -> Result<Self, LimitError> {
        let (mut limits, mut given) = (Self::default(), Vec::new());
        for (name, value) in overrides {
            let Some(info) = LIMITS.iter().find(|info| info.name == name) else {
                return Err(LimitError::Unknown {
                    name: name.chars().take(64).collect(),
                });
            };
            if !(info.min..=info.max).contains(&value) {
                return Err(LimitError::OutOfRange {
                    name: info.name,
                    value,
                    min: info.min,
                    max: info.max,
                    unit: info.unit,
                });
            }
            limits.put(name, value);
            given.push(name);
        }
        for (smaller, larger) in ORDER {
            let [value, max] = [smaller, larger].map(|name| limits.get(name).unwrap_or_default());
            if value > max && given.contains(smaller) {
                let info = LIMITS.iter().find(|info| info.name == *smaller);
                let unit = info.map_or("", |info| info.unit);
                return Err(LimitError::Order {
                    smaller,
                    larger,
                    value,
                    max,
                    unit,
                });
            }
        }
        Ok(limits)
    }

    /// Whether durable messages are runs with a journal.
    #[must_use]
    pub const fn has_journal(&self) -> bool {
        self.journal_bytes > 0
    }

    /// The largest value of each limit, for which the pool is sized.
    #[must_use]
    pub fn largest() -> Self {
        let mut limits = Self::default();
        for info in LIMITS {
            limits.put(info.name, info.max);
        }
        limits
    }

    /// The memory at which an instance is replaced.
    #[must_use]
    pub fn recycle_at_memory_bytes(&self) -> usize {
        let percent = usize::try_from(self.recycle_at_memory_percent).unwrap_or(100);
        (self.memory_bytes / 100).saturating_mul(percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_and_maximum_limits_are_consistent() {
        let default = LIMITS.iter().map(|info| (info.name, info.default));
        assert_eq!(Limits::checked(default), Ok(Limits::default()));
        let largest = LIMITS.iter().map(|info| (info.name, info.max));
        assert_eq!(Limits::checked(largest), Ok(Limits::largest()));
        for info in LIMITS {
            assert!(!info.price.is_empty() && info.min <= info.max, "{info:?}");
        }
    }

    #[test]
    fn no_limit_changes_the_default_of_another() {
        let default = Limits::default();
        assert!(default.has_journal());
        for set in LIMITS {
            let limits = Limits::checked([(set.name, set.min.max(1))]).unwrap();
            for other in LIMITS {
                let is_set = other.name == set.name;
                let expected = if is_set {
                    set.min.max(1)
                } else {
                    other.default
                };
                assert_eq!(limits.get(other.name), Some(expected), "{}", set.name);
            }
        }
    }

    #[test]
    fn value_above_the_maximum_is_refused_with_limit_value_and_maximum() {
        for info in LIMITS {
            let error = Limits::checked([(info.name, info.max + 1)]).unwrap_err();
            let text = error.to_string();
            for part in [
                info.name.to_owned(),
                (info.max + 1).to_string(),
                info.max.to_string(),
            ] {
                assert!(text.contains(&part), "{text} lacks {part}");
            }
        }
    }

    #[test]
    fn unknown_limit_and_contradiction_are_refused() {
        assert!(matches!(
            Limits::checked([("memory", 1)]),
            Err(LimitError::Unknown { .. })
        ));
        assert!(matches!(
            Limits::checked([("message_bytes", 2 << 20)]),
            Err(LimitError::Order {
                smaller: "message_bytes",
                larger: "outgoing_bytes",
                ..
            })
        ));
        let error = Limits::checked([("cpu", 900), ("wall", 500)]).unwrap_err();
        let start = "limit `cpu` is 900 ms, but must not exceed limit `wall` of 500 ms";
        assert!(error.to_string().starts_with(start), "{error}");
    }
}
