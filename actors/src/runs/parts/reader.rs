//! Reads the parts of a run for one client, from its attempt or from its rows. No attempt waits for a reader.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

use super::{
    core::{Head, Log, PartEvent, PartPosition},
    streams::{SharedLog, StreamHandle, lock},
};
use crate::{gateway::Gateway, ports::LedgerError, runs::FoundRun};

/// How often an idle reader checks that this node still has the run.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The parts of a run after a position.
#[derive(Debug)]
pub struct PartReader {
    gateway: Gateway,
    run: FoundRun,
    position: PartPosition,
    /// The newest log that it has seen.
    log: SharedLog,
    latest: watch::Receiver<Option<SharedLog>>,
    must_read_ledger: bool,
    has_ended: bool,
    _stream: StreamHandle,
}

fn empty_log(run: &FoundRun) -> Log {
    Log::new(run.record.id, run.record.trace, Arc::default())
}

impl PartReader {
    /// The caller MUST have authorized the client.
    #[must_use]
    pub fn new(gateway: &Gateway, run: FoundRun, position: PartPosition) -> Self {
        let stream = gateway.runs().streams.join(run.record.id);
        Self {
            gateway: gateway.clone(),
            log: Arc::new(Mutex::new(empty_log(&run))),
            run,
            position,
            latest: stream.latest.subscribe(),
            must_read_ledger: true,
            has_ended: false,
            _stream: stream,
        }
    }

    /// The run. After [`PartEvent::Ended`] it has its final state.
    #[must_use]
    pub const fn run(&self) -> &FoundRun {
        &self.run
    }

    /// The position after the last event.
    #[must_use]
    pub const fn position(&self) -> PartPosition {
        self.position
    }

    /// Waits for the next event.
    ///
    /// # Errors
    /// The store cannot be read, or this node no longer has the run ([`LedgerError::Deposed`]).
    ///
    /// # Cancel safety
    /// Safe: no event is lost.
    pub async fn recv(&mut self) -> Result<PartEvent, LedgerError> {
        loop {
            let event = lock(&self.log).next(&mut self.position, self.has_ended);
            if let Some(event) = event {
                return Ok(event);
            }
            if !self.must_read_ledger {
                self.must_read_ledger = timeout(CHECK_EVERY, self.latest.changed()).await.is_err();
            }
            let latest = self.latest.borrow_and_update().clone();
            match latest {
                Some(log) => self.use_if_newer(log),
                None => self.must_read_ledger = true,
            }
            if self.must_read_ledger {
                self.read_ledger()?;
            }
        }
    }

    fn use_if_newer(&mut self, log: SharedLog) {
        let known = lock(&self.log).end();
        let is_newer = |log: &Log| log.trace == self.run.record.trace && log.end() >= known;
        if is_newer(&lock(&log)) {
            self.log = log;
        }
    }

    fn read_ledger(&mut self) -> Result<(), LedgerError> {
        let known = &self.run.record;
        // SECURITY: the client was not authorized for a later run with the same id.
        let is_same = |run: &FoundRun| {
            run.record.trace == known.trace && run.record.receiver == known.receiver
        };
        let run = self
            .gateway
            .find_run(known.id)?
            .filter(is_same)
            .ok_or(LedgerError::Deposed)?;
        let (keys, has_ended) = (run.keys(), run.record.state.has_ended());
        let read = |key: &str| keys.ledger.kv_get(keys.agent, key);
        let head = Head::load(&read, known.id)?;
        if has_ended
            || head
                .as_ref()
                .is_some_and(|head| head.end > lock(&self.log).end())
        {
            let log = empty_log(&run).load(&read);
            if Head::load(&read, known.id)? != head {
                // The rows may be of different commits, so they are read again.
                return Ok(());
            }
            self.log = Arc::new(Mutex::new(log?));
        }
        (self.run, self.has_ended, self.must_read_ledger) = (run, has_ended, false);
        Ok(())
    }
}
