//! A new holder of a name inherits nothing from the deleted one.

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_cluster_tests::{Home, polls};
use caxton_testing::needs;

use super::{
    Site, contains,
    hooks::{KEY, deliver, with_hook},
};
use crate::node::{
    binary,
    shell::{run, succeed, three_nodes},
};

const PAY: &str = "header authorization Bearer {{bank}}\nfetch GET URL/echo";
const BACKUP: &str = "copy --passphrase-file passphrase";
const RESERVED: &str = "was deleted, and policy `named` still contains its name";

/// Applies the policy `named`, which contains this entity.
fn name_in_policy(entity: &str) -> String {
    let rule = format!(
        "@id(\"one\") forbid (principal, action == Action::\"freeze\", resource) when {{ resource == {entity} }};"
    );
    format!("echo '{rule}' >named.cedar; caxton policy apply named.cedar")
}

#[tokio::test(flavor = "multi_thread")]
async fn grant_ends_with_its_agent_and_returns_with_its_backup() -> Result<()> {
    let site = Site::start().await?;
    let grantees = || site.sh("caxton secret list --jq '.items[0].agents | join(\",\")'");
    site.sh("echo bank-credential | caxton secret set bank --stdin --host URL; caxton secret grant bank --to billing")?;
    site.deploy("billing", "")?;
    site.expect("billing", PAY, "200").await?;
    site.sh(&format!(
        "umask 077; echo a long passphrase >passphrase; caxton backup {BACKUP}; caxton agent delete billing --yes"
    ))?;
    assert_eq!(grantees()?, "");

    site.deploy("billing", "")?;
    site.expect("billing", PAY, "is not granted").await?;
    site.sh(&format!(
        "caxton agent delete billing --yes; caxton restore {BACKUP}"
    ))?;
    site.expect("billing", PAY, "200").await?;
    assert_eq!(grantees()?, "billing");

    site.sh("caxton agent delete billing --yes; caxton secret grant bank --to billing")?;
    site.deploy("billing", "")?;
    site.expect("billing", PAY, "200").await
}

#[tokio::test(flavor = "multi_thread")]
async fn later_agent_gets_neither_the_webhook_nor_the_right_to_declassify() -> Result<()> {
    needs!(Curl);
    let site = with_hook("--wait 20s").await?;
    site.sh("caxton agent classify one confidential --declassify-to internal")?;
    site.sh("caxton agent delete one --yes; caxton agent deploy demo:script --name one")?;
    assert_eq!(
        site.sh(
            "caxton agent show one --jq '[.classification, .declassifies_to == null] | tojson'"
        )?,
        r#"["confidential",true]"#
    );
    contains(
        &deliver(&site, "shop", KEY, "a", "add n")?,
        "the agent of webhook `shop` was deleted",
    )?;
    site.sh("caxton hook add shop --to one --secret key --wait 20s")?;
    assert_eq!(deliver(&site, "shop", KEY, "a", "add n")?, "1 200");

    site.sh("caxton hook delete shop --yes")?;
    site.refuses("caxton operator set hook-shop", "are those of webhooks")
}

