mod entities;

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use super::*;
use crate::{
    cast::{BEGIN, at, first, holder, issued, issuers, terms},
    id::{Address, Name, TokenId},
    issuers::Revoked,
    request::{PolicyAction, PolicyPrincipal, PolicyResource, PrincipalId, ResourceId},
    right::Action,
    verify::verify,
};

/// Permits sending, starting and reading, and forbids everything else.
#[derive(Debug)]
struct Sending;

impl Policies for Sending {
    fn epoch(&self) -> u64 {
        1
    }

    fn decide(&self, request: &PolicyRequest) -> Ruling {
        match request.action {
            PolicyAction::Send | PolicyAction::Start | PolicyAction::Read => {
                Ruling::Permit(["rules/one".into()].into())
            }
            _ => Ruling::Forbidden(["rules/secret".into()].into()),
        }
    }

    fn looks_at_context(&self, _request: &PolicyRequest) -> bool {
        false
    }
}

/// Permits every request of an agent and counts the decisions. `looks` is the result of `looks_at_context`.
#[derive(Debug, Default)]
struct Counting {
    asked: AtomicUsize,
    looks: bool,
}

impl Policies for Counting {
    fn epoch(&self) -> u64 {
        1
    }

    fn decide(&self, request: &PolicyRequest) -> Ruling {
        self.asked.fetch_add(1, Ordering::Relaxed);
        match request.principal.id {
            PrincipalId::Agent(_) => Ruling::Permit(["rules/one".into()].into()),
            _ => Ruling::NoRule,
        }
    }

    fn looks_at_context(&self, _request: &PolicyRequest) -> bool {
        self.looks
    }
}

fn address(text: &str) -> Address {
    let principal: Principal = text.parse().unwrap();
    principal.as_agent().unwrap().clone()
}

fn now() -> SystemTime {
    at(BEGIN).system_time()
}

fn token() -> Verified {
    let mut one = first(&["send acme/*"], Some(&holder(11)));
    one.subject = "operator:ann".parse().ok();
    let mut two = terms(&["send acme/two"], None);
    two.subject = "acme/one".parse().ok();
    let token = issued(one).attenuate(&holder(11), two, [2; 16]).unwrap();
    verify(&token, &issuers(), &Revoked::default(), at(BEGIN)).unwrap()
}

fn trust(change: impl FnOnce(&mut AccessSnapshot)) -> Trust {
    let mut snapshot = AccessSnapshot::new(issuers());
    change(&mut snapshot);
    Trust::new(Arc::new(Sending), Arc::new(snapshot), None)
}

fn sends(trust: &Trust, sender: &str, to: &str, token: Result<&Verified, Refusal>) -> String {
    let speech = Speech {
        said: Said {
            performative: "request",
            bytes: 5,
        },
        conversation: "cnv_01h455vb4pex5vsknk084sn02q".parse().ok(),
        token,
        is_reply: false,
    };
    let right = Right::send(&to.parse().unwrap());
    let decided = trust.authorize(&sender.parse().unwrap(), right, Some(&speech), now());
    match decided {
        Ok(permit) => permit.rule().to_string(),
        Err(denied) => denied.refusal.public_text(),
    }
}

fn no_token() -> Result<&'static Verified, Refusal> {
    Err(TokenRefused::TrustDomain.into())
}

#[test]
fn stale_trust_denies_what_it_permitted() {
    let until = now();
    let snapshot = Arc::new(AccessSnapshot::new(issuers()));
    let trust = Trust::new(Arc::new(Sending), snapshot, Some(until));
    let (owner, right) = ("operator:admin".parse().unwrap(), || {
        Right::new(Action::Read, Resource::Node)
    });
    assert!(trust.authorize(&owner, right(), None, until).is_ok());
    let later = until + Duration::from_secs(1);
    let denied = trust.authorize(&owner, right(), None, later).unwrap_err();
    assert!(denied.to_string().contains("out of date"), "{denied}");
}

#[test]
fn isolated_node_denies_until_it_has_contact_again() {
    let contact = ContactDeadline::default();
    let snapshot = Arc::new(AccessSnapshot::new(issuers()));
    let trust = Trust::new(Arc::new(Sending), snapshot, None).with_contact(contact.clone());
    let owner = "operator:admin".parse().unwrap();
    let read = |trust: &Trust| {
        let right = Right::new(Action::Read, Resource::Node);
        trust.authorize(&owner, right, None, now())
    };
    assert!(read(&trust).is_ok());
    contact.set(Some(now() - Duration::from_secs(1)));
    let denied = read(&trust).unwrap_err();
    assert!(denied.to_string().contains("isolated"), "{denied}");
    contact.set(Some(now() + Duration::from_secs(1)));
    assert!(read(&trust).is_ok());
}

