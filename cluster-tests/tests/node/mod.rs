//! Tests of one running node.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

mod access;
mod actor_restarts;
mod audit;
mod audit_export;
mod audit_record;
mod batches;
pub(crate) mod calls;
mod certificates;
mod changes;
pub(crate) mod checks;
mod completeness;
mod contexts;
mod cosign;
mod curl;
mod delegation;
mod deploy;
mod diagnosis;
mod dry_runs;
mod durable;
mod encryption;
mod enrollment_tokens;
mod entities;
mod entity_memory;
mod entity_restore;
mod entity_rights;
mod examples;
mod exceptions;
mod external;
mod forwarding;
mod full_disk;
mod growth;
mod hostile;
mod incidents;
mod input;
mod inspection;
mod isolation;
mod jwt;
mod large_messages;
mod levels;
mod lineage;
mod listeners;
mod logs;
mod mcp;
mod message_audit;
mod metrics;
mod offline_commands;
mod output_formats;
mod passwords;
pub(crate) mod permissions;
mod pipelines;
mod policies;
mod projects;
mod protection;
mod protocols;
mod quotas;
mod rate_limits;
mod replies;
mod restores;
mod revocations;
mod rollouts;
mod run_history;
mod secrets;
mod service;
mod services;
pub(crate) mod shell;
mod signals;
mod signed_deployments;
mod signed_messages;
mod stop;
mod stream;
mod teams;
mod tenant_deletion;
mod terminal;
mod timers;
mod topics;
mod upgrade;
mod upgrade_kills;
mod upgrade_runs;
mod users;

use anyhow::{Context as _, Result};
use caxton_cluster_tests::{Home, NodeProcess, operator::Operator};

use crate::binary;

/// An ephemeral node, its home, and its operator.
fn node() -> Result<(Home, NodeProcess, Operator)> {
    let home = Home::new(binary())?;
    let node = home.start_node(&["--ephemeral"])?;
    let operator = Operator {
        client: home.client()?,
    };
    Ok((home, node, operator))
}

/// Like [`node`], but it keeps its data when it stops.
fn stored_node() -> Result<(Home, NodeProcess, Operator)> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    Ok((home, node, operator))
}

/// Like [`node`], but it accepts unsigned deployments, so that tests can call the API directly.
fn unsigned_node() -> Result<(Home, NodeProcess, Operator)> {
    let mut home = Home::new(binary())?;
    let config = home.path().join("node.yaml");
    std::fs::write(&config, "security:\n  require_signed_deployment: false\n")?;
    home.set(
        "CAXTON_CONFIG",
        config.to_str().context("a path that is not UTF-8")?,
    );
    let node = home.start_node(&["--ephemeral"])?;
    let operator = Operator {
        client: home.client()?,
    };
    Ok((home, node, operator))
}

/// The resident memory of the node's process.
fn resident_kib(node: &NodeProcess) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.id()))?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1));
    Ok(kib.context("no VmRSS")?.parse()?)
}
