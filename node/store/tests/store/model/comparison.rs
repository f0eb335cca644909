//! Applies random operations and restarts to the store and to the model, and compares the two after each.

use std::{collections::BTreeMap, path::Path};

use caxton_actors::ports::{Ledger as _, LedgerError, Mark, Settlement};
use caxton_store::{DeadLetterFilter, MessageState, Options, Row, Store, export};
use proptest::prelude::*;

use super::{KV_BYTES_MAX, Model, ModelMark, Whereabouts};
use crate::sample::{NOON_MS, agent, id, letter, message, open_with, settlement, writes};

const AGENTS: u8 = 4;
const IDS: u128 = 12;
const KEYS: u8 = 4;

#[derive(Clone, Debug)]
enum Step {
    Accept(u8, u128),
    Settle {
        of: u8,
        mark: ModelMark,
        writes: Vec<(u8, Option<u8>)>,
        outgoing: Vec<(u8, u128)>,
    },
    Remove(u8),
    DeadLetter(u128),
    Take(u128),
    Replay(u128, u8),
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let of = || 0..AGENTS;
    let number = || 0..IDS;
    let mark = prop_oneof![
        Just(ModelMark::None),
        number().prop_map(ModelMark::Done),
        (number(), 1..5_u32).prop_map(|(number, attempts)| ModelMark::Retry(number, attempts)),
        number().prop_map(ModelMark::Dead),
    ];
    let writes = prop::collection::vec((0..KEYS, prop::option::of(0..40_u8)), 0..3);
    let outgoing = prop::collection::vec((of(), number()), 0..3);
    let step = prop_oneof![
        8 => (of(), number()).prop_map(|(of, number)| Step::Accept(of, number)),
        8 => (of(), mark, writes, outgoing)
            .prop_map(|(of, mark, writes, outgoing)| Step::Settle { of, mark, writes, outgoing }),
        1 => of().prop_map(Step::Remove),
        2 => number().prop_map(Step::DeadLetter),
        1 => number().prop_map(Step::Take),
        2 => (number(), of()).prop_map(|(number, of)| Step::Replay(number, of)),
        1 => Just(Step::Restart),
    ];
    prop::collection::vec(step, 1..60)
}

fn key(number: u8) -> String {
    "k".repeat(usize::from(number) + 1)
}

async fn apply(store: &Store, model: &mut Model, step: &Step) {
    model.now_ms += 1;
    let now_ms = model.now_ms;
    match step {
        Step::Accept(of, number) => {
            let accepted = store.accept(agent(*of), message(*number)).await;
            if model.removed.contains(of) {
                assert!(matches!(accepted, Err(LedgerError::AgentRemoved)));
                return;
            }
            assert_eq!(accepted.unwrap(), model.accept(*of, *number));
        }
        Step::Settle {
            of,
            mark,
            writes: written,
            outgoing,
        } => {
            let written: BTreeMap<String, Option<Vec<u8>>> = written
                .iter()
                .map(|(number, bytes)| {
                    (
                        key(*number),
                        bytes.map(|bytes| vec![bytes; usize::from(bytes)]),
                    )
                })
                .collect();
            let gone = model.removed.contains(of);
            let expected = if gone {
                None
            } else {
                model.settle(*of, *mark, &written, outgoing)
            };
            let mark = match mark {
                ModelMark::None => Mark::None,
                ModelMark::Done(number) => Mark::Done(id(*number)),
                ModelMark::Retry(number, attempts) => Mark::Retry {
                    message: id(*number),
                    attempts: *attempts,
                },
                ModelMark::Dead(number) => Mark::Dead(letter(message(*number), now_ms, "trap")),
            };
            let outgoing = outgoing
                .iter()
                .map(|(to, number)| (agent(*to), message(*number)))
                .collect();
            let whole = Settlement {
                replies: Vec::new(),
                mark,
                outgoing,
                writes: written,
                ..writes(*of, &[])
            };
            match (store.settle(whole).await, expected) {
                (Ok(accepted), Some(expected)) => assert_eq!(accepted, expected),
                (Err(LedgerError::AgentRemoved), None) if gone => {}
                (Err(LedgerError::Quota { .. }), None) if !gone => {}
                other => panic!("{other:?}"),
            }
        }
        Step::Remove(of) => {
            store.remove_agent(agent(*of), now_ms).await.unwrap();
            model.remove(*of, now_ms);
        }
        Step::DeadLetter(number) => {
            store
                .put_dead_letter(letter(message(*number), now_ms, "trap"))
                .await
                .unwrap();
            if !matches!(
                model.places.get(number),
                Some(Whereabouts::Done { .. } | Whereabouts::Dead { .. })
            ) {
                model.die(*number, now_ms);
            }
        }
        Step::Take(number) => {
            let taken = store.take_dead_letter(id(*number)).await.unwrap().is_some();
            let dead = matches!(model.places.get(number), Some(Whereabouts::Dead { .. }));
            assert_eq!(taken, dead);
            if dead {
                let sequence = model.change();
                model
                    .places
                    .insert(*number, Whereabouts::Dropped { sequence });
            }
        }
        Step::Replay(number, of) => {
            let replayed = store.replay(id(*number), agent(*of)).await;
            if model.removed.contains(of) {
                assert!(matches!(replayed, Err(LedgerError::AgentRemoved)));
                return;
            }
            let replayed = replayed.unwrap();
            let dead = matches!(model.places.get(number), Some(Whereabouts::Dead { .. }));
            let expected = dead.then(|| model.wait(*of, *number));
            if dead && let Some(Whereabouts::Waits { attempts, .. }) = model.places.get_mut(number)
            {
                *attempts = 1;
            }
            assert_eq!(replayed.map(|replayed| replayed.acceptance), expected);
        }
        // Removed agents are remembered only until the store is closed.
        Step::Restart => model.removed.clear(),
    }
}

