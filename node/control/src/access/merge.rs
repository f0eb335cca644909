//! Merges two versions of the access document. They differ when the CA was restored from a backup: the CA continues
//! from the backup, while members have later changes. Pure.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Address, Name, hex::hex};

use super::document::{Access, ChangeRecord, KeyRow};

/// Whether `later` lacks something that no change removes from `earlier`: operators, unexpired keys or revocations.
pub(crate) fn forgets(earlier: &Access, later: &Access) -> bool {
    let lost_key = earlier.keys.iter().any(|(name, row)| {
        let is_same = |now: &&KeyRow| now.hash == row.hash;
        // A merge can rename a key.
        let named = later.keys.get(name).filter(is_same);
        match named.or_else(|| later.keys.values().find(is_same)) {
            Some(now) => row.revoked.is_some() && now.revoked.is_none(),
            // Only an expired key is removed, or replaced by another of its name.
            None => row.expires_ms > later.epoch,
        }
    });
    let mut operators = earlier.operators.keys();
    let mut tokens = earlier.tokens.keys();
    let mut deployments = earlier.deployments.keys();
    lost_key
        || later.epoch < earlier.epoch
        || operators.any(|name| !later.operators.contains_key(name))
        || tokens.any(|token| !later.tokens.contains_key(token))
        || deployments.any(|one| !later.deployments.contains_key(one))
}

/// One document with the changes of both sides since `base`. Where both changed a row, the members' version (`theirs`)
/// wins: it was in force.
///
/// SECURITY: what either side has revoked stays revoked.
pub(crate) fn merged(base: &Access, ours: &Access, theirs: &Access) -> Access {
    let base = &common(base, theirs);
    macro_rules! rows {
        ($field:ident) => {
            rows(&base.$field, &ours.$field, &theirs.$field)
        };
    }
    let mut merged = Access {
        epoch: ours.epoch.max(theirs.epoch),
        operators: rows!(operators),
        keys: rows!(keys),
        tenants: rows!(tenants),
        policies: rows!(policies),
        tokens: rows!(tokens),
        agents: rows!(agents),
        deployments: rows!(deployments),
        secrets: rows!(secrets),
        models: rows!(models),
        tools: rows!(tools),
        hooks: rows!(hooks),
        groups: groups(base, ours, theirs),
        sign_outs: ours.sign_outs.max(theirs.sign_outs),
        frozen: row(&base.frozen, &ours.frozen, &theirs.frozen).clone(),
    };
    keep_displaced_keys(&mut merged, ours);
    for side in [ours, theirs] {
        for (name, row) in &side.keys {
            if let Some(kept) = merged.keys.get_mut(name)
                && kept.hash == row.hash
                && kept.revoked.is_none()
            {
                kept.revoked.clone_from(&row.revoked);
            }
        }
        for (name, row) in &side.operators {
            // An operator can be reinstated: only a revocation that the other side does not know overrides that.
            let before = base
                .operators
                .get(name)
                .and_then(|row| row.revoked.as_ref());
            if let Some(kept) = merged.operators.get_mut(name)
                && kept.revoked.is_none()
                && row.revoked.as_ref() != before
            {
                kept.revoked.clone_from(&row.revoked);
            }
        }
        for (name, row) in &side.tenants {
            // The same for a tenant that is blocked: the other side may have changed its quota.
            let before = base.tenants.get(name).and_then(|row| row.blocked.as_ref());
            if let Some(kept) = merged.tenants.get_mut(name)
                && kept.blocked.is_none()
                && row.blocked.as_ref() != before
            {
                kept.blocked.clone_from(&row.blocked);
            }
        }
        for (token, record) in &side.tokens {
            let entry = merged.tokens.entry(*token);
            entry.or_insert_with(|| record.clone());
        }
        for (deployment, record) in &side.deployments {
            let entry = merged.deployments.entry(deployment.clone());
            entry.or_insert_with(|| record.clone());
        }
    }
    merged
}

