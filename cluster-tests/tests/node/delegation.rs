//! Programs that narrow their rights, delegate them and act for others: within the delegated rights, while the message
//! is handled, and with the whole chain in the trace.

use anyhow::{Context as _, Result};
use caxton_api::{
    paths,
    types::{Accepts, Deployment, Sent},
};
use caxton_cluster_tests::{
    Home,
    guest::scripted::{Action, scripted},
    operator::{Operator, durable, message, until},
};

use crate::node::{
    binary, node,
    revocations::{token_of, wait_for_message},
};

const ASKER: (&str, &str) = ("asker", "default/asker");
const HELPER: (&str, &str) = ("helper", "default/helper");
const TOOL: (&str, &str) = ("tool", "default/tool");
const TO_TOOL: &str = "send default/tool";

/// Deploys an agent that performs these actions. Its token has `right`; it accepts messages from `sender` only, if
/// there is one.
async fn deploy(
    operator: &Operator,
    agent: &str,
    actions: &[Action<'_>],
    right: &str,
    sender: Option<&str>,
) -> Result<()> {
    let deployment = Deployment {
        program: operator.upload(scripted(actions)?).await?,
        rights: Some(vec![right.to_owned()]),
        accepts: sender.map(|sender| {
            Accepts {
                senders: vec![sender.to_owned()],
                ..Accepts::default()
            }
            .into()
        }),
        ..Deployment::default()
    };
    operator.deploy(agent, &deployment).await?;
    Ok(())
}

/// The asker delegates to the helper the right to send to the tool, which accepts messages of the asker only. The
/// helper's own token lacks that right: it acts for the asker and sends to `to`.
async fn deploy_chain(operator: &Operator, to: &str) -> Result<()> {
    let delegates = [Action::Delegate("helper", TO_TOOL), Action::Send("helper")];
    deploy(operator, ASKER.0, &delegates, "send default/*", None).await?;
    let acts = [Action::ActForSender, Action::Send(to)];
    deploy(operator, HELPER.0, &acts, "send default/asker", None).await?;
    deploy(operator, TOOL.0, &[], "send default/*", Some(ASKER.1)).await
}

async fn send_inform(operator: &Operator, agent: &str) -> Result<Sent> {
    Ok(operator.send(&message(agent, "inform", "x"), None).await?)
}

/// The reason for which the message between these two failed.
async fn failure(operator: &Operator, sent: &Sent, sender: &str, receiver: &str) -> Result<String> {
    let failed = wait_for_message(operator, sent, sender, receiver, "failed").await?;
    failed.reason.context("no reason")
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_beyond_narrowed_rights_are_refused_with_the_reason() -> Result<()> {
    let (_home, _node, operator) = node()?;
    deploy(&operator, TOOL.0, &[], "send default/*", None).await?;
    let within = [Action::Narrow(TO_TOOL), Action::Send("tool")];
    deploy(&operator, ASKER.0, &within, "send default/*", None).await?;
    let sent = send_inform(&operator, ASKER.0).await?;
    let handled = wait_for_message(&operator, &sent, ASKER.1, TOOL.1, "handled").await?;
    assert_eq!(handled.chain, ["operator:admin", ASKER.1]);
    // Another receiver, wider rights, and acting for the sender after narrowing.
    let beyond: [(&[Action<'_>], &str); 3] = [
        (
            &[Action::Narrow("send default/asker"), Action::Send("tool")],
            "no right covers this request",
        ),
        (&[Action::Narrow("send *")], "widens"),
        (
            &[Action::Narrow(TO_TOOL), Action::ActForSender],
            "was narrowed",
        ),
    ];
    for (actions, why) in beyond {
        deploy(&operator, ASKER.0, actions, "send default/*", None).await?;
        let sent = send_inform(&operator, ASKER.0).await?;
        let reason = failure(&operator, &sent, "operator:admin", ASKER.1).await?;
        assert!(
            reason.contains("denied: ") && reason.contains(why),
            "{reason}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_acts_for_its_caller_only_within_the_delegated_rights() -> Result<()> {
    let (_home, _node, operator) = node()?;
    deploy_chain(&operator, "tool").await?;
    let sent = send_inform(&operator, ASKER.0).await?;
    let handled = wait_for_message(&operator, &sent, HELPER.1, TOOL.1, "handled").await?;
    assert_eq!(handled.chain, ["operator:admin", ASKER.1, HELPER.1]);
    // No rights came with this message, and those of the earlier one no longer apply.
    let sent = send_inform(&operator, HELPER.0).await?;
    let reason = failure(&operator, &sent, "operator:admin", HELPER.1).await?;
    assert!(reason.contains("delegated no authority"), "{reason}");
    // The helper itself may not send to the tool, and as the asker it may send to no other agent.
    let own = [Action::Send("tool")];
    deploy(&operator, HELPER.0, &own, "send default/asker", None).await?;
    let sent = send_inform(&operator, ASKER.0).await?;
    let reason = failure(&operator, &sent, ASKER.1, HELPER.1).await?;
    assert!(reason.contains("no right covers this request"), "{reason}");
    let elsewhere = [Action::ActForSender, Action::Send("asker")];
    deploy(&operator, HELPER.0, &elsewhere, "send default/asker", None).await?;
    let sent = send_inform(&operator, ASKER.0).await?;
    let reason = failure(&operator, &sent, ASKER.1, HELPER.1).await?;
    assert!(reason.contains("no right covers this request"), "{reason}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_token_stops_messages_sent_on_behalf_of_its_agent() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_chain(&operator, "tool").await?;
    operator.control(paths::AGENT_STOP, TOOL.0).await?;
    let sent = operator
        .send(&durable(ASKER.0, "inform", "x"), None)
        .await?;
    wait_for_message(&operator, &sent, HELPER.1, TOOL.1, "accepted").await?;
    let (id, _) = token_of(&home, ASKER.1)?;
    home.run(["revoke", "token", &id, "--yes"])?.expect(0)?;
    operator.control(paths::AGENT_START, TOOL.0).await?;
    let refused = wait_for_message(&operator, &sent, HELPER.1, TOOL.1, "refused").await?;
    let reason = refused.reason.context("no reason")?;
    assert!(reason.starts_with("revoked: "), "{reason}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn delegated_rights_survive_a_node_restart_with_their_message() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    deploy_chain(&operator, "tool").await?;
    operator.control(paths::AGENT_STOP, HELPER.0).await?;
    let sent = operator
        .send(&durable(ASKER.0, "inform", "x"), None)
        .await?;
    wait_for_message(&operator, &sent, ASKER.1, HELPER.1, "accepted").await?;
    until("the asker has handled its message", async || {
        let status = operator.status(&sent.message).await?;
        Ok((status.state == "done").then_some(()))
    })
    .await?;
    assert!(node.stop()?.success());

    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator.control(paths::AGENT_START, HELPER.0).await?;
    let handled = wait_for_message(&operator, &sent, HELPER.1, TOOL.1, "handled").await?;
    assert_eq!(handled.chain, ["operator:admin", ASKER.1, HELPER.1]);
    Ok(())
}
