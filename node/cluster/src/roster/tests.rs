//! Who is admitted, with which token, name and key, and what a removal or a restore changes.

use super::{admission::AdmissionRefused, join_tokens::TOKENS_MAX, *};

const SECRET: Digest = [1; 32];
const KEY: Digest = [2; 32];
const OTHER: Digest = [3; 32];

fn roster(uses: u32) -> Roster {
    let mut roster = Roster::default();
    let row = TokenRow {
        hosts: Vec::new(),
        hash: SECRET,
        created_ms: 0,
        expires_ms: 100,
        uses,
        uses_left: uses,
        made_by: "admin".to_owned(),
    };
    roster.add_token(0, "t".to_owned(), row).unwrap();
    roster
}

/// Another token with the same secret.
fn token_made(roster: &mut Roster, id: &str, at: u64, made_by: &str) {
    let row = TokenRow {
        created_ms: at,
        made_by: made_by.to_owned(),
        uses_left: 5,
        ..roster.tokens["t"].clone()
    };
    roster.add_token(at, id.to_owned(), row).unwrap();
}

fn check(roster: &mut Roster, now: u64, token: (&str, &Digest), node: (&str, &Digest), word: &str) {
    let before = roster.clone();
    let is_proven = |key: &Digest| key == token.1;
    let found = match roster.admit(now, token.0, is_proven, node.0, node.1) {
        Ok(()) => "ok",
        Err(refused) => {
            assert_eq!(*roster, before, "a refusal changes nothing");
            match refused {
                AdmissionRefused::UnknownToken => "unknown",
                AdmissionRefused::Expired => "expired",
                AdmissionRefused::UsedUp => "used up",
                AdmissionRefused::NameTaken(_) => "name taken",
                AdmissionRefused::Removed(_) => "removed",
                AdmissionRefused::Revoked(_) => "revoked",
                AdmissionRefused::RevokedKey => "revoked key",
                AdmissionRefused::Full => "full",
                AdmissionRefused::NotTheHolder => "not the holder",
            }
        }
    };
    assert_eq!(found, word);
}

#[test]
fn removed_name_needs_a_later_token_also_if_the_clock_was_set_back() {
    for (earlier_ms, removed_ms, later_ms) in [(10, 90, 20), (80, 20, 30), (80, 90, 20)] {
        let mut roster = roster(1);
        check(&mut roster, 1, ("t", &SECRET), ("a", &KEY), "ok");
        token_made(&mut roster, "earlier", earlier_ms, "admin");
        assert!(roster.remove(removed_ms, "a", Departure::Removed));
        check(
            &mut roster,
            40,
            ("earlier", &SECRET),
            ("a", &OTHER),
            "removed",
        );
        token_made(&mut roster, "later", later_ms, "admin");
        check(
            &mut roster,
            40,
            ("earlier", &SECRET),
            ("a", &OTHER),
            "removed",
        );
        check(&mut roster, 40, ("later", &SECRET), ("a", &OTHER), "ok");
    }
}

#[test]
fn join_token_is_limited_in_uses_and_time() {
    let mut roster = roster(2);
    check(&mut roster, 1, ("t", &OTHER), ("a", &KEY), "unknown");
    check(&mut roster, 1, ("x", &SECRET), ("a", &KEY), "unknown");
    check(&mut roster, 100, ("t", &SECRET), ("a", &KEY), "expired");
    check(&mut roster, 99, ("t", &SECRET), ("a", &KEY), "ok");
    check(&mut roster, 1, ("t", &SECRET), ("b", &OTHER), "ok");
    check(&mut roster, 1, ("t", &SECRET), ("c", &[9; 32]), "used up");
}

#[test]
fn repeated_join_request_does_not_use_the_token_twice() {
    let mut roster = roster(1);
    check(&mut roster, 1, ("t", &SECRET), ("a", &KEY), "ok");
    roster.issued("a", &KEY, 50);
    check(&mut roster, 2, ("t", &SECRET), ("a", &KEY), "ok");
    check(&mut roster, 2, ("t", &SECRET), ("a", &OTHER), "name taken");
    assert_eq!(roster.tokens["t"].uses_left, 0);
}

#[test]
fn node_name_can_be_reused_only_after_removal() {
    let mut roster = roster(5);
    roster.found(1, "a", &KEY, 50, Vec::new());
    check(&mut roster, 1, ("t", &SECRET), ("a", &OTHER), "name taken");
    assert!(roster.remove(61, "a", Departure::Removed));
    assert!(!roster.is_member("a"));
    assert!(!roster.remove(62, "a", Departure::Removed));
    assert_eq!(roster.names(true), ["a"]);
    token_made(&mut roster, "later", 62, "admin");
    check(&mut roster, 63, ("later", &SECRET), ("a", &OTHER), "ok");
    assert!(roster.is_member("a"));
}

