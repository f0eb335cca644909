//! The configuration of a running node, of which a reload replaces a part.
//!
//! Readers keep their references across a reload, so earlier generations stay in memory. Each costs some kilobytes, and
//! only a reload that changes a setting creates one.

use std::{ops::Deref, sync::OnceLock};

use crate::{Config, Setting};

/// Settings that take effect without a restart. A name that ends with a dot stands for its whole section.
const LIVE: [&str; 12] = [
    "api.body_bytes_max",
    "api.header_timeout",
    "api.keep_alive",
    "api.limits.",
    "api.request_timeout",
    "api.trusted_proxies",
    "audit.bytes_max",
    "audit.messages",
    "limits.",
    "log.level",
    "metrics.enabled",
    "shutdown_grace",
];

/// The configuration in effect.
#[derive(Debug)]
pub struct Settings {
    config: Config,
    next: OnceLock<Box<Self>>,
}

impl Settings {
    /// The configuration that the node was started with.
    #[must_use]
    pub const fn new(config: Config) -> Self {
        Self {
            config,
            next: OnceLock::new(),
        }
    }

    /// The newest generation.
    fn last(&self) -> &Self {
        let mut last = self;
        while let Some(next) = last.next.get() {
            last = next;
        }
        last
    }

    /// Applies the live settings of `read`; all others keep their values.
    pub fn replace(&self, read: Config) {
        let mut config = Config::clone(self);
        config.api.body_bytes_max = read.api.body_bytes_max;
        config.api.header_timeout = read.api.header_timeout;
        config.api.keep_alive = read.api.keep_alive;
        config.api.request_timeout = read.api.request_timeout;
        config.api.trusted_proxies = read.api.trusted_proxies;
        config.api.limits = read.api.limits;
        config.audit_bytes_max = read.audit_bytes_max;
        config.audit_messages = read.audit_messages;
        config.limits = read.limits;
        config.log.level = read.log.level;
        config.metrics = read.metrics;
        config.shutdown_grace = read.shutdown_grace;
        // Reloads do not run concurrently; of two the first would win.
        let _first = self.last().next.set(Box::new(Self::new(config)));
    }
}

impl Deref for Settings {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.last().config
    }
}

/// Names of the settings that differ between two loaded configurations.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Changes {
    /// Settings that take effect at once.
    pub live: Vec<String>,
    /// Settings that take effect after a restart.
    pub restart: Vec<String>,
}

impl Changes {
    /// Compares two loaded configurations.
    #[must_use]
    pub fn between(before: &[Setting], now: &[Setting]) -> Self {
        let value = |all: &[Setting], key: &str| {
            let found = all.iter().find(|one| one.key == key);
            found.map(|one| one.value.clone())
        };
        let gone = before.iter().filter(|one| value(now, &one.key).is_none());
        let keys = now.iter().chain(gone).map(|one| &one.key);
        let changed = keys.filter(|key| value(before, key) != value(now, key));
        let (live, restart) = changed.cloned().partition(|key| is_live(key));
        Self { live, restart }
    }
}

/// Whether a setting takes effect without a restart.
pub(crate) fn is_live(key: &str) -> bool {
    LIVE.iter().any(|live| {
        if live.ends_with('.') {
            key.starts_with(live)
        } else {
            key == *live
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Flags, Loaded, load};

    fn loaded(pairs: &[(&str, &str)]) -> Loaded {
        let environment = |name: &str| {
            let own = pairs.iter().find(|(key, _)| *key == name);
            own.map(|(_, value)| (*value).to_owned())
                .or_else(|| (name == "HOME").then(|| "/nowhere".to_owned()))
        };
        load(&Flags::default(), &environment).unwrap()
    }

    #[test]
    fn reload_applies_live_settings_and_names_the_others() {
        let before = loaded(&[]);
        let now = loaded(&[
            ("CAXTON_LOG_LEVEL", "debug"),
            ("CAXTON_SHUTDOWN_GRACE", "42s"),
            ("CAXTON_API_CONNECTIONS_MAX", "7"),
        ]);
        let changes = Changes::between(&before.origins, &now.origins);
        assert_eq!(changes.live, ["shutdown_grace", "log.level"]);
        assert_eq!(changes.restart, ["api.connections_max"]);
        let settings = Settings::new(before.config.clone());
        let held: &Config = &settings;
        settings.replace(now.config.clone());
        assert_eq!(settings.shutdown_grace, now.config.shutdown_grace);
        assert_eq!(settings.log.level, now.config.log.level);
        assert_eq!(
            settings.api.connections_max,
            before.config.api.connections_max
        );
        assert_eq!(held.shutdown_grace, before.config.shutdown_grace);
        assert_eq!(
            Changes::between(&now.origins, &now.origins),
            Changes::default()
        );
    }

    /// A live setting that is not copied would be reported as in effect without being so.
    #[test]
    fn every_live_setting_is_copied() {
        let before = loaded(&[]);
        let now = loaded(&[
            ("CAXTON_API_BODY_BYTES_MAX", "1MiB"),
            ("CAXTON_API_HEADER_TIMEOUT", "3s"),
            ("CAXTON_API_KEEP_ALIVE", "4s"),
            ("CAXTON_API_REQUEST_TIMEOUT", "5s"),
            ("CAXTON_API_LIMITS_OPERATOR_PER_MINUTE", "7"),
            ("CAXTON_METRICS_ENABLED", "false"),
            ("CAXTON_API_TRUSTED_PROXIES", "192.0.2.0/24"),
            ("CAXTON_AUDIT_BYTES_MAX", "1GiB"),
            ("CAXTON_AUDIT_MESSAGES", "background"),
            ("CAXTON_LIMITS_CPU", "2s"),
            ("CAXTON_LOG_LEVEL", "debug"),
            ("CAXTON_SHUTDOWN_GRACE", "42s"),
        ]);
        let changes = Changes::between(&before.origins, &now.origins);
        assert_eq!(changes.live.len(), LIVE.len(), "{changes:?}");
        let settings = Settings::new(before.config);
        settings.replace(now.config.clone());
        let expected = Config {
            summary: settings.summary.clone(),
            ..now.config
        };
        assert_eq!(*settings, expected);
    }
}
