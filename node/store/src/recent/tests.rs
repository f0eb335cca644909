//! A table behaves like one sorted map, wherever its rows are.

use std::{collections::BTreeMap, ops::Bound};

use proptest::{collection::vec, prelude::*};

use super::{LoggedTable, OpenDatabase, Order, Tables, layer::Scanned};
use crate::{
    changes::{Changes, TableNumber},
    tests::{at, database},
};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

const ALL: (Bound<Vec<u8>>, Bound<Vec<u8>>) = (Bound::Unbounded, Bound::Unbounded);

#[derive(Clone, Debug)]
enum Operation {
    Insert(Vec<u8>, u8),
    Remove(Vec<u8>),
    RemoveFrom(Vec<u8>),
    PopFirst,
    Last,
}

/// What becomes of a group.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Ending {
    Refused,
    Durable,
    InDatabase,
}

/// Few keys, so that most operations meet an earlier one.
fn key() -> impl Strategy<Value = Vec<u8>> {
    vec(0_u8..4, 0..3)
}

fn group() -> impl Strategy<Value = (Vec<Operation>, Ending)> {
    let operation = prop_oneof![
        10 => (key(), any::<u8>()).prop_map(|(key, row)| Operation::Insert(key, row)),
        5 => key().prop_map(Operation::Remove),
        1 => key().prop_map(Operation::RemoveFrom),
        2 => Just(Operation::PopFirst),
        2 => Just(Operation::Last),
    ];
    let ending = prop_oneof![
        1 => Just(Ending::Refused),
        4 => Just(Ending::Durable),
        2 => Just(Ending::InDatabase),
    ];
    (vec(operation, 0..10), ending)
}

fn pairs<'table>(rows: impl Iterator<Item = Scanned<'table, Vec<u8>>>) -> Pairs {
    let rows = rows.map(Result::unwrap);
    rows.map(|(key, row)| (key, row.value().to_vec())).collect()
}

fn perform(operation: Operation, table: &mut LoggedTable<'_, Vec<u8>>, model: &mut Model) {
    match operation {
        Operation::Insert(key, row) => {
            let before = table.insert(&key, &[row]).unwrap();
            let before = before.map(|row| row.value().to_vec());
            assert_eq!(before, model.insert(key, vec![row]));
        }
        Operation::Remove(key) => {
            let before = table.remove(&key).unwrap();
            assert_eq!(before.map(|row| row.value().to_vec()), model.remove(&key));
            assert!(table.get(&key).unwrap().is_none());
        }
        Operation::RemoveFrom(key) => {
            model.retain(|other, _| *other < key);
            table.remove_in(key..).unwrap();
        }
        Operation::PopFirst => {
            let first = model.pop_first().map(|(key, _)| key);
            assert_eq!(table.pop_first().unwrap(), first);
        }
        Operation::Last => {
            let last = table.first(Order::Descending).unwrap();
            assert_eq!(last.as_ref(), model.keys().next_back());
        }
    }
    assert_eq!(table.len(), model.len() as u64);
    assert_eq!(
        pairs(table.range(..).unwrap()),
        Pairs::from_iter(model.clone())
    );
}

fn write_recent(open: &mut OpenDatabase) {
    open.write_recent().unwrap();
    open.tables = Tables::open(&open.database).unwrap();
}

proptest! {
    #[test]
    fn table_equals_a_sorted_map(groups in vec(group(), 0..16), from in key(), limit in 0_usize..8) {
        let (mut open, mut model) = (database(), Model::new());
        for (operations, ending) in groups {
            let earlier = open.tables.kv.excerpt(ALL, Order::Ascending, usize::MAX);
            let before = model.clone();
            let changes = Changes::with_capacity(0);
            let mut table = LoggedTable::new(&open.tables.kv, TableNumber::KV, &changes);
            for operation in operations {
                perform(operation, &mut table, &mut model);
            }
            let written = table.into_written();
            if ending == Ending::Refused {
                model.clone_from(&before);
            } else {
                open.tables.kv.recent.add(written);
            }
            if ending == Ending::InDatabase {
                write_recent(&mut open);
            }
            assert_eq!(pairs(earlier.rows().unwrap()), Pairs::from_iter(before));
            let table = &open.tables.kv;
            assert_eq!(table.len(), model.len() as u64);
            let found = table.lookup(from.clone());
            let row = found.row().unwrap().map(|row| row.value().to_vec());
            assert_eq!(row.as_ref(), model.get(&from));
            for order in [Order::Ascending, Order::Descending] {
                let mut expected = Pairs::from_iter(model.clone().split_off(&from));
                if order == Order::Descending {
                    expected.reverse();
                }
                expected.truncate(limit);
                let keys = (Bound::Included(from.clone()), Bound::Unbounded);
                assert_eq!(pairs(table.excerpt(keys, order, limit).rows().unwrap()), expected);
            }
        }
    }
}

#[test]
fn row_that_is_deleted_soon_never_reaches_the_database() {
    let (mut open, key) = (database(), vec![1]);
    let insert = |open: &mut _| at(open, 0, |group| drop(group.kv.insert(&key, b"").unwrap()));
    let remove = |open: &mut _| at(open, 0, |group| drop(group.kv.remove(&key).unwrap()));
    insert(&mut open);
    remove(&mut open);
    assert_eq!(open.tables.recent_count(), 0);
    insert(&mut open);
    write_recent(&mut open);
    remove(&mut open);
    assert_eq!(open.tables.recent_count(), 1, "the database has this row");
}
