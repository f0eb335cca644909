//! The promises of a run, and the values that arrive for them.
//!
//! A run writes the row of a promise once, when it starts it. A value goes into that row, or else, if it comes early, into the run's
//! list of arrivals. Each value also adds its time to that list, which is the key that the signal compares: so the first of two
//! values stands, wherever each would go.

use caxton_capabilities::{Address, Digest, MessageId, TraceId, hex};
use serde::{Deserialize, Serialize};

use super::{FoundRun, SignalError, resolved::check_repeated};
use crate::{
    agent::{journal_prefix, may_keep},
    gateway::Gateway,
    own_keys::{Bytes, OwnKeys, Writes, encoded},
    ports::{LedgerError, unix_ms},
};

/// The size of a promise's value: that of a message by default.
pub const PROMISE_BYTES_MAX: usize = 256 << 10;
/// The values of one run that come before their promises, and their size together. Each arrival writes them again.
const EARLY_MAX: usize = 256;
const EARLY_BYTES_MAX: usize = 1 << 20;
/// The times that are kept. A value without one is older than all of them, and so still ends its task first.
const TIMES_MAX: usize = 1_024;
/// As `wit/agent.wit` states it.
const NAME_BYTES_MAX: usize = 64;

/// The stored state of a promise.
#[derive(Serialize, Deserialize)]
pub(crate) struct Promise {
    /// Of the node that has created it. Later attempts must repeat the requests that contain its URL.
    pub(crate) url_prefix: String,
    pub(crate) secret: [u8; 16],
    /// `None` also if its value came early.
    pub(crate) value: Option<Bytes>,
}

/// The last segment of a promise's URL, which is a credential.
#[derive(Clone, PartialEq, Eq)]
pub struct PromiseToken {
    /// The agent or entity, by which its node is found.
    pub agent: Address,
    /// The run.
    pub run: MessageId,
    /// The name of the promise.
    pub name: String,
    /// Random bytes.
    pub secret: [u8; 16],
}

impl std::fmt::Debug for PromiseToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PromiseToken(..)")
    }
}

impl PromiseToken {
    /// Its text.
    #[must_use]
    pub fn encode(&self) -> String {
        format!(
            "{}.{}.{}",
            self.run,
            self.name,
            hex::hex(&[&self.secret, self.agent.to_string().as_bytes()].concat())
        )
    }

    /// Reads that text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.splitn(3, '.');
        let (run, name) = (fields.next()?.parse().ok()?, fields.next()?.to_owned());
        let pairs = fields
            .next()?
            .as_bytes()
            .chunks(2)
            .map(|pair| hex::unhex::<1>(str::from_utf8(pair).ok()?));
        let bytes = pairs.collect::<Option<Vec<_>>>()?.into_flattened();
        let (secret, agent) = bytes.split_first_chunk()?;
        Some(Self {
            agent: Address::parse_actor(str::from_utf8(agent).ok()?).ok()?,
            run,
            name,
            secret: *secret,
        })
    }
}

pub(crate) fn promise_key(run: MessageId, trace: TraceId, name: &str) -> String {
    format!("{}promise/{trace}/{name}", journal_prefix(run))
}

#[derive(Serialize, Deserialize)]
struct Arrival {
    name: String,
    at_ms: u64,
    /// The value, if the run had not started the promise.
    early: Option<Bytes>,
}

/// When the values of a run's promises have arrived, the oldest first.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Arrivals(Vec<Arrival>);

impl Arrivals {
    /// A part of the run's journal.
    pub(crate) fn key(run: MessageId) -> String {
        format!("{}arrivals", journal_prefix(run))
    }

    pub(crate) fn load(keys: OwnKeys<'_>, run: MessageId) -> Result<Self, LedgerError> {
        Ok(keys.get(&Self::key(run))?.unwrap_or_default())
    }

    fn find(&self, name: &str) -> Option<&Arrival> {
        self.0.iter().find(|arrival| arrival.name == name)
    }

    pub(super) fn early(&self, name: &str) -> Option<&[u8]> {
        Some(&self.find(name)?.early.as_ref()?.0)
    }

    pub(crate) fn time_ms(&self, name: &str) -> Option<u64> {
        self.find(name).map(|arrival| arrival.at_ms)
    }

    /// The time of the last value that has arrived by `until_ms`.
    pub(crate) fn last_ms(&self, until_ms: u64) -> Option<u64> {
        let times = self.0.iter().map(|arrival| arrival.at_ms);
        times.filter(|at_ms| *at_ms <= until_ms).max()
    }

    fn push(&mut self, arrival: Arrival) -> Result<(), SignalError> {
        self.0.push(arrival);
        let early = self.0.iter().filter_map(|one| one.early.as_ref());
        let bytes: usize = early.clone().map(|value| value.0.len()).sum();
        if early.count() > EARLY_MAX || bytes > EARLY_BYTES_MAX {
            return Err(SignalError::TooLarge(format!(
                "a run keeps at most {EARLY_MAX} values with {EARLY_BYTES_MAX} bytes for promises that it has not started"
            )));
        }
        if self.0.len() > TIMES_MAX
            && let Some(oldest) = self.0.iter().position(|one| one.early.is_none())
        {
            self.0.remove(oldest);
        }
        Ok(())
    }
}