#[tokio::test(flavor = "multi_thread")]
async fn later_secret_is_used_only_by_what_is_added_with_it() -> Result<()> {
    needs!(Curl);
    let site = with_hook("--wait 20s").await?;
    let set = "echo server-key-1 | caxton secret set server --stdin --host URL";
    let add = "caxton model add default --provider openai --url URL --secret server
               caxton tool add math --url URL/mcp --secret server";
    site.sh(&format!("{set}; {add}"))?;
    site.deploy("two", "--right 'model default' --right 'tool math/*'")?;
    site.sh(&format!(
        "caxton secret delete server --yes; {set}
         caxton secret delete key --yes; echo whsec_{} | caxton secret set key --stdin",
        STANDARD.encode(KEY)
    ))?;

    let (model, tool) = ("model default hello", r#"tool math/add {"a": 2, "b": 3}"#);
    let received = site.server.received().len();
    site.expect("two", model, "of model `default` was deleted")
        .await?;
    site.expect("two", tool, "of tool `math` was deleted")
        .await?;
    contains(
        &site.sh("caxton tool show math --jq .problem")?,
        "was deleted",
    )?;
    let sent = site.server.received();
    assert!(
        sent[received..]
            .iter()
            .all(|one| !one.body.contains("hello") && !one.body.contains("tools/"))
    );
    assert!(deliver(&site, "shop", KEY, "a", "add n")?.ends_with(" 503"));
    assert_eq!(
        site.sh("caxton secret show server --jq '.used_by | length'")?,
        "0"
    );
    contains(
        &site.sh("caxton doctor || true")?,
        "name a deleted secret: 3",
    )?;

    site.sh(&format!(
        "{add}; caxton hook add shop --to one --secret key"
    ))?;
    site.expect("two", model, "answer is hello").await?;
    site.expect("two", tool, r#""text":"5""#).await?;
    assert_eq!(deliver(&site, "shop", KEY, "a", "add n")?, "1 200");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_operator_replays_a_dead_letter_to_a_later_agent() -> Result<()> {
    let site = Site::start().await?;
    site.sh("caxton operator set dana --role agent-designer; caxton apikey create dana --operator dana --out dana.key")?;
    let letters = "caxton message dead-letters";
    let fail = |text: &str| {
        site.sh(&format!(
            "caxton message send --to one --content 'fail {text}' --wait || true"
        ))?;
        let listed = format!("{letters} list --agent one -o name");
        let expected = if text == "old" { 1 } else { 2 };
        let all = polls().find_map(|()| {
            site.sh(&listed)
                .ok()
                .filter(|all| all.lines().count() == expected)
        });
        Ok::<_, anyhow::Error>(
            all.context("no dead letter")?
                .lines()
                .next()
                .unwrap_or_default()
                .to_owned(),
        )
    };
    site.deploy("one", "")?;
    let old = fail("old")?;
    site.sh("caxton agent delete one --yes")?;
    site.deploy("one", "")?;
    let new = fail("new")?;

    let as_dana = format!("CAXTON_API_KEY=$(cat dana.key) {letters} replay");
    site.refuses(&format!("{as_dana} {old}"), "was sent to an earlier agent")?;
    let matched = "caxton api POST /api/v1/dead-letters/replay?dry_run=true --data '{\"tenant\":\"default\"}' --jq .matched";
    assert_eq!(
        site.sh(&format!("CAXTON_API_KEY=$(cat dana.key) {matched}"))?,
        "1"
    );
    assert_eq!(site.sh(matched)?, "2");
    site.sh(&format!("{as_dana} {new}; {letters} replay {old}"))
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn name_in_a_policy_is_free_only_when_that_policy_has_changed() -> Result<()> {
    let site = with_hook("").await?;
    let hook = "caxton hook add push --to one --secret key";
    for (entity, create, delete) in [
        (
            r#"Agent::"default/pay""#,
            "caxton agent deploy demo:echo --name pay",
            "agent delete pay",
        ),
        (
            r#"Secret::"default/bank""#,
            "echo bank-credential | caxton secret set bank --stdin",
            "secret delete bank",
        ),
        (
            r#"Model::"default/large""#,
            "caxton model add large --provider openai --url URL",
            "model delete large",
        ),
        (r#"Hook::"default/push""#, hook, "hook delete push"),
        (r#"Operator::"hook-push""#, hook, "hook delete push"),
        (
            r#"Tenant::"acme""#,
            "caxton tenant create acme",
            "tenant delete acme",
        ),
        (
            r#"Agent::"shop/till""#,
            "caxton agent deploy demo:echo --name shop/other",
            "tenant delete shop",
        ),
    ] {
        let policy = name_in_policy(entity);
        site.sh(&format!(
            "{policy}; {create}; caxton {delete} --yes; {policy}"
        ))?;
        site.refuses(create, RESERVED)?;
    }
    site.sh(&format!(
        "{hook}; caxton policy delete named --yes; caxton agent deploy demo:echo --name shop/other"
    ))
    .map(drop)
}

#[test]
fn agent_of_a_node_that_does_not_lead_leaves_its_name_reserved() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    let policy = name_in_policy(r#"Agent::"default/pay""#);
    // At most one of the two leads.
    for node in ["node-2", "node-3"] {
        let deploy = "caxton agent deploy demo:echo --name pay";
        succeed(
            &home,
            &format!("set -e; {policy}; {deploy} --node {node}; caxton agent delete pay --yes"),
        )?;
        contains(&run(&home, deploy)?.expect(5)?.stderr, RESERVED)?;
        succeed(&home, "caxton policy delete named --yes")?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_brings_nothing_that_the_cluster_has_deleted() -> Result<()> {
    let (old, new) = (with_hook("").await?, Site::start().await?);
    old.sh(&format!(
        "caxton operator set bob; caxton operator delete bob --yes; {}
         umask 077; echo a long passphrase >passphrase; caxton backup {BACKUP}",
        name_in_policy(r#"Agent::"default/pay""#)
    ))?;
    let restore = format!(
        "(cd {} && caxton restore {BACKUP})",
        old.home.path().display()
    );
    let counts = "for kind in secret hook; do caxton $kind list --jq '.items | length'; done; caxton policy list -o name | grep -c named || true";
    new.sh(&restore)?;
    assert_eq!(new.sh(counts)?, "1\n1\n1");
    new.refuses("caxton operator set bob", "is never used again")?;
    new.sh("caxton hook delete shop --yes; caxton secret delete key --yes; caxton policy delete named --yes")?;
    new.sh(&restore)?;
    assert_eq!(new.sh(counts)?, "0\n0\n0");
    Ok(())
}
