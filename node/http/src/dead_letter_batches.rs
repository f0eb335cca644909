//! Actions on many dead letters: delete them, or deliver them again.
//!
//! Each request does a part of bounded size, from the oldest to the newest, so that other work of the node does not wait
//! and replayed messages keep their order.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::Json;
use caxton_actors::{
    gateway::Home,
    ports::{LedgerError, unix_ms},
};
use caxton_api::types::{DeadLetterBatch, DeadLetterSelection};
use caxton_capabilities::{Address, AgentId, MessageId, PolicyAction};
use caxton_store::{DeadLetterFilter, DeadLetterScan, ScanCursor, StoredLedger};
use futures_util::future::{ready, try_join_all};

use super::{
    call::Call,
    convert,
    dead_letters::{REPLAYING, access, denied_receivers, filter, replayable_since_ms},
    extract::shown,
    page::{bad_cursor, number},
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

/// Most dead letters that one request deletes or delivers again.
const BATCH_MAX: usize = 1_000;
/// Dead letters in one operation of the store: other writes wait for about a millisecond.
const AT_ONCE: usize = 100;

pub(crate) async fn purge_dead_letters(call: &Call) -> Answer<Plan<'_>> {
    let part = Part::find(call, &[PolicyAction::Operate]).await?;
    Ok(Plan::with_preview(ready(Ok(part.batch(0))), async move {
        let (mut done, mut result) = (0, Ok(()));
        for letters in part.scan.found.chunks(AT_ONCE) {
            let ids: Vec<MessageId> = letters.iter().map(|letter| letter.message).collect();
            let purged = async {
                let count = part.ledger.purge_dead_letters(&ids).await?;
                done += count;
                // Otherwise one of them may have been replayed meanwhile, and needs its journal.
                if usize::try_from(count) == Ok(ids.len()) {
                    let gateway = &part.node.tree.gateway;
                    let journals: Vec<_> = letters
                        .iter()
                        .filter_map(|letter| {
                            Some(gateway.purge_journal(letter.receiver.as_ref()?, letter.message))
                        })
                        .collect();
                    try_join_all(journals).await?;
                }
                Ok(())
            };
            result = purged.await;
            if result.is_err() {
                break;
            }
        }
        Ok(part.done("deleted", done, result))
    }))
}

pub(crate) async fn replay_dead_letters(call: &Call) -> Answer<Plan<'_>> {
    let mut part = Part::find(call, REPLAYING).await?;
    part.keep_replayable(call).await;
    Ok(Plan::with_preview(ready(Ok(part.batch(0))), async move {
        let home = part.node.home(&part.ledger)?;
        let agents = part.receivers(&home);
        let (mut done, mut result) = (0, Ok(()));
        for letters in part.scan.found.chunks(AT_ONCE) {
            // The store receives the messages in this order when it is called, before the first is awaited.
            let replayed: Vec<_> = letters
                .iter()
                .filter_map(|letter| {
                    Some((letter.message, *agents.get(letter.receiver.as_ref()?)?))
                })
                .map(|(message, agent)| part.ledger.replay(message, agent))
                .collect();
            for one in replayed {
                match one.await {
                    Ok(Some(_)) => done += 1,
                    Ok(None) | Err(LedgerError::AgentRemoved) => {}
                    Err(error) => result = Err(error),
                }
            }
            if result.is_err() {
                break;
            }
        }
        for agent in agents.keys() {
            part.node.tree.gateway.wake(&home, agent);
        }
        Ok(part.done("delivered again", done, result))
    }))
}

/// A position among the dead letters of all ledgers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Position {
    /// The number of a partition; 0 for the ledger of the node.
    ledger: u64,
    after: Option<ScanCursor>,
}

