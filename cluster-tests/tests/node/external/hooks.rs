//! Webhooks, sent by curl and signed in the test.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Result;
use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_cluster_tests::operator::until;
use caxton_testing::needs;

use super::{Site, contains};
use crate::node::calls::until_key;

pub(super) const KEY: &str = "signing-key-1";

fn sign(key: &str, text: &str) -> Vec<u8> {
    hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()),
        text.as_bytes(),
    )
    .as_ref()
    .to_vec()
}

/// The body of the response, and its status.
fn post(site: &Site, hook: &str, headers: &[String], body: &str) -> Result<String> {
    let headers: String = headers
        .iter()
        .map(|header| format!(" -H '{header}'"))
        .collect();
    let url = format!(
        "{}/api/v1/hooks/{hook}",
        site.operator.client.server().trim_end_matches('/')
    );
    site.sh(&format!("curl --silent --insecure --noproxy '*' -w ' %{{http_code}}' -H 'content-type: text/plain'{headers} --data-binary '{body}' {url}"))
}

#[expect(
    clippy::disallowed_methods,
    reason = "a sender signs with its own clock"
)]
fn standard(key: &str, id: &str, body: &str, age_s: u64) -> Result<[String; 3]> {
    let time = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() - age_s;
    let signature = STANDARD.encode(sign(key, &format!("{id}.{time}.{body}")));
    Ok([
        format!("webhook-id: {id}"),
        format!("webhook-timestamp: {time}"),
        format!("webhook-signature: v1,{signature}"),
    ])
}

pub(super) fn deliver(site: &Site, hook: &str, key: &str, id: &str, body: &str) -> Result<String> {
    post(site, hook, &standard(key, id, body, 0)?, body)
}

