//! Opens the store at the start of a node. Verifying a large store takes a while: meanwhile the node extends
//! systemd's timeout and logs its progress, and a signal can stop it.

use std::{
    ops::ControlFlow,
    path::Path,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use caxton_environment::Environment;
use caxton_store::{OpenStoreError, Options, Store, Watch};
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};

use crate::{node::notify_systemd, parts::StartNodeError};

/// How much longer systemd waits after each report. A disk that reads nothing for this long has failed.
const EXTENSION: Duration = Duration::from_secs(60);
/// The time between two reports to systemd.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// The time between two log lines. A faster verification is not logged.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// Opens the store in `folder` on a separate thread. SIGTERM and SIGINT stop it.
pub(crate) async fn open_store(
    folder: &Path,
    options: Options,
    environment: &Arc<Environment>,
) -> Result<Store, StartNodeError> {
    let reporter = Arc::new(Reporter::new(Environment::instant(), notify_systemd));
    let stopping = Arc::clone(&reporter);
    let clock = Arc::clone(environment);
    let folder = folder.to_owned();
    let opening =
        tokio::task::spawn_blocking(move || Store::open_watched(&folder, options, clock, reporter));
    tokio::pin!(opening);
    let opened = tokio::select! {
        opened = &mut opening => opened,
        () = stop_signal() => {
            stopping.stop();
            opening.await
        }
    };
    let opened = opened.map_err(|panic| {
        let source = std::io::Error::other(panic);
        OpenStoreError::Thread(source)
    })?;
    Ok(opened?)
}

/// Returns at SIGTERM or SIGINT; never if handlers cannot be installed.
async fn stop_signal() {
    let signals = (
        signal(SignalKind::terminate()),
        signal(SignalKind::interrupt()),
    );
    if let (Ok(mut terminate), Ok(mut interrupt)) = signals {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    } else {
        std::future::pending::<()>().await;
    }
}

/// Reports the progress of the verification.
struct Reporter {
    is_stopped: AtomicBool,
    /// The last reports to systemd and to the log.
    last_reports: Mutex<(Option<Instant>, Instant)>,
    notify: fn(&[NotifyState<'_>]),
}

impl Reporter {
    fn new(now: Instant, notify: fn(&[NotifyState<'_>])) -> Self {
        Self {
            is_stopped: AtomicBool::new(false),
            last_reports: Mutex::new((None, now)),
            notify,
        }
    }

    fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
    }

    fn report(&self, percent: u8, now: Instant) -> ControlFlow<()> {
        if self.is_stopped.load(Ordering::Acquire) {
            return ControlFlow::Break(());
        }
        let mut last_reports = self
            .last_reports
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (systemd, log) = &mut *last_reports;
        if systemd.is_none_or(|at| now.duration_since(at) >= REPORT_EVERY) {
            *systemd = Some(now);
            let status = format!("verifying the store: {percent} %");
            let usec = u32::try_from(EXTENSION.as_micros()).unwrap_or(u32::MAX);
            (self.notify)(&[
                NotifyState::ExtendTimeoutUsec(usec),
                NotifyState::Status(&status),
            ]);
        }
        if now.duration_since(*log) >= LOG_EVERY {
            *log = now;
            tracing::info!(percent, "verifying the store");
        }
        ControlFlow::Continue(())
    }
}

impl Watch for Reporter {
    fn verified(&self, percent: u8) -> ControlFlow<()> {
        self.report(percent, Environment::instant())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        ops::ControlFlow,
        sync::Mutex,
        time::{Duration, Instant},
    };

    use super::{Environment, Reporter};

    static REPORTS: Mutex<Vec<String>> = Mutex::new(Vec::new());

    #[test]
    fn store_verification_extends_the_systemd_timeout() {
        let begun: Instant = Environment::instant();
        let reporter = Reporter::new(begun, |states| {
            let line: Vec<String> = states.iter().map(ToString::to_string).collect();
            REPORTS.lock().unwrap().push(line.join(" "));
        });
        // Three minutes of verification with a report every 100 ms: systemd is notified each second, and each
        // notification extends its timeout by a minute.
        for tenth in 0..1_800_u32 {
            let now = begun + Duration::from_millis(100) * tenth;
            let percent = u8::try_from(tenth / 18).unwrap();
            assert_eq!(reporter.report(percent, now), ControlFlow::Continue(()));
        }
        let reports = REPORTS.lock().unwrap().clone();
        assert_eq!(reports.len(), 180);
        assert_eq!(
            reports.last().unwrap(),
            "EXTEND_TIMEOUT_USEC=60000000 STATUS=verifying the store: 99 %"
        );
        reporter.stop();
        let later = begun + Duration::from_secs(181);
        assert_eq!(reporter.report(99, later), ControlFlow::Break(()));
    }
}
