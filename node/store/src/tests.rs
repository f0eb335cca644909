//! Unit tests of rows and sweeps, and helpers for other tests of this crate.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_actors::{
    envelope::{Delivery, Envelope, Performative, TraceParent},
    ports::Clock,
};
use caxton_capabilities::{AgentId, ConversationId, MessageId, TraceId};
use redb::{Builder, backends::InMemoryBackend};
use uuid::Uuid;

use super::{
    expiry::BATCH_ROWS,
    file::initialize,
    queue::{Gate, WAITING_BYTES_MAX, WAITING_MAX, WAITING_NEW_MAX},
    recent::OpenDatabase,
    request_row::RequestRow,
    tables::{MessageRow, RowError, agent_key, decode, encode, message_key},
    transaction::{Bounds, Group, MarkRow, SettlementRow, StoredMessage},
    uncommitted::Uncommitted,
};

/// A clock that stands still.
#[derive(Debug)]
pub(super) struct Noon;

impl Clock for Noon {
    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000)
    }
}

pub(super) fn agent(number: u128) -> AgentId {
    AgentId::from_uuid(Uuid::from_u128(number + 1))
}

pub(super) fn message(number: u128) -> Envelope {
    let id = Uuid::from_u128(number + 1);
    Envelope {
        id: MessageId::from_uuid(id),
        performative: Performative::Request,
        sender: "acme/sender".parse().unwrap(),
        receiver: "acme/receiver".parse().unwrap(),
        conversation: ConversationId::from_uuid(id),
        protocol: None,
        reply_with: Some("label".into()),
        in_reply_to: None,
        reply_by: Some(7),
        content_type: "text/plain".into(),
        content: number.to_be_bytes().as_slice().into(),
        delivery: Delivery::AtLeastOnce,
        tokens: Vec::new(),
        behalf: Vec::new(),
        delegated_token: None,
        callers: Vec::new(),
        budget: None,
        trace: TraceParent {
            trace: TraceId::from_u128(1).unwrap(),
            cause: None,
        },
    }
}

const BOUNDS: Bounds = Bounds {
    arrivals_max: 1_024,
    kv_bytes_max: 1_000,
    tombstones_max: u64::MAX,
    tombstone_window_ms: 100,
};

pub(super) fn database() -> OpenDatabase {
    let database = Builder::new()
        .create_with_backend(InMemoryBackend::new())
        .unwrap();
    initialize(&database).unwrap();
    OpenDatabase::open(database).unwrap()
}

/// Applies `work` at `now_ms` in a separate transaction.
pub(super) fn at<T>(
    open: &mut OpenDatabase,
    now_ms: u64,
    work: impl FnOnce(&mut Group<'_>) -> T,
) -> T {
    let (uncommitted, mut answer) = (Uncommitted::new(Arc::new(At(now_ms)), BOUNDS), None);
    let sealed = uncommitted
        .lock()
        .seal_with(&open.tables, None, 0, |group| {
            answer = Some(work(group));
            Ok(())
        });
    let entry = sealed.unwrap().entry;
    if !entry.is_empty() {
        open.tables.apply(&entry).unwrap();
    }
    answer.unwrap()
}

struct At(u64);

impl Clock for At {
    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.0)
    }
}

fn done(id: MessageId) -> SettlementRow {
    let mark = MarkRow::Done(message_key(id));
    SettlementRow {
        entity: None,
        agent: agent_key(agent(0)),
        mark,
        writes: [].into(),
        outgoing: Vec::new(),
        replies: Vec::new(),
        refused: Vec::new(),
    }
}

