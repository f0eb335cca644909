//! Approval rules: the calls that they hold, and the rules that are refused.

use std::{sync::Arc, time::UNIX_EPOCH};

use caxton_capabilities::{
    AccessSnapshot, Address, ApprovalTerms, CallFacts, HttpTarget, Issuer, IssuerKey, Issuers,
    Moment, Performative, Policies as _, PolicyAction, Principal, Trust,
};

use super::{agent, document, engine, permit, request, try_load};
use crate::{Code, PolicyDocument, lint};

const SHOP: &str = r#"(principal, action == Action::"execute", resource == Tool::"acme/shop")"#;
const WEB: &str = r#"(principal, action == Action::"fetch", resource)"#;
const SEND: &str = r#"(principal is Agent, action == Action::"send", resource is Agent)"#;

fn trust(text: &str) -> Trust {
    let key = IssuerKey::from_secret(&[7; 64]).unwrap();
    let end = Moment::from_seconds(0).unwrap().after(u64::MAX);
    let own = Issuer::of_cluster(key.public().clone(), end).unwrap();
    let issuers = Issuers::try_new("acme.example".parse().unwrap(), 1, [own]).unwrap();
    Trust::new(
        Arc::new(engine(text)),
        Arc::new(AccessSnapshot::new(issuers)),
        None,
    )
}

fn example() -> Trust {
    let file = include_bytes!("../../../../config/policies/approvals.policy.yaml");
    trust(&PolicyDocument::decode(file).unwrap().text)
}

fn rule(scope: &str, condition: &str) -> String {
    format!(r#"@id("one") @approval forbid {scope} when {{ {condition} }};"#)
}

fn terms(trust: &Trust, call: CallFacts<'_>) -> Option<ApprovalTerms> {
    let caller = Address::parse_actor("acme/support/ann").unwrap();
    trust.approval_terms(&caller, &[], call, UNIX_EPOCH)
}

fn refund(arguments: &str) -> CallFacts<'_> {
    CallFacts::Tool {
        name: "shop/refund",
        arguments,
    }
}

#[track_caller]
fn check_refused(text: &str, expected: &str) {
    let problems = try_load(&[document("first", text)]).unwrap_err();
    assert!(
        problems.to_string().contains(expected),
        "{text}: {problems}"
    );
}

fn codes(text: &str) -> Vec<Code> {
    let lints = lint(&[document("first", text)]);
    lints.iter().map(|lint| lint.code).collect()
}

