//! Every kind of external call passes the same steps, and none reaches its server or its secret before the last one.

use std::fs;

use anyhow::Result;
use caxton_cluster_tests::operator::until;
use caxton_testing::needs;

use super::{Site, contains, databases::site_for};
use crate::database_servers::DatabaseServer;

/// For each kind: its line in a script, its right, and its action and resource in policies and events.
const KINDS: [(&str, &str, &str, &str); 4] = [
    (
        "header authorization Bearer {{api}}\nfetch GET URL/small",
        "http URL/*",
        "fetch",
        "origin:default/URL",
    ),
    (
        "model default hello",
        "model default",
        "execute",
        "model:default/default",
    ),
    (
        r#"tool math/add {"a": 1, "b": 2}"#,
        "tool math",
        "execute",
        "tool:default/math",
    ),
    (
        r#"tool cache/redis {"commands": [["INCR", "n"]]}"#,
        "database cache",
        "execute",
        "database:default/cache",
    ),
];

impl Site {
    /// The resources of an agent's permitted calls and uses of secrets, in their order.
    fn permitted(&self, agent: &str) -> Result<Vec<String>> {
        let list = format!(
            "caxton audit list --type authorization.allow --actor default/{agent} --jq '.items[].resource'"
        );
        Ok(self.sh(&list)?.lines().map(str::to_owned).collect())
    }

    fn set_policy(&self, text: &str) -> Result<()> {
        fs::write(self.home.path().join("calls.cedar"), text)?;
        self.sh("caxton policy apply calls.cedar").map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_step_stops_each_kind_of_call_before_its_secret_and_its_server() -> Result<()> {
    needs!(Redis, OpenSsl);
    let redis = DatabaseServer::redis().await?;
    let site = site_for(&redis, true).await?;
    site.add_database("cache", &redis.url(), "")?;
    site.sh(
        "echo value-of-a-test | caxton secret set api --stdin --host URL --classification internal
        caxton model add default --provider openai --url URL --secret api
        caxton tool add math --url URL/mcp --secret api",
    )?;
    let rights = KINDS
        .map(|(_, right, ..)| format!("--right '{right}'"))
        .join(" ");
    for agent in ["forbidden", "held", "spent", "free"] {
        let limit = if agent == "spent" {
            "--limit run_calls=1"
        } else {
            ""
        };
        site.sh(&format!(
            "caxton agent deploy demo:script --name {agent} {rights} {limit}"
        ))?;
    }
    site.sh("caxton agent deploy demo:script --name bare; caxton secret grant api --to '*'")?;
    let calls = r#"action in [Action::"fetch", Action::"execute"], resource) unless { resource is Secret };"#;
    site.set_policy(&format!(
        r#"@id("never") forbid (principal == Agent::"default/forbidden", {calls}
        @id("held") @approval forbid (principal == Agent::"default/held", {calls}"#
    ))?;
    for (script, _, _, resource) in KINDS {
        let (resource, requests) = (site.filled(resource), site.server.received().len());
        site.expect("bare", script, "has no right").await?;
        site.expect("forbidden", script, "is not permitted").await?;
        let run = site.begin("held", script).await?;
        site.refuse(&run).await?;
        contains(
            &site.output(&run, "succeeded").await?,
            "an operator has refused",
        )?;
        for agent in ["bare", "forbidden", "held"] {
            assert_eq!(site.permitted(agent)?, [""; 0], "{agent}: {script}");
        }
        assert_eq!(site.server.received().len(), requests, "{script}");

        let before = site.permitted("spent")?.len();
        let output = site
            .ask("spent", &format!("fetch GET URL/small\n{script}"))
            .await?;
        contains(&output, "has used all calls of its budget")?;
        assert_eq!(site.permitted("spent")?.len(), before + 1, "{script}");
        assert_eq!(site.server.received().len(), requests + 1, "{script}");

        let before = site.permitted("free")?.len();
        let output = site.ask("free", script).await?;
        assert!(!output.contains("error"), "{output}");
        let secret = if resource.starts_with("database") {
            "cache"
        } else {
            "api"
        };
        assert_eq!(
            site.permitted("free")?[before..],
            [resource, format!("secret:default/{secret}")]
        );
    }
    // The calls before it have not counted.
    contains(&site.ask("free", KINDS[3].0).await?, "[2]")?;

    let before = site.permitted("free")?.len();
    site.ask("free", "fetch GET URL/redirect\ntools").await?;
    let origin = site.filled("origin:default/URL");
    assert_eq!(
        site.permitted("free")?[before..],
        [&origin, &origin, "tool:default/math", "secret:default/api"]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn note_of_a_refusal_reaches_the_next_approver_and_not_the_sender() -> Result<()> {
    let site = super::approvals::with_policy(super::runs::site("").await?)?;
    let run = site.begin("job/a", "fetch POST URL/small\ncheck").await?;
    let first = site.held(&run).await?;
    site.sh(&format!(
        "caxton approval refuse {first} --reason 'suspected fraud' --message 'please call us'"
    ))?;
    let told = site.output(&run, "failed").await?;
    contains(
        &told,
        "an operator has refused POST URL: please call us"
            .replace("URL", &site.server.url())
            .as_str(),
    )?;
    assert!(!told.contains("fraud") && !told.contains("admin"), "{told}");
    site.sh(
        "caxton operator set bob --role viewer; caxton apikey create bob --operator bob --out bob",
    )?;
    assert!(
        !site
            .sh(&format!("caxton run show {run} -o json --api-key-file bob"))?
            .contains("fraud")
    );
    contains(
        &site.sh("caxton audit list --type authorization.approval_refused -o json")?,
        "suspected fraud",
    )?;

    contains(
        &site.sh(&format!(
            "caxton message dead-letters replay {run} --dry-run 2>&1"
        ))?,
        "an operator has refused its call",
    )?;
    site.replay()?;
    let second = site.held(&run).await?;
    let shown = site.sh(&format!("caxton approval show {second}"))?;
    contains(
        &shown,
        &format!("has refused this same call before, as {first}"),
    )?;
    contains(&shown, "suspected fraud")?;

    site.sh(&format!(
        "caxton run cancel {run} --reason 'suspected fraud' --message 'order withdrawn'"
    ))?;
    let ended = until("its end", async || {
        Ok(Some(site.shown(&run)?).filter(|run| run.has_ended()))
    })
    .await?;
    let told = format!("{:?} {:?}", ended.result, ended.cancellation);
    assert!(
        told.contains("by an operator: order withdrawn") && !told.contains("fraud"),
        "{told}"
    );
    Ok(())
}
