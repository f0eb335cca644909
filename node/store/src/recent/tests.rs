//! A table behaves like one sorted map, wherever its rows are.

use std::{collections::BTreeMap, ops::Bound};

use proptest::{collection::vec, prelude::*};

use super::{Drafts, LoggedTable, OpenDatabase, Order, Tables, layer::Scanned};
use crate::tests::database;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

const ALL: (Bound<Vec<u8>>, Bound<Vec<u8>>) = (Bound::Unbounded, Bound::Unbounded);

#[derive(Clone, Debug)]
enum Operation {
    Insert(Vec<u8>, u8),
    Remove(Vec<u8>),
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
        Operation::PopFirst => {
            let first = model.pop_first().map(|(key, _)| key);
            assert_eq!(table.first(Order::Ascending).unwrap(), first);
            first.inspect(|key| drop(table.remove(key).unwrap()));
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
    open.tables.write_unflushed(&open.database).unwrap();
    open.tables = Tables::open(&open.database).unwrap();
}

proptest! {
    #[test]
    fn table_equals_a_sorted_map(groups in vec(group(), 0..16), from in key(), limit in 0_usize..8) {
        let (mut open, mut model) = (database(), Model::new());
        let (mut drafts, mut committed) = (Drafts::of(&open.tables), Model::new());
        // The entry that is being committed while the next group is applied, and the rows after it.
        let mut sealed = (drafts.entry(0), Model::new());
        for (number, (operations, ending)) in (1..).zip(groups) {
            let earlier = open.tables.kv.excerpt(ALL, Order::Ascending, usize::MAX);
            let before = committed.clone();
            let mut table = LoggedTable::new(&open.tables.kv, &mut drafts.kv, number);
            for operation in operations {
                perform(operation, &mut table, &mut model);
            }
            check(&model, &from, limit, |keys, order| drafts.kv.excerpt(&open.tables.kv, keys, order, limit));
            let found = drafts.kv.lookup(&open.tables.kv, from.clone());
            assert_eq!(found.row().unwrap().map(|row| row.value().to_vec()).as_ref(), model.get(&from));
            if ending == Ending::Refused {
                model.clone_from(&committed);
                drafts = Drafts::of(&open.tables);
            } else {
                open.tables.apply(&sealed.0).unwrap();
                committed = sealed.1;
                drafts.forget(number - 1);
            }
            sealed = (drafts.entry(0), model.clone());
            if ending == Ending::InDatabase {
                write_recent(&mut open);
            }
            assert_eq!(pairs(earlier.rows().unwrap()), Pairs::from_iter(before));
            let table = &open.tables.kv;
            assert_eq!(table.len(), committed.len() as u64);
            let found = table.lookup(from.clone());
            let row = found.row().unwrap().map(|row| row.value().to_vec());
            assert_eq!(row.as_ref(), committed.get(&from));
            check(&committed, &from, limit, |keys, order| table.excerpt(keys, order, limit));
        }
    }
}

fn check(
    model: &Model,
    from: &[u8],
    limit: usize,
    excerpt: impl Fn(super::Keys<Vec<u8>>, Order) -> super::Excerpt<Vec<u8>>,
) {
    for order in [Order::Ascending, Order::Descending] {
        let mut expected = Pairs::from_iter(model.clone().split_off(from));
        if order == Order::Descending {
            expected.reverse();
        }
        expected.truncate(limit);
        let keys = (Bound::Included(from.to_vec()), Bound::Unbounded);
        assert_eq!(pairs(excerpt(keys, order).rows().unwrap()), expected);
    }
}

#[test]
fn entry_of_version_1_can_change_a_row_several_times() {
    let mut open = database();
    let kv = 3;
    let entry = [
        1, kv, 1, b'a', 2, 7, kv, 1, b'b', 2, 8, kv, 1, b'a', 0, kv, 1, b'b', 2, 9,
    ];
    open.tables.apply(&entry).unwrap();
    let rows = open.tables.kv.excerpt(ALL, Order::Ascending, 9);
    assert_eq!(pairs(rows.rows().unwrap()), [(vec![b'b'], vec![9])]);
    assert_eq!(open.tables.kv.len(), 1);
    let short_id = [2, kv, 1, b'c', 2, 7, 1, 1, b'd', 0];
    assert!(open.tables.apply(&short_id).is_err());
    assert_eq!(
        open.tables.kv.len(),
        1,
        "nothing of a damaged entry is applied"
    );
}

#[test]
fn row_that_is_deleted_soon_never_reaches_the_database() {
    let (mut open, key) = (database(), vec![1]);
    let write = |open: &mut OpenDatabase, row: Option<&[u8]>| {
        let mut drafts = Drafts::of(&open.tables);
        let mut table = LoggedTable::new(&open.tables.kv, &mut drafts.kv, 1);
        match row {
            Some(row) => drop(table.insert(&key, row).unwrap()),
            None => drop(table.remove(&key).unwrap()),
        }
        open.tables.apply(&drafts.entry(0)).unwrap();
    };
    write(&mut open, Some(b""));
    write(&mut open, None);
    assert_eq!(open.tables.recent_count(), 0);
    write(&mut open, Some(b""));
    write_recent(&mut open);
    write(&mut open, None);
    assert_eq!(open.tables.recent_count(), 1, "the database has this row");
}

#[test]
fn runs_of_rows_are_saved_between_stored_ones() {
    let (mut open, mut model) = (database(), Model::new());
    for (round, length) in (1..).zip([1_u16, 7, 8, 9, 700, 3, 700]) {
        let mut drafts = Drafts::of(&open.tables);
        let mut table = LoggedTable::new(&open.tables.kv, &mut drafts.kv, 1);
        for prefix in 0..5 {
            let key = |round: u8, number: u16| [[prefix, round], number.to_be_bytes()].concat();
            // The last one replaces the stored row behind the run.
            for key in (0..length)
                .map(|number| key(round, number))
                .chain([key(99, 0)])
            {
                table.insert(&key, &[round; 200]).unwrap();
                model.insert(key, vec![round; 200]);
            }
            if prefix % 2 == 0 {
                table.remove(&key(round - 1, 0)).unwrap();
                model.remove(&key(round - 1, 0));
            }
        }
        open.tables.apply(&drafts.entry(0)).unwrap();
        write_recent(&mut open);
        let kv = &open.tables.kv;
        assert_eq!(kv.len(), model.len() as u64);
        for (key, row) in &model {
            assert_eq!(kv.get(key).unwrap().unwrap().value(), row);
        }
    }
}
