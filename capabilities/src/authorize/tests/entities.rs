//! Entities as senders, receivers and subjects.

use super::*;
use crate::request::PrincipalFacts;

/// A sealed token of an operator, with a further block for each subject.
fn chain(subjects: &[&str]) -> Verified {
    let mut one = first(&["send acme/two"], Some(&holder(11)));
    one.subject = "operator:ann".parse().ok();
    let mut token = issued(one);
    for (key, subject) in (11..).zip(subjects) {
        let mut next = terms(&["send acme/two"], Some(&holder(key + 1)));
        next.subject = Some(subject.parse().unwrap());
        next.holder = next.holder.filter(|_| token.ids().len() < subjects.len());
        token = token.attenuate(&holder(key), next, [key; 16]).unwrap();
    }
    verify(&token, &issuers(), &Revoked::default(), at(BEGIN)).unwrap()
}

#[test]
fn entity_presents_the_token_of_its_agent_but_not_that_of_another_entity() {
    let presents = |subject| {
        let token = chain(&[subject]);
        ["acme/one", "acme/one/a", "acme/one/b", "acme/six/a"]
            .map(|sender| sends(&trust(|_| {}), sender, "acme/two/x", Ok(&token)) == "rules/one")
    };
    assert_eq!(presents("acme/one"), [true, true, true, false]);
    assert_eq!(presents("acme/one/a"), [false, true, false, false]);
}

#[test]
fn entity_does_not_act_on_behalf_of_its_own_agent() {
    let check = |subjects: &[&str], expected: &[&str]| {
        let presenter = subjects.last().unwrap().parse().unwrap();
        let right = Right::send(&"acme/two".parse().unwrap());
        let request = Request {
            presenter: Some(&presenter),
            ..Request::new(&right, at(BEGIN))
        };
        let allowed = chain(subjects).authorize(&request).unwrap();
        let behalf: Vec<_> = allowed.behalf().map(ToString::to_string).collect();
        assert_eq!(behalf, expected, "{subjects:?}");
    };
    let (agent, entity, other) = ("acme/one", "acme/one/a", "acme/six/a");
    check(&[agent, entity], &[]);
    check(&[agent, agent, entity, other], &[entity]);
    check(&[agent, entity, "acme/one/b"], &[entity]);
    check(&[agent, entity, agent, other], &[entity, agent]);
    check(&[agent, other, entity], &[agent, other]);
}

#[test]
fn entities_share_the_cached_permits_of_their_agent() {
    let ways = ["acme/one/a", "acme/one/b", "acme/one"].map(|sender| (sender, "operator:ann"));
    assert_eq!(asked(false, &ways), 1);
    assert_eq!(asked(true, &ways), 3);
}

#[test]
fn entity_is_revoked_singly_or_with_its_agent() {
    let works = |revoked| {
        let trust = trust(|all| all.revoked_agents.extend([address(revoked)]));
        // The first ones fill the cache.
        ["acme/one", "acme/one/a", "acme/one/b"].map(|actor| {
            let runs = trust.snapshot().stops(&address(actor), 1).is_none();
            for (sender, to) in [(actor, "operator:ann"), ("operator:ann", actor)] {
                let is_sent = sends(&trust, sender, to, no_token()) == "rules/one";
                assert_eq!(is_sent, runs, "{sender} to {to}");
            }
            runs
        })
    };
    assert_eq!(works("acme/one/b"), [true, true, false]);
    assert_eq!(works("acme/one"), [false; 3]);
}

#[test]
fn entity_has_the_groups_and_revoked_versions_of_its_agent() {
    let facts = Arc::new(PrincipalFacts {
        groups: ["staff".into()].into(),
        ..PrincipalFacts::default()
    });
    let mut snapshot = AccessSnapshot::new(issuers());
    snapshot
        .agents
        .insert(address("acme/one"), Arc::clone(&facts));
    snapshot.revoked_versions.insert((address("acme/one"), 2));
    let entity = address("acme/one/a");
    assert_eq!(snapshot.stops(&entity, 2), Some(Reason::VersionRevoked));
    assert_eq!(snapshot.principal(&Principal::Agent(entity)).facts, facts);
}