#[test]
fn removed_node_rejoins_with_a_later_token_and_a_new_key() {
    let mut roster = roster(5);
    check(&mut roster, 1, ("t", &SECRET), ("a", &KEY), "ok");
    roster.issued("a", &KEY, 50);
    roster.issued("a", &OTHER, 90);
    roster.remove(10, "a", Departure::Removed);
    // The removed node still has this token.
    check(&mut roster, 11, ("t", &SECRET), ("a", &[7; 32]), "removed");
    token_made(&mut roster, "same moment", 10, "admin");
    check(
        &mut roster,
        11,
        ("same moment", &SECRET),
        ("a", &[7; 32]),
        "removed",
    );
    token_made(&mut roster, "later", 11, "admin");
    for revoked in [&KEY, &OTHER] {
        check(
            &mut roster,
            12,
            ("later", &SECRET),
            ("a", revoked),
            "revoked key",
        );
        check(
            &mut roster,
            12,
            ("later", &SECRET),
            ("b", revoked),
            "revoked key",
        );
    }
    check(&mut roster, 12, ("later", &SECRET), ("a", &[7; 32]), "ok");
    for revoked in [&KEY, &OTHER] {
        check(
            &mut roster,
            13,
            ("later", &SECRET),
            ("c", revoked),
            "revoked key",
        );
    }
}

#[test]
fn name_of_a_node_that_left_is_free_for_any_token() {
    let mut roster = roster(5);
    for (name, key) in [("left", &KEY), ("removed", &OTHER)] {
        check(&mut roster, 1, ("t", &SECRET), (name, key), "ok");
    }
    token_made(&mut roster, "near", 1, NEIGHBOURS);
    roster.remove(10, "left", Departure::Left);
    roster.remove(10, "removed", Departure::Removed);
    check(&mut roster, 11, ("t", &SECRET), ("left", &[8; 32]), "ok");
    check(
        &mut roster,
        11,
        ("near", &SECRET),
        ("removed", &[9; 32]),
        "ok",
    );
}

#[test]
fn expired_member_rejoins_with_its_key_and_a_new_token() {
    let mut roster = roster(5);
    check(&mut roster, 1, ("t", &SECRET), ("a", &KEY), "ok");
    roster.issued("a", &KEY, 20);
    token_made(&mut roster, "new", 30, "admin");
    check(
        &mut roster,
        31,
        ("new", &SECRET),
        ("a", &OTHER),
        "name taken",
    );
    check(&mut roster, 31, ("new", &SECRET), ("a", &KEY), "ok");
    assert_eq!(roster.tokens["new"].uses_left, 4);
    roster.issued("a", &KEY, 90);
    // Revoked but not removed: an operator must remove it first.
    roster.lock_out("a");
    for token in ["t", "new"] {
        check(&mut roster, 32, (token, &SECRET), ("a", &KEY), "revoked");
    }
    roster.remove(33, "a", Departure::Removed);
    token_made(&mut roster, "newer", 34, "admin");
    check(
        &mut roster,
        35,
        ("newer", &SECRET),
        ("a", &KEY),
        "revoked key",
    );
    check(&mut roster, 35, ("newer", &SECRET), ("a", &OTHER), "ok");
}

#[test]
fn member_can_rejoin_with_its_previous_key() {
    let mut roster = roster(5);
    check(&mut roster, 1, ("t", &SECRET), ("a", &KEY), "ok");
    roster.issued("a", &KEY, 20);
    roster.issued("a", &OTHER, 30);
    token_made(&mut roster, "new", 31, "admin");
    let stranger = ("a", &[7; 32]);
    check(&mut roster, 32, ("new", &SECRET), stranger, "name taken");
    check(&mut roster, 32, ("new", &SECRET), ("a", &KEY), "ok");
    roster.issued("a", &KEY, 90);
    assert_eq!(roster.names["a"].former_keys, [OTHER]);
    // After the removal none of its keys is certified again.
    roster.remove(40, "a", Departure::Removed);
    for revoked in [&KEY, &OTHER] {
        let other = ("b", revoked);
        check(&mut roster, 41, ("new", &SECRET), other, "revoked key");
    }
}

