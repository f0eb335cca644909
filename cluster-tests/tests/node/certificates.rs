//! Operators who authenticate with a client certificate instead of an API key: issued and used through the command
//! line, revoked, and refused when it belongs to another operator.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result};
use caxton_api::paths::{self, fill};
use caxton_cli::{
    client::{Client, Request},
    context::{ClientCertificate, Target},
};
use caxton_cluster_tests::Home;
use serde_json::Value;
use tokio::time::timeout;

use crate::node::{
    access::{client_of, operator_with},
    node,
};

/// Long enough for a machine that compiles at the same time.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Issues a certificate; returns its serial number and the files of its chain and key.
pub(crate) fn issue_certificate(
    home: &Home,
    operator: &str,
    more: &[&str],
) -> Result<(String, [String; 2])> {
    let out = home.path().join(format!("{operator}{}", more.concat()));
    let out = out.to_str().context("a path that is not UTF-8")?;
    let make = ["operator", "certificate", operator, "--out", out];
    let make = [&make[..], &["-o", "json"], more].concat();
    let made = home.run(make)?.expect(0)?.json()?;
    let serial = made["serial"].as_str().context("no serial")?.to_owned();
    let file = |name: &str| format!("{out}/{name}");
    Ok((serial, [file("operator.crt.pem"), file("operator.key.pem")]))
}

/// A client with this certificate, and with its API key if `with_key`.
pub(crate) fn with_certificate(
    client: &Client,
    [chain, key]: &[String; 2],
    with_key: bool,
) -> Result<Client> {
    let target = client.target().clone();
    let certificate = ClientCertificate::read(Path::new(chain), Path::new(key))?;
    Ok(Client::new(Target {
        api_key: target.api_key.clone().filter(|_| with_key),
        certificate: Some(certificate),
        ..target
    })?)
}

async fn whoami(client: &Client) -> Result<Value, caxton_cli::error::CliError> {
    client.call(Request::get(paths::WHOAMI)).await
}

