//! Transactions, changes and the encoding of rows.

use super::*;
use crate::{
    change::{is_same_group, split},
    messages::Position,
    news,
};

fn apply(rows: &mut Rows, index: u64, entry: &Entry) -> Applied {
    rows.apply(index, &entry.encode().unwrap())
}

fn change(conditions: &[(&str, u64)], writes: &[(&str, Option<&str>)]) -> Entry {
    let conditions = conditions.iter();
    let writes = writes.iter();
    Entry::Change(Change {
        conditions: conditions
            .map(|(name, since)| ((*name).to_owned(), *since))
            .collect(),
        writes: writes
            .map(|(name, text)| ((*name).to_owned(), text.map(Into::into)))
            .collect(),
    })
}

fn text(rows: &Rows, name: &str) -> Option<String> {
    let row = rows.get(name)?;
    Some(String::from_utf8(row.bytes.to_vec()).unwrap())
}

#[test]
fn transaction_with_an_unmet_condition_changes_nothing() {
    let mut rows = Rows::default();
    let both = change(&[("a", 0)], &[("a", Some("1")), ("b", Some("1"))]);
    assert_eq!(apply(&mut rows, 1, &both), Applied::Done(1));
    assert_eq!(
        apply(&mut rows, 2, &both),
        Applied::Conflict("a".to_owned())
    );
    let later = change(&[("a", 1), ("b", 0)], &[("a", Some("2")), ("b", None)]);
    assert_eq!(
        apply(&mut rows, 3, &later),
        Applied::Conflict("b".to_owned())
    );
    assert_eq!(text(&rows, "a").as_deref(), Some("1"));
    assert_eq!(rows.revision(), 1);
    let later = change(&[("a", 1)], &[("a", Some("2")), ("b", None)]);
    assert_eq!(apply(&mut rows, 4, &later), Applied::Done(4));
    assert_eq!(
        (text(&rows, "a").as_deref(), text(&rows, "b")),
        (Some("2"), None)
    );
    assert_eq!(rows.get("a").unwrap().revision, 4);
    // A deleted row does not exist, whatever revision is named.
    let gone = change(&[("b", 4)], &[("b", Some("3"))]);
    assert_eq!(
        apply(&mut rows, 5, &gone),
        Applied::Conflict("b".to_owned())
    );
}

#[test]
fn group_is_founded_once() {
    let mut rows = Rows::default();
    let found = |group: u8, text: &str| Entry::Found {
        group: [group; 16],
        rows: vec![("access".to_owned(), text.into())],
    };
    apply(&mut rows, 1, &found(1, "first"));
    apply(&mut rows, 2, &found(2, "second"));
    assert_eq!(text(&rows, "access").as_deref(), Some("first"));
    assert_eq!((rows.group(), rows.revision()), ([1; 16], 1));
}

#[test]
fn changes_after_a_backup_are_missing_in_its_copy() {
    let mut rows = Rows::default();
    apply(&mut rows, 1, &change(&[], &[("a", Some("1"))]));
    apply(&mut rows, 2, &change(&[], &[("b", Some("1"))]));
    let mut restored = Rows::decode(&rows.encode()).unwrap();
    apply(&mut rows, 3, &change(&[], &[("a", None)]));
    let is_known = |rows: &Rows, last: &[(u64, Arc<str>)]| {
        let mut last = last.iter();
        last.all(|(revision, name)| rows.has_change(*revision, name))
    };
    assert!(is_known(&rows, &restored.last_changes()));
    assert!(!is_known(&restored, &rows.last_changes()));
    // The revision is reached again, with another row.
    apply(&mut restored, 3, &change(&[], &[("b", Some("2"))]));
    assert!(!is_known(&restored, &rows.last_changes()));
}

#[test]
fn renewed_group_sends_all_rows_again() {
    let mut rows = Rows::default();
    let found = Entry::Found {
        group: [1; 16],
        rows: vec![("access".to_owned(), b"first".to_vec())],
    };
    apply(&mut rows, 1, &found);
    let before = rows.group();
    let renewed = apply(&mut rows, 2, &Entry::Renew { history: [2; 8] });
    assert_eq!(renewed, Applied::Done(2));
    assert_ne!(rows.group(), before);
    assert!(is_same_group(&rows.group(), &before));
    assert!(!is_same_group(&rows.group(), &[2; 16]));
    let position = Position::complete(before, 9);
    let news = news::after(&rows, &position, None).unwrap();
    assert_eq!((news.is_restart, news.rows.len()), (true, 1));
}