/// `base` without the changes that `theirs` cannot know, and so has not undone. It has some if several nodes were restored:
/// they confirm each other's changes before the other members return.
fn common(base: &Access, theirs: &Access) -> Access {
    let mut common = base.clone();
    if base.epoch <= theirs.epoch {
        return common;
    }
    let is_later = |record: &mut ChangeRecord| record.at_ms > theirs.epoch;
    // No change deletes these.
    (common.operators).retain(|name, _| theirs.operators.contains_key(name));
    (common.keys).retain(|name, _| theirs.keys.contains_key(name));
    (common.tenants).retain(|name, _| theirs.tenants.contains_key(name));
    for operator in common.operators.values_mut() {
        operator.revoked.take_if(is_later);
    }
    for tenant in common.tenants.values_mut() {
        tenant.blocked.take_if(is_later);
    }
    common.agents.retain(|_, revoked| !is_later(revoked));
    common.frozen.take_if(is_later);
    // SECURITY: a membership has no time, so an addition on one side looks like a removal on the other. It is taken for a
    // removal.
    for (agent, groups) in &theirs.groups {
        let known = common.groups.entry(agent.clone()).or_default();
        known.extend(groups.iter().cloned());
    }
    undo(&mut common.policies, &theirs.policies, |row| {
        row.applied_ms > theirs.epoch
    });
    undo(&mut common.secrets, &theirs.secrets, |row| {
        row.changed_ms > theirs.epoch
    });
    undo(&mut common.models, &theirs.models, |row| {
        row.changed.at_ms > theirs.epoch
    });
    undo(&mut common.tools, &theirs.tools, |row| {
        row.changed.at_ms > theirs.epoch
    });
    undo(&mut common.hooks, &theirs.hooks, |row| {
        row.changed.at_ms > theirs.epoch
    });
    common
}

/// Replaces the later rows of `common` by those of `theirs`, so that the later version wins.
fn undo<K: Ord + Clone, V: Clone>(
    common: &mut BTreeMap<K, V>,
    theirs: &BTreeMap<K, V>,
    is_later: impl Fn(&V) -> bool,
) {
    common.retain(|name, row| {
        !is_later(row)
            || theirs
                .get(name)
                .map(|earlier| row.clone_from(earlier))
                .is_some()
    });
}

/// The groups of agents. Each membership is merged by itself: an addition to one group does not undo the other side's
/// removal from another.
fn groups(base: &Access, ours: &Access, theirs: &Access) -> BTreeMap<Address, BTreeSet<Name>> {
    let mut merged: BTreeMap<Address, BTreeSet<Name>> = BTreeMap::new();
    for (agent, groups) in ours.groups.iter().chain(&theirs.groups) {
        for group in groups {
            let has = |side: &Access| {
                side.groups
                    .get(agent)
                    .is_some_and(|all| all.contains(group))
            };
            if *row(&has(base), &has(ours), &has(theirs)) {
                merged
                    .entry(agent.clone())
                    .or_default()
                    .insert(group.clone());
            }
        }
    }
    merged
}

/// Renames the keys of `ours` whose names the other side has used too. Nodes that know one refuse a document without it.
fn keep_displaced_keys(merged: &mut Access, ours: &Access) {
    let hashes: BTreeSet<[u8; 32]> = merged.keys.values().map(|row| row.hash).collect();
    for row in ours.keys.values() {
        let start = row.hash.first_chunk::<6>().copied().unwrap_or_default();
        if row.expires_ms > merged.epoch
            && !hashes.contains(&row.hash)
            && let Ok(name) = format!("restored-{}", hex(&start)).parse()
        {
            merged.keys.insert(name, row.clone());
        }
    }
}

fn rows<K: Ord + Clone, V: PartialEq + Clone>(
    base: &BTreeMap<K, V>,
    ours: &BTreeMap<K, V>,
    theirs: &BTreeMap<K, V>,
) -> BTreeMap<K, V> {
    let keys: BTreeSet<&K> = ours.keys().chain(theirs.keys()).collect();
    let kept = |key: &K| row(&base.get(key), &ours.get(key), &theirs.get(key)).cloned();
    keys.into_iter()
        .filter_map(|key| Some((key.clone(), kept(key)?)))
        .collect()
}

