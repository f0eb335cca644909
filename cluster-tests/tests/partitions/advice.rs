//! What readiness, the status, lists and errors say while something is broken.

use anyhow::{Result, ensure};
use caxton_cluster_tests::{
    chaos::{Fault, Site},
    operator::{durable, until},
};

use crate::partitions::on_site;

async fn until_problem(site: &Site, machine: usize, text: &str) -> Result<()> {
    until(text, async || {
        let status = site.status(machine).await?;
        let is_named = status.problems.iter().any(|problem| problem.contains(text));
        Ok((is_named && status.state != "healthy").then_some(()))
    })
    .await
}

#[test]
fn backlog_cut_link_and_lost_majority_are_named() -> Result<()> {
    on_site(async |site| {
        let operator = site.operator(0)?;
        site.run(0, &["agent", "deploy", "demo:echo"])?;
        site.run(0, &["agent", "stop", "echo"])?;
        for _ in 0..13 {
            operator
                .send(&durable("default/echo", "inform", "x"), None)
                .await?;
        }
        assert_eq!(operator.agent("echo").await?.waiting, 13);

        site.inject(Fault::Bridged, 2).await?;
        until_problem(site, 2, "node-3 has no connection to node-1").await?;
        site.heal()?;
        site.until_healthy().await?;

        for machine in [1, 2] {
            site.inject(Fault::Kill, machine).await?;
        }
        until("the check of partitions fails", async || {
            let report = site.try_run(0, &["doctor"])?.text();
            Ok(report.contains("the leaders of 0 of").then_some(()))
        })
        .await?;
        let listed = site.try_run(0, &["agent", "list"])?;
        ensure!(
            listed.code != 0 || listed.text().contains("echo"),
            "{}",
            listed.text()
        );
        let refused = site.try_run(0, &["cluster", "delete", "node-2", "--yes"])?;
        ensure!(
            refused.code != 0 && refused.stderr.contains("cluster recover --data"),
            "{}",
            refused.stderr
        );
        Ok(())
    })
}