#[test]
fn address_belongs_to_the_last_member_seen_there() {
    let mut roster = roster(5);
    let address = |last: u8| IpAddr::from([10, 0, 0, last]);
    for (name, key) in [("a", &KEY), ("b", &OTHER)] {
        check(&mut roster, 1, ("t", &SECRET), (name, key), "ok");
    }
    roster.set_address("a", address(1));
    roster.set_address("b", address(2));
    roster.set_address("b", address(1));
    let held = ["a", "b"].map(|name| roster.names[name].address);
    assert_eq!(held, [None, Some(address(1))]);
}

#[test]
fn member_is_identified_by_the_key_of_its_valid_certificate() {
    let mut roster = roster(1);
    check(&mut roster, 1, ("t", &SECRET), ("a", &KEY), "ok");
    roster.issued("a", &OTHER, 50);
    let not = Err(AdmissionRefused::NotTheHolder);
    assert_eq!(roster.is_holder(49, "a", &OTHER), Ok(()));
    assert_eq!(roster.is_holder(49, "a", &KEY), not);
    assert_eq!(roster.is_holder(50, "a", &OTHER), not);
    assert_eq!(roster.is_holder(49, "b", &OTHER), not);
    assert!(roster.may_renew(49, "a") && !roster.may_renew(50, "a"));
    let mut revoked = roster.clone();
    revoked.lock_out("a");
    assert_eq!(revoked.is_holder(1, "a", &OTHER), not);
    assert!(!revoked.may_renew(1, "a") && revoked.is_member("a"));
    roster.remove(40, "a", Departure::Removed);
    assert_eq!(roster.is_holder(49, "a", &OTHER), not);
    assert!(!roster.may_renew(41, "a"));
}

#[test]
fn restored_roster_adopts_members_and_removals_of_a_later_state() {
    let mut roster = roster(5);
    let names = |all: &[&str]| all.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
    for name in ["a", "b", "here", "gone-here"] {
        check(&mut roster, 1, ("t", &SECRET), (name, &KEY), "ok");
        roster.issued(name, &KEY, 50);
    }
    roster.remove(2, "gone-here", Departure::Removed);
    let agreed = Names {
        members: &names(&["a", "b", "gone-here"]),
        removed: &[],
    };
    let later = Names {
        members: &names(&["a", "c", "gone-here"]),
        removed: &names(&["b", "d"]),
    };
    roster.merge(60, 90, later, agreed);
    assert_eq!(roster.names(false), ["a", "c", "here"]);
    assert_eq!(roster.names(true), ["b", "d", "gone-here"]);
    assert!(roster.may_renew(61, "a") && roster.may_renew(61, "c"));
    assert!(!roster.may_renew(3, "b"));
    assert!(roster.is_holder(3, "b", &KEY).is_err());
    let before = roster.clone();
    roster.merge(60, 90, later, agreed);
    assert_eq!(roster, before, "merging again changes nothing");
}

#[test]
fn member_missing_from_a_backup_can_be_revoked() {
    let mut roster = roster(5);
    let later = Names {
        members: &["a".to_owned()],
        removed: &[],
    };
    let agreed = Names {
        members: &[],
        removed: &[],
    };
    roster.merge(1, 90, later, agreed);
    roster.issued("a", &KEY, 90);
    roster.lock_out("a");
    check(&mut roster, 2, ("t", &SECRET), ("a", &KEY), "revoked");
    check(&mut roster, 2, ("t", &SECRET), ("b", &KEY), "revoked key");
}

#[test]
fn only_expired_join_tokens_make_room() {
    let mut roster = roster(1);
    let row = roster.tokens["t"].clone();
    for number in 1..TOKENS_MAX {
        roster
            .add_token(0, format!("t{number}"), row.clone())
            .unwrap();
    }
    assert_eq!(
        roster.add_token(99, "new".to_owned(), row.clone()),
        Err(TooManyTokens)
    );
    assert_eq!(roster.add_token(100, "new".to_owned(), row), Ok(()));
}

#[test]
fn founder_is_a_member_like_the_others() {
    let mut roster = roster(5);
    let host = "caxton.acme.example".to_owned();
    roster.found(1, "a", &KEY, 50, vec![host.clone()]);
    assert!(roster.may_renew(49, "a") && !roster.may_renew(50, "a"));
    assert!(roster.is_trusted("a"));
    roster.issued("a", &OTHER, 90);
    assert_eq!(roster.names["a"].hosts, [host]);
    roster.lock_out("a");
    assert!(!roster.is_trusted("a") && !roster.may_renew(2, "a"));
    assert!(roster.remove(61, "a", Departure::Removed));
    token_made(&mut roster, "later", 62, "admin");
    check(&mut roster, 63, ("later", &SECRET), ("a", &[7; 32]), "ok");
    assert!(
        roster.names["a"].hosts.is_empty(),
        "its successor is another machine"
    );
}
