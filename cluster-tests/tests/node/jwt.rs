//! JSON Web Tokens as a client sees them: over HTTPS, against a node that is configured for them.

use std::{fs, time::SystemTime};

use anyhow::{Context as _, Result};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use caxton_api::paths;
use caxton_cli::client::{Client, Request};
use caxton_cluster_tests::{Home, NodeProcess};
use serde_json::{Value, json};

use crate::node::{
    binary,
    permissions::callers::{call, with_key},
};

/// The settings with which a node accepts the tokens of [`token`].
pub(crate) const JWT: &str = "auth:\n  jwt:\n    issuer: https://idp.example\n    audiences: caxton\n    keys_file: {home}/keys.json\n";

/// Starts a node with this configuration, in which `{home}` stands for its home folder.
pub(crate) fn configured(config: &str) -> Result<(Home, NodeProcess, Client)> {
    let mut home = Home::new(binary())?;
    let file = home.path().join("node.yaml");
    let folder = home.path().to_str().context("a path that is not UTF-8")?;
    fs::write(&file, config.replace("{home}", folder))?;
    home.set(
        "CAXTON_CONFIG",
        file.to_str().context("a path that is not UTF-8")?,
    );
    fs::write(home.path().join("keys.json"), key_set(&issuers_key())?)?;
    let node = home.start_node(&["--ephemeral"])?;
    let client = home.client()?;
    Ok((home, node, client))
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_jwt_stays_expired_after_the_clock_is_set_back() -> Result<()> {
    let mut home = Home::new(binary())?;
    let (file, data) = (home.path().join("node.yaml"), home.path().join("data"));
    let folder = home.path().to_str().context("a path that is not UTF-8")?;
    fs::write(&file, JWT.replace("{home}", folder))?;
    home.set(
        "CAXTON_CONFIG",
        file.to_str().context("a path that is not UTF-8")?,
    );
    fs::write(home.path().join("keys.json"), key_set(&issuers_key())?)?;
    let data_text = data.to_str().context("a path that is not UTF-8")?;
    let ann = |client: &Client| with_key(client, Some(login("ann")));
    let node = home.start_node(&["--data", data_text])?;
    home.run(["operator", "set", "ann", "--role", "viewer"])?
        .expect(0)?;
    call(&ann(&home.client()?)?, "GET", paths::WHOAMI, Value::Null).await?;
    assert!(node.stop()?.success());
    // The node's clock had reached a time after the token's expiry, which is ten minutes from now.
    let reached_ms = (now_s() + 3_600) * 1_000;
    fs::write(data.join("clock"), reached_ms.to_string())?;
    let _node = home.start_node(&["--data", data_text])?;
    let answer = ann(&home.client()?)?
        .send(Request::get(paths::WHOAMI))
        .await?;
    assert_eq!(answer.status(), 401);
    Ok(())
}

fn issuers_key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap()
}

fn key_set(key: &Ed25519KeyPair) -> Result<String> {
    let x = URL_SAFE_NO_PAD.encode(key.public_key().as_ref());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": x }] });
    Ok(serde_json::to_string(&keys)?)
}

#[expect(
    clippy::disallowed_methods,
    reason = "a token must be valid by the machine's clock, which the node uses"
)]
fn now_s() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap().as_secs()
}

/// A token of the issuer for an operator.
pub(crate) fn login(operator: &str) -> String {
    token(&issuers_key(), "EdDSA", json!({ "sub": operator }))
}

/// A token of the same issuer for an end user of the audience `shop`.
pub(crate) fn user_token(subject: &str) -> String {
    token(
        &issuers_key(),
        "EdDSA",
        json!({ "sub": subject, "aud": "shop", "groups": ["staff"] }),
    )
}

/// A token for `ann` and this cluster; the claims in `more` replace its own.
fn token(key: &Ed25519KeyPair, algorithm: &str, more: Value) -> String {
    let now = now_s();
    let mut claims = json!({
        "iss": "https://idp.example", "sub": "ann", "aud": "caxton", "iat": now, "exp": now + 600
    });
    let fields = claims.as_object_mut().unwrap();
    fields.extend(more.as_object().cloned().unwrap_or_default());
    let header = json!({ "alg": algorithm });
    let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = format!("{header}.{claims}");
    let signature = match algorithm {
        "none" => String::new(),
        _ => URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()).as_ref()),
    };
    format!("{signed}.{signature}")
}

#[tokio::test(flavor = "multi_thread")]
async fn jwt_authenticates_its_operator_and_refusals_reveal_no_cause() -> Result<()> {
    let (home, _node, admin) = configured(JWT)?;
    home.run(["operator", "set", "ann", "--role", "viewer"])?
        .expect(0)?;
    let (own, other) = (
        issuers_key(),
        Ed25519KeyPair::from_seed_unchecked(&[2; 32]).unwrap(),
    );
    let ann = with_key(&admin, Some(token(&own, "EdDSA", Value::Null)))?;
    let seen = call(&ann, "GET", paths::WHOAMI, Value::Null).await?;
    assert_eq!(seen["principal"], "operator:ann", "{seen}");
    assert_eq!(seen["method"], "jwt", "{seen}");
    assert_eq!(seen["roles"], json!(["viewer"]), "{seen}");
    let past = now_s() - 3_600;
    let expired = json!({ "iat": past - 60, "exp": past });
    let sub = "repo:octo-org/octo-repo:ref:refs/heads/main";
    let identity = format!("sub={sub}");
    home.run(["operator", "set", "pipeline", "--identity", &identity])?
        .expect(0)?;
    let ci = with_key(&admin, Some(token(&own, "EdDSA", json!({ "sub": sub }))))?;
    let seen = call(&ci, "GET", paths::WHOAMI, Value::Null).await?;
    assert_eq!(seen["principal"], "operator:pipeline", "{seen}");
    let refused = home.run([
        "operator",
        "set",
        "pipeline",
        "--identity",
        "email=ci@example.com",
    ])?;
    let refused = refused.expect(2)?;
    assert!(refused.stderr.contains("can be changed"), "{refused:?}");
    // Entra puts up to two hundred groups into a token, which takes more than 8 KiB.
    let groups: Vec<String> = (0..200)
        .map(|nth| format!("{nth:08x}-0000-4000-8000-000000000000"))
        .collect();
    let many = token(&own, "EdDSA", json!({ "groups": groups }));
    let many = with_key(&admin, Some(many))?;
    call(&many, "GET", paths::WHOAMI, Value::Null).await?;
    for (what, wrong) in [
        (
            "audience",
            token(&own, "EdDSA", json!({ "aud": "elsewhere" })),
        ),
        (
            "issuer",
            token(&own, "EdDSA", json!({ "iss": "https://other.example" })),
        ),
        ("subject", token(&own, "EdDSA", json!({ "sub": "nobody" }))),
        ("expired", token(&own, "EdDSA", expired)),
        ("none", token(&own, "none", Value::Null)),
        ("other key", token(&other, "EdDSA", Value::Null)),
    ] {
        let client = with_key(&admin, Some(wrong))?;
        let answer = client.send(Request::get(paths::WHOAMI)).await?;
        assert_eq!(answer.status(), 401, "{what}");
        let problem: Value = serde_json::from_slice(&client.bytes(answer).await?)?;
        let detail = "the token is not valid here";
        assert_eq!(problem["detail"], detail, "{what}: {problem}");
    }
    Ok(())
}