async fn assert_refused(client: &Client, why: &str) {
    let error = whoami(client).await.unwrap_err();
    assert_eq!(error.status, Some(401), "{error:?}");
    assert!(format!("{error:?}").contains(why), "{why}: {error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_client_certificate_is_refused_on_open_connections_too() -> Result<()> {
    let (home, _node, operator) = node()?;
    operator.run("quiet", "demo:echo").await?;
    operator_with(&home, "ann", &["viewer"])?;
    for more in [&[][..], &["--classical"]] {
        let (serial, files) = issue_certificate(&home, "ann", more)?;
        let ann = with_certificate(&operator.client, &files, false)?;
        let seen = whoami(&ann).await?;
        assert_eq!(seen["principal"], "operator:ann", "{seen}");
        assert_eq!(seen["method"], "certificate", "{seen}");
        assert_eq!(seen["credential"], format!("crt_{serial}"), "{seen}");
        let token: Value = ann
            .call(Request::new("POST".parse()?, paths::SERVICE_TOKENS))
            .await?;
        let token = token["token"].as_str().context("no token")?.to_owned();
        let by_token = crate::node::permissions::callers::with_key(&operator.client, Some(token))?;
        whoami(&by_token).await?;
        let logs = fill(paths::AGENT_LOGS_STREAM, &["default", "quiet"]);
        let mut stream = ann.stream(Request::get(logs)).await?;
        let revoke = [
            "security",
            "revoke",
            "--serial",
            &serial,
            "--reason",
            "key-compromise",
        ];
        home.run(revoke)?.expect(0)?;
        // The stream is idle: nothing is logged.
        timeout(TIMEOUT, async {
            while stream.next().await?.is_some() {}
            anyhow::Ok(())
        })
        .await??;
        assert_refused(&ann, "revoked (key compromise)").await;
        assert_refused(
            &with_certificate(&operator.client, &files, false)?,
            "revoked",
        )
        .await;
        // A service token is revoked with the certificate that it was obtained with.
        assert_refused(&by_token, "revoked").await;
    }
    // The operator's API key is a separate credential and remains valid.
    whoami(&client_of(
        &home,
        home.path()
            .join("ann.key")
            .to_str()
            .context("a path that is not UTF-8")?,
    )?)
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_of_a_revoked_operator_is_refused_until_reinstatement() -> Result<()> {
    let (home, _node, operator) = node()?;
    operator_with(&home, "ann", &["viewer"])?;
    let (_serial, files) = issue_certificate(&home, "ann", &[])?;
    let ann = with_certificate(&operator.client, &files, false)?;
    home.run(["revoke", "operator", "ann", "--yes"])?
        .expect(0)?;
    assert_refused(&ann, "unknown or revoked operator").await;
    let again = home.path().join("again").display().to_string();
    let make = ["operator", "certificate", "ann", "--out", &again];
    home.run(make)?.expect(5)?;
    assert_eq!(
        std::fs::read_dir(&again)?.count(),
        0,
        "a key was left without its certificate"
    );
    home.run(["operator", "reinstate", "ann"])?.expect(0)?;
    assert_eq!(whoami(&ann).await?["principal"], "operator:ann");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_and_api_key_must_name_the_same_operator() -> Result<()> {
    let (home, _node, operator) = node()?;
    operator_with(&home, "ann", &["viewer"])?;
    let (serial, anns) = issue_certificate(&home, "ann", &[])?;
    let both = with_certificate(&operator.client, &anns, true)?;
    assert_refused(&both, "identify different operators").await;
    let own = client_of(
        &home,
        home.path()
            .join("ann.key")
            .to_str()
            .context("a path that is not UTF-8")?,
    )?;
    let own = with_certificate(&own, &anns, true)?;
    assert_eq!(whoami(&own).await?["method"], "api-key");
    // SECURITY: a valid API key does not make up for an invalid certificate.
    let revoke = [
        "security",
        "revoke",
        "--serial",
        &serial,
        "--reason",
        "superseded",
    ];
    home.run(revoke)?.expect(0)?;
    assert_refused(&own, "revoked").await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_of_nodes_and_foreign_cas_authenticate_no_operator() -> Result<()> {
    let (home, node, operator) = node()?;
    let pki = Path::new(node.ready["ca_file"].as_str().context("no CA file")?);
    let member = pki.parent().context("no folder")?.join("member-1");
    for side in ["web", "mesh"] {
        let file = |kind: &str| {
            member
                .join(format!("{side}.{kind}.pem"))
                .display()
                .to_string()
        };
        let files = [file("crt"), file("key")];
        for with_key in [false, true] {
            let client = with_certificate(&operator.client, &files, with_key)?;
            assert_refused(&client, "not issued to an operator").await;
        }
    }
    let path = |name: &str| home.path().join(name).display().to_string();
    let (ca, out) = (path("other-ca"), path("other"));
    let domain = operator.node().await?.spiffe_id;
    let domain = domain
        .split('/')
        .nth(2)
        .context("no trust domain")?
        .to_owned();
    let make = [
        "security",
        "init-ca",
        "--dir",
        &ca,
        "--trust-domain",
        &domain,
        "--no-passphrase",
    ];
    home.run(make)?.expect(0)?;
    let issue = [
        "security",
        "gen-cert",
        "--dir",
        &ca,
        "--node-id",
        "admin",
        "--out",
        &out,
    ];
    home.run(issue)?.expect(0)?;
    let files = [format!("{out}/mesh.crt.pem"), format!("{out}/mesh.key.pem")];
    for with_key in [false, true] {
        let outsider = with_certificate(&operator.client, &files, with_key)?;
        assert_refused(&outsider, "no trusted root").await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_can_refuse_all_classical_certificates() -> Result<()> {
    let mut home = Home::new(crate::node::binary())?;
    home.set("CAXTON_API_CLASSICAL_CERTIFICATES", "false");
    let _node = home.start_node(&["--ephemeral"])?;
    let client = home.client()?;
    let (_, files) = issue_certificate(&home, "admin", &[])?;
    whoami(&with_certificate(&client, &files, false)?).await?;
    let (_, files) = issue_certificate(&home, "admin", &["--classical"])?;
    assert_refused(&with_certificate(&client, &files, false)?, "no classical").await;
    Ok(())
}
