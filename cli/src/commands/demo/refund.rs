//! `caxton demo`: an agent has its refund held and approved, loses its node, and refunds once. Then its receipt is verified.

use caxton_api::{
    paths::{self, fill},
    types::{
        Agent, Approval, AuditHead, Deployment, NewDecision, NewModel, NewSecret, NewToolServer,
        PolicySpec, Run, SecretText, SendMessage, Sent,
    },
};
use caxton_audit::VerifierKey;
use caxton_capabilities::expand_right;
use reqwest::Method;
use serde::{Serialize, de::IgnoredAny};
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{
    ANSWER_TIMEOUT,
    cluster::{self, Member},
    stand_ins::{self, MODEL_PATH, SHOP_PATH, Script, StandIns},
};
use crate::{
    args::Until,
    client::{Client, Request},
    commands::{App, address, receipt, run::wait},
    context::DEFAULT_TENANT,
    deployer,
    error::CliError,
    exit::Exit,
    explain,
    render::{progress::Progress, shapes},
    values::{micros, millis},
};

const AGENT: &str = "assistant";
const SECRET: &str = "stand-in";
const QUESTION: &str = "My kettle arrived broken. Please refund order 1042.";
const POLICY: &str = r#"@id("large-refunds") @approval
forbid (principal, action == Action::"execute", resource == Tool::"default/shop")
when { context.tool == "refund" && context.arguments.amount > 100 };"#;

pub(super) async fn run(app: &App) -> Result<Exit, CliError> {
    let progress = app.terminal.progress();
    let servers = stand_ins::start().await?;
    let reachable = [("CAXTON_EGRESS_ALLOW_PRIVATE", servers.address.to_string())];
    let mut members = cluster::start(&progress, &reachable).await?;
    let keys = audit_keys(&members).await?;
    let agent = set_up(&members[0].client, &progress, &servers).await?;
    members.sort_by_key(|member| member.name == agent.node);
    let [first, second, victim] = members;
    let (client, script) = (&first.client, &*servers.script);

    let held = ask(client, &progress, script).await?;
    approve(client, &progress, script, &held).await?;
    victim.node.kill().await?;
    let killed_at = Instant::now();
    progress.done(&format!(
        "! the demo kills {} with kill -9, while the model writes its answer",
        victim.name
    ));
    progress.step("  waiting for another node …");
    let ended = wait(client, &held.run, Some(ANSWER_TIMEOUT), Until::Ended).await?;
    let took = micros(millis(killed_at.elapsed()) * 1_000);
    let answer = ended
        .result
        .as_ref()
        .and_then(|reply| reply.content.clone());
    let (Some(answer), 1) = (answer, script.refunds()) else {
        return Err(unexpected(&ended, script));
    };
    let moved: Agent = client
        .call(Request::get(of_tenant(paths::AGENT, AGENT)))
        .await?;
    progress.done(&format!(
        "✓ {} has finished the run {took} later, and has not repeated the refund",
        moved.node
    ));

    progress.step("  verifying the receipt …");
    let receipt = receipt::fetch(client, &held.run).await?;
    let verified = receipt::check(&receipt, Some(&keys))
        .map_err(|finding| failed("the receipt cannot be verified").why(finding))?;
    drop(progress);
    cluster::stop([first, second]).await?;

    let outcome = json!({
        "outcome": "refunded",
        "answer": answer,
        "refunds": script.refunds(),
        "killed": victim.name,
        "receipt": receipt,
    });
    app.terminal.item_as(&shapes::OUTCOME, &outcome, |_| {
        format!(
            "answer     {answer}\nrefunds    {}\n\nThe run's receipt, verified offline with the public keys of the nodes:\n{}",
            script.refunds(),
            verified.summary()
        )
    })?;
    cluster::hint_next(app);
    Ok(Exit::Ok)
}

/// The public keys of the nodes' audit logs, which a verifier gets before the run.
async fn audit_keys(members: &[Member]) -> Result<Vec<VerifierKey>, CliError> {
    let mut keys = Vec::new();
    for member in members {
        let head: AuditHead = member.client.call(Request::get(paths::AUDIT_HEAD)).await?;
        let key = head.key.parse::<VerifierKey>();
        keys.push(key.map_err(|error| failed("a node has no valid audit key").because(&error))?);
    }
    Ok(keys)
}

