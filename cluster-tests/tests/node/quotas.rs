//! Quotas of tenants: operations beyond them are refused or delayed.

use anyhow::{Context as _, Result};
use caxton_api::{
    paths::{self, fill},
    types::{Deployment, Trace},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    Home,
    guest::journal,
    operator::{Operator, message, until},
};

use crate::node::{access::durable_after, binary, unsigned_node};

#[tokio::test(flavor = "multi_thread")]
async fn tenant_quotas_are_enforced_until_removed() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator.run("first", "demo:echo").await?;
    let quota = |flags: &[&str]| home.run([&["tenant", "quota", "default"], flags].concat());
    quota(&["--agents", "1"])?.expect(0)?;
    let refused = operator.run("second", "demo:echo").await.unwrap_err();
    assert_eq!(refused.code, "CX0429", "agents: {refused:?}");
    quota(&["--none"])?.expect(0)?;
    quota(&["--memory", "1MiB"])?.expect(0)?;
    let refused = operator.run("second", "demo:echo").await.unwrap_err();
    assert_eq!(refused.code, "CX0429", "memory: {refused:?}");
    for bound in [["--messages", "0"], ["--in-flight", "1"]] {
        quota(&["--none"])?.expect(0)?;
        quota(&bound)?.expect(0)?;
        let sent = operator
            .send(&message("first", "request", "hello"), None)
            .await;
        assert_eq!(sent.unwrap_err().code, "CX0429", "{bound:?}");
    }
    quota(&["--none"])?.expect(0)?;
    operator.ask(message("first", "request", "hello")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_storage_quota_is_enforced() -> Result<()> {
    let (home, _node, operator) = unsigned_node()?;
    let program = operator.upload(journal('A', "")?).await?;
    operator.run("one", &program).await?;
    let quota = |bytes: &str| home.run(["tenant", "quota", "default", "--storage", bytes]);
    quota("4KiB")?.expect(0)?;
    operator.ask(message("one", "request", "short")).await?;
    let long = "x".repeat(8 << 10);
    let refused = operator.ask(message("one", "request", &long)).await;
    let refused = format!("{:?}", refused.unwrap_err());
    assert!(refused.contains("quota"), "{refused}");
    quota("64KiB")?.expect(0)?;
    operator.ask(message("one", "request", &long)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_over_its_cpu_quota_is_delayed() -> Result<()> {
    let (home, _node, operator) = unsigned_node()?;
    let deployment = Deployment {
        program: operator.upload(journal('A', "")?).await?,
        // High enough that the work succeeds at the first attempt on a slow machine.
        limits: [("cpu".to_owned(), 30_000), ("wall".to_owned(), 60_000)].into(),
        ..Deployment::default()
    };
    operator.deploy("one", &deployment).await?;
    home.run(["tenant", "quota", "default", "--cpu", "100"])?
        .expect(0)?;
    let first = operator
        .send(&durable_after(None, "one", "~work"), None)
        .await?;
    let second = operator
        .send(&durable_after(None, "one", "rest"), None)
        .await?;
    let handled = async |trace: &str| {
        until("the message is handled", async || {
            let path = fill(paths::TRACE, &[trace]);
            let trace: Trace = operator.client.call(Request::get(path)).await?;
            let mut messages = trace.messages.into_iter();
            Ok(messages.find(|one| one.state == "handled"))
        })
        .await
    };
    let used = handled(&first.trace).await?.cpu_us.context("no figure")?;
    let waited = handled(&second.trace)
        .await?
        .waited_us
        .context("no figure")?;
    // With a tenth of a processor the wait is ten times the processor time, less one second of permitted debt.
    assert!(waited > 2 * used, "{waited} after {used}");
    Ok(())
}
