//! Approvals, and programs that try to avoid them.

use std::{fs, mem};

use anyhow::Result;
use caxton_cluster_tests::{
    Home,
    operator::{Operator, until},
};

use super::{
    Site, configure, contains,
    runs::{RIGHTS, assert_repeated_once, site, until_calls, with_job},
    server::Server,
};
use crate::node::{binary, shell::three_nodes};

const POLICY: &str = r#"
@id("large") @approval forbid (principal, action == Action::"execute", resource == Tool::"default/math")
when { context.tool == "add" && context.arguments.a > 100 };
@id("urls") @approval forbid (principal, action == Action::"fetch", resource)
when { context.path == "/small" || context.path == "/wait" || (context.path == "/pay" && context.arguments.amount > 100) };
@id("two") @approval @approvers("2") forbid (principal, action == Action::"fetch", resource) when { context.path == "/two" };
@id("brief") @approval @expires("2s") forbid (principal, action == Action::"fetch", resource) when { context.path == "/brief" };
@id("bank") @approval forbid (principal, action == Action::"send", resource == Agent::"default/bank");
@id("model") @approval forbid (principal == Agent::"default/bank", action == Action::"execute", resource == Model::"default/default");
"#;
const LARGE: &str = r#"tool math/add {"a": 500, "b": 1}"#;
/// Six calls, of which the fifth needs an approval.
const WORKFLOW: &str = r#"model default plan
start tool math/add {"a": 1, "b": 2}
start tool math/add {"a": 3, "b": 4}
all
model default draft
tool math/add {"a": 500, "b": 1}
model default report
check"#;

async fn guarded_site() -> Result<Site> {
    with_policy(site("").await?)
}

pub(super) fn with_policy(site: Site) -> Result<Site> {
    site.deploy("bank", "--right 'send default/*' --right 'model default'")?;
    fs::write(site.home.path().join("held.cedar"), POLICY)?;
    site.sh("caxton policy apply held.cedar")?;
    Ok(site)
}

impl Site {
    /// Waits for a pending approval of a run.
    pub(super) async fn held(&self, run: &str) -> Result<String> {
        let pending = async || {
            Ok(self
                .shown(run)?
                .approvals
                .into_iter()
                .find(|one| one.state == "pending"))
        };
        Ok(until("an approval", pending).await?.id)
    }

    pub(super) async fn approve(&self, run: &str) -> Result<()> {
        self.sh(&format!(
            "caxton approval approve {} --yes",
            self.held(run).await?
        ))
        .map(drop)
    }

