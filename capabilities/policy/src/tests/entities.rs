//! Decisions about entities of agents.

use caxton_capabilities::{Policies as _, PolicyAction, Ruling};

use super::{agent, engine, forbidden, permit, request};
use crate::{Engine, decode_request};

/// The example of the guide.
fn guide() -> Engine {
    let guide = include_str!("../../../../docs/operating/policy.md");
    let mut examples = guide
        .split("```")
        .filter_map(|part| part.strip_prefix("cedar"));
    engine(examples.find(|text| text.contains("own-chat")).unwrap())
}

#[track_caller]
fn sends(engine: &Engine, sender: &str, to: &str) -> Ruling {
    let asked = request(sender, PolicyAction::Send, agent(to));
    let ruling = engine.decide(&asked);
    assert_eq!(engine.decide_by_cedar_alone(&asked), ruling);
    ruling
}

#[test]
fn one_rule_lets_each_operator_reach_only_their_own_entity() {
    let (engine, own) = (guide(), permit(&["first/own-chat"]));
    assert_eq!(sends(&engine, "operator:ann", "acme/chat/ann"), own);
    assert_eq!(sends(&engine, "operator:bob", "acme/chat/bob"), own);
    for to in [
        "acme/chat/bob",
        "acme/chat/ann/1",
        "acme/chat",
        "acme/cart/ann",
    ] {
        assert_eq!(sends(&engine, "operator:ann", to), Ruling::NoRule, "{to}");
        assert!(engine.looks_at_context(&request("operator:ann", PolicyAction::Send, agent(to))));
    }
}

#[test]
fn policy_compares_the_ids_of_sender_and_receiver() {
    let engine = guide();
    assert!(sends(&engine, "acme/chat/\"a", "acme/cart/\"a").is_permit());
    for (sender, to) in [
        ("acme/chat/b", "acme/cart/\"a"),
        ("acme/chat/\"a", "acme/cart/b"),
        ("acme/cart/a", "acme/cart/b"),
        ("acme/chat", "acme/cart/b"),
    ] {
        assert_eq!(sends(&engine, sender, to), forbidden(&["first/own-cart"]));
    }
}

#[test]
fn rule_about_an_agent_applies_to_its_entities_with_one_cached_decision() {
    let engine = engine(
        r#"@id("apart") forbid (principal == Agent::"acme/chat", action, resource == Agent::"acme/cart");"#,
    );
    for id in ["/a", "/b", ""] {
        let ruling = sends(
            &engine,
            &format!("acme/chat{id}"),
            &format!("acme/cart{id}"),
        );
        assert_eq!(ruling, forbidden(&["first/apart"]));
    }
    assert_eq!(engine.cache().len(), 1);
}

#[test]
fn request_of_a_case_can_name_entities() {
    let text = b"{principal: 'acme/chat/urn:a', action: send, resource: 'agent:acme/cart/urn:b'}";
    let expected = request(
        "acme/chat/urn:a",
        PolicyAction::Send,
        agent("acme/cart/urn:b"),
    );
    assert_eq!(decode_request(text).unwrap().request, expected);
}
