//! Whom the listeners of a node answer. All of 127.0.0.0/8 is on loopback, so its addresses stand for other machines.

use std::net::UdpSocket;

use anyhow::{Context as _, Result};
use caxton_cluster_tests::{Home, NodeProcess, operator::until};
use caxton_testing::needs;

use crate::node::{
    binary,
    shell::{run, succeed},
};

/// The status of a request with these options of `curl`; `000` without an answer.
fn status(home: &Home, node: &NodeProcess, options: &str) -> Result<String> {
    let field = |name: &str| node.ready[name].as_str().context("no such field");
    let (url, roots) = (field("api_url")?, field("ca_file")?);
    let line = format!(
        "curl -s -o /dev/null -w '%{{http_code}}' --cacert {roots} {options} {url}/health/live"
    );
    Ok(run(home, &line)?.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn api_and_gateway_answer_only_permitted_addresses() -> Result<()> {
    needs!(Curl);
    let mut home = Home::new(binary())?;
    for listener in ["API", "REMOTE"] {
        home.set(&format!("CAXTON_{listener}_ALLOW_FROM"), "127.0.0.0/24");
        home.set(&format!("CAXTON_{listener}_DENY_FROM"), "127.0.0.2");
    }
    let node = home.start_node(&["--remote-listen", "127.0.0.1:0"])?;
    let gateway = node.ready["gateway"].as_str().context("no gateway")?;
    for (from, expected) in [
        ("127.0.0.2", "000"),
        ("127.0.1.3", "000"),
        ("127.0.0.3", "200"),
    ] {
        let status = status(&home, &node, &format!("--interface {from}"))?;
        assert_eq!(status, expected, "{from}");
        UdpSocket::bind((from, 0))?.send_to(b"no packet", gateway)?;
    }
    let refused = until("the packet of the permitted address", async || {
        let refused = succeed(&home, "caxton api get /metrics | grep gateway_refused")?;
        Ok(refused.contains("packet-truncated").then_some(refused))
    })
    .await?;
    assert!(refused.contains("\"address-denied\"} 2"), "{refused}");
    Ok(())
}

#[test]
fn node_joins_only_from_a_permitted_address() -> Result<()> {
    for (allowed, denied, joins) in [
        ("127.0.0.1", "127.0.0.2", true),
        ("127.0.0.0/8", "127.0.0.1", false),
    ] {
        let mut home = Home::new(binary())?;
        home.set("CAXTON_MESH_ALLOW_FROM", allowed);
        home.set("CAXTON_MESH_DENY_FROM", denied);
        let first = home.start_node(&[])?;
        match home.start_node(&["--join", &first.mesh_address()?]) {
            Ok(_second) => assert!(joins),
            Err(error) => assert!(!joins && error.to_string().contains("timed out"), "{error}"),
        }
    }
    Ok(())
}

#[test]
fn api_uses_only_the_configured_cipher_suites() -> Result<()> {
    needs!(Curl);
    let mut home = Home::new(binary())?;
    home.set(
        "CAXTON_SECURITY_API_CIPHER_SUITES",
        "TLS_AES_256_GCM_SHA384",
    );
    let node = home.start_node(&[])?;
    for (suite, expected) in [
        ("TLS_AES_256_GCM_SHA384", "200"),
        ("TLS_AES_128_GCM_SHA256", "000"),
        ("TLS_CHACHA20_POLY1305_SHA256", "000"),
    ] {
        let status = status(&home, &node, &format!("--tls13-ciphers {suite}"))?;
        assert_eq!(status, expected, "{suite}");
    }
    succeed(&home, "caxton node show").map(drop)
}

#[test]
fn lists_that_permit_nobody_are_refused() -> Result<()> {
    let home = Home::new(binary())?;
    for (settings, refusal) in [
        ("remote: {allow_from: []}", "`remote.allow_from` is empty"),
        (
            "api: {allow_from: 10.0.0.0/8}",
            "does not permit that address",
        ),
    ] {
        let line = format!("echo '{settings}' >node.yaml; caxton config validate node.yaml");
        let ran = run(&home, &line)?;
        assert!(
            ran.code != 0 && ran.stderr.contains(refusal),
            "{}",
            ran.stderr
        );
    }
    Ok(())
}
