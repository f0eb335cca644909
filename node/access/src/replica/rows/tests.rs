use std::collections::BTreeSet;

use caxton_capabilities::{Address, Name, TenantId};

use super::*;
use crate::{
    replica::stored::tag_key,
    state::{ChangeRecord, KeyRow},
};

/// The replicated state of one side, and a node that follows it.
#[derive(Default)]
struct Side {
    replicated: BTreeMap<String, Vec<u8>>,
    rows: Rows,
    term: u64,
}

fn changes(
    rows: impl IntoIterator<Item = (String, Option<Vec<u8>>)>,
    is_complete: bool,
) -> Changes {
    let copied = |(name, bytes): (String, Option<Vec<u8>>)| (name.into(), 0, bytes.map(Into::into));
    Changes {
        is_complete,
        rows: rows.into_iter().map(copied).collect(),
        ..Changes::default()
    }
}

impl Side {
    fn all(&self) -> Changes {
        let rows = self.replicated.clone().into_iter();
        changes(rows.map(|(name, bytes)| (name, Some(bytes))), true)
    }

    /// A copy of it, which another leader continues.
    fn copy(&self, term: u64) -> Self {
        let mut rows = Rows::default();
        rows.apply(&self.all()).unwrap();
        Self {
            replicated: self.replicated.clone(),
            rows,
            term,
        }
    }

    fn commit(&mut self, epoch: u64, rows: &[Written]) -> Writes {
        let term = self.term;
        let writes = (self.rows).writes(rows, Stamp { term, epoch }, &tag_key(b"key"));
        for (name, bytes) in writes.clone() {
            self.replicated.insert(name, bytes.unwrap());
        }
        assert_eq!(
            self.rows.apply(&changes(writes.clone(), false)),
            Ok(Some(true))
        );
        writes
    }

    fn edit<T>(
        &mut self,
        epoch: u64,
        edit: impl FnOnce(&mut Access, ChangeRecord) -> Result<T, ChangeError>,
    ) -> Writes {
        let mut next = self.rows.committed.clone();
        edit(&mut next, record(epoch)).unwrap();
        let edited = next.edited(&self.rows.committed).into_iter();
        let rows: Vec<Written> = edited.map(|row| (row, None)).collect();
        self.commit(epoch, &rows)
    }

    /// Lets `member` follow this side, and recovers what it has lost.
    fn recover(&mut self, epoch: u64, member: &mut Self) -> Access {
        member.rows.apply(&self.all()).unwrap();
        let mut meanwhile = member.rows.current().unwrap();
        let rows = self.rows.recovered(&member.rows.lost);
        self.commit(epoch, &rows);
        assert!(self.rows.recovered(&member.rows.lost).is_empty());
        meanwhile.epoch = epoch;
        assert_eq!(
            meanwhile, self.rows.committed,
            "the member decided by the same rows"
        );
        meanwhile
    }
}

fn record(at_ms: u64) -> ChangeRecord {
    ChangeRecord {
        by: "operator:admin".to_owned(),
        at_ms,
        reason: String::new(),
    }
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn acme() -> TenantId {
    "acme".parse().unwrap()
}

fn agent() -> Address {
    "acme/laptop".parse().unwrap()
}

fn key(hash: u8) -> KeyRow {
    KeyRow {
        has_lineage: true,
        hash: [hash; 32],
        operator: name("ann"),
        scopes: Vec::new(),
        networks: Vec::new(),
        made: record(1),
        expires_ms: u64::MAX,
        login: None,
        revoked: None,
    }
}

fn set_role(access: &mut Access, role: &str, made: ChangeRecord) -> Result<bool, ChangeError> {
    let roles = [role.parse().unwrap()].into();
    access.set_operator(&name("ann"), roles, BTreeSet::new(), made)
}

fn role(access: &Access) -> String {
    let roles = &access.operators[&name("ann")].roles;
    roles.first().unwrap().to_string()
}

/// The members, and the control nodes that were restored from a backup of epoch 10.
fn both_sides() -> (Side, Side) {
    let mut members = Side::default();
    members.edit(10, |access, made| {
        set_role(access, "administrator", made.clone())?;
        access.add_key(&name("first"), key(1))?;
        access.put_policy(&name("old"), String::new(), (name("ann"), 1), None)?;
        access.set_tenant(&acme(), BTreeMap::new(), made)
    });
    let restored = members.copy(7);
    (members, restored)
}

#[test]
fn change_writes_only_its_rows_and_loses_none() {
    let (mut side, _) = both_sides();
    let writes = side.edit(20, |access, record| {
        access.keys.get_mut(&name("absent"));
        set_role(access, "administrator", record.clone())?;
        access.revoke_key(&name("first"), record)
    });
    let names: Vec<&str> = writes.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["access/keys/first", HEAD]);
    assert_eq!(side.rows.apply(&side.all()), Ok(Some(false)));
    assert!(side.rows.lost.is_empty());
    let rows = (side.replicated.iter()).map(|(name, bytes)| (name.as_str(), bytes.as_slice()));
    assert_eq!(export(rows), Ok(Some(side.rows.committed)));
}

