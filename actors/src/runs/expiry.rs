//! Deletes the ended runs that are no longer among the [latest](super::retention), once their time has passed.
//!
//! Such a run gets an indexed key whose name has its time and all that is needed to delete it. So the leader of a ledger finds the
//! runs that are due without their agents, which may be idle, stopped or unable to open their keys.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_capabilities::{Address, AgentId, MessageId, Principal, TenantId};
use futures_util::future::join_all;

use super::{
    RunDetails, RunRecord, parts,
    record::{BY_TIME, details_key, keys_of_ended},
};
use crate::{
    gateway::{Gateway, Home},
    own_keys::{INDEXED, OwnKeys, Writes, encoded},
    ports::{LedgerError, Mark, unix_ms},
};

/// The index of these keys, the earliest first.
const EXPIRING: &str = "expiring/";
/// The time from its end for which a run with calls is kept: as long as a callback is usually repeated, and as an idempotency key.
const WITH_CALLS_MS: u64 = 24 * 60 * 60 * 1_000;
/// The same for another run that a client has started, which it may still ask for. There is one for each of its messages.
const OF_CLIENT_MS: u64 = 10 * 60 * 1_000;
/// What the names of a run's keys have besides its listed name.
const NAMES_BYTES: usize = 180;
/// Runs that share a commit.
const PAGE: usize = 256;
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Deletes an ended run now if its time has passed, and otherwise then. Its details and parts have `bytes`.
pub(super) fn delete_when_due(
    keys: OwnKeys<'_>,
    (record, bytes): (&RunRecord, usize),
    now_ms: u64,
    writes: &mut Writes,
) -> Result<(), LedgerError> {
    let kept_ms = match keys.get::<RunDetails>(&details_key(record.id))? {
        Some(details) if !details.steps.is_empty() => WITH_CALLS_MS,
        _ if matches!(record.sender, Principal::Operator(_)) => OF_CLIENT_MS,
        _ => 0,
    };
    let due_ms = record.ended_ms.unwrap_or_default().saturating_add(kept_ms);
    if kept_ms == 0 || due_ms <= now_ms {
        record.delete(writes);
        return parts::delete(keys, record.id, writes);
    }
    let listed_name = record.listed_name();
    // The listed name is in two keys, and the id in three more.
    let names = 2 * listed_name.len() + NAMES_BYTES;
    let bytes = bytes + names + encoded(record).map_or(0, |row| row.len());
    let key = format!("{INDEXED}{EXPIRING}{due_ms:016x}/{bytes}/{listed_name}");
    writes.insert(key, Some(Vec::new()));
    Ok(())
}

/// What the name of such a key says.
struct Expiring<'a> {
    due_ms: u64,
    bytes: u64,
    run: MessageId,
    receiver: Address,
    listed_name: &'a str,
}

impl<'a> Expiring<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        let (due, rest) = name.strip_prefix(EXPIRING)?.split_once('/')?;
        let (bytes, listed_name) = rest.split_once('/')?;
        let (position, rest) = listed_name.strip_prefix(BY_TIME)?.split_once(' ')?;
        Some(Self {
            due_ms: u64::from_str_radix(due, 16).ok()?,
            bytes: bytes.parse::<u32>().ok()?.into(),
            run: position.split_once('-')?.1.parse().ok()?,
            receiver: Address::parse_actor(rest.split_once(' ')?.1).ok()?,
            listed_name,
        })
    }

    /// The key that only this run has. A later run with the same id takes over the others, and deletes this one in its first commit.
    fn own_key(&self) -> String {
        [INDEXED, self.listed_name].concat()
    }
}

/// The tenant and the size of the run that a name in the index stands for, if it waits for its deletion.
#[must_use]
pub fn expiring_bytes(name: &str) -> Option<(TenantId, u64)> {
    Expiring::parse(name).map(|one| (one.receiver.tenant, one.bytes))
}

/// Removes the runs that only wait for their deletion from all keys of an agent or entity.
pub fn remove_expiring(keys: &mut Writes) {
    let from = |keys: &Writes, prefix: String| {
        let names = keys.range(prefix.clone()..).map(|(name, _)| name.clone());
        Vec::from_iter(names.take_while(|name| name.starts_with(&prefix)))
    };
    for key in from(keys, [INDEXED, EXPIRING].concat()) {
        let Some(one) = key.strip_prefix(INDEXED).and_then(Expiring::parse) else {
            continue;
        };
        if keys.contains_key(&one.own_key()) {
            let parts = from(keys, parts::prefix(one.run));
            for name in keys_of_ended(one.run, one.listed_name).iter().chain(&parts) {
                keys.remove(name);
            }
        }
        keys.remove(&key);
    }
}

impl Gateway {
    /// Deletes the runs that become due in the ledgers that this node leads. Never returns.
    pub async fn expire_runs(&self) {
        loop {
            let homes = self.open_homes().filter(|home| home.ledger().is_leased());
            // What fails now is still due the next time.
            join_all(homes.map(async |home| self.expire_runs_in(&home).await)).await;
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn expire_runs_in(&self, home: &Arc<Home>) -> Result<(), LedgerError> {
        let (now_ms, mut after) = (unix_ms(self.now()), None);
        loop {
            let page = home.ledger().indexed(EXPIRING, after.as_deref(), PAGE)?;
            let (mut by_owner, mut count) = (BTreeMap::<_, Vec<_>>::new(), 0);
            for (name, owner) in &page {
                let one = Expiring::parse(name);
                if one.as_ref().is_some_and(|one| one.due_ms > now_ms) {
                    break;
                }
                count += 1;
                let due = one.map(|one| ([INDEXED, name].concat(), one));
                by_owner.entry(*owner).or_default().extend(due);
            }
            let deleted = by_owner.iter();
            join_all(deleted.map(|(owner, due)| self.delete_due(home, *owner, due))).await;
            if count < PAGE {
                return Ok(());
            }
            after = page.last().map(|(name, _)| name.clone());
        }
    }

    async fn delete_due(
        &self,
        home: &Arc<Home>,
        owner: AgentId,
        due: &[(String, Expiring<'_>)],
    ) -> Result<(), LedgerError> {
        let Some((_, Expiring { receiver, .. })) = due.first() else {
            return Ok(());
        };
        let unit = self.unit_of(home, receiver, owner);
        let Some(unit) = unit.filter(|unit| !unit.is_moving()) else {
            return Ok(());
        };
        let (ledger, mut writes, mut kept) = (&**home.ledger(), Writes::new(), Vec::new());
        for (key, one) in due {
            writes.insert(key.clone(), None);
            if ledger.kv_get(owner, &one.own_key())?.is_some() {
                writes.extend(keys_of_ended(one.run, one.listed_name).map(|key| (key, None)));
                parts::delete(
                    OwnKeys {
                        ledger,
                        agent: owner,
                    },
                    one.run,
                    &mut writes,
                )?;
                kept.push(one.own_key());
            }
        }
        // Also if the entity was deleted meanwhile, which this settlement must not create again.
        kept.extend(due.first().map(|(key, _)| key.clone()));
        let settlement = unit.settlement_beside(receiver, Mark::IfKept(kept), writes);
        ledger.settle(settlement).await.map(drop)
    }
}