#[test]
fn tool_call_is_held_by_its_name_and_arguments() {
    let trust = example();
    let expected = ApprovalTerms {
        rules: vec!["first/large-refunds".to_owned()],
        approvers: 1,
        expires_after_ms: 7 * 86_400_000,
    };
    assert_eq!(terms(&trust, refund(r#"{"amount":101}"#)), Some(expected));
    assert_eq!(
        terms(&trust, refund(r#"{"amount":100,"items":[1.5,null]}"#)),
        None
    );
    for name in ["shop/search", "other/refund"] {
        assert_eq!(
            terms(
                &trust,
                CallFacts::Tool {
                    name,
                    arguments: "no JSON"
                }
            ),
            None
        );
    }
}

#[test]
fn unreadable_arguments_need_approval() {
    let trust = example();
    let large = format!(r#"{{"amount":1,"a":"{}"}}"#, "a".repeat(1 << 20));
    let deep = format!(r#"{{"amount":1,"a":{}{}}}"#, "[".repeat(33), "]".repeat(33));
    for arguments in [
        r#"{"amount":1.5e3}"#,
        r#"{"amount":1.5E0}"#,
        r#"{"amount":1e3}"#,
        r#"{"amount":1e999}"#,
        r#"{"amount":"500"}"#,
        r#"{"amount":[500]}"#,
        r#"{"amount":null}"#,
        r#"{"amount":18446744073709551615}"#,
        r#"{"amount":18446744073709551617}"#,
        r#"{"amount":-9007199254740992}"#,
        r#"{"amount":500,"amount":1}"#,
        r#"{"amount":500,"\u0061mount":1}"#,
        r#"{"amount":1,"Amount":500}"#,
        r#"{"amount":1,"a_mount":500}"#,
        r#"{"amount":1,"sum":1,"\u017fum":500}"#,
        r#"{"amount":1,"amount.value":500}"#,
        r#"{"amount":1,"amount[0]":500}"#,
        r#"{"amount":1,"amount\u0000a":500}"#,
        r#"{"amount":1}{"amount":500}"#,
        r#"[{"amount":1}]"#,
        r#"{"Amount":1}"#,
        "{}",
        "amount=500",
        "",
        large.as_str(),
        deep.as_str(),
    ] {
        assert!(
            terms(&trust, refund(arguments)).is_some(),
            "{arguments:.80}"
        );
    }
}

#[test]
fn argument_has_the_type_of_its_use_and_an_error_holds_the_call() {
    for (condition, free, held) in [
        ("context.arguments.a == 500", "5", r#""500""#),
        ("context.arguments.a", "false", "0"),
        ("!context.arguments.a", "true", "1"),
        (r#"context.arguments.a like "x*""#, r#""y""#, "1"),
        (
            r#"["x"].contains(context.arguments.a)"#,
            r#""y""#,
            r#""x\u0000""#,
        ),
        ("context.arguments.a * 9223372036854775807 < 0", "1", "2"),
        (
            "context has sender_entity && context.arguments.a != context.sender_entity",
            r#""ann""#,
            r#""bob""#,
        ),
    ] {
        let trust = trust(&rule(SHOP, condition));
        let is_held = |value: &str| terms(&trust, refund(&format!(r#"{{"a":{value}}}"#))).is_some();
        assert!(!is_held(free) && is_held(held), "{condition}");
    }
}

/// Checks the values of the field `A` that pass and that are held. The field `B` is 1.25.
#[track_caller]
fn check_numbers(clauses: &str, free: &str, held: &str) {
    let text = clauses
        .replace('A', "context.arguments.order.a")
        .replace('B', "context.arguments.b");
    let trust = trust(&format!(r#"@id("one") @approval forbid {SHOP} {text};"#));
    for (values, is_held) in [(free, false), (held, true)] {
        for value in values.split_whitespace() {
            let arguments = format!(r#"{{"b":1.25,"order":{{"a":{value}}}}}"#);
            let found = terms(&trust, refund(&arguments));
            assert_eq!(found.is_some(), is_held, "{clauses}: {value}");
        }
    }
}

#[test]
fn decimal_number_is_compared_exactly_with_integer_literals() {
    for (clauses, free, held) in [
        ("when { A > 100 }", "19.99 100 100.00 -500.5", "100.01 101"),
        ("when { A > 1 }", "0.30000000000000004", "1.000000000000001"),
        ("when { A >= 100 }", "99.99", "100.0 100.01"),
        ("when { 100 < A }", "99.5 100.0", "100.5"),
        ("when { A == 100 }", "50 99.99 100.01 200", "100 100.00"),
        ("when { A != 100 }", "100 100.00", "99.99 100.01"),
        (
            "when { A > 100 && A < 101 }",
            "99.5 100 101.0 101.5",
            "100.5",
        ),
        (
            "unless { A >= 0 && A <= 100 }",
            "-0.0 0.01 100.0",
            "-0.01 100.01",
        ),
        ("when { A > 1 } unless { A > 2 }", "0.5 2.5", "1.5 2.0"),
        ("when { A < -5 }", "-4.99 -5.00 5.5", "-5.01"),
        ("when { !(A > -(5)) }", "-4.99", "-5.0 -5.01"),
        ("when { [1, 2].contains(A) }", "0.5 1.5 4", "1 2.0"),
        ("when { if B > 1 then A > 5 else A > 9 }", "4.5", "5.5"),
        (
            "when { A >= 9223372036854775807 }",
            "0.5 9007199254740991",
            "",
        ),
    ] {
        check_numbers(clauses, free, held);
    }
}

#[test]
fn fraction_that_cannot_be_compared_exactly_holds_the_call() {
    for (clauses, free, held) in [
        (
            "when { A >= 100 }",
            "99.999999999999",
            "99.99999999999999999999",
        ),
        (
            "when { A > 100 }",
            "100.00000000000000000000",
            "100.00000000000000000001",
        ),
        ("when { A <= -1 }", "-0.9", "-0.99999999999999999999"),
        (
            "when { A < 0 }",
            "1.5",
            "4503599627370496.5 9007199254740992.0",
        ),
        ("when { A * 10 > 15 }", "1 1.0", "0.1 1.9 2"),
        ("when { A > 50 + 50 }", "100", "1.5 101"),
        ("when { A > 5 && A + 1 > 9 }", "4.5 8", "5.5 9"),
        ("when { A > B }", "", "1 1.1 1.5"),
    ] {
        check_numbers(clauses, free, held);
    }
}

#[test]
fn number_is_not_confused_with_earlier_digits() {
    let trust = example();
    for before in [
        r#""1":"2""#,
        r#""a":"\"1""#,
        r#""a":"\\","b":"1""#,
        r#""a":[1,-2,1e+1,true,{"b":0.5}]"#,
    ] {
        for (amount, is_held) in [("19.99", false), ("100.01", true)] {
            let arguments = format!(r#"{{{before},"amount":{amount},"z":1}}"#);
            let found = terms(&trust, refund(&arguments));
            assert_eq!(found.is_some(), is_held, "{arguments}");
        }
    }
}

#[test]
fn request_is_held_in_each_spelling_of_its_path() {
    let trust = trust(&rule(
        WEB,
        r#"context.method == "POST" && context.path == "/v1/pay""#,
    ));
    let is_held = |method: &str, path: &str| {
        let target = &HttpTarget {
            method: method.to_owned(),
            origin: "https://api.example.com".parse().unwrap(),
            path: path.to_owned(),
        };
        terms(&trust, CallFacts::Http { target, body: b"" }).is_some()
    };
    for path in [
        "/v1/pay",
        "/V1/Pay",
        "/v1/pay/",
        "/v1/%70ay",
        "/v1//pay",
        "/v1/./pay",
        "/v1;a/pay",
        "/v1\\pay",
    ] {
        assert!(is_held("POST", path) && is_held("post", path), "{path}");
        assert!(!is_held("GET", path), "{path}");
    }
    assert!(!is_held("POST", "/v1/orders") && !is_held("POST", "/"));
}

#[test]
fn message_to_an_agent_or_its_entity_is_held() {
    let trust = example();
    for (receiver, performative, currency, is_held) in [
        ("acme/billing", Performative::Request, "USD", true),
        ("acme/billing/7", Performative::Request, "USD", true),
        ("acme/billing", Performative::Request, "EUR", false),
        ("acme/billing", Performative::Query, "USD", false),
        ("other/billing", Performative::Request, "USD", false),
    ] {
        let content = format!(r#"{{"order":{{"currency":"{currency}"}}}}"#);
        let receiver = &Address::parse_actor(receiver).unwrap();
        let call = CallFacts::Message {
            receiver,
            performative,
            content: content.as_bytes(),
        };
        assert_eq!(
            terms(&trust, call).is_some(),
            is_held,
            "{receiver} {content}"
        );
    }
}

#[test]
fn delegation_does_not_avoid_approval() {
    let (trust, call) = (example(), CallFacts::Model { name: "large" });
    let other: Address = "acme/other".parse().unwrap();
    let support: Principal = "acme/support".parse().unwrap();
    assert!(terms(&trust, call).is_some());
    assert_eq!(trust.approval_terms(&other, &[], call, UNIX_EPOCH), None);
    assert!(
        trust
            .approval_terms(&other, &[support], call, UNIX_EPOCH)
            .is_some()
    );
}

#[test]
fn call_is_evaluated_on_a_small_stack() {
    let trust = example();
    let small = stacker::grow(64 << 10, || terms(&trust, refund(r#"{"amount":1}"#)));
    assert_eq!(small, None);
}

#[test]
fn several_rules_give_the_strictest_terms() {
    let text = format!(
        r#"@id("two") @approval @approvers("3") forbid {SHOP};
           @id("one") @approval @expires("4h") forbid {SHOP};"#
    );
    let expected = ApprovalTerms {
        rules: vec!["first/one".to_owned(), "first/two".to_owned()],
        approvers: 3,
        expires_after_ms: 4 * 3_600_000,
    };
    assert_eq!(terms(&trust(&text), refund("{}")), Some(expected));
    assert_eq!(codes(&text), []);
    assert_eq!(codes(&text.replace("4h", "8d")), [Code::Shadowed]);
}

#[test]
fn approval_rule_takes_no_part_in_decisions() {
    assert!(!engine("").has_approval_rules());
    let engine = engine(&rule(SEND, "context.time >= 0"));
    let asked = request("acme/one", PolicyAction::Send, agent("acme/two"));
    assert_eq!(engine.decide(&asked), permit(&["builtin/same-tenant"]));
    assert!(engine.decide_by_cedar_alone(&asked).is_permit());
    assert!(engine.has_approval_rules() && !engine.looks_at_context(&asked));
    let both = format!(r#"@id("one") @approval forbid {SEND}; @id("two") permit {SEND};"#);
    assert_eq!(codes(&both), []);
}

#[test]
fn invalid_annotations_are_refused() {
    for (start, expected) in [
        ("permit", "needs a `forbid`"),
        (r#"@approvers("0") forbid"#, "from 1 to 16"),
        (r#"@approvers("17") forbid"#, "from 1 to 16"),
        (r#"@expires("4") forbid"#, "from 1s to 365d"),
        (r#"@expires("0s") forbid"#, "from 1s to 365d"),
        (r#"@expires("366d") forbid"#, "from 1s to 365d"),
        (r#"@approver("2") forbid"#, "unknown annotation"),
    ] {
        check_refused(
            &format!(r#"@id("one") @approval {start} {SHOP};"#),
            expected,
        );
    }
}

#[test]
fn scope_that_cannot_be_held_is_refused() {
    for scope in [
        "(principal, action, resource)",
        r#"(principal, action in [Action::"send", Action::"deploy"], resource)"#,
        r#"(principal, action == Action::"execute", resource is Secret)"#,
        r#"(principal is Operator, action == Action::"send", resource)"#,
    ] {
        check_refused(&rule(scope, "true"), "only calls of agents can be held");
    }
}

#[test]
fn condition_that_would_miss_calls_is_refused() {
    for (scope, condition, expected) in [
        (SHOP, "context.arguments has a", "`has`"),
        (SHOP, "context has arguments.a", "`has`"),
        (WEB, "context has path", "`has`"),
        (WEB, "{a: context}.a has path", "as a whole"),
        (
            SHOP,
            "context.arguments.a == context.arguments.b",
            "no known type",
        ),
        (
            SHOP,
            "context.arguments.a && context.arguments.a > 1",
            "two different types",
        ),
        (SHOP, r#"context.arguments["a.b"]"#, "not a readable field"),
        (
            SHOP,
            r#"context.tool == "shop/refund""#,
            "without its server",
        ),
        (SHOP, r#"context.tol == "refund""#, "`tol`"),
        (WEB, r#"context.tool == "refund""#, "no `context.tool`"),
        (WEB, r#"["post"].contains(context.method)"#, "upper case"),
        (WEB, r#"context.path like "/Pay*""#, "lower case"),
        (WEB, r#"context.path == "/pay?a""#, "without the query"),
    ] {
        check_refused(&rule(scope, condition), expected);
    }
    let ordinary = rule(SHOP, "context.arguments.a > 1").replace("@approval", "");
    check_refused(&ordinary, "only a `forbid` with `@approval`");
}

#[test]
fn rule_that_only_resembles_an_approval_rule_loads_but_is_refused_in_a_change() {
    for text in [
        format!(r#"@id("one") @approval("ticket 7") @expires("in May") permit {SEND};"#),
        format!(r#"@id("one") forbid {WEB} when {{ context has path }};"#),
    ] {
        let engine = engine(&text);
        assert!(!engine.has_approval_rules());
        assert!(engine.check_changed(&"first".parse().unwrap()).is_err());
        assert!(engine.check_changed(&"other".parse().unwrap()).is_ok());
        assert!(codes(&text).contains(&Code::NoApprovalRule), "{text}");
    }
}
