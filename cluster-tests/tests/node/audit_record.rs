//! What an audit event says, as a collector reads it.

use anyhow::{Context as _, Result};
use caxton_cluster_tests::Home;
use serde_json::{Value, json};

use crate::node::{
    binary,
    shell::{succeed, until},
};

#[test]
fn exported_events_have_a_verb_their_resource_and_the_details_of_a_deployment() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set(
        "CAXTON_AUDIT_EXPORT_FILE",
        home.path().join("export").display().to_string(),
    );
    home.set("CAXTON_AUDIT_EXPORT_FORMAT", "nested");
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "set -e; caxton tenant create acme; caxton operator set ada --role viewer
        caxton agent deploy demo:echo --tenant acme --right 'send acme/*' --limit memory_bytes=32MiB
        echo value-of-a-test | caxton secret set acme/key --stdin
        caxton operator delete ada --yes; caxton tenant delete acme --yes",
    )?;
    let lines = until(&home, "grep -q '\"erase\"' export && cat export")?;
    let events = lines
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<Vec<Value>, _>>()?;
    assert!(events.iter().all(|event| {
        event["action"]
            .as_str()
            .is_some_and(|verb| !verb.contains(' '))
    }));
    let deployed = events
        .iter()
        .find(|event| event["event_type"] == "agent.deployed")
        .context("no deployment")?;
    let details = &deployed["details"];
    assert_eq!(deployed["action"], "deploy");
    assert!(
        deployed["context"]["request"]
            .as_str()
            .context("no request")?
            .starts_with("PUT /api/v1/")
    );
    assert!(
        details["program"]
            .as_str()
            .context("no program")?
            .starts_with("sha256:")
    );
    assert_eq!(
        (&details["rights"], &details["limits"]["memory_bytes"]),
        (&json!(["send acme/*"]), &json!(32 << 20))
    );
    let administrative = events.iter().filter_map(|event| {
        let change = event["event_type"]
            .as_str()?
            .strip_prefix("administration.resource_")?;
        Some(json!([
            change,
            event["resource"]["type"],
            event["resource"]["id"]
        ]))
    });
    assert_eq!(
        Value::from_iter(administrative),
        json!([
            ["created", "secret", "acme/key"],
            ["deleted", "operator", "ada"],
            ["deleted", "tenant", "acme"],
            ["deleted", "tenant", "acme"]
        ])
    );
    Ok(())
}

#[test]
fn unread_reply_is_no_failure() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "caxton agent deploy demo:echo && caxton message send --to echo --content hi",
    )?;
    let failed = until(
        &home,
        "caxton trace list --state unread --jq '.items[].failed' | grep .",
    )?;
    assert_eq!(failed.trim(), "0");
    succeed(
        &home,
        "caxton api get /metrics | grep -x 'caxton_messages_refused_total 0'",
    )
    .map(drop)
}