fn compare(store: &Store, model: &Model) {
    for of in 0..AGENTS {
        let pending = store.pending(agent(of), 0, usize::MAX).unwrap();
        let pending: Vec<_> = pending
            .iter()
            .map(|pending| (pending.sequence, pending.envelope.id, pending.attempts))
            .collect();
        let expected: Vec<_> = model
            .waiting(of)
            .into_iter()
            .map(|(sequence, number, attempts)| (sequence, id(number), attempts))
            .collect();
        assert_eq!(pending, expected);
        let last = expected.last().map_or(0, |(sequence, ..)| *sequence);
        assert_eq!(store.last_pending(agent(of)).unwrap(), last);
        assert_eq!(store.usage(agent(of)).unwrap(), model.usage(of));
        let own: Vec<_> = model
            .keys
            .iter()
            .filter(|((owner, _), _)| *owner == of)
            .collect();
        let keys = store.kv_keys(agent(of), "", None, usize::MAX).unwrap();
        assert_eq!(
            keys,
            own.iter()
                .map(|((_, key), _)| key.clone())
                .collect::<Vec<_>>()
        );
        for ((_, key), value) in own {
            assert_eq!(store.kv_get(agent(of), key).unwrap().as_ref(), Some(value));
        }
    }
    for number in 0..IDS {
        let expected = match model.places.get(&number) {
            Some(Whereabouts::Waits { attempts, .. }) => MessageState::Pending {
                attempts: *attempts,
            },
            Some(Whereabouts::Done { .. }) => MessageState::Done,
            Some(Whereabouts::Dead { .. } | Whereabouts::Dropped { .. }) => MessageState::Dead,
            None => MessageState::Unknown,
        };
        assert_eq!(store.message_state(id(number)).unwrap(), expected);
    }
    let dead = store
        .dead_letters(&DeadLetterFilter::default(), None, usize::MAX)
        .unwrap();
    let dead: Vec<_> = dead
        .iter()
        .rev()
        .map(|letter| (letter.at_ms, letter.envelope.id))
        .collect();
    assert_eq!(
        dead,
        model
            .dead()
            .into_iter()
            .map(|(at_ms, number)| (at_ms, id(number)))
            .collect::<Vec<_>>()
    );
    assert_eq!(store.dead_letter_count().unwrap(), dead.len() as u64);
}

fn run(steps: &[Step]) {
    let folder = tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap();
    let options = Options {
        kv_bytes_max: KV_BYTES_MAX,
        ..Options::default()
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let mut model = Model::default();
    let mut store = open_with(folder.path(), options);
    for step in steps {
        runtime.block_on(apply(&store, &mut model, step));
        if matches!(step, Step::Restart) {
            drop(store);
            store = open_with(folder.path(), options);
        }
        compare(&store, &model);
    }
    drop(store);
    assert!(caxton_store::check(folder.path()).unwrap().is_sound());
    compare_export(folder.path(), &model);
}

/// Checks that the export contains all data, with the sequence number of each last change.
fn compare_export(folder: &Path, model: &Model) {
    let (mut messages, mut keys, mut next) = (BTreeMap::new(), BTreeMap::new(), 0);
    let exported = export(folder, &mut |row| {
        match row {
            Row::Store { next_sequence, .. } => next = next_sequence,
            Row::StoredMessage {
                sequence,
                id,
                state,
                ..
            } => drop(messages.insert(id, (sequence, state))),
            Row::StoredKey {
                agent, key, bytes, ..
            } => drop(keys.insert((agent, key), bytes)),
            Row::StoredKeys { .. }
            | Row::StoredAgent { .. }
            | Row::StoredReply { .. }
            | Row::StoredProgram { .. } => {}
        }
        Ok(())
    });
    exported.unwrap();
    assert_eq!(next, model.changes + 1);
    let state = |place: &Whereabouts| match place {
        Whereabouts::Waits { .. } => "pending",
        Whereabouts::Done { .. } => "done",
        Whereabouts::Dead { .. } => "dead",
        Whereabouts::Dropped { .. } => "dropped",
    };
    let expected = model
        .places
        .iter()
        .map(|(number, place)| (id(*number).to_string(), (place.sequence(), state(place))));
    assert_eq!(messages, expected.collect());
    let expected = model
        .keys
        .iter()
        .map(|((of, key), value)| ((agent(*of).to_string(), key.clone()), value.len()));
    assert_eq!(keys, expected.collect());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn store_behaves_like_the_model(steps in steps()) {
        run(&steps);
    }
}

/// Negative control: a model that missed an operation differs from the store.
#[test]
#[should_panic(expected = "assertion")]
fn comparison_detects_a_missing_message() {
    let folder = tempfile::tempdir().unwrap();
    let store = open_with(folder.path(), Options::default());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime
        .block_on(store.accept(agent(0), message(1)))
        .unwrap();
    runtime
        .block_on(store.settle(settlement(0, Mark::Done(id(NOON_MS.into())))))
        .unwrap();
    compare(&store, &Model::default());
}
