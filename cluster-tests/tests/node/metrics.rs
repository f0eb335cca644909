//! The manual's list of metrics.

use std::collections::BTreeSet;

use anyhow::Result;
use caxton_cluster_tests::Home;

use crate::node::{
    binary,
    shell::{succeed, three_nodes},
};

#[test]
fn manual_lists_the_metrics_of_a_node() -> Result<()> {
    let mut home = Home::new(binary())?;
    succeed(
        &home,
        "umask 077; echo 'a passphrase of the test' >passphrase; mkdir backups",
    )?;
    for (setting, file) in [("TO", "backups"), ("PASSPHRASE_FILE", "passphrase")] {
        let path = home.path().join(file).display().to_string();
        home.set(&format!("CAXTON_BACKUP_{setting}"), path);
    }
    // It never answers.
    let mirror = std::net::TcpListener::bind("127.0.0.1:0")?;
    home.set(
        "CAXTON_MIRROR_REDIS_URL",
        format!("redis://{}", mirror.local_addr()?),
    );
    let _nodes = three_nodes(&home)?;
    let scraped = succeed(&home, "caxton api get /metrics")?;
    let served: BTreeSet<String> = scraped
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
        .map(|(name, kind)| match kind {
            "counter" => format!("{name}_total"),
            _ => name.to_owned(),
        })
        .collect();
    let listed: Vec<&str> = include_str!("../../../docs/reference/metrics.md")
        .lines()
        .filter(|line| line.starts_with("| `"))
        .filter_map(|row| row.split('|').nth(1))
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect();
    for name in &served {
        let is_named = |metric: &&str| metric.split('{').next() == Some(name);
        assert!(listed.iter().any(is_named), "metrics.md lacks {name}");
    }
    // A metric with labels is served only once it has a series.
    for metric in listed.iter().filter(|metric| !metric.contains('{')) {
        assert!(served.contains(*metric), "no node serves {metric}");
    }
    Ok(())
}
