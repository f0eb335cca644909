//! Policies, rights and revocations for single entities.

use std::fs;

use anyhow::{Context as _, Result};
use caxton_api::{
    paths,
    types::{Deployment, EntitySettings},
};
use caxton_cluster_tests::{
    guest::scripted::{Action, scripted},
    operator::{Operator, message},
};

use crate::node::{
    entities::expect,
    jwt::{JWT, configured, login},
    node,
    permissions::callers::with_key,
    revocations::wait_for_message,
};

const OWN_CHAT: &str = r#"@id("own-chat")
permit (principal is Operator, action == Action::"send", resource == Agent::"default/chat")
when { context has entity && context.entity == principal.name };"#;

fn with_entities(program: &str) -> Deployment {
    Deployment {
        program: program.to_owned(),
        entities: Some(EntitySettings::default()),
        ..Deployment::default()
    }
}

async fn assert_answers(operator: &Operator, to: &str) -> Result<()> {
    assert_eq!(operator.ask(message(to, "request", "hi")).await?, "hi");
    Ok(())
}

async fn assert_denied(operator: &Operator, to: &str) {
    let sent = operator.send(&message(to, "request", "hi"), None).await;
    assert_eq!(sent.unwrap_err().code, "CX0403", "{to}");
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_with_a_jwt_reaches_only_their_own_entity() -> Result<()> {
    let (home, _node, client) = configured(JWT)?;
    let ann = Operator {
        client: with_key(&client, Some(login("ann")))?,
    };
    let admin = Operator { client };
    admin.deploy("chat", &with_entities("demo:echo")).await?;
    home.run(["operator", "set", "ann", "--group", "users"])?
        .expect(0)?;
    assert_denied(&ann, "default/chat/ann").await;
    let file = home.path().join("chats.cedar");
    fs::write(&file, OWN_CHAT)?;
    home.run(["policy", "apply", &file.to_string_lossy()])?
        .expect(0)?;

    assert_answers(&ann, "default/chat/ann").await?;
    home.run([
        "policy",
        "check",
        "operator:ann",
        "send",
        "default/chat/ann",
    ])?
    .expect(0)?;
    for to in ["default/chat/bob", "default/chat/ann/1", "default/chat"] {
        assert_denied(&ann, to).await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn entity_is_revoked_and_reinstated_without_the_others() -> Result<()> {
    let (home, _node, operator) = node()?;
    let (ann, bob) = ("default/chat/é #1/ann@2", "default/chat/bob");
    operator.deploy("chat", &with_entities("demo:echo")).await?;
    assert_answers(&operator, ann).await?;
    for (line, code, part) in [
        ("revoke agent 'ID' --yes", 0, "entity default/chat/"),
        (
            "message send --to 'ID' --content x",
            4,
            "the entity was revoked",
        ),
        ("revoke list --jq '.items[].what'", 0, "entity"),
        ("entity show 'ID' --jq .revoked", 0, "true"),
        ("entity list chat --jq '.items[].revoked'", 0, "true"),
    ] {
        expect(&home, &line.replace("ID", ann), code, part)?;
    }
    assert_answers(&operator, bob).await?;
    assert_answers(&operator, "chat").await?;
    assert_denied(&operator, ann).await;

    home.run(["revoke", "agent", "chat", "--yes"])?.expect(0)?;
    let misspelt = format!("{}?entiy=bob", paths::AGENT_REINSTATE);
    assert!(operator.control(&misspelt, "chat").await.is_err());
    assert_denied(&operator, bob).await;
    home.run(["agent", "reinstate", "chat"])?.expect(0)?;
    assert_answers(&operator, bob).await?;
    assert_denied(&operator, ann).await;
    home.run(["agent", "reinstate", ann])?.expect(0)?;
    assert_answers(&operator, ann).await
}

#[tokio::test(flavor = "multi_thread")]
async fn right_to_one_entity_covers_no_other_whether_deployed_or_delegated() -> Result<()> {
    let (_home, _node, operator) = node()?;
    let deploy = async |agent: &str, actions: &[Action<'_>], right: &str| -> Result<()> {
        let program = operator.upload(scripted(actions)?).await?;
        let deployment = Deployment {
            rights: Some(vec![right.to_owned()]),
            ..with_entities(&program)
        };
        operator.deploy(agent, &deployment).await?;
        Ok(())
    };
    let (asker, helper) = ("default/asker/ann", "default/helper/job");
    let (delegated, own) = ("default/cart/ann", "default/cart/job");
    let delegates = [
        Action::Delegate(helper, "send default/cart/ann"),
        Action::Send(helper),
    ];
    deploy("asker", &delegates, "send default/*").await?;
    deploy("cart", &[], "send default/*").await?;
    let run = async |actions: &[Action<'_>]| {
        deploy("helper", actions, "send default/cart/job").await?;
        anyhow::Ok(operator.send(&message(asker, "inform", "x"), None).await?)
    };

    let sent = run(&[Action::Send(own)]).await?;
    wait_for_message(&operator, &sent, helper, own, "handled").await?;
    let sent = run(&[Action::ActForSender, Action::Send(delegated)]).await?;
    let handled = wait_for_message(&operator, &sent, helper, delegated, "handled").await?;
    assert!(handled.chain.iter().any(|one| one == asker), "{handled:?}");
    let beyond: [&[Action<'_>]; 2] = [
        &[Action::Send(delegated)],
        &[Action::ActForSender, Action::Send(own)],
    ];
    for actions in beyond {
        let sent = run(actions).await?;
        let failed = wait_for_message(&operator, &sent, asker, helper, "failed").await?;
        let reason = failed.reason.context("no reason")?;
        assert!(reason.contains("no right covers this request"), "{reason}");
    }
    Ok(())
}
