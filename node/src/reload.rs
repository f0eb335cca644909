//! SIGHUP and the API reload the configuration and the files of the API certificate. Live settings take effect; the log
//! names the others, which need a restart. Invalid files change nothing.

use std::{error::Error as _, fmt};

use caxton_api::types::Reloaded;
use caxton_audit_service::observer;
use caxton_config::{ConfigError, Loaded, Setting, live::Changes};
use caxton_http::app::{App, ReloadRequest};
use sd_notify::NotifyState;

use crate::{logging, node::notify_systemd};

/// Loads the configuration from the same sources as at the start.
pub type Read = Box<dyn Fn() -> Result<Loaded, ConfigError> + Send>;

/// Reloads the configuration, and keeps the settings in effect.
pub(crate) struct Reloader {
    read: Read,
    in_effect: Vec<Setting>,
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloader").finish_non_exhaustive()
    }
}

impl Reloader {
    /// A reloader for a node that was started with the settings `in_effect`.
    pub(crate) fn new(read: Read, in_effect: Vec<Setting>) -> Self {
        Self { read, in_effect }
    }

    /// Answers a request of the API.
    pub(crate) fn serve(&mut self, app: &App, request: ReloadRequest) {
        let result = if request.dry_run {
            self.compare(app).map(|(_, changes)| changes)
        } else {
            self.reload(app)
        };
        let _disconnected = request.reply.send(result);
    }

    /// Reloads configuration and certificate, each of them completely or not at all. Returns the changes, or the problems.
    pub(crate) fn reload(&mut self, app: &App) -> Result<Reloaded, Vec<String>> {
        let now = NotifyState::monotonic_usec_now();
        let reloading = [NotifyState::Reloading, NotifyState::Status("reloading")];
        notify_systemd(&reloading.into_iter().chain(now.ok()).collect::<Vec<_>>());
        let mut result = self.compare(app).map(|(read, changes)| {
            self.apply(app, read, &changes);
            changes
        });
        for problem in result.as_ref().err().into_iter().flatten() {
            tracing::error!(problem, "invalid configuration: keeping the current one");
        }
        match app.identity.reload(app.environment.now()) {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!("reloaded the API certificate");
                result = result.map(|changes| Reloaded {
                    has_new_certificate: true,
                    ..changes
                });
            }
            Err(error) => {
                tracing::error!(%error, "cannot reload the API certificate: keeping the current one");
                let mut problems = result.err().unwrap_or_default();
                problems.push(format!("the API certificate cannot be reloaded: {error}"));
                result = Err(problems);
            }
        }
        notify_systemd(&[NotifyState::Ready, NotifyState::Status("ready")]);
        result
    }

    /// Reads the configuration, and names the settings that differ from those in effect.
    fn compare(&self, app: &App) -> Result<(Loaded, Reloaded), Vec<String>> {
        let read = (self.read)().map_err(|error| match error {
            ConfigError::Refused(problems) => problems.iter().map(ToString::to_string).collect(),
            ConfigError::Read { .. } => {
                let cause = error.source().map(|cause| format!(": {cause}"));
                vec![format!("{error}{}", cause.unwrap_or_default())]
            }
        })?;
        // SECURITY: the defaults depend on the mode. A file that was emptied must not turn off the limits of a production node.
        let (running, wanted) = (app.config.node.mode, read.config.node.mode);
        if running != wanted {
            return Err(vec![format!(
                "`node.mode` is now {wanted}, but the node runs in {running}: only a restart changes the mode"
            )]);
        }
        let Changes { live, restart } = Changes::between(&self.in_effect, &read.origins);
        let changes = Reloaded {
            node: app.about.name.to_string(),
            applied: live,
            after_restart: restart,
            has_new_certificate: false,
        };
        Ok((read, changes))
    }

    fn apply(&mut self, app: &App, read: Loaded, changes: &Reloaded) {
        let (live, restart) = (&changes.applied, &changes.after_restart);
        if !restart.is_empty() {
            let settings = restart.join(", ");
            tracing::warn!(settings, "changed settings take effect after a restart");
        }
        if live.is_empty() {
            tracing::info!("reloaded: no live setting changed");
            return;
        }
        let summary = read.config.summary.clone();
        app.config.replace(read.config);
        logging::set_level(app.config.log.level);
        app.wasm.replace_defaults(app.config.limits.clone());
        // Settings that need a restart are named again at the next reload.
        let is_waiting = |key: &str| restart.iter().any(|waiting| waiting == key);
        let before = std::mem::take(&mut self.in_effect).into_iter();
        let waiting = before.filter(|one| is_waiting(&one.key));
        let applied = read.origins.into_iter().filter(|one| !is_waiting(&one.key));
        self.in_effect = applied.chain(waiting).collect();
        let settings = live.join(", ");
        tracing::info!(settings, "reloaded: changed settings are in effect");
        app.audit
            .append(observer::configured(&app.audit, &summary, "reload"));
    }
}