    pub(super) async fn refuse(&self, run: &str) -> Result<()> {
        self.sh(&format!(
            "caxton approval refuse {} --message 'too much'",
            self.held(run).await?
        ))
        .map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workflow_that_is_killed_at_each_step_makes_no_finished_call_again() -> Result<()> {
    let mut site = guarded_site().await?;
    site.server.hold_new_calls();
    let id = site.begin("job/7", WORKFLOW).await?;
    for calls in [1, 4, 7, 9, 11] {
        if calls == 9 {
            contains(
                &site.sh(&format!("caxton approval show {}", site.held(&id).await?))?,
                r#"{"a": 500, "b": 1}"#,
            )?;
            site = site.crash()?;
            assert_eq!(site.paths().len(), 8);
            site.approve(&id).await?;
        }
        until_calls(&site.server, calls).await?;
        site = site.crash()?;
    }
    contains(&site.output(&id, "succeeded").await?, "501")?;
    assert_repeated_once(&site.server, 6);
    assert_eq!(site.shown(&id)?.approvals.len(), 1);
    let shown = site.sh(&format!("caxton run show {id}"))?;
    let (model, tool) = ("model default", "tool math/add");
    for (step, target) in [model, tool, tool, model, tool, model].iter().enumerate() {
        contains(&shown, &format!("{step} {target} succeeded"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn workflow_is_approved_after_a_failover_and_makes_each_call_once() -> Result<()> {
    let (mut home, server) = (Home::new(binary())?, Server::start().await?);
    configure(&mut home, &server, "")?;
    let [node, second, third] = three_nodes(&home)?;
    let operator = Operator {
        client: home.client()?,
    };
    let mut site = with_policy(with_job(Site {
        home,
        node,
        operator,
        server,
    })?)?;
    site.sh("caxton cluster status --wait healthy --timeout 60s")?;
    // Neither the deployment nor the message names a guarantee.
    site.deploy("chat", &format!("--entities {RIGHTS}"))?;
    fs::write(site.home.path().join("workflow"), WORKFLOW)?;
    let id =
        site.sh("caxton message send --to default/chat/7 --content-file workflow --jq .message")?;
    let id = id.trim().to_owned();
    site.until_state(&id, "waiting").await?;
    let approval = site.held(&id).await?;

    let leader = site.sh("caxton entity show default/chat/7 --jq .node")?;
    if leader.contains("node-2") {
        second.kill()?;
    } else if leader.contains("node-3") {
        third.kill()?;
    } else {
        site.sh("caxton context select node-2")?;
        mem::replace(&mut site.node, second).kill()?;
    }
    until("the run on another node", async || {
        Ok(site.shown(&id).ok().filter(|run| run.state == "waiting"))
    })
    .await?;
    let (model, tool) = ("/v1/chat/completions", "/mcp");
    assert_eq!(site.paths(), [model, tool, tool, model]);

    // The other partitions of the killed node may still have no leader.
    let approve = format!("caxton approval approve {approval} --yes");
    until("the decision", async || {
        Ok((site.sh(&approve).is_ok() || site.paths().len() > 4).then_some(()))
    })
    .await?;
    contains(
        &site.sh(&format!("caxton run wait {id} --timeout 2m"))?,
        "501",
    )?;
    assert_eq!(site.paths(), [model, tool, tool, model, tool, model]);
    let approvals = site.shown(&id)?.approvals;
    assert_eq!(approvals.len(), 1);
    assert_eq!(approvals[0].state, "approved");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn program_cannot_skip_an_approval() -> Result<()> {
    let site = guarded_site().await?;
    let json = "header content-type application/json\nfetch POST URL/pay";
    for script in [
        LARGE,
        "fetch GET URL/x/../small",
        "start fetch GET URL/small\nall",
        "fetch GET URL/redirect",
        "ask bank add n",
        "start ask bank add n\nall",
        r#"fetch POST URL/pay {"amount": 1, "x": "&amount=500&"}"#,
        &format!(r#"{json}?amount=500 {{"amount": 1}}"#),
    ] {
        site.expect("job", script, "needs an approval").await?;
    }
    site.expect("job", "wasi GET URL/small", "Denied").await?;
    site.expect(
        "bank",
        "subscribe news\nmodel default hello",
        "needs an approval",
    )
    .await?;
    for script in ["send bank add n", "publish news add n"] {
        contains(
            &format!("{:?}", site.ask("job", script).await),
            "needs an approval",
        )?;
    }
    let id = site.begin("job", &format!("fetch GET URL/redirect\n{json} {{\"amount\": 100}}\nstart {LARGE}\nnap 1100\ndrop 1\npromise go")).await?;
    until("its withdrawal", async || {
        Ok(site
            .shown(&id)?
            .approvals
            .pop()
            .filter(|one| one.state == "withdrawn"))
    })
    .await?;
    assert_eq!(site.paths(), ["/redirect", "/redirect", "/pay"]);
    assert_eq!(site.ask("bank", "add n").await?, "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn program_cannot_reuse_an_approval() -> Result<()> {
    let site = guarded_site().await?;
    let twice = site
        .begin("job/a", &format!("{LARGE}\n{LARGE}\ncheck"))
        .await?;
    site.approve(&twice).await?;
    site.refuse(&twice).await?;
    contains(
        &site.output(&twice, "failed").await?,
        "has refused tool math/add: too much",
    )?;
    site.replay()?;
    site.held(&twice).await?;
    // It traps while the approved call is under way, and would then make it in each attempt.
    let traps = site
        .begin(
            "job/b",
            "start fetch POST URL/wait\npromise go\nfetch GET URL/after\ntrap-unless never",
        )
        .await?;
    site.approve(&traps).await?;
    site.server.until_waiting(1).await?;
    site.resolve(&traps, "go")?;
    assert_eq!(
        site.until_state(&traps, "failed").await?.steps[0].state,
        "failed"
    );
    assert_eq!(site.paths(), ["/mcp", "/wait", "/after"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn program_cannot_change_an_approved_call() -> Result<()> {
    let site = guarded_site().await?;
    let id = site
        .begin_waiting("job", "fetch POST URL/small $amount")
        .await?;
    site.sh("caxton agent kv set job amount 900")?;
    site.refuses(
        &format!(
            "caxton approval approve {id}.0 --yes --digest sha256:{:064}",
            0
        ),
        "another digest",
    )?;
    site.approve(&id).await?;
    assert_eq!(
        site.until_state(&id, "failed").await?.fault.unwrap(),
        "diverged"
    );
    site.replay()?;
    assert_eq!(site.held(&id).await?, format!("{id}.1"));
    assert!(site.paths().is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_to_a_guarded_receiver_leave_only_when_approved() -> Result<()> {
    let site = guarded_site().await?;
    let id = site
        .begin(
            "job/a",
            "ask bank add n\nstart fetch GET URL/drip\npromise go\nsend bank add n",
        )
        .await?;
    site.approve(&id).await?;
    site.server.until_waiting(1).await?;
    until("the promise", async || Ok(site.resolve(&id, "go").ok())).await?;
    site.held(&id).await?;
    assert_eq!(site.ask("bank", "get n").await?, "1");
    site.approve(&id).await?;
    // The call that the program has left open was not begun again.
    assert_eq!(
        site.until_state(&id, "succeeded").await?.steps[1].state,
        "failed"
    );
    let id = site.begin("job/b", "send bank add n").await?;
    site.refuse(&id).await?;
    assert_eq!(
        site.until_state(&id, "failed").await?.fault.unwrap(),
        "denied"
    );
    assert_eq!(site.ask("bank", "get n").await?, "2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn approval_expires_needs_its_second_person_and_outlasts_its_rule() -> Result<()> {
    let site = guarded_site().await?;
    let brief = site.begin("job/a", "fetch GET URL/brief").await?;
    let two = site.begin_waiting("job/b", "fetch GET URL/two").await?;
    site.approve(&two).await?;
    let again = site.sh(&format!("caxton approval approve {two}.0 --yes 2>&1"))?;
    contains(&again, "has 1 of 2 approvals")?;
    let approval = site.shown(&two)?.approvals.remove(0);
    assert_eq!((&*approval.state, approval.decisions.len()), ("pending", 1));
    contains(&site.output(&brief, "succeeded").await?, "is expired")?;
    let sends = site.begin_waiting("job/c", "send bank add n").await?;
    site.sh("caxton policy delete held --yes")?;
    site.approve(&sends).await?;
    site.until_state(&sends, "succeeded").await?;
    site.refuse(&two).await?;
    contains(&site.output(&two, "succeeded").await?, "error denied")?;
    // A decision can be repeated after the end of its run, but not changed.
    site.sh(&format!("caxton approval approve {sends}.0 --yes"))?;
    site.sh(&format!("caxton approval refuse {two}.0 --reason again"))?;
    let changed = format!("caxton approval refuse {sends}.0 --reason late");
    site.refuses(&changed, "already approved")?;
    assert!(site.paths().is_empty() && !site.stores("index/approvals/")?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_needs_a_new_approval_and_a_refusal_returns_its_share_of_the_budget() -> Result<()> {
    let site = guarded_site().await?;
    site.deploy(
        "boss",
        "--journal --limit run_calls=9 --right 'send default/*'",
    )?;
    let id = site
        .begin(
            "boss",
            "ask bank add n\nstart fetch GET URL/small\nfetch GET URL/other\nall\nfail no",
        )
        .await?;
    site.refuse(&id).await?;
    until_calls(&site.server, 1).await?;
    site.server.refuse_next(1, 500, 0);
    site.approve(&id).await?;
    site.until_state(&id, "failed").await?;
    site.replay()?;
    assert_eq!(site.held(&id).await?, format!("{id}.1"));
    assert_eq!(site.paths(), ["/other", "/small"]);
    Ok(())
}
