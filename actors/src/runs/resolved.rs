//! What an ended run remembers of its resolved promises, so that a callback can be repeated after a lost response.

use caxton_capabilities::{Digest, MessageId, TraceId};
use serde::{Deserialize, Serialize};

use super::{
    SignalError,
    promises::{Arrivals, Promise, promise_key},
};
use crate::{
    own_keys::{OwnKeys, RUNS, Writes, encoded},
    ports::LedgerError,
};

/// A resolved promise, with digests in place of its secret and its value.
#[derive(Serialize, Deserialize)]
struct Resolved {
    name: String,
    secret: Digest,
    value: Digest,
}

pub(super) fn key(run: MessageId) -> String {
    format!("{RUNS}resolved/{run}")
}

/// Adds the write that keeps the resolved promises in the journal of a run that ends.
pub(crate) fn keep(
    keys: OwnKeys<'_>,
    run: MessageId,
    trace: TraceId,
    writes: &mut Writes,
) -> Result<(), LedgerError> {
    let (prefix, mut all) = (promise_key(run, trace, ""), Vec::new());
    let arrivals = match Arrivals::load(keys, run) {
        Err(LedgerError::Unreadable(_)) => Arrivals::default(),
        read => read?,
    };
    for stored in keys.list(&prefix, usize::MAX)? {
        let promise = match keys.get::<Promise>(&stored) {
            // A run with a damaged journal can still be cancelled.
            Err(LedgerError::Unreadable(_)) => None,
            read => read?,
        };
        all.extend(promise.and_then(|promise| {
            let name = stored.strip_prefix(&prefix)?;
            let value = promise.value.as_ref().map(|value| &value.0[..]);
            Some(Resolved {
                name: name.to_owned(),
                secret: Digest::of(&promise.secret),
                value: Digest::of(value.or(arrivals.early(name))?),
            })
        }));
    }
    if !all.is_empty() {
        writes.insert(key(run), encoded(&all));
    }
    Ok(())
}

/// Checks that an ended run had this value for the promise.
pub(super) fn check_repeated(
    keys: OwnKeys<'_>,
    run: MessageId,
    name: &str,
    secret: Option<[u8; 16]>,
    value: &[u8],
) -> Result<(), SignalError> {
    let all: Vec<Resolved> = keys.get(&key(run))?.unwrap_or_default();
    let is_named = |one: &&Resolved| {
        one.name == name && secret.is_none_or(|secret| Digest::of(&secret) == one.secret)
    };
    match all.iter().find(is_named) {
        Some(first) if first.value == Digest::of(value) => Ok(()),
        Some(_) => Err(SignalError::Resolved),
        None => Err(SignalError::Ended),
    }
}