#[test]
fn unreadable_row_or_missing_head_changes_nothing() {
    let (mut side, mut other) = both_sides();
    let before = side.rows.committed.clone();
    let later = (("approvals/one".to_owned(), Some(b"{}".to_vec())), None);
    let deletion = (("keys/first".to_owned(), None), None);
    let stamp = Stamp { term: 7, epoch: 20 };
    let writes = other
        .rows
        .writes(&[deletion, later], stamp, &tag_key(b"key"));
    assert!(side.rows.apply(&changes(writes, false)).is_err());
    other.replicated.remove(HEAD);
    assert_eq!(side.rows.apply(&other.all()), Ok(None));
    assert_eq!(side.rows.current(), Ok(before));
}

#[test]
fn changes_and_deletions_of_both_sides_survive_a_restore() {
    let (mut members, mut restored) = both_sides();
    members.edit(20, |access, record| {
        access.delete_policy(&name("old"))?;
        access.add_key(&name("second"), key(2))?;
        access.revoke_key(&name("first"), record)
    });
    restored.edit(30, |access, record| {
        access.revoke_agent(&agent(), record, crate::state::Level::Cluster)
    });
    let access = restored.recover(40, &mut members);
    assert!(access.policies.is_empty() && access.keys.len() == 2);
    assert!(access.keys[&name("first")].revoked.is_some());
    assert!(access.agents.contains_key(&agent()));
}

#[test]
fn earlier_change_of_a_row_stays_with_the_revocations_of_both_sides() {
    for is_restored_leading in [true, false] {
        let (mut members, mut restored) = both_sides();
        members.edit(20, |access, record| {
            set_role(access, "viewer", record.clone())?;
            access.add_key(&name("twice"), key(2))?;
            access.revoke_agent(&agent(), record.clone(), crate::state::Level::Cluster)?;
            access.block_tenant(&acme(), record, true, crate::state::Level::Cluster)
        });
        members.edit(21, |access, _| {
            access.reinstate_agent(&agent(), crate::state::Level::Cluster)
        });
        restored.edit(30, |access, record| {
            access.add_key(&name("twice"), key(3))?;
            access.revoke_key(&name("twice"), record.clone())?;
            access.set_tenant(&acme(), [("agents".to_owned(), 1)].into(), record.clone())?;
            access.revoke_agent(&agent(), record.clone(), crate::state::Level::Cluster)?;
            access.revoke_operator(&name("ann"), Some(record))
        });
        let access = if is_restored_leading {
            restored.recover(40, &mut members)
        } else {
            members.recover(40, &mut restored)
        };
        assert_eq!(role(&access), "viewer");
        assert!(access.operators[&name("ann")].revoked.is_some());
        assert!(access.tenants[&acme()].blocked.is_some());
        assert!(access.agents.contains_key(&agent()));
        assert_eq!(access.keys[&name("twice")], key(2));
    }
}

#[test]
fn revocation_of_an_entity_is_a_row_of_its_own() {
    let entity = agent().with_entity("ann@example.com/é #1".parse().unwrap());
    let (mut members, mut restored) = both_sides();
    members.edit(20, |access, record| {
        access.revoke_agent(&entity, record, crate::state::Level::Cluster)
    });
    let access = restored.recover(40, &mut members);
    assert_eq!(Vec::from_iter(access.agents.keys()), [&entity]);
}

#[test]
fn reinstatement_survives_a_restore() {
    let (mut members, _) = both_sides();
    members.edit(11, |access, record| {
        access.frozen = Some(record.clone());
        access.revoke_operator(&name("ann"), Some(record))
    });
    let mut restored = members.copy(7);
    members.edit(20, |access, _| {
        access.frozen = None;
        access.revoke_operator(&name("ann"), None)
    });
    let access = restored.recover(40, &mut members);
    assert!(access.frozen.is_none() && access.operators[&name("ann")].revoked.is_none());
}

#[test]
fn member_that_returns_late_undoes_no_later_change() {
    let (mut members, mut restored) = both_sides();
    members.edit(20, |access, made| set_role(access, "operator", made));
    let mut behind = members.copy(0);
    members.edit(21, |access, made| set_role(access, "administrator", made));
    let mut late = members.copy(0);
    restored.recover(40, &mut members);
    restored.edit(50, |access, made| set_role(access, "viewer", made));
    assert_eq!(role(&restored.recover(60, &mut late)), "viewer");
    assert_eq!(role(&restored.recover(70, &mut behind)), "viewer");
}

/// A member follows the restored leader from its own revision on, until the control group notices the restore.
#[test]
fn revocation_survives_single_rows_of_the_restored_side() {
    let (mut members, mut restored) = both_sides();
    members.edit(20, |access, record| {
        access.revoke_key(&name("first"), record.clone())?;
        access.revoke_operator(&name("ann"), Some(record))
    });
    let writes = restored.edit(30, |access, made| set_role(access, "viewer", made));
    members.rows.apply(&changes(writes, false)).unwrap();
    let meanwhile = members.rows.current().unwrap();
    for access in [meanwhile, restored.recover(40, &mut members)] {
        assert!(access.operators[&name("ann")].revoked.is_some());
        assert!(access.keys[&name("first")].revoked.is_some());
    }
}

#[test]
fn only_old_deletions_are_forgotten() {
    let (mut side, _) = both_sides();
    side.edit(20, |access, _| access.delete_policy(&name("old")));
    assert_eq!(side.rows.old_deletions(20).count(), 0);
    let old: Writes = side.rows.old_deletions(21).collect();
    assert_eq!(old, [("access/policies/old".to_owned(), None)]);
    side.rows.apply(&changes(old, false)).unwrap();
    assert!(side.rows.lost.is_empty() && side.rows.old_deletions(21).count() == 0);
}