/// How often policies are evaluated for these messages under one trust. `looks`: the policies read the context.
fn asked(looks: bool, ways: &[(&str, &str)]) -> usize {
    let counting = Arc::new(Counting {
        looks,
        ..Counting::default()
    });
    let policies = Arc::clone(&counting) as Arc<dyn Policies>;
    let snapshot = Arc::new(AccessSnapshot::new(issuers()));
    let trust = Trust::new(policies, snapshot, None);
    for (sender, to) in ways {
        let expected = if sender.starts_with("operator:") {
            "no rule permits this request"
        } else {
            "rules/one"
        };
        assert_eq!(sends(&trust, sender, to, no_token()), expected);
    }
    counting.asked.load(Ordering::Relaxed)
}

#[test]
fn permits_that_ignore_the_context_are_cached_and_denials_are_not() {
    let ways = [
        ("acme/one", "operator:ann"),
        ("acme/one", "operator:ann"),
        ("acme/two", "operator:ann"),
        ("acme/one", "operator:bob"),
        ("acme/one", "operator:ann"),
    ];
    assert_eq!(asked(false, &ways), 3);
    assert_eq!(asked(true, &ways), 5);
    let denied = [("operator:ann", "acme/one"); 3];
    assert_eq!(asked(false, &denied), 3);
}

#[test]
fn cached_permit_is_valid_for_one_action() {
    let (trust, ann) = (trust(|_| {}), "operator:ann".parse().unwrap());
    let decided = |action| {
        let right = Right::new(action, Resource::Agent(address("acme/one")));
        trust.authorize(&ann, right, None, now()).is_ok()
    };
    assert_eq!(
        [Action::Send, Action::Deploy, Action::Send].map(decided),
        [true, false, true]
    );
}

#[test]
fn message_between_agents_needs_a_token_that_allows_it() {
    let (trust, token) = (trust(|_| {}), token());
    let sent = |sender, to, token| sends(&trust, sender, to, token);
    assert_eq!(sent("acme/one", "acme/two", Ok(&token)), "rules/one");
    // The token's second block narrows the first, and the token is for one agent only.
    assert!(sent("acme/one", "acme/three", Ok(&token)).contains("no right covers this request"));
    assert!(sent("acme/six", "acme/two", Ok(&token)).contains("issued to another subject"));
    assert!(sent("acme/one", "acme/two", no_token()).contains("another trust domain"));
    let right = Right::send(&"acme/two".parse().unwrap());
    let denied = trust.authorize(&"acme/one".parse().unwrap(), right, None, now());
    assert_eq!(denied.unwrap_err().refusal, Refusal::NoToken);
}

#[test]
fn answers_and_operators_need_no_token() {
    let trust = trust(|_| {});
    assert_eq!(
        sends(&trust, "acme/one", "operator:ann", no_token()),
        "rules/one"
    );
    assert_eq!(
        sends(&trust, "operator:ann", "acme/one", no_token()),
        "rules/one"
    );
}

#[test]
fn revocation_overrides_policies() {
    let token = token();
    let check = |change: fn(&mut AccessSnapshot), sender: &str, to: &str, expected: &str| {
        let told = sends(&trust(change), sender, to, Ok(&token));
        assert_eq!(told, expected, "{sender} to {to}");
    };
    let tenant: fn(&mut AccessSnapshot) = |all| {
        all.blocked_tenants.insert("acme".parse().unwrap());
    };
    check(tenant, "acme/one", "acme/two", "the tenant is blocked");
    check(tenant, "operator:ann", "acme/two", "the tenant is blocked");
    check(tenant, "acme/one", "operator:ann", "the tenant is blocked");
    check(tenant, "operator:ann", "other/two", "rules/one");
    let agent: fn(&mut AccessSnapshot) = |all| {
        all.revoked_agents.insert(address("acme/one"));
    };
    check(agent, "acme/one", "acme/two", "the agent was revoked");
    check(agent, "operator:ann", "acme/one", "the agent was revoked");
    check(agent, "operator:ann", "acme/two", "rules/one");
    let operator: fn(&mut AccessSnapshot) = |all| {
        all.revoked_operators.insert("ann".parse().unwrap());
    };
    check(
        operator,
        "operator:ann",
        "acme/two",
        "the operator was revoked",
    );
    check(operator, "operator:bob", "acme/two", "rules/one");
}

#[test]
fn frozen_cluster_starts_nothing_and_can_still_be_read() {
    let asked = |action| PolicyRequest {
        principal: PolicyPrincipal::new(PrincipalId::Operator("ann".parse().unwrap())),
        action,
        resource: PolicyResource::new(ResourceId::Agent(address("acme/one"))),
        context: PolicyContext::default(),
    };
    let frozen = trust(|all| all.is_frozen = true);
    let told = |action| frozen.decide(&asked(action), now());
    assert!(matches!(
        told(PolicyAction::Start),
        Err(Refusal::Restricted(Reason::Frozen))
    ));
    assert_eq!(told(PolicyAction::Read).unwrap().as_ref(), "rules/one");
    assert!(frozen.snapshot().stops(&address("acme/one"), 1).is_some());
}