#[test]
fn only_old_tombstones_are_deleted() {
    let mut database = database();
    let (old, young, waits) = (message(1), message(2), message(3));
    at(&mut database, 1_000, |group| {
        let envelope = encode(&waits).unwrap();
        group
            .accept(&StoredMessage {
                entity: None,
                agent: agent_key(agent(0)),
                id: message_key(waits.id),
                envelope,
                request: None,
            })
            .unwrap();
        group.settle(&done(old.id)).unwrap();
    });
    at(&mut database, 1_050, |group| {
        group.settle(&done(young.id)).unwrap()
    });
    at(&mut database, 1_101, |_| ());
    at(&mut database, 1_101, |group| {
        assert_eq!(group.message(&message_key(old.id)).unwrap(), None);
        assert_eq!(
            group.message(&message_key(young.id)).unwrap(),
            Some(MessageRow::Done {
                at_ms: 1_050,
                sequence: 3
            })
        );
        assert!(matches!(
            group.message(&message_key(waits.id)).unwrap(),
            Some(MessageRow::Pending { .. })
        ));
    });
}

#[test]
fn damaged_row_of_a_sent_message_does_not_fail_a_settlement_after_its_first_write() {
    let mut database = database();
    let (asked, sent, removed) = (message(1), message(2), agent_key(agent(9)));
    at(&mut database, 1_000, |group| {
        group.removed_now.push(removed);
        let id = message_key(sent.id);
        group.messages.insert(&id, [0xff_u8].as_slice()).unwrap();
        let outgoing = StoredMessage {
            entity: None,
            agent: removed,
            id,
            envelope: encode(&sent).unwrap(),
            request: None,
        };
        let settlement = SettlementRow {
            outgoing: vec![outgoing],
            ..done(asked.id)
        };
        assert!(group.settle(&settlement).unwrap()[0].duplicate);
    });
}

fn remember(group: &mut Group<'_>, number: u128) {
    let asked = message(number);
    let row = RequestRow::of(&asked);
    group.remember(&message_key(asked.id), &row).unwrap();
}

fn is_remembered(group: &Group<'_>, number: u128) -> bool {
    let id = message_key(message(number).id);
    group.requests.get(&id).unwrap().is_some()
}

#[test]
fn request_that_is_accepted_again_is_remembered_for_the_whole_window() {
    let mut database = database();
    for now_ms in [1_000, 1_090] {
        at(&mut database, now_ms, |group| remember(group, 1));
    }
    let mut is_known_at = |now_ms| {
        at(&mut database, now_ms, |group| {
            group.expire().unwrap();
            is_remembered(group, 1)
        })
    };
    assert!(is_known_at(1_150));
    assert!(!is_known_at(1_191));
}

fn is_known(database: &mut OpenDatabase, now_ms: u64, id: MessageId) -> bool {
    at(database, now_ms, |_| ());
    at(database, now_ms, |group| {
        group.message(&message_key(id)).unwrap()
    })
    .is_some()
}

#[test]
fn settled_messages_of_format_5_expire() {
    let mut database = database();
    let rows = BATCH_ROWS as u128 + 10;
    at(&mut database, 1_000, |group| {
        for number in 0..rows {
            group.settle(&done(message(number).id)).unwrap();
        }
        // As that format left them: in no queue.
        group.settled_now.clear();
    });
    at(&mut database, 1_000, |group| {
        group.meta.remove(&"queued".to_owned()).unwrap();
    });
    assert!(is_known(&mut database, 1_000, message(rows - 1).id));
    at(&mut database, 2_000, |_| ());
    for number in [0, rows - 1] {
        assert!(!is_known(&mut database, 2_000, message(number).id));
    }
}

fn keyed(number: u8) -> StoredMessage {
    let id = MessageId::from_uuid(uuid::Builder::from_custom_bytes([number; 16]).into_uuid());
    let asked = Envelope { id, ..message(1) };
    crate::ledger::new_message(agent(0), &asked).unwrap()
}

