//! Receipts of runs, and the announcement of approvals.

use std::fs;

use anyhow::{Context as _, Result};
use aws_lc_rs::digest::{SHA256, digest};
use caxton_api::types::RunReceipt;
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, until},
};
use serde_json::{Value, json};

use super::{Site, configure, contains, runs::site, server::Server};
use crate::node::{
    binary,
    shell::{run, succeed, three_nodes},
};

const POLICY: &str = r#"@id("posts") @approval
forbid (principal, action == Action::"fetch", resource) when { context.method == "POST" };"#;

async fn start(site: &Site, script: &str) -> Result<String> {
    let request = durable("job", "request", &site.filled(script));
    Ok(site.operator.send(&request, None).await?.message)
}

/// Waits for a run, and exports its receipt to `receipt.json`.
fn export(home: &Home, id: &str) -> Result<RunReceipt> {
    succeed(
        home,
        &format!("caxton run wait {id} --timeout 1m && caxton run receipt {id} --out receipt.json"),
    )?;
    Ok(serde_json::from_slice(&fs::read(
        home.path().join("receipt.json"),
    )?)?)
}

/// Compares the hashes of the program and of its call `POST URL/small confidential` with values that no node has computed.
fn check_hashes(site: &Site, statement: &Value) -> Result<()> {
    let manifest = include_str!("../../../../sandbox/demos/wasm/manifest.toml");
    let program = manifest
        .lines()
        .skip_while(|line| *line != "[script]")
        .find_map(|line| line.strip_prefix("sha256 = "))
        .context("the manifest has no hash of `script`")?;
    assert_eq!(
        statement["program"],
        format!("sha256:{}", program.trim_matches('"'))
    );

    // The journal's formats. A request has two tags (not streamed, HTTP) and the hashes of its fields.
    let mut request = vec![0_u8, 0];
    for field in ["POST", "URL/small", "confidential"] {
        request.extend_from_slice(digest(&SHA256, site.filled(field).as_bytes()).as_ref());
    }
    // A response has a tag, the status, the headers and the body, in postcard.
    let response = b"\x04\xc8\x01\x01\x0econtent-length\x015\x05small".to_vec();
    assert_eq!(statement["steps"].as_array().map(Vec::len), Some(1));
    for (field, bytes) in [("request", request), ("response", response)] {
        fs::write(site.home.path().join(field), bytes)?;
        let hash = site.sh(&format!("sha256sum {field} | head -c 64"))?;
        assert_eq!(
            statement["steps"][0][field],
            format!("sha256:{hash}"),
            "{field}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn approval_is_announced_and_its_approver_is_in_a_receipt_that_needs_no_node() -> Result<()> {
    let webhook = Server::start().await?;
    let site = site(&format!(
        "alerts: {{webhook_url: '{}/small'}}",
        webhook.url()
    ))
    .await?;
    fs::write(site.home.path().join("held.cedar"), POLICY)?;
    site.sh("caxton policy apply held.cedar; caxton audit head --jq .key >audit.pub")?;
    let script = "fetch POST URL/small confidential";
    let id = start(&site, script).await?;
    let announcements = || {
        let bodies = webhook.received().into_iter().map(|one| one.body);
        Vec::from_iter(bodies.filter(|body| body.contains("caxton.approval.requested")))
    };
    let body = until("an announcement", async || Ok(announcements().pop())).await?;
    let announced: Value = serde_json::from_str(&body)?;
    assert_eq!(announced["data"]["approval"], format!("{id}.0"));
    for (command, count) in [
        (format!("run wait {id} --until waiting --timeout 1m"), "1"),
        (format!("api GET '/api/v1/runs/{id}?brief=true'"), "0"),
    ] {
        let shown = site.sh(&format!("caxton {command} --jq '.approvals | length'"))?;
        assert_eq!(shown.trim(), count, "{command}");
    }
    site.refuses(&format!("caxton run receipt {id}"), "only an ended run")?;
    site.sh("caxton operator set ada --role project-manager@default")?;
    site.sh("caxton apikey create ada --operator ada --out ada.key")?;
    site.sh(&format!(
        "caxton --api-key-file ada.key approval approve {id}.0 --yes"
    ))?;
    let actor = until("the audit event of the approval", async || {
        let list = "caxton audit list --all --type authorization.approval_granted";
        let actors = site.sh(&format!("{list} --jq '.items[].line | fromjson | .actor'"))?;
        Ok((!actors.is_empty()).then_some(actors))
    })
    .await?;
    assert_eq!(actor, "operator:ada");

    let receipt = export(&site.home, &id)?;
    let statement: Value = serde_json::from_str(&receipt.statement)?;
    let approval = &statement["approvals"][0];
    assert!(!receipt.recorded_at_export);
    let sha256 = |text: &str| site.sh(&format!("printf %s '{text}' | sha256sum | head -c 64"));
    assert_eq!(statement["message"], format!("sha256:{}", sha256(script)?));
    assert_eq!(approval["digest"], announced["data"]["digest"]);
    assert_eq!(approval["decisions"][0]["by"], "operator:ada");
    assert_eq!(statement["sender"], "operator:admin");
    assert_eq!(statement["deployed_by"], "operator:admin");
    assert_eq!(statement["chain"], json!(["operator:admin", "default/job"]));
    assert_eq!(
        statement["result"],
        format!("sha256:{}", sha256("200 small")?)
    );
    check_hashes(&site, &statement)?;
    assert_eq!(announcements().len(), 1);
    for text in [&body, &receipt.statement, &site.sh("caxton audit export")?] {
        assert!(!text.contains("confidential"), "{text}");
    }
    let hash = sha256(&receipt.statement)?;
    for (tenant, count) in [("default", "1"), ("other", "0")] {
        let path = format!(
            "/api/v1/tenants/{tenant}/statements/{hash}/proofs?ended_ms={}",
            statement["ended_ms"]
        );
        assert_eq!(
            site.sh(&format!("caxton api GET '{path}' --jq '.items | length'"))?
                .trim(),
            count
        );
    }

    site.sh("sed s/succeeded/failed/ receipt.json >forged.json")?;
    let Site { home, node, .. } = site;
    node.stop()?;
    let verify = |words: &str| run(&home, &format!("caxton run verify {words}"));
    assert_eq!(
        verify("receipt.json --key-file audit.pub --jq .verdict")?
            .text()
            .trim(),
        "ok"
    );
    assert_eq!(verify("forged.json --key-file audit.pub")?.code, 8);
    contains(&verify("receipt.json")?.text(), "no key is pinned")?;
    contains(&verify("audit.pub")?.stderr, "is not the receipt of a run")
}

#[tokio::test(flavor = "multi_thread")]
async fn run_without_steps_is_recorded_at_its_export_and_only_for_auditors_of_its_tenant()
-> Result<()> {
    let site = site("").await?;
    let id = start(&site, "say hello").await?;
    assert!(export(&site.home, &id)?.recorded_at_export);
    contains(
        &site.sh("caxton run verify receipt.json")?,
        "recorded at the export",
    )?;
    site.sh("caxton tenant create other")?;
    let export_as = |name: &str, role: &str| {
        format!(
            "caxton operator set {name} --role {role} && caxton apikey create {name} --operator {name} --out {name}.key && caxton --api-key-file {name}.key run receipt {id}"
        )
    };
    site.sh(&export_as("ada", "project-manager@default"))?;
    site.refuses(&export_as("bob", "viewer@default"), "is not permitted")?;
    site.refuses(&export_as("eve", "project-manager@other"), "unknown run")
}

#[tokio::test(flavor = "multi_thread")]
async fn proof_comes_from_the_former_leader_until_that_is_lost() -> Result<()> {
    let (mut home, server) = (Home::new(binary())?, Server::start().await?);
    configure(&mut home, &server, "")?;
    let (mut nodes, url) = (Vec::from(three_nodes(&home)?), server.url());
    succeed(
        &home,
        &format!(
            "caxton agent deploy demo:script --name job --journal --entities --right 'http {url}/*' && caxton cluster status --wait healthy"
        ),
    )?;
    let request = durable(
        "default/job/7",
        "request",
        &format!("fetch GET {url}/small"),
    );
    let operator = Operator {
        client: home.client()?,
    };
    let id = operator.send(&request, None).await?.message;
    let first = export(&home, &id)?;
    let leader = ["/node-2/", "/node-3/"]
        .iter()
        .position(|name| first.proof.key.contains(name))
        .map_or(0, |at| at + 1);
    let name = format!("node-{}", leader + 1);
    let other = if leader == 0 { "node-2" } else { "dev" };
    succeed(
        &home,
        &format!("caxton context select {other} && caxton cluster drain {name}"),
    )?;
    until("another leader", async || {
        let shown = run(&home, "caxton entity show default/job/7 --jq .node")?;
        Ok((shown.code == 0 && !shown.text().contains(&name)).then_some(()))
    })
    .await?;
    for context in ["dev", "node-2", "node-3", other] {
        succeed(&home, &format!("caxton context select {context}"))?;
        let moved = until("the first proof", async || {
            Ok(export(&home, &id)
                .ok()
                .filter(|receipt| !receipt.recorded_at_export))
        })
        .await?;
        assert_eq!(moved.proof.line, first.proof.line);
    }

    nodes.remove(leader).kill()?;
    let late = until("a receipt", async || Ok(export(&home, &id).ok())).await?;
    assert!(late.recorded_at_export);
    assert_eq!(late.statement, first.statement);
    succeed(&home, "caxton run verify receipt.json").map(drop)
}