#[test]
fn revoked_version_does_not_run_but_other_versions_do() {
    let trust = trust(|all| {
        all.revoked_versions = [(address("acme/one"), 2)].into();
    });
    let stops = |agent: &str, version| trust.snapshot().stops(&address(agent), version);
    assert_eq!(stops("acme/one", 2), Some(Reason::VersionRevoked));
    assert_eq!(stops("acme/one", 1), None);
    assert_eq!(stops("acme/two", 2), None);
}

#[test]
fn new_versions_skip_revoked_numbers() {
    let revoked = [
        ("acme/one", 1),
        ("acme/one", 2),
        ("acme/one", 4),
        ("acme/two", 3),
    ];
    let trust = trust(|all| {
        all.revoked_versions = revoked
            .map(|(agent, number)| (address(agent), number))
            .into();
    });
    let next = |agent: &str, number| trust.snapshot().unrevoked_number(&address(agent), number);
    assert_eq!(
        [1, 3, 4, 6].map(|number| next("acme/one", number)),
        [3, 3, 5, 6]
    );
    assert_eq!((next("acme/two", 1), next("acme/six", 1)), (1, 1));
}

#[test]
fn denial_does_not_reveal_whether_a_rule_exists() {
    let rules: Arc<[RuleName]> = ["rules/secret".into()].into();
    let forbidden = Refusal::Forbidden(Arc::clone(&rules));
    assert_eq!(forbidden.to_string(), Refusal::NoRule.to_string());
    assert_eq!(Refusal::Undecided(rules).to_string(), forbidden.to_string());
    assert!(forbidden.public_text().contains("rules/secret"));
}

#[test]
fn policy_request_includes_the_operators_facts() {
    let name: Name = "ann".parse().unwrap();
    let facts = Arc::new(crate::request::PrincipalFacts {
        roles: [crate::request::Role::Viewer].into(),
        ..Default::default()
    });
    let trust = trust(|all| {
        all.operators.insert(name.clone(), Arc::clone(&facts));
    });
    let known = trust.snapshot().principal(&Principal::Operator(name));
    assert_eq!(known.facts, facts);
    let unknown = trust.snapshot().principal(&"operator:eve".parse().unwrap());
    assert!(unknown.facts.roles.is_empty());
}

#[test]
fn revoked_token_is_recognised_by_any_of_its_blocks() {
    let token = token();
    let first: TokenId = token.token().ids()[0];
    let revoked = Revoked::try_new(2, [first], []).unwrap();
    assert!(revoked.any_token(token.token().ids()));
    assert!(!Revoked::default().any_token(token.token().ids()));
}

/// The token of `acme/one`, delegated to `acme/six` and from there to `acme/seven`, which uses it.
fn delegated() -> Verified {
    let mut one = first(&["send acme/*"], Some(&holder(11)));
    one.subject = "operator:ann".parse().ok();
    let mut token = issued(one);
    for (key, subject) in (11..).zip(["acme/one", "acme/six", "acme/seven", "acme/seven"]) {
        let mut next = terms(&["send acme/*"], Some(&holder(key + 1)));
        next.subject = subject.parse().ok();
        next.holder = next.holder.filter(|_| key < 14);
        token = token.attenuate(&holder(key), next, [key; 16]).unwrap();
    }
    verify(&token, &issuers(), &Revoked::default(), at(BEGIN)).unwrap()
}

#[test]
fn policies_must_permit_every_agent_on_whose_behalf_a_message_is_sent() {
    let token = delegated();
    let sent = |change: fn(&mut AccessSnapshot)| {
        sends(&trust(change), "acme/seven", "acme/two", Ok(&token))
    };
    assert_eq!(sent(|_| {}), "rules/one");
    assert_eq!(
        sent(|all| {
            all.revoked_agents.insert(address("acme/one"));
        }),
        "on behalf of `acme/one`: the agent was revoked"
    );
    assert_eq!(
        sent(|all| {
            all.revoked_agents.insert(address("acme/six"));
        }),
        "on behalf of `acme/six`: the agent was revoked"
    );
    // The operator who deployed `acme/one` may be revoked, as for messages that `acme/one` sends itself.
    assert_eq!(
        sent(|all| {
            all.revoked_operators.insert("ann".parse().unwrap());
        }),
        "rules/one"
    );
}

#[test]
fn queued_message_is_denied_once_a_delegator_is_revoked() {
    let said = Said {
        performative: "request",
        bytes: 5,
    };
    let behalf: [Principal; 1] = ["acme/one".parse().unwrap()];
    let stands = |trust: &Trust| {
        let right = Right::send(&"acme/two".parse().unwrap());
        let sender = "acme/seven".parse().unwrap();
        trust.reaffirm(&sender, right, said, &[], &behalf, now())
    };
    assert_eq!(stands(&trust(|_| {})), Ok(()));
    let denied = stands(&trust(|all| {
        all.revoked_agents.insert(address("acme/one"));
    }));
    let denied = denied.unwrap_err().to_string();
    assert!(denied.contains("on behalf of `acme/one`"), "{denied}");
}