/// The value of the promise with this key, if one has arrived.
pub(crate) fn value_of(
    keys: OwnKeys<'_>,
    run: MessageId,
    key: &str,
) -> Result<Option<Vec<u8>>, LedgerError> {
    if let Some(value) = keys.get(key)?.and_then(|promise: Promise| promise.value) {
        return Ok(Some(value.0));
    }
    let name = key.rsplit('/').next().unwrap_or_default();
    Ok(Arrivals::load(keys, run)?.early(name).map(<[u8]>::to_vec))
}

impl Gateway {
    /// Resolves a promise. It can be repeated, also after the end of the run. Without the `secret` of its URL, the caller MUST have
    /// authorized this, and the run need not have started the promise yet.
    ///
    /// # Errors
    /// See [`SignalError`].
    pub async fn resolve_promise(
        &self,
        run: &FoundRun,
        name: &str,
        secret: Option<[u8; 16]>,
        value: &[u8],
    ) -> Result<(), SignalError> {
        let (key, now_ms) = (Arrivals::key(run.record.id), unix_ms(self.now()));
        let stored = self.signal(run, &key, |arrivals: Option<Arrivals>, writes| {
            *writes = run.writes_of(arrivals.unwrap_or_default(), name, secret, value, now_ms)?;
            may_keep(self, &run.record.receiver.tenant, writes)
                .map_err(|fault| SignalError::TooLarge(fault.reason))
        });
        match stored.await {
            Err(SignalError::Ended) => {
                check_repeated(run.keys(), run.record.id, name, secret, value)
            }
            stored => stored,
        }
    }
}

impl FoundRun {
    /// The checks of [`Gateway::resolve_promise`], without its effect.
    ///
    /// # Errors
    /// See [`SignalError`].
    pub fn check_promise(
        &self,
        name: &str,
        secret: Option<[u8; 16]>,
        value: &[u8],
    ) -> Result<(), SignalError> {
        let (keys, run) = (self.keys(), self.record.id);
        let repeated = || check_repeated(keys, run, name, secret, value);
        if self.record.state.has_ended() {
            return repeated();
        }
        match self.writes_of(Arrivals::load(keys, run)?, name, secret, value, 0) {
            // It may have ended since it was found.
            Err(SignalError::UnknownPromise) => repeated().map_err(|error| match error {
                SignalError::Ended => SignalError::UnknownPromise,
                other => other,
            }),
            checked => checked.map(drop),
        }
    }

    /// The writes that store a value; none if it is a repetition.
    fn writes_of(
        &self,
        mut arrivals: Arrivals,
        name: &str,
        secret: Option<[u8; 16]>,
        value: &[u8],
        at_ms: u64,
    ) -> Result<Writes, SignalError> {
        let key = promise_key(self.record.id, self.record.trace, name);
        let promise: Option<Promise> = self.keys().get(&key)?;
        // SECURITY: the time to compare digests reveals nothing about the secret.
        let has_secret = |secret: [u8; 16]| {
            (promise.as_ref()).is_some_and(|one| Digest::of(&secret) == Digest::of(&one.secret))
        };
        if !is_name(name) || !secret.is_none_or(has_secret) {
            return Err(SignalError::UnknownPromise);
        }
        if value.len() > PROMISE_BYTES_MAX {
            return Err(SignalError::TooLarge(format!(
                "the value of a promise has at most {PROMISE_BYTES_MAX} bytes"
            )));
        }
        let mut writes = Writes::new();
        let stored = promise.as_ref().and_then(|one| one.value.as_ref());
        match stored.map(|first| &first.0[..]).or(arrivals.early(name)) {
            Some(first) if first == value => return Ok(writes),
            Some(_) => return Err(SignalError::Resolved),
            None => {}
        }
        let mut early = Some(Bytes(value.to_vec()));
        if let Some(promise) = promise {
            let value = early.take();
            writes.insert(key, encoded(&Promise { value, ..promise }));
        }
        let name = name.to_owned();
        arrivals.push(Arrival { name, at_ms, early })?;
        writes.insert(Arrivals::key(self.record.id), encoded(&arrivals));
        Ok(writes)
    }
}

fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrival(number: usize, early: Option<usize>) -> Arrival {
        Arrival {
            name: number.to_string(),
            at_ms: number as u64,
            early: early.map(|bytes| Bytes(vec![0; bytes])),
        }
    }

    #[test]
    fn old_times_are_dropped_and_early_values_never() {
        let mut all = Arrivals::default();
        for number in 0..2 * TIMES_MAX {
            all.push(arrival(number, (number == 0).then_some(1)))
                .unwrap();
        }
        assert_eq!(all.0.len(), TIMES_MAX);
        assert_eq!((all.early("0"), all.time_ms("1")), (Some(&[0][..]), None));
        assert_eq!(all.last_ms(2_000), Some(2_000));
    }

    #[test]
    fn early_values_are_bounded_in_number_and_size() {
        for (bytes, most) in [(0, EARLY_MAX), (PROMISE_BYTES_MAX, 4)] {
            let mut all = Arrivals::default();
            let refused = (0..).find(|number| all.push(arrival(*number, Some(bytes))).is_err());
            assert_eq!(refused, Some(most));
        }
    }
}