/// What an operator does once: stores the API key, adds the model, the shop and the policy, and deploys the agent.
async fn set_up(
    client: &Client,
    progress: &Progress,
    servers: &StandIns,
) -> Result<Agent, CliError> {
    let origin = format!("http://{}", servers.address);
    let secret = NewSecret {
        value: Some(SecretText(servers.script.key.clone())),
        hosts: Some(vec![origin.clone()]),
        ..NewSecret::default()
    };
    put(client, of_tenant(paths::SECRET, SECRET), &secret).await?;
    let model = NewModel {
        provider: Some("openai".into()),
        url: Some(format!("{origin}{MODEL_PATH}")),
        model: Some("stand-in".into()),
        secret: Some(SECRET.into()),
        ..NewModel::default()
    };
    put(client, of_tenant(paths::MODEL, "default"), &model).await?;
    let shop = NewToolServer {
        url: Some(format!("{origin}{SHOP_PATH}")),
        secret: Some(SECRET.into()),
        ..NewToolServer::default()
    };
    put(client, of_tenant(paths::TOOL, "shop"), &shop).await?;
    progress.done("✓ a stand-in for a model and one for a shop, which follow a script");

    let policy = PolicySpec {
        text: POLICY.into(),
        if_version: None,
        dry_run: false,
        force: false,
    };
    put(client, fill(paths::POLICY, &["refunds"]), &policy).await?;
    progress.done("✓ a policy: a refund above 100 needs an approval");

    progress.step(&format!("  deploying {AGENT} …"));
    let (program, address) = (format!("demo:{AGENT}"), address(DEFAULT_TENANT, AGENT)?);
    let rights = ["model default", "tool shop/refund"];
    let rights = rights.map(|right| expand_right(right, &address.tenant));
    let deployment = Deployment {
        source: Some(program.clone()),
        program,
        rights: Some(rights.into()),
        grant: true,
        ..Deployment::default()
    };
    let deployed = deployer::deploy(client, &address, &deployment, None, None).await?;
    cluster::until_healthy(client).await?;
    progress.done(&format!(
        "✓ the agent `{AGENT}` runs on {}; it may call only the model and the shop",
        deployed.agent.node
    ));
    Ok(deployed.agent)
}

/// Sends the customer's message, and returns the call that the policy holds.
async fn ask(client: &Client, progress: &Progress, script: &Script) -> Result<Approval, CliError> {
    let message = SendMessage {
        to: format!("{DEFAULT_TENANT}/{AGENT}"),
        content: Some(QUESTION.into()),
        ..SendMessage::default()
    };
    let request = Request::new(Method::POST, paths::MESSAGES).json(&message)?;
    let sent: Sent = client.call(request).await?;
    progress.done(&format!("✓ a customer writes: {QUESTION}"));
    progress.step("  waiting for the agent …");
    let run = wait(client, &sent.message, Some(ANSWER_TIMEOUT), Until::Waiting).await?;
    let ([held], 0) = (run.approvals.as_slice(), script.refunds()) else {
        return Err(unexpected(&run, script));
    };
    let request = Request::get(fill(paths::APPROVAL, &[&held.id]));
    let held: Approval = client.call(request).await?;
    progress.done(&format!(
        "! the model asks for a refund, and the policy holds the call: {}",
        held.content.as_deref().unwrap_or_default()
    ));
    Ok(held)
}

/// Returns when the agent has made the refund, and waits for the model again.
async fn approve(
    client: &Client,
    progress: &Progress,
    script: &Script,
    held: &Approval,
) -> Result<(), CliError> {
    let decision = NewDecision {
        reason: None,
        digest: Some(held.digest.clone()),
    };
    let request = Request::new(Method::POST, fill(paths::APPROVAL_APPROVE, &[&held.id]));
    let _approved: IgnoredAny = client.call(request.json(&decision)?).await?;
    progress.step("  waiting for the shop …");
    let answering = timeout(ANSWER_TIMEOUT, script.answering.notified()).await;
    answering.map_err(|_late| failed("the agent did not continue after the approval"))?;
    progress.done("✓ an operator (here: this demo) approves that call, and the shop refunds");
    Ok(())
}

fn of_tenant(path: &str, name: &str) -> String {
    fill(path, &[DEFAULT_TENANT, name])
}

async fn put(client: &Client, path: String, body: &impl Serialize) -> Result<(), CliError> {
    let request = Request::new(Method::PUT, path).json(body)?;
    client.call::<IgnoredAny>(request).await.map(drop)
}

fn failed(what: &str) -> CliError {
    CliError::new(&explain::AGENT_SAID_NO, Exit::Failed, what)
}

fn unexpected(run: &Run, script: &Script) -> CliError {
    let (state, refunds) = (&run.state, script.refunds());
    let error = failed("the run did not go as the demo expects");
    let mut error = error.why(format!("state of the run: {state}; refunds: {refunds}"));
    error.why.extend(run.reason.clone());
    error
}
