//! Secrets that nodes read from AWS Secrets Manager.

use anyhow::Result;
use caxton_cluster_tests::{Home, operator::until};
use caxton_testing::needs;
use serde_json::json;

use super::{Site, contains, secrets::sent_value};
use crate::{aws::Aws, node::binary};

const SET: &str = "caxton secret set key --from-aws prod/crm --aws-field token --host URL";
const USE: &str = "header authorization Bearer {{key}}\nfetch GET URL/echo";

fn tag(aws: &mut Aws, tenant: &str) -> Result<()> {
    let tags = json!([{"Key": "caxton-tenant", "Value": tenant}]);
    aws.call(
        "tag_resource",
        json!({"SecretId": "prod/crm", "Tags": tags}),
    )
    .map(drop)
}

fn put(aws: &mut Aws, method: &str, name: &str, token: &str) -> Result<()> {
    let value = json!({"user": "crm", "token": token}).to_string();
    aws.call(method, json!({name: "prod/crm", "SecretString": value}))
        .map(drop)
}

/// The agent `one` with the secret `key`.
async fn site() -> Result<(Site, Aws)> {
    let home = Home::new(binary())?;
    let mut aws = Aws::start("secretsmanager", home.path())?;
    let settings = format!("secrets: {{aws_refresh: 1s, aws: {}}}", aws.settings);
    let site = Site::in_home(home, &settings).await?;
    site.refuses(SET, "ResourceNotFoundException")?;
    put(&mut aws, "create_secret", "Name", "first-value")?;
    site.refuses(
        SET,
        "lacks the tag `caxton-tenant` with the value `default`",
    )?;
    tag(&mut aws, "default")?;
    site.sh(&format!("{SET}; caxton secret grant key --to one"))?;
    site.deploy("one", "")?;
    assert_eq!(sent_value(&site).await?, "first-value");
    Ok((site, aws))
}

async fn until_state(site: &Site, state: &str) -> Result<()> {
    until(state, async || {
        Ok((site.sh("caxton secret show key --jq .state")? == state).then_some(()))
    })
    .await
}

async fn until_answer(site: &Site, text: &str) -> Result<()> {
    until(text, async || {
        Ok(site.ask("one", USE).await?.contains(text).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_in_aws_follows_its_rotation_and_serves_only_its_tenant() -> Result<()> {
    needs!(Moto);
    let (site, mut aws) = site().await?;
    site.refuses(
        &SET.replace("set key", "set other/key"),
        "with the value `other`",
    )?;
    site.refuses(&SET.replace("token", "password"), "the field `password`")?;
    site.refuses(&SET.replace("token", "user"), "fewer than 8 bytes")?;
    site.refuses(
        "echo new-value | caxton secret rotate key --stdin",
        "rotate it there",
    )?;

    put(&mut aws, "put_secret_value", "SecretId", "second-value")?;
    until("the new value", async || {
        Ok((sent_value(&site).await? == "second-value").then_some(()))
    })
    .await?;

    tag(&mut aws, "other")?;
    until_answer(&site, "lacks the tag").await?;
    tag(&mut aws, "default")?;
    until_answer(&site, "[masked]").await?;
    aws.call("delete_secret", json!({"SecretId": "prod/crm"}))?;
    until_answer(&site, "is being deleted").await?;
    until_state(&site, "missing").await?;
    site.sh("! grep -ra -e first-value -e second-value -e secret/of+tests .local node.log")?;

    let whole = json!({"Name": "whole", "SecretString": "whole-value\r\n", "Tags": [{"Key": "caxton-tenant", "Value": "default"}]});
    aws.call("create_secret", whole)?;
    site.sh("caxton secret set key --from-aws whole")?;
    assert_eq!(sent_value(&site).await?, "whole-value");

    let site = site.restart("")?;
    until_state(&site, "locked").await?;
    contains(&site.sh("caxton doctor || true")?, "set `secrets.aws`")
}

#[tokio::test(flavor = "multi_thread")]
async fn last_value_is_used_while_aws_is_stalled_or_down() -> Result<()> {
    needs!(Moto);
    let (site, aws) = site().await?;
    for (signal, state) in [("STOP", "stale"), ("CONT", "current"), ("KILL", "stale")] {
        aws.signal(signal)?;
        until_state(&site, state).await?;
        assert_eq!(sent_value(&site).await?, "first-value");
    }
    contains(&site.sh("caxton secret show key")?, "is unavailable")?;
    contains(
        &site.sh("caxton doctor || true")?,
        "cannot read 1 secret from AWS",
    )?;
    site.refuses(SET, "is unavailable")
}