/// Finds up to `most` dead letters in the first ledger that has any; in a dry run, which has no limit, in all. Blocks.
fn scan(
    ledgers: Vec<StoredLedger>,
    filter: &DeadLetterFilter,
    from: Position,
    most: usize,
) -> Result<(Option<StoredLedger>, DeadLetterScan, Option<Position>), LedgerError> {
    let number = |ledger: &StoredLedger| crate::ledgers::number(ledger.partition()).unwrap_or(0);
    let mut ledgers = ledgers
        .into_iter()
        .filter(|ledger| number(ledger) >= from.ledger)
        .peekable();
    let mut all = DeadLetterScan {
        found: Vec::new(),
        next: None,
    };
    while let Some(ledger) = ledgers.next() {
        let after = from.after.filter(|_| number(&ledger) == from.ledger);
        let part = ledger.scan_dead_letters(filter, after, most)?;
        all.found.extend(part.found);
        let next = match part.next {
            Some(after) => Some(Position {
                ledger: number(&ledger),
                after: Some(after),
            }),
            None if all.found.is_empty() || most == usize::MAX => continue,
            None => ledgers.peek().map(|next| Position {
                ledger: number(next),
                after: None,
            }),
        };
        return Ok((Some(ledger), all, next));
    }
    Ok((None, all, None))
}

/// A part of the selected dead letters.
struct Part<'a> {
    node: &'a Permitted,
    filter: DeadLetterFilter,
    until_ms: u64,
    /// The ledger that contains this part.
    ledger: StoredLedger,
    scan: DeadLetterScan,
    /// Where the next part begins.
    next: Option<Position>,
}

impl<'a> Part<'a> {
    /// Finds the next part, for callers who may do one of `actions`. Without an upper bound, messages that fail again would
    /// be selected again.
    async fn find(call: &'a Call, actions: &[PolicyAction]) -> Answer<Self> {
        let (context, caller) = (&call.context, &call.caller);
        let body: DeadLetterSelection = call.body()?;
        let mut filter = filter(
            body.tenant.as_deref(),
            body.agent.as_deref(),
            body.entity.as_deref(),
            body.fault,
            body.since.as_deref(),
            body.until.as_deref(),
        )?;
        let place = body.cursor.as_deref().map(batch_cursor).transpose()?;
        let until_ms = match (&place, filter.until_ms) {
            (Some((until_ms, _)), _) => *until_ms,
            (None, Some(until_ms)) => until_ms,
            (None, None) => unix_ms(context.now()),
        };
        filter.until_ms = Some(until_ms);
        let node = call.keep(access(context, caller, &filter, actions).await?);
        let most = if call.is_dry_run {
            usize::MAX
        } else {
            BATCH_MAX
        };
        let (ledgers, wanted) = (node.ledgers(), filter.clone());
        let from = place.map(|(_, from)| from).unwrap_or_default();
        let scan = move || scan(ledgers, &wanted, from, most);
        let (ledger, mut scan, next) = tokio::task::spawn_blocking(scan)
            .await
            .map_err(|error| Failure::internal("reading the store was interrupted", &error))??;
        let receivers = scan.found.iter();
        let receivers = receivers.filter_map(|letter| letter.receiver.as_ref());
        let denied = denied_receivers(context, caller, node, receivers);
        scan.found.retain(|letter| {
            let receiver = letter.receiver.as_ref();
            receiver.is_none_or(|agent| !denied.contains(agent))
        });
        Ok(Self {
            node,
            filter,
            until_ms,
            ledger: ledger.unwrap_or_else(|| StoredLedger::clone(&node.store)),
            scan,
            next,
        })
    }

    /// Leaves out the dead letters of deleted agents that the caller may not replay to their successors.
    async fn keep_replayable(&mut self, call: &Call) {
        let mut since_ms = BTreeMap::new();
        for agent in (self.scan.found.iter()).filter_map(|letter| letter.receiver.as_ref()) {
            if !since_ms.contains_key(agent) {
                let ms = replayable_since_ms(call, self.node, agent).await;
                since_ms.insert(agent.clone(), ms);
            }
        }
        self.scan.found.retain(|letter| {
            let since_ms = (letter.receiver.as_ref()).and_then(|agent| since_ms.get(agent));
            since_ms.is_none_or(|ms| letter.at_ms >= *ms)
        });
    }

