//! Documents that are refused, with the problem and its position.

use caxton_capabilities::{Policies as _, PolicyAction, ResourceId};

use super::{document, request, try_load};
use crate::{Position, load};

#[track_caller]
fn refused(text: &str, place: Option<(usize, usize)>, says: &str) {
    let problems = try_load(&[document("first", text)]).unwrap_err();
    let place = place.map(|(line, column)| Position { line, column });
    let told = problems.lines();
    assert!(
        told.iter()
            .any(|problem| problem.place == place && problem.message.contains(says)),
        "{told:#?}"
    );
}

#[test]
fn misspelt_attribute_is_an_error_with_its_name_and_position() {
    refused(
        "@id(\"one\")\npermit (principal, action, resource)\nwhen { context has device && context.device.postur == \"x\" };",
        Some((3, 30)),
        "postur",
    );
    refused(
        "@id(\"one\")\npermit (principal, action == Action::\"sned\", resource);",
        Some((2, 30)),
        "sned",
    );
    refused(
        "@id(\"one\")\npermit (principal is Agnet, action, resource);",
        Some((2, 22)),
        "Agnet",
    );
}

#[test]
fn optional_fact_must_be_tested_before_it_is_read() {
    refused(
        "@id(\"one\") permit (principal, action, resource) when { context.risk > 50 };",
        Some((1, 56)),
        "risk",
    );
}

#[test]
fn unknown_time_zone_is_an_error_with_its_position() {
    refused(
        "@id(\"one\") permit (principal, action, resource)\nwhen { context.clock[\"Europe/Berlim\"].minute > 1 };",
        Some((2, 22)),
        "Europe/Berlim",
    );
}

#[test]
fn rule_names_are_required_and_unique() {
    refused("permit (principal, action, resource);", None, "@id");
    refused(
        "@id(\"A b\")\npermit (principal, action, resource);",
        Some((1, 1)),
        "A b",
    );
    let twice = "@id(\"one\") permit (principal, action, resource);";
    refused(&format!("{twice}{twice}"), None, "two rules");
    let slots = "@id(\"one\") permit (principal == ?principal, action, resource);";
    refused(slots, None, "template");
}

#[test]
fn all_problems_are_reported_at_once() {
    let wrong = "@id(\"one\") permit (principal, action == Action::\"sned\", resource);
        @id(\"two\") permit (principal, action, resource) when { resource.ownr == principal };";
    let documents = [document("first", wrong), document("second", wrong)];
    let problems = try_load(&documents).unwrap_err();
    let told: std::collections::BTreeSet<_> = problems
        .lines()
        .iter()
        .map(|problem| {
            format!(
                "{}/{}",
                problem.document.as_ref().unwrap(),
                problem.rule.as_ref().unwrap()
            )
        })
        .collect();
    let expected = ["first/one", "first/two", "second/one", "second/two"];
    assert_eq!(
        told.into_iter().collect::<Vec<_>>(),
        expected,
        "{problems:#?}"
    );
}

#[test]
fn document_names_are_unique_and_not_reserved() {
    let text = "@id(\"one\") permit (principal, action, resource);";
    let twice = [document("first", text), document("first", text)];
    assert!(
        try_load(&twice)
            .unwrap_err()
            .to_string()
            .contains("two documents")
    );
    let ours = [document("builtin", text)];
    assert!(
        try_load(&ours)
            .unwrap_err()
            .to_string()
            .contains("own policies")
    );
}

#[test]
fn number_of_documents_and_policies_is_limited() {
    let empty: Vec<_> = (0..=crate::DOCUMENTS_MAX)
        .map(|at| document(&format!("doc-{at}"), ""))
        .collect();
    assert!(try_load(&empty).is_err());
    assert!(try_load(&empty[1..]).is_ok());
    let many: String = (0..1_100)
        .map(|at| format!("@id(\"rule-{at}\") permit (principal is Node, action == Action::\"freeze\", resource);\n"))
        .collect();
    let two = [document("first", &many), document("second", &many)];
    assert!(
        try_load(&two)
            .unwrap_err()
            .to_string()
            .contains("the limit is 2048")
    );
}

#[test]
fn most_deeply_nested_texts_are_evaluated_or_refused() {
    let small_stack = std::thread::Builder::new().stack_size(1 << 20);
    let run = small_stack.spawn(|| {
        let most = crate::OPERATORS_MAX - 8;
        let mut evaluated = 0;
        for condition in [
            "(".repeat(crate::NESTING_MAX - 2) + "true" + &")".repeat(crate::NESTING_MAX - 2),
            "true && ".repeat(most) + "true",
            "(true && ".repeat(20) + &"true && ".repeat(most - 20) + "true" + &")".repeat(20),
            "true || ".repeat(most) + "true",
            "if true then true else ".repeat(most) + "true",
            "context".to_owned() + &".time".repeat(most) + " == 1",
            "1".to_owned() + &" + 1".repeat(most) + " > 0",
            "!".repeat(most) + "true",
            "- ".repeat(most) + "1 < 2",
        ] {
            let text = format!(
                "@id(\"one\") permit (principal, action, resource) when {{ {condition} }};"
            );
            if let Ok(engine) = try_load(&[document("first", &text)]) {
                let asked = request("operator:eve", PolicyAction::Read, ResourceId::Cluster);
                let ruling = engine.decide(&asked);
                assert_eq!(ruling.rules().len(), 1, "{ruling:?}");
                evaluated += 1;
            }
        }
        assert!(evaluated >= 5, "only {evaluated} were short enough");
    });
    run.unwrap().join().unwrap();
}

#[test]
fn built_in_policies_are_valid_with_and_without_an_owner() {
    let schema = load::schema(&crate::clock::Zones::default()).unwrap();
    for owner in [None, Some("admin".parse().unwrap())] {
        let mut problems = Vec::new();
        let read = load::read(&load::builtin(owner.as_ref()), &mut problems);
        load::check(&read, &schema, &mut problems);
        assert!(read.rules.len() > 20, "{}", read.rules.len());
        assert_eq!(problems, []);
    }
}
