//! Adds the parts of an attempt to the log of its run, and gives the log's rows to the run's commits.

use std::sync::{Arc, Mutex, OnceLock};

use caxton_capabilities::{MessageId, Principal};

use super::{
    core::{BYTES_MAX, Log, Part, prefix},
    streams::{SharedLog, StreamHandle, Streams, lock},
};
use crate::{
    agent::{Halted, Run},
    envelope::{Delivery, Envelope, Performative, is_content_type},
    gateway::{AgentPort, Gateway, Prepared},
    labels::PART,
    new_message::NewMessage,
    own_keys::{OwnKeys, Writes},
    ports::{CallFailure, LedgerError, ProgramFailure, unix_ms},
};

/// The parts of a run, for one attempt.
#[derive(Debug)]
pub(crate) struct PartLog {
    streams: Streams,
    log: OnceLock<SharedLog>,
    phase: Mutex<Phase>,
}

#[derive(Debug)]
enum Phase {
    Repeating,
    /// Its epoch is committed.
    Adding(StreamHandle),
    Detached,
}

/// Only operators receive parts.
const fn has_client(handled: &Envelope) -> bool {
    matches!(handled.sender, Principal::Operator(_))
}

fn load(keys: OwnKeys<'_>, handled: &Envelope) -> Result<Log, LedgerError> {
    Log::new(handled.id, handled.trace.trace, handled.label())
        .load(&|key| keys.ledger.kv_get(keys.agent, key))
}

impl PartLog {
    /// Begins an attempt. Unless it `may_have_rows`, only its first part reads the ledger: parts can outlive a journal.
    pub(crate) fn open(
        gateway: &Gateway,
        port: &Arc<AgentPort>,
        handled: &Arc<Envelope>,
        may_have_rows: bool,
    ) -> Result<Self, LedgerError> {
        let parts = Self {
            streams: gateway.runs().streams.clone(),
            log: OnceLock::new(),
            phase: Mutex::new(Phase::Repeating),
        };
        if may_have_rows && has_client(handled) {
            parts.loaded(port, handled)?;
        }
        Ok(parts)
    }

    fn loaded(&self, port: &AgentPort, handled: &Envelope) -> Result<&SharedLog, LedgerError> {
        if let Some(log) = self.log.get() {
            return Ok(log);
        }
        let log = load(port.own_keys(), handled)?;
        Ok(self.log.get_or_init(|| Arc::new(Mutex::new(log))))
    }

    /// Adds the unstored parts if the journal `is_committing` anyway, or if they cannot wait.
    pub(crate) fn take_writes(&self, is_committing: bool, writes: &mut Writes) {
        let Some(log) = self.log.get() else { return };
        let mut log = lock(log);
        if is_committing || log.needs_commit() {
            log.take_writes(writes);
        }
    }

    /// Adds the writes of the commit with which the run leaves memory.
    pub(crate) fn suspend(&self, writes: &mut Writes) {
        self.take_writes(true, writes);
    }

    /// Ends the attempt: it adds no further part.
    pub(crate) fn detach(&self) {
        *lock(&self.phase) = Phase::Detached;
    }

    /// Begins the epoch of this attempt, unless it has one. Returns whether a commit must precede the next part.
    fn prepare(&self, log: &SharedLog, now_ms: u64) -> bool {
        let (phase, mut log) = (lock(&self.phase), lock(log));
        if matches!(*phase, Phase::Repeating) {
            log.begin_epoch(now_ms);
        }
        log.needs_commit()
    }

    fn publish(&self, run: MessageId, log: &SharedLog, part: Part) -> Result<(), Halted> {
        let mut phase = lock(&self.phase);
        if matches!(*phase, Phase::Repeating) {
            *phase = Phase::Adding(self.streams.join(run));
        }
        let Phase::Adding(stream) = &*phase else {
            return Err(Halted);
        };
        lock(log).push(part);
        stream.latest.send_replace(Some(Arc::clone(log)));
        Ok(())
    }
}

fn stopped(_: Halted) -> CallFailure {
    CallFailure::new("stopped", "the attempt has ended".to_owned())
}

