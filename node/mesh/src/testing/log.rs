//! The log of a running test, on the test's own thread: tests that use it have a runtime of one.

use std::{
    io,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use tracing::{
    Dispatch,
    subscriber::{DefaultGuard, NoSubscriber},
};

/// How often to look for an expected line.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// How long to wait for an expected line.
const WAIT_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The log from here on, until it is dropped.
pub(crate) struct Log {
    lines: Lines,
    _subscribed: DefaultGuard,
}

impl Log {
    pub(crate) fn start() -> Self {
        // While only one subscriber exists, `tracing` asks the thread that first reaches a line whether it is enabled, and
        // keeps the answer for all threads. Another test would turn the line off for this one.
        static SECOND: OnceLock<Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| Dispatch::new(NoSubscriber::new()));
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_max_level(tracing::Level::INFO)
            .with_writer(move || writer.clone())
            .finish();
        Self {
            lines,
            _subscribed: tracing::subscriber::set_default(subscriber),
        }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.lines.0.lock().unwrap().clone()).unwrap()
    }

    /// Lines that have all of these parts.
    pub(crate) fn count(&self, parts: &[&str]) -> usize {
        let text = self.text();
        let is_meant = |line: &&str| parts.iter().all(|part| line.contains(part));
        text.lines().filter(is_meant).count()
    }

    /// Waits for a line that has all of these parts.
    pub(crate) async fn until(&self, parts: &[&str]) {
        let waiting = async {
            while self.count(parts) == 0 {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        if tokio::time::timeout(WAIT_MAX, waiting).await.is_err() {
            panic!("no line has {parts:?}; there is\n{}", self.text());
        }
    }
}

#[test]
fn line_is_captured_if_another_thread_has_logged_it_first() {
    let log = Log::start();
    let line = || tracing::warn!("a line of this test");
    std::thread::scope(|scope| scope.spawn(line).join().unwrap());
    line();
    assert_eq!(log.count(&["a line of this test"]), 1);
}
