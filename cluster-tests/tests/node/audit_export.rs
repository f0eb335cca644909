//! What the nested export tells a collector about the client of a request.

use anyhow::{Context as _, Result};
use caxton_cluster_tests::{Home, operator::until};
use caxton_testing::needs;
use serde_json::{Value, json};

use crate::node::{binary, certificates::issue_certificate, shell::succeed};

#[tokio::test(flavor = "multi_thread")]
async fn nested_export_names_the_client_of_a_forwarded_revocation() -> Result<()> {
    needs!(Curl, OpenSsl);
    let mut home = Home::new(binary())?;
    let file = home.path().join("events.ndjson");
    home.set("CAXTON_AUDIT_EXPORT_FORMAT", "nested");
    home.set("CAXTON_AUDIT_EXPORT_FILE", file.display().to_string());
    let leader = home.start_node(&[])?;
    succeed(
        &home,
        "caxton operator set ada --role administrator && caxton agent deploy demo:echo",
    )?;
    let (serial, [chain, key]) = issue_certificate(&home, "ada", &["--classical"])?;
    let digest = format!("openssl x509 -in {chain} -outform der | sha256sum | cut -c-64");
    let fingerprint = succeed(&home, &digest)?;

    home.set("CAXTON_AUDIT_EXPORT_FILE", "");
    let join = ["--join", &leader.mesh_address()?];
    let others = [home.start_node(&join)?, home.start_node(&join)?];
    succeed(&home, "caxton cluster status --wait healthy --timeout 60s")?;
    let field = |name: &str| others[0].ready[name].as_str().context("no such field");
    let (url, roots) = (field("api_url")?, field("ca_file")?);
    let agent = format!("probe/1 \"ä\"\t{}", "x".repeat(4_000));
    succeed(
        &home,
        &format!(
            "curl -sf --cacert {roots} --cert {chain} --key {key} --interface 127.0.0.9 -A '{agent}' \
             -d '{{\"agent\": \"default/echo\"}}' {url}/api/v1/revocations"
        ),
    )?;

    let event = until("the exported revocation", async || {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let mut events = text.lines().flat_map(serde_json::from_str::<Value>);
        Ok(events.find(|event| event["event_type"] == "agent.revoked"))
    })
    .await?;
    assert_eq!(event["severity"], "medium");
    let actor = json!({"type": "operator", "id": "ada", "credential_id": format!("crt_{serial}")});
    assert_eq!(event["actor"], actor);
    let resource = json!({"type": "agent", "id": "default/echo", "tenant": "default"});
    assert_eq!(event["resource"], resource);
    let context = &event["context"];
    assert_eq!(context["source_ip"], "127.0.0.9");
    assert_eq!(context["certificate_fingerprint"], fingerprint);
    let agent = context["user_agent"].as_str().context("no user agent")?;
    assert!(
        agent.starts_with("probe/1 \"ä\"\\u{9}x") && agent.ends_with('…') && agent.len() <= 160,
        "{agent}"
    );
    Ok(())
}
