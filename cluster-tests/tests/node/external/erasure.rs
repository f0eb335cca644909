//! A deletion erases traces and logs, and a tenant's traffic evicts only its own.

use anyhow::{Result, bail};
use caxton_cluster_tests::{Home, polls};

use crate::node::{
    binary,
    shell::{run, succeed, three_nodes},
};

/// Sends a message that contains a text and logs it. Returns its trace.
fn send(home: &Home, to: &str, text: &str) -> Result<String> {
    succeed(
        home,
        &format!("caxton message send --to {to} --content 'log {text}' --wait --jq .trace"),
    )
}

/// Waits until the files of traces and logs of all nodes have a text, or none has it.
fn until_files(home: &Home, text: &str, is_there: bool) -> Result<()> {
    let search = format!("find \"$HOME\" -path '*/history/*' -type f -exec grep -l {text} {{}} +");
    if !polls().any(|()| run(home, &search).is_ok_and(|ran| ran.text().is_empty() != is_there)) {
        bail!("files with `{text}`: {}", run(home, &search)?.text());
    }
    Ok(())
}

#[test]
fn deletion_erases_traces_and_logs_also_on_a_node_that_was_down() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, _second, third] = three_nodes(&home)?;
    succeed(
        &home,
        "set -e; caxton agent deploy demo:script --name chat --entities --node node-1
         for name in default/billing acme/payroll; do caxton agent deploy demo:script --name $name --node node-1; done",
    )?;
    // The third node records what its agent sends.
    for (to, text) in [
        ("chat/ada", "of-ada"),
        ("chat/bob", "of-bob"),
        ("billing", "of-billing"),
    ] {
        let script = format!("ask default/{to} log {text}");
        succeed(
            &home,
            &format!(
                "caxton agent deploy demo:script --name relay --node node-3 --env 'BEFORE={script}' && caxton message send --to relay --content 'say sent' --wait"
            ),
        )?;
        until_files(&home, text, true)?;
    }
    send(&home, "acme/payroll", "of-acme")?;
    until_files(&home, "of-acme", true)?;
    third.stop()?;
    succeed(
        &home,
        "set -e; caxton entity delete default/chat/ada --yes; caxton agent delete billing --yes; caxton api DELETE /api/v1/tenants/acme",
    )?;
    let lines = succeed(&home, "caxton agent logs chat")?;
    assert!(
        lines.contains("of-bob") && !lines.contains("of-ada"),
        "{lines}"
    );
    until_files(&home, "of-ada", true)?;

    let _third = home.start_node(&["--name", "node-3", "--join", &first.mesh_address()?])?;
    for text in ["of-ada", "of-billing", "acme"] {
        until_files(&home, text, false)?;
    }
    until_files(&home, "of-bob", true)
}

#[test]
fn entity_that_deletes_itself_or_expires_leaves_no_contents() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name chat --entities",
    )?;
    let trace = send(&home, "default/chat/ada", "of-ada")?;
    send(&home, "default/chat/bob", "of-bob")?;
    until_files(&home, "of-ada", true)?;
    let reply = succeed(
        &home,
        "caxton message send --to default/chat/ada --content 'delete-entity\nsay last-of-ada' --wait",
    )?;
    assert!(reply.contains("last-of-ada"), "{reply}");
    until_files(&home, "of-ada", false)?;
    let shown = succeed(&home, &format!("caxton trace show {trace} --content"))?;
    assert!(!shown.contains("of-ada"), "{shown}");
    until_files(&home, "of-bob", true)?;

    succeed(
        &home,
        "caxton agent deploy demo:script --name brief --entities --expire-after 2s",
    )?;
    send(&home, "default/brief/eve", "of-eve")?;
    until_files(&home, "of-eve", true)?;
    until_files(&home, "of-eve", false)?;
    until_files(&home, "of-bob", true)
}

#[test]
fn erasure_that_a_kill_has_interrupted_is_finished_after_the_restart() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name chat --entities",
    )?;
    send(&home, "default/chat/bob", "of-bob")?;
    send(&home, "default/chat/ada", "of-ada")?;
    until_files(&home, "of-ada", true)?;
    // The reply does not wait for the erasure, which begins 100 to 600 ms later.
    succeed(
        &home,
        "caxton message send --to default/chat/ada --content delete-entity --wait",
    )?;
    node.kill()?;
    let _node = home.start_node(&[])?;
    until_files(&home, "of-ada", false)?;
    until_files(&home, "of-bob", true)
}

#[test]
fn traffic_of_one_tenant_evicts_only_its_own_traces() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_TRACE_HOPS_MAX", "512");
    home.set("CAXTON_TRACE_DISK_BYTES_MAX", "32KiB");
    let node = home.start_node(&[])?;
    succeed(
        &home,
        "for tenant in bank noisy; do caxton agent deploy demo:script --name $tenant/one; done",
    )?;
    let [quiet, first] = ["bank/one", "noisy/one"].map(|to| send(&home, to, "first"));
    let message = serde_json::json!({"to": "noisy/one", "content": "say x", "wait_ms": 20_000});
    let batch = serde_json::json!({ "messages": vec![message; 100] });
    std::fs::write(home.path().join("batch.json"), batch.to_string())?;
    succeed(
        &home,
        "for round in 1 2 3 4; do caxton api post /api/v1/message-batches --data @batch.json; done",
    )?;
    let (quiet, first) = (quiet?, first?);
    let check = || {
        run(&home, &format!("caxton trace show {first}"))?.expect(3)?;
        succeed(&home, &format!("caxton trace show {quiet}")).map(drop)
    };
    check()?;
    node.stop()?;
    let _node = home.start_node(&[])?;
    check()
}