#[test]
fn key_and_its_reply_are_kept_for_a_window_from_the_end_of_their_message() {
    let mut database = database();
    let mut new = keyed(1);
    let id = MessageId::from_uuid(Uuid::from_bytes(new.id));
    new.request = Some(RequestRow::of(&Envelope { id, ..message(1) }));
    at(&mut database, 1_000, |group| group.accept(&new).unwrap());
    at(&mut database, 5_000, |_| ());
    at(&mut database, 5_000, |group| {
        let reply = crate::requests::StoredReply {
            request: new.id,
            envelope: Arc::new(Envelope {
                conversation: message(1).conversation,
                ..message(2)
            }),
        };
        let replies = vec![reply];
        group
            .settle(&SettlementRow {
                replies,
                ..done(id)
            })
            .unwrap()
    });
    for (now_ms, expected) in [(5_100, Some(message(2).id)), (5_101, None)] {
        assert_eq!(is_known(&mut database, now_ms, id), expected.is_some());
        let row = database.tables.requests.get(&new.id).unwrap();
        let row = row.map(|row| RequestRow::decode(&new.id, row.value()).unwrap());
        assert_eq!(row.map(|row| row.request().reply.unwrap().id), expected);
    }
    let total = database.tables.meta.get(&"stored/acme".to_owned()).unwrap();
    assert!(total.is_none(), "nothing is left");
}

/// The rows of `meta` with totals.
fn totals(open: &mut OpenDatabase) -> Vec<(String, Vec<u8>)> {
    at(open, 1_000, |group| {
        let rows = group.meta.range(..).unwrap().map(Result::unwrap);
        rows.filter(|(name, _)| name.starts_with("stored/") || name.starts_with("queue/"))
            .map(|(name, row)| (name, row.value().to_vec()))
            .collect()
    })
}

#[test]
fn messages_of_an_earlier_release_are_counted_while_others_come_and_go() {
    let rows = 2 * BATCH_ROWS as u128 + 10;
    let new = |number| crate::ledger::new_message(agent(0), &message(number)).unwrap();
    let [mut counted, mut earlier] = [database(), database()];
    for open in [&mut counted, &mut earlier] {
        at(open, 1_000, |group| group.put_meta("used", &[]).unwrap());
        at(open, 1_000, |group| {
            (0..rows).for_each(|number| _ = group.accept(&new(number)).unwrap())
        });
    }
    // As that release left it.
    let names = totals(&mut earlier).into_iter().map(|(name, _)| name);
    let names: Vec<_> = names.chain(["counted".to_owned()]).collect();
    at(&mut earlier, 1_000, |group| {
        for name in &names {
            group.changed |= group.meta.remove(name).unwrap().is_some();
        }
    });
    // Each step begins on the stored rows, as after a crash. It settles messages before and behind the counted ones.
    for step in 0..4 {
        for open in [&mut counted, &mut earlier] {
            at(open, 1_000, |group| {
                group.settle(&done(message(step).id)).unwrap();
                group.settle(&done(message(rows - 1 - step).id)).unwrap();
                group.accept(&new(rows + step)).unwrap();
            });
        }
        if step == 0 {
            let row = |open: &OpenDatabase| {
                Some(
                    open.tables
                        .meta
                        .get(&"stored/acme".to_owned())
                        .unwrap()?
                        .value()
                        .to_vec(),
                )
            };
            assert_ne!(row(&earlier), row(&counted), "one entry counts only a part");
        }
    }
    assert_eq!(totals(&mut earlier), totals(&mut counted));
    assert_eq!(totals(&mut counted).len(), 2);
}

#[test]
fn id_of_a_clock_that_was_ahead_is_kept_for_a_window_and_holds_back_no_others() {
    let mut database = database();
    for (now_ms, number) in [(3_600_000, 1), (1_000, 2)] {
        at(&mut database, now_ms, |group| {
            group.settle(&done(message(number).id)).unwrap()
        });
    }
    for (now_ms, expected) in [(1_100, true), (1_101, false)] {
        for number in [1, 2] {
            assert_eq!(
                is_known(&mut database, now_ms, message(number).id),
                expected
            );
        }
    }
}

