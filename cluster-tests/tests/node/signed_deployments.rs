//! Deployments that a node refuses because they are unsigned or need more than the version before.

use anyhow::{Context as _, Result};
use caxton_api::{
    paths::{self, fill},
    types::{Change, Deployment},
};
use caxton_cli::{client::Request, deployer::deploy_named, error::CliError};
use caxton_cluster_tests::{
    Home,
    guest::journal,
    operator::{Operator, message, until},
};

use crate::node::{binary, node};

async fn put(operator: &Operator, deployment: &Deployment) -> Result<serde_json::Value, CliError> {
    let path = fill(paths::AGENT, &["default", "bare"]);
    let put = "PUT".parse().map_err(std::io::Error::other)?;
    operator
        .client
        .call(Request::new(put, path).json(deployment)?)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn unsigned_and_malformed_deployments_are_refused() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let bare = Deployment {
        program: "demo:echo".to_owned(),
        ..Deployment::default()
    };
    let refused = put(&operator, &bare).await.unwrap_err();
    assert_eq!(refused.code, "CX0419", "{refused:?}");
    let garbage = Deployment {
        manifest: Some("cxm1.AAAA".to_owned()),
        ..bare.clone()
    };
    let refused = put(&operator, &garbage).await.unwrap_err();
    assert_eq!(refused.code, "CX0422", "{refused:?}");
    operator.deploy("signed", &bare).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn program_with_unsigned_imports_is_refused() -> Result<()> {
    let (_home, _node, operator) = node()?;
    let program = operator.upload(journal('A', "")?).await?;
    let deployment = Deployment {
        program,
        ..Deployment::default()
    };
    let fewer = ["caxton:agent/log@0.1.0", "caxton:agent/types@0.1.0"];
    let fewer = fewer.map(str::to_owned).to_vec();
    let refused = deploy_named(&operator.client, "default", "one", &deployment, Some(fewer)).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code, "CX0419", "{refused:?}");
    assert!(
        format!("{refused:?}").contains("caxton:agent/kv"),
        "{refused:?}"
    );
    operator.deploy("one", &deployment).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn version_with_wider_rights_or_limits_requires_a_grant() -> Result<()> {
    let (_home, _node, operator) = node()?;
    let memory = |bytes: u64| [("memory_bytes".to_owned(), bytes)].into();
    let little = Deployment {
        program: operator.upload(journal('A', "")?).await?,
        limits: memory(8 << 20),
        ..Deployment::default()
    };
    operator.deploy("one", &little).await?;
    let more = Deployment {
        program: "demo:echo".to_owned(),
        limits: memory(16 << 20),
        services: Some(vec!["journals".to_owned()]),
        rights: Some(vec![
            "send default/*".to_owned(),
            "read default/one".to_owned(),
        ]),
        ..Deployment::default()
    };
    let refused = operator.deploy("one", &more).await.unwrap_err();
    assert_eq!(refused.code, "CX0409", "{refused:?}");
    let error = format!("{refused:?}");
    for what in [
        "a higher limit: `memory_bytes` is 16777216, was 8388608",
        "a new import: `caxton:agent/messaging@0.1.0`",
        "a new service: `journals`",
        "a new right: `read default/one`",
    ] {
        assert!(error.contains(what), "{what}: {error}");
    }
    assert_eq!(operator.agent("one").await?.version, 1);
    let granted = Deployment {
        grant: true,
        ..more
    };
    assert_eq!(operator.deploy("one", &granted).await?.agent.version, 2);
    operator.deploy("one", &little).await?; // Less needs no word.
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_unsigned_agents_do_not_start_once_signatures_are_required() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_SECURITY_REQUIRE_SIGNED_DEPLOYMENT", "false");
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let bare = Deployment {
        program: "demo:echo".to_owned(),
        ..Deployment::default()
    };
    put(&operator, &bare).await?;
    operator.ask(message("bare", "request", "hello")).await?;
    assert!(node.stop()?.success());
    home.set("CAXTON_SECURITY_REQUIRE_SIGNED_DEPLOYMENT", "true");
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let why = until("the agent has an error", async || {
        Ok(operator.agent("bare").await?.last_error)
    })
    .await?;
    assert!(why.contains("is not signed"), "{why}");
    Ok(())
}

/// The variable `CITY` of the current version of the agent `one`.
async fn city(operator: &Operator) -> Result<Option<String>> {
    let settings = operator.agent("one").await?.settings;
    let settings = settings.context("no settings")?;
    Ok(settings.environment.get("CITY").cloned())
}

#[tokio::test(flavor = "multi_thread")]
async fn environment_is_signed_kept_and_restored_by_a_rollback() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let with = |name: &str, value: &str| Deployment {
        program: "demo:echo".to_owned(),
        environment: Some([(name.to_owned(), value.to_owned())].into()),
        ..Deployment::default()
    };
    operator.deploy("one", &with("CITY", "Graz")).await?;
    let second = operator.deploy("one", &with("CITY", "Linz")).await?;
    let change = Change {
        field: "environment.CITY".to_owned(),
        from: Some("Graz".to_owned()),
        to: Some("Linz".to_owned()),
    };
    assert_eq!(second.changes, [change]);
    assert!(node.stop()?.success());
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    assert_eq!(city(&operator).await?.as_deref(), Some("Linz"));
    operator.ask(message("one", "request", "hello")).await?;
    operator.rollback("one", None).await?;
    assert_eq!(city(&operator).await?.as_deref(), Some("Graz"));
    operator.ask(message("one", "request", "hello")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn environment_with_a_secret_is_refused_without_its_value() -> Result<()> {
    let (_home, _node, operator) = node()?;
    let secret = "postgres://app:hunter2@db.example/orders";
    let deployment = Deployment {
        program: "demo:echo".to_owned(),
        environment: Some([("DATABASE".to_owned(), secret.to_owned())].into()),
        ..Deployment::default()
    };
    let refused = put(&operator, &deployment).await.unwrap_err();
    let error = format!("{refused:?}");
    assert!(
        error.contains("`DATABASE` looks like a URL with a password"),
        "{error}"
    );
    assert!(!error.contains("hunter2"), "{error}");
    Ok(())
}
