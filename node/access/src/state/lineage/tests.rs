//! Which credentials end with their sources, and which ones a revocation lists.

use std::collections::BTreeSet;

use super::{CreationKind::*, *};
use crate::state::{ChangeRecord, KeyRow};

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn by(operator: &str, at_ms: u64) -> ChangeRecord {
    ChangeRecord {
        by: format!("operator:{operator}"),
        at_ms,
        reason: String::new(),
    }
}

fn row(operator: &str, made: ChangeRecord, has_lineage: bool) -> KeyRow {
    KeyRow {
        hash: [u8::try_from(made.at_ms).unwrap(); 32],
        operator: name(operator),
        scopes: Vec::new(),
        networks: Vec::new(),
        made,
        expires_ms: 1_000,
        login: None,
        revoked: None,
        has_lineage,
    }
}

/// Creates the key `new` for `operator` with the key `source`.
fn derive(
    access: &mut Access,
    source: &str,
    new: &str,
    operator: &str,
    is_lasting: bool,
) -> Result<(), ChangeError> {
    let maker = access.keys[&name(source)].operator.clone();
    let lineage = access.inherited(Some(&maker), vec![Key.named(source)]);
    let lineage = if is_lasting {
        lineage.lasting()
    } else {
        lineage
    };
    let made = by(maker.as_str(), access.keys.len() as u64 + 1);
    access.add_key(&name(new), row(operator, made, true))?;
    access.set_lineage(Key.named(new), lineage.acting_for(&name(operator)), 0)
}

/// Ada's key has created `spare` and the lasting `pipeline` for a bot, and each of those one more.
fn family() -> Access {
    let mut access = Access::default();
    for operator in ["ada", "bot"] {
        (access.set_operator(
            &name(operator),
            BTreeSet::new(),
            BTreeSet::new(),
            by("admin", 0),
        ))
        .unwrap();
    }
    access
        .add_key(&name("laptop"), row("ada", by("admin", 1), true))
        .unwrap();
    derive(&mut access, "laptop", "spare", "bot", false).unwrap();
    derive(&mut access, "spare", "spare-2", "bot", false).unwrap();
    derive(&mut access, "laptop", "pipeline", "bot", true).unwrap();
    derive(&mut access, "pipeline", "pipeline-2", "bot", false).unwrap();
    access
}

fn ended(access: &Access) -> Vec<&str> {
    let ended = access
        .lineages
        .iter()
        .filter(|(_, row)| access.revoked_source(row, |_| false).is_some());
    ended.map(|(key, _)| key.id.as_str()).collect()
}

#[test]
fn keys_end_with_each_ancestor_up_to_a_lasting_one() {
    let check = |end: &dyn Fn(&mut Access) -> Result<(), ChangeError>, expected: &[&str]| {
        let mut access = family();
        end(&mut access).unwrap();
        assert_eq!(ended(&access), expected);
    };
    let spares = ["spare", "spare-2"];
    check(&|_| Ok(()), &[]);
    check(
        &|access| access.revoke_key(&name("laptop"), by("admin", 9)),
        &spares,
    );
    check(
        &|access| access.revoke_operator(&name("ada"), Some(by("admin", 9))),
        &spares,
    );
    check(&|access| access.delete_operator(&name("ada")), &spares);
    check(
        &|access| access.revoke_key(&name("spare"), by("admin", 9)),
        &["spare-2"],
    );
    check(
        &|access| access.revoke_key(&name("pipeline"), by("admin", 9)),
        &["pipeline-2"],
    );
}

#[test]
fn later_key_with_the_name_of_a_deleted_source_revives_nothing() {
    let mut access = family();
    access.delete_operator(&name("ada")).unwrap();
    access
        .add_key(&name("laptop"), row("bot", by("admin", 9), true))
        .unwrap();
    assert_eq!(ended(&access), ["spare", "spare-2"]);
}

#[test]
fn revocation_lists_what_ends_and_what_stays_with_the_keys_of_earlier_releases() {
    let mut access = family();
    access
        .add_key(&name("former"), row("bot", by("ada", 7), false))
        .unwrap();
    for source in [Operator.named("ada"), Key.named("laptop")] {
        let expected = Descendants {
            ended: vec![Key.named("spare"), Key.named("spare-2")],
            remaining: ["pipeline", "pipeline-2", "former"]
                .map(|key| Key.named(key))
                .into(),
        };
        assert_eq!(access.descendants(&source, 0), expected, "{source}");
        assert_eq!(access.descendants(&source, 1_000), Descendants::default());
    }
}

#[test]
fn chain_of_keys_is_bounded_but_lasting_keys_succeed_each_other_for_ever() {
    let chain = |is_lasting| {
        let (mut access, mut source) = (family(), "laptop".to_owned());
        (0..40).try_for_each(|number| {
            let last = std::mem::replace(&mut source, format!("key-{number}"));
            derive(&mut access, &last, &source, "ada", is_lasting)
        })
    };
    assert!(chain(false).unwrap_err().to_string().contains("--lasting"));
    assert_eq!(chain(true), Ok(()));
}

#[test]
fn revoked_source_creates_nothing() {
    let mut access = family();
    access.revoke_key(&name("laptop"), by("admin", 9)).unwrap();
    let refused = derive(&mut access, "spare", "late", "bot", false).unwrap_err();
    assert_eq!(refused.to_string(), "`key:laptop` was revoked meanwhile");
}

#[test]
fn rows_of_things_that_are_gone_do_not_accumulate() {
    let mut access = family();
    for number in 0..3 * PRUNE_EVERY as u64 {
        let mut lineage = access.inherited(None, vec![Key.named("laptop")]);
        lineage.limit(Some(number + 1));
        access
            .set_lineage(Certificate.named(number), lineage, number)
            .unwrap();
    }
    assert!(access.lineages.len() <= PRUNE_EVERY);
    assert!(access.lineage(&Key.named("spare")).is_some());
}