impl Run {
    /// Streams a part to the run's clients, unless an earlier attempt has. It is dropped if the run's sender is no operator, or if the
    /// agent may not send it as a message. Calls MUST NOT overlap.
    ///
    /// # Errors
    /// The content type is invalid, the parts exceed their limit, or the attempt has ended.
    pub async fn send_part(
        &self,
        content_type: String,
        content: Vec<u8>,
    ) -> Result<(), CallFailure> {
        if !is_content_type(&content_type) {
            return Err(CallFailure::new(
                "invalid",
                "the content type must be `type/subtype`".to_owned(),
            ));
        }
        if self.is_halted() {
            return Err(stopped(Halted));
        }
        if !has_client(&self.handled) {
            return Ok(());
        }
        let log = self.parts.loaded(&self.port, &self.handled);
        let log = log
            .map_err(|error| stopped(self.halt(ProgramFailure::unavailable(error.to_string()))))?;
        let part = Part::new(None, content_type, content);
        if lock(log).repeat(&part) {
            return Ok(());
        }
        if !lock(log).has_room_for(&part) {
            let reason = format!(
                "the parts of a run have at most {BYTES_MAX} bytes: divide the job into several messages"
            );
            return Err(CallFailure::new("quota", reason));
        }
        let Some(authorized) = self.authorize_part(&part) else {
            return Ok(());
        };
        if self.parts.prepare(log, unix_ms(self.gateway.now())) || self.has_due_writes() {
            self.commit().await.map_err(stopped)?;
        }
        self.parts
            .publish(self.handled.id, log, part)
            .map_err(stopped)?;
        if lock(log).end().count == 1 {
            self.gateway.record_stream(&authorized);
        }
        Ok(())
    }

    /// SECURITY: policies and revocations apply to each part as to a message.
    fn authorize_part(&self, part: &Part) -> Option<Prepared> {
        let (sender, receiver) = (
            Principal::Agent(self.port.address.clone()),
            self.handled.sender.clone(),
        );
        let message = NewMessage {
            reply_with: Some(PART.into()),
            in_reply_to: Some(self.handled.label()),
            content_type: part.content_type.as_str().into(),
            delivery: Some(Delivery::AtMostOnce),
            ..NewMessage::new(
                sender,
                receiver,
                Performative::Agree,
                Arc::from(part.content.0.as_slice()),
            )
        };
        self.gateway
            .prepare_sent(&self.port, &self.handled, message, self.gateway.now())
            .ok()
    }
}

/// Adds the writes of the commit that ends a run, and returns the size of its parts. `log` is that of its last attempt, if that has
/// just ended, and `sent` are the messages of its reaction. It changes nothing in memory, so it can be repeated.
pub(crate) fn close(
    log: Option<&PartLog>,
    keys: OwnKeys<'_>,
    handled: &Envelope,
    sent: &[Arc<Envelope>],
    writes: &mut Writes,
) -> Result<usize, LedgerError> {
    if !has_client(handled) {
        return Ok(0);
    }
    let mut stored = load(keys, handled)?;
    if let Some(attempt) = log.and_then(|parts| parts.log.get()) {
        stored.adopt(&lock(attempt));
    }
    // An attempt without messages may have failed before it could repeat all parts, so these stand.
    if log.is_some() && sent.iter().any(|message| message.sender != Principal::Node) {
        let parts = sent.iter().filter(|message| is_part_of(handled, message));
        let parts = parts.map(|message| {
            Part::new(
                Some(message.id),
                message.content_type.to_string(),
                message.content.to_vec(),
            )
        });
        stored.complete(parts.collect());
    }
    stored.take_writes(writes);
    Ok(stored.bytes())
}

fn is_part_of(handled: &Envelope, message: &Envelope) -> bool {
    message.is_part()
        && message.receiver == handled.sender
        && message.conversation == handled.conversation
        && (message.in_reply_to.is_none() || handled.is_answered_by(message))
}

/// Deletes the parts of a run.
pub(crate) fn delete(
    keys: OwnKeys<'_>,
    run: MessageId,
    writes: &mut Writes,
) -> Result<(), LedgerError> {
    writes.extend(
        keys.list(&prefix(run), usize::MAX)?
            .into_iter()
            .map(|key| (key, None)),
    );
    Ok(())
}