    /// The existing agents among the receivers, with the ids under which their messages are stored.
    fn receivers(&self, home: &Arc<Home>) -> BTreeMap<Address, AgentId> {
        let letters = self.scan.found.iter();
        let addresses: BTreeSet<&Address> = letters
            .filter_map(|letter| letter.receiver.as_ref())
            .collect();
        let gateway = &self.node.tree.gateway;
        let stored = |agent: &Address| Some((agent.clone(), gateway.stored_under(home, agent)?));
        addresses.into_iter().filter_map(stored).collect()
    }

    /// The outcome after `done` of the dead letters were changed, also if the next one has failed.
    fn done(&self, what: &str, done: u64, result: Result<(), LedgerError>) -> Done {
        let response = result.map(|()| self.batch(done)).map_err(Failure::from);
        if done == 0 {
            return Done::without_event(response);
        }
        let selection = selection(&self.filter);
        Done::new(format!("{done} dead letters {what}: {selection}"), response)
    }

    fn batch(&self, done: u64) -> Json<DeadLetterBatch> {
        let until_ms = self.until_ms;
        Json(DeadLetterBatch {
            matched: convert::count(self.scan.found.len()),
            done,
            until: convert::rfc3339_ms(until_ms),
            next: self.next.map(|Position { ledger, after }| {
                let after =
                    after.map(|ScanCursor { at_ms, sequence }| format!("{at_ms}-{sequence}"));
                let ledger = if ledger == 0 {
                    String::new()
                } else {
                    format!(".{ledger}")
                };
                format!("{until_ms}{ledger}-{}", after.unwrap_or_default())
            }),
            missing_nodes: Vec::new(),
        })
    }
}

/// A filter in one line, for the audit log.
fn selection(filter: &DeadLetterFilter) -> String {
    let any = || "any".to_owned();
    let DeadLetterFilter {
        tenant,
        agent,
        entity,
        kind,
        since_ms,
        until_ms,
    } = filter;
    let tenant = tenant.as_ref().map_or_else(any, ToString::to_string);
    let agent = agent.as_ref().map_or_else(any, ToString::to_string);
    let entity = entity
        .as_ref()
        .map(|id| format!(", entity {id}"))
        .unwrap_or_default();
    let fault = kind.as_deref().map_or_else(any, shown);
    let [since, until] =
        [since_ms, until_ms].map(|time| time.map_or_else(any, convert::rfc3339_ms));
    format!("tenant {tenant}, agent {agent}, fault {fault}, since {since}, until {until}{entity}")
}

/// Parses the upper bound and the position in a cursor of a [`DeadLetterBatch`].
fn batch_cursor(text: &str) -> Answer<(u64, Position)> {
    let (head, after) = text.split_once('-').ok_or_else(bad_cursor)?;
    let (until_ms, ledger) = head.split_once('.').unwrap_or((head, "0"));
    let after = match after.split_once('-') {
        Some((at_ms, sequence)) => Some(ScanCursor {
            at_ms: number(at_ms)?,
            sequence: number(sequence)?,
        }),
        None if after.is_empty() => None,
        None => return Err(bad_cursor()),
    };
    Ok((
        number(until_ms)?,
        Position {
            ledger: number(ledger)?,
            after,
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audited_selection_has_every_filter() {
        let filter = DeadLetterFilter {
            tenant: Some("acme".parse().unwrap()),
            until_ms: Some(0),
            ..DeadLetterFilter::default()
        };
        let words = selection(&filter);
        let start = "tenant acme, agent any, fault any, since any, until 1970-01-01T00:00:00";
        assert!(words.starts_with(start), "{words}");
    }

    #[test]
    fn batch_cursors_contain_the_upper_bound_and_the_position() {
        let parsed = batch_cursor("20-17-5").unwrap();
        let after = Some(ScanCursor {
            at_ms: 17,
            sequence: 5,
        });
        assert_eq!(parsed, (20, Position { ledger: 0, after }));
        assert_eq!(
            batch_cursor("20.7-").unwrap(),
            (
                20,
                Position {
                    ledger: 7,
                    after: None
                }
            )
        );
        assert!(batch_cursor("17-5").is_err());
    }
}