pub(super) async fn with_hook(flags: &str) -> Result<Site> {
    let site = Site::start().await?;
    site.sh(&format!(
        "echo whsec_{} | caxton secret set key --stdin",
        STANDARD.encode(KEY)
    ))?;
    site.sh(&format!("caxton agent deploy demo:script --name one; caxton hook add shop --to one --secret key {flags}"))?;
    Ok(site)
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_waits_for_replies_until_that_is_turned_off() -> Result<()> {
    needs!(Curl);
    let site = with_hook("--wait 20s").await?;
    site.sh("caxton hook add shop --to one --secret key")?;
    assert_eq!(deliver(&site, "shop", KEY, "a", "add n")?, "1 200");
    site.sh("caxton hook add shop --to one --secret key --wait 0s")?;
    assert!(deliver(&site, "shop", KEY, "b", "add n")?.ends_with(" 202"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_delivery_is_handled_once_and_returns_the_reply() -> Result<()> {
    needs!(Curl);
    let site = with_hook("--wait 20s").await?;
    assert_eq!(deliver(&site, "shop", KEY, "a", "add n")?, "1 200");
    let site = site.restart("")?;
    assert_eq!(deliver(&site, "shop", KEY, "a", "add n")?, "1 200");
    assert_eq!(deliver(&site, "shop", KEY, "b", "add n")?, "2 200");
    for (response, expected) in [
        (
            deliver(&site, "shop", "another-key", "c", "add n")?,
            "the signature is not valid",
        ),
        (
            post(&site, "shop", &standard(KEY, "c", "get n", 0)?, "add n")?,
            "the signature is not valid",
        ),
        (
            post(&site, "shop", &standard(KEY, "c", "add n", 400)?, "add n")?,
            "more than 5 minutes",
        ),
        (
            post(&site, "shop", &[], "add n")?,
            "header `webhook-id` is missing",
        ),
    ] {
        contains(&response, expected)?;
        assert!(response.ends_with(" 401"), "{response}");
    }
    let refused = deliver(&site, "shop", KEY, "d", "unknown-command")?;
    assert!(
        refused.ends_with(" 422") && !refused.contains("unknown-command"),
        "{refused}"
    );
    assert_eq!(site.operator.dead_letters().await?.len(), 1);
    contains(
        &deliver(&site, "shop", KEY, "b", "get n")?,
        "was used for another body",
    )?;
    site.sh("echo signing-key-2 | caxton secret rotate key --stdin")?;
    assert_eq!(deliver(&site, "shop", KEY, "e", "get n")?, "2 200");
    assert_eq!(
        deliver(&site, "shop", "signing-key-2", "f", "get n")?,
        "2 200"
    );
    site.sh("echo signing-key-3 | caxton secret set key --stdin")?;
    contains(
        &deliver(&site, "shop", "signing-key-2", "g", "get n")?,
        " 401",
    )?;
    site.refuses(
        "caxton operator set hook-shop --role administrator",
        "the sender of a webhook `hook-shop` already exists",
    )?;
    site.refuses("echo other-value | caxton secret set other/key --stdin && caxton hook add other/shop --to one --secret key", "another tenant's webhook")?;
    site.sh("caxton hook delete shop --yes")?;
    contains(
        &deliver(&site, "shop", "signing-key-3", "h", "get n")?,
        " 404",
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_of_github_is_accepted_at_once_and_its_error_is_a_dead_letter() -> Result<()> {
    needs!(Curl);
    let site = with_hook("--signature github").await?;
    assert_eq!(
        site.sh("caxton hook add shop --to one --secret key --jq .signature")?,
        "github"
    );
    site.sh(&format!("echo {KEY} | caxton secret set key --stdin"))?;
    let push = |id: &str, body: &str| {
        let signature: String = sign(KEY, body)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let headers = [
            format!("x-hub-signature-256: sha256={signature}"),
            format!("x-github-delivery: {id}"),
            "x-github-event: push".to_owned(),
        ];
        post(&site, "shop", &headers, body)
    };
    for (id, is_duplicate) in [("a", false), ("a", true), ("b", false)] {
        let response = push(id, "add n")?;
        assert!(
            response.contains(&format!(r#""duplicate":{is_duplicate}"#))
                && response.ends_with(" 202"),
            "{response}"
        );
    }
    until_key(&site.operator, "one", "n", "2").await?;
    contains(
        &deliver(&site, "shop", KEY, "c", "add n")?,
        "header `x-hub-signature-256` is missing",
    )?;
    push("d", "unknown-command")?;
    let letter = until("a dead letter", async || {
        Ok(site.operator.dead_letters().await?.pop())
    })
    .await?;
    let shown = site.sh(&format!(
        "caxton message dead-letters show {} -o json",
        letter.message
    ))?;
    contains(&shown, "operator:hook-shop")?;
    contains(&shown, "caxton:hook:shop:push")
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_that_the_agent_does_not_understand_is_in_its_log() -> Result<()> {
    needs!(Curl);
    let site = with_hook("").await?;
    site.sh("caxton agent deploy demo:assistant --name one --grant")?;
    contains(&deliver(&site, "shop", KEY, "a", "hello")?, " 202")?;
    until("the line", async || {
        let log = site.sh("caxton agent logs one")?;
        Ok(log
            .contains("the reply `not-understood` to a webhook is dropped")
            .then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_reaches_an_entity() -> Result<()> {
    needs!(Curl);
    let (site, entity) = (with_hook("").await?, "default/one/shop #1");
    for line in [
        "hook add shop --to default/one/a --secret key",
        "entity list one",
    ] {
        let printed = site.sh(&format!("caxton {line} 2>&1"))?;
        assert!(printed.contains("--entities"), "{printed}");
    }
    let shown = site.sh("caxton entity show default/one/a 2>&1 || true")?;
    assert!(shown.contains("unknown entity"), "{shown}");
    site.sh("caxton agent deploy demo:script --name one --entities")?;
    site.sh(&format!(
        "caxton hook add shop --to '{entity}' --secret key --wait 20s"
    ))?;
    assert_eq!(site.sh("caxton hook list --jq '.items[0].to'")?, entity);
    assert_eq!(deliver(&site, "shop", KEY, "a", "add n")?, "1 200");
    assert_eq!(site.ask(entity, "get n").await?, "1");
    assert_eq!(site.ask("one", "get n").await?, "");
    Ok(())
}