#[test]
fn row_of_a_newer_version_is_reported() {
    let mut row = encode(&message(1)).unwrap();
    row[0] = 2;
    let error = decode::<Envelope>("pending", &row).unwrap_err();
    assert_eq!(
        error,
        RowError::Version {
            table: "pending",
            found: 2,
            known: 1
        }
    );
    assert!(
        error.to_string().contains("node.redb") && error.to_string().contains("newer"),
        "{error}"
    );
}

#[test]
fn truncated_or_longer_rows_are_damaged() {
    let row = encode(&message(1)).unwrap();
    for end in 0..row.len() {
        assert!(
            decode::<Envelope>("pending", &row[..end]).is_err(),
            "cut at {end}"
        );
    }
    let tail: Vec<u8> = row.iter().copied().chain([0]).collect();
    assert_eq!(
        decode::<Envelope>("pending", &tail),
        Err(RowError::Damaged { table: "pending" })
    );
    assert_eq!(decode::<Envelope>("pending", &row), Ok(message(1)));
}

/// Later versions read these rows: a change of the bytes needs a new row version.
#[test]
fn encoding_of_rows_is_stable() {
    let row = |row: MessageRow| encode(&row).unwrap();
    let agent = agent_key(agent(0xab));
    let mut pending = vec![1, 0];
    pending.extend(agent);
    pending.extend([0xac, 2, 3]);
    assert_eq!(
        row(MessageRow::Pending {
            agent,
            sequence: 300,
            attempts: 3
        }),
        pending
    );
    assert_eq!(
        row(MessageRow::Done {
            at_ms: 5,
            sequence: 7
        }),
        [1, 1, 5, 7]
    );
    assert_eq!(
        row(MessageRow::Dead {
            at_ms: 5,
            sequence: 7
        }),
        [1, 2, 5, 7]
    );
    assert_eq!(
        row(MessageRow::Dropped {
            at_ms: 5,
            sequence: 7
        }),
        [1, 3, 5, 7]
    );

    let text = String::from_utf8_lossy(&encode(&Arc::new(message(1))).unwrap()).into_owned();
    let expected = "\u{1}\u{1e}msg_00000000000000000000000002\u{0}\u{b}acme/sender\u{d}acme/receiver\
        \u{1e}cnv_00000000000000000000000002\u{0}\u{1}\u{5}label\u{0}\u{1}\u{7}\u{a}text/plain\
        \u{10}\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\u{1}\u{1}\0\0\0\u{20}00000000000000000000000000000001\0";
    assert_eq!(text, expected);
    // The last byte is the span of an earlier release.
    let earlier = [text.strip_suffix('\0').unwrap(), "\u{3}"].concat();
    assert_eq!(decode("pending", earlier.as_bytes()), Ok(message(1)));
}

#[test]
fn last_places_in_the_queue_are_reserved_for_settlements() {
    let gate = Gate::default();
    let accepts = (0..WAITING_MAX)
        .take_while(|_| gate.enter(1, WAITING_NEW_MAX).is_ok())
        .count();
    assert_eq!(accepts, WAITING_NEW_MAX);
    let settles = (0..WAITING_MAX)
        .take_while(|_| gate.enter(1, WAITING_MAX).is_ok())
        .count();
    assert_eq!(accepts + settles, WAITING_MAX);
    assert!(
        settles >= 1_000,
        "{settles} places are too few for messages in progress"
    );
    gate.leave(1);
    assert!(gate.enter(1, WAITING_NEW_MAX).is_err());
    assert!(gate.enter(1, WAITING_MAX).is_ok());
}

#[test]
fn waiting_bytes_are_limited_except_for_a_single_operation() {
    let gate = Gate::default();
    gate.enter(WAITING_BYTES_MAX * 2, WAITING_MAX).unwrap();
    assert!(gate.enter(1, WAITING_MAX).is_err());
    gate.leave(WAITING_BYTES_MAX * 2);
    gate.enter(WAITING_BYTES_MAX - 1, WAITING_MAX).unwrap();
    gate.enter(1, WAITING_MAX).unwrap();
    assert!(gate.enter(1, WAITING_MAX).is_err());
}