#[test]
fn large_transaction_is_applied_with_its_last_part() {
    let large = "x".repeat(4 << 20);
    let writes = [("a", Some(large.as_str())), ("b", Some(large.as_str()))];
    let entry = change(&[("a", 0)], &writes).encode().unwrap();
    let parts = split(7, entry.clone()).unwrap();
    assert_eq!(parts.len(), 3);
    let mut rows = Rows::default();
    assert_eq!(rows.apply(1, &parts[0]), Applied::Done(0));
    // A leader that was lost left its transaction unfinished; a snapshot keeps the parts.
    assert_eq!(rows.apply(2, &parts[0]), Applied::Done(0));
    let mut rows = Rows::decode(&rows.encode()).unwrap();
    assert_eq!(rows.apply(3, &parts[1]), Applied::Done(0));
    assert!(rows.get("a").is_none());
    assert_eq!(rows.apply(4, &parts[2]), Applied::Done(4));
    assert_eq!(text(&rows, "b"), Some(large));
    assert_eq!(rows.apply(5, &parts[2]), Applied::Unreadable);
    // A leader that was deposed for a moment continues behind the parts of another one.
    let other = split(8, entry).unwrap();
    let mut rows = Rows::default();
    for (index, part) in [(1, &parts[0]), (2, &other[0]), (3, &other[1])] {
        assert_eq!(rows.apply(index, part), Applied::Done(0));
    }
    assert_eq!(rows.apply(4, &parts[2]), Applied::Unreadable);
    assert_eq!(rows.apply(5, &other[2]), Applied::Done(5));
}

#[test]
fn list_contains_only_rows_with_the_prefix() {
    let mut rows = Rows::default();
    let names = ["agents", "agents/a", "agents/b", "agentsx", "issuers/a"];
    let writes: Vec<_> = names.iter().map(|name| (*name, Some("1"))).collect();
    apply(&mut rows, 1, &change(&[], &writes));
    apply(&mut rows, 2, &change(&[], &[("agents/b", None)]));
    let found: Vec<&str> = rows.list("agents/").map(|(name, _)| &**name).collect();
    assert_eq!(found, ["agents/a"]);
    assert_eq!(rows.list("").count(), 4);
}

#[test]
fn encoded_rows_are_restored() {
    let mut rows = Rows::default();
    apply(
        &mut rows,
        1,
        &change(&[], &[("a", Some("1")), ("b", Some("2"))]),
    );
    apply(&mut rows, 2, &change(&[], &[("a", None), ("c", Some("3"))]));
    let restored = Rows::decode(&rows.encode()).unwrap();
    assert_eq!(restored.encode(), rows.encode());
    assert_eq!((restored.revision(), restored.size()), (2, rows.size()));
    assert_eq!(restored.size(), 4);
    assert!(restored.get("a").is_none());
    assert_eq!(Rows::decode(&[9]).unwrap_err(), DecodeRowsError::Newer(9));
    let bytes = rows.encode();
    assert!(Rows::decode(&bytes[..bytes.len() - 1]).is_err());
}

#[test]
fn follower_receives_later_changes_and_deletions() {
    let mut rows = Rows::default();
    apply(
        &mut rows,
        1,
        &change(&[], &[("a", Some("1")), ("b", Some("1"))]),
    );
    let mut follower = Rows::default();
    follower.copy(rows.group(), 1, rows.changed_after(0, "").collect());
    apply(&mut rows, 2, &change(&[], &[("a", None), ("c", Some("2"))]));
    apply(&mut rows, 3, &change(&[], &[("b", Some("3"))]));
    let later: Vec<Copied> = rows.changed_after(2, "").collect();
    let names: Vec<&str> = later.iter().map(|(name, ..)| &**name).collect();
    assert_eq!(names, ["a", "c", "b"]);
    follower.copy(rows.group(), 3, later);
    assert_eq!(follower.encode(), rows.encode());
}

#[test]
fn old_deletions_are_forgotten() {
    let mut rows = Rows::default();
    let mut index = 0;
    for number in 0..=DELETIONS_MAX {
        let name = format!("agents/{number}");
        for text in [Some("1"), None] {
            index += 1;
            apply(&mut rows, index, &change(&[], &[(name.as_str(), text)]));
        }
    }
    assert_eq!(rows.forgotten(), 2);
    assert_eq!(rows.changed_after(0, "").count(), DELETIONS_MAX);
    assert_eq!(rows.size(), 0);
}