/// The members' row, unless only this side changed it.
fn row<'a, T: PartialEq>(base: &T, ours: &'a T, theirs: &'a T) -> &'a T {
    if theirs == base { ours } else { theirs }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(reason: &str) -> ChangeRecord {
        ChangeRecord {
            by: "operator:admin".to_owned(),
            at_ms: 1,
            reason: reason.to_owned(),
        }
    }

    /// A document with an operator and an API key for each name.
    fn access(epoch: u64, names: &[&str]) -> Access {
        let mut access = Access::default();
        for (number, name) in names.iter().enumerate() {
            let name: Name = name.parse().unwrap();
            let (roles, groups) = (BTreeSet::new(), BTreeSet::new());
            let made = record("made");
            access
                .set_operator(&name, roles, groups, made.clone())
                .unwrap();
            let row = KeyRow {
                login: None,
                hash: [u8::try_from(number).unwrap(); 32],
                operator: name.clone(),
                scopes: Vec::new(),
                networks: Vec::new(),
                made,
                expires_ms: 1_000,
                revoked: None,
            };
            access.add_key(&name, row).unwrap();
        }
        access.epoch = epoch;
        access
    }

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    #[test]
    fn access_document_without_a_revocation_is_no_successor() {
        let before = access(5, &["ann", "bob"]);
        let mut after = before.clone();
        after.epoch = 6;
        assert!(!forgets(&before, &after));
        after.revoke_key(&name("ann"), record("stolen")).unwrap();
        assert!(!forgets(&before, &after));
        let mut restored = before.clone();
        assert!(forgets(&after, &restored), "its epoch is older");
        restored.epoch = 7;
        assert!(forgets(&after, &restored), "the key is valid in it");
        let mut fewer = access(7, &["ann"]);
        assert!(forgets(&before, &fewer));
        fewer.operators.clone_from(&before.operators);
        assert!(forgets(&before, &fewer), "a key is missing");
        fewer.epoch = 1_001;
        assert!(!forgets(&before, &fewer), "which had expired");
    }

    #[test]
    fn merged_access_document_keeps_all_revocations_and_changes() {
        let base = access(5, &["ann", "bob"]);
        let mut theirs = access(9, &["ann", "bob", "eve"]);
        theirs.revoke_key(&name("ann"), record("stolen")).unwrap();
        theirs
            .revoke_operator(&name("bob"), Some(record("left")))
            .unwrap();
        assert_eq!(merged(&base, &base, &theirs), theirs);

        let mut ours = base.clone();
        ours.epoch = 20;
        ours.revoke_key(&name("bob"), record("lost")).unwrap();
        for operator in ["ann", "new"] {
            let (roles, groups) = (["viewer".parse().unwrap()].into(), BTreeSet::new());
            ours.set_operator(&name(operator), roles, groups, record("made"))
                .unwrap();
        }
        let both = merged(&base, &ours, &theirs);
        assert_eq!(both.epoch, 20);
        assert!(both.operators.contains_key(&name("eve")));
        assert!(both.operators.contains_key(&name("new")));
        assert_eq!(both.operators[&name("ann")].roles.len(), 1);
        assert!(both.operators[&name("bob")].revoked.is_some());
        assert!(both.keys[&name("ann")].revoked.is_some());
        assert!(both.keys[&name("bob")].revoked.is_some());
        assert!(!forgets(&theirs, &both) && !forgets(&ours, &both));
    }

    #[test]
    fn changes_that_restored_nodes_confirmed_to_each_other_are_kept() {
        let mut theirs = access(9, &["ann", "bob", "twice"]);
        theirs.revoke_key(&name("ann"), record("stolen")).unwrap();
        let later = ChangeRecord {
            at_ms: 20,
            ..record("after the restore")
        };
        let mut ours = access(20, &["ann", "bob", "twice", "split"]);
        ours.keys.get_mut(&name("twice")).unwrap().hash = [9; 32];
        ours.revoke_operator(&name("bob"), Some(later.clone()))
            .unwrap();
        ours.put_policy(&name("new"), "text".to_owned(), (name("ann"), 20), None)
            .unwrap();
        ours.frozen = Some(later);
        let both = merged(&ours, &ours, &theirs);
        assert!(!forgets(&theirs, &both) && !forgets(&ours, &both));
        let keys: Vec<&str> = both.keys.keys().map(|name| name.as_str()).collect();
        assert_eq!(
            keys,
            ["ann", "bob", "restored-090909090909", "split", "twice"]
        );
        assert!(both.operators[&name("bob")].revoked.is_some() && both.frozen.is_some());
        assert!(both.policies.contains_key(&name("new")));
    }

    #[test]
    fn merged_access_document_keeps_deletions_and_reinstatements() {
        let mut base = access(5, &["ann"]);
        let by = (name("ann"), 1);
        base.put_policy(&name("old"), "text".to_owned(), by, None)
            .unwrap();
        base.revoke_operator(&name("ann"), Some(record("mistake")))
            .unwrap();
        let mut theirs = base.clone();
        theirs.delete_policy(&name("old")).unwrap();
        theirs.revoke_operator(&name("ann"), None).unwrap();
        assert_eq!(merged(&base, &base, &theirs), theirs);
    }

    #[test]
    fn group_memberships_are_merged_one_by_one() {
        let laptop: Address = "acme/laptop".parse().unwrap();
        let robot: Address = "acme/robot".parse().unwrap();
        let mut base = access(5, &["ann"]);
        for agent in [&laptop, &robot] {
            let groups = [name("staff"), name("admins")].into();
            base.set_groups(agent, groups).unwrap();
        }
        let (mut ours, mut theirs) = (base.clone(), base.clone());
        (ours.epoch, theirs.epoch) = (20, 9);
        ours.remove_from_group(&name("admins"), &laptop).unwrap();
        theirs.add_to_group(&name("berlin"), &laptop).unwrap();
        ours.remove_from_group(&name("admins"), &robot).unwrap();
        theirs.remove_from_group(&name("staff"), &robot).unwrap();
        let expected = [(laptop, [name("berlin"), name("staff")].into())];
        assert_eq!(merged(&base, &ours, &theirs).groups, expected.into());
    }

    #[test]
    fn removals_from_groups_are_kept_when_several_nodes_were_restored() {
        let laptop: Address = "acme/laptop".parse().unwrap();
        let member_of = |epoch, groups: [&str; 2]| {
            let mut access = access(epoch, &["ann"]);
            access.set_groups(&laptop, groups.map(name).into()).unwrap();
            access
        };
        let ours = member_of(20, ["staff", "admins"]);
        let theirs = member_of(9, ["staff", "berlin"]);
        let both = merged(&ours, &ours, &theirs);
        assert_eq!(both.groups[&laptop], [name("staff")].into());
    }

    #[test]
    fn tenant_stays_blocked_when_the_other_side_changed_its_quota() {
        let mut base = access(5, &["ann"]);
        let tenant: caxton_capabilities::TenantId = "acme".parse().unwrap();
        let quota = |agents: u64| BTreeMap::from([("agents".to_owned(), agents)]);
        base.set_tenant(&tenant, quota(1), record("made")).unwrap();
        let (mut ours, mut theirs) = (base.clone(), base.clone());
        ours.block_tenant(&tenant, record("abuse"), true).unwrap();
        theirs
            .set_tenant(&tenant, quota(2), record("raised"))
            .unwrap();
        let both = merged(&base, &ours, &theirs);
        assert!(both.tenants[&tenant].blocked.is_some());
        assert_eq!(both.tenants[&tenant].quota, quota(2));
        // A block that the members have lifted since does not come back.
        let lifted = merged(&ours, &ours, &theirs);
        assert!(lifted.tenants[&tenant].blocked.is_none());
    }
}
