//! The data of earlier releases opens whole, also if the first starts of this version are killed.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{Home, NodeProcess, flushes::Killer, polls};
use caxton_testing::rounds::few_or_all;

use crate::node::{
    shell::succeed,
    upgrade::{NODES, expect, home_from, prints},
};

/// The home of a stopped development node of commit 50082ae, with store format 4, and a time shortly after its stop.
const SINGLE: (&[u8], i64) = (include_bytes!("../released/50082ae.tar.zst"), 1_797_552_600);

/// The same of 0.2, commit c7783399.
const SINGLE_0_2: (&[u8], i64) = (
    include_bytes!("../released/c7783399-home.tar.zst"),
    1_799_118_600,
);

/// Three nodes of commit 53b059bf that were killed one after the other, by `../released/kill-in-turn`.
const KILLED: (&[u8], i64) = (
    include_bytes!("../released/53b059bf-killed.tar.zst"),
    1_798_707_900,
);

/// A start that needs more flushes than these does not get on.
const FLUSHES_MAX: usize = 400;

/// Starts a node. `None` if it was killed before it was ready.
fn start(home: &Home, arguments: &[&str]) -> Result<Option<NodeProcess>> {
    match home.start_node(arguments) {
        Err(error) if error.to_string().contains("SIGKILL") => Ok(None),
        started => started.map(Some),
    }
}

fn verify_files(home: &Home, node: &str) -> Result<()> {
    let audit = "caxton audit verify --dir audit --key-file audit.pub --growing";
    let line = format!("cd {NODES}/{node}; caxton store check --data . && {audit}");
    succeed(home, &line).map(drop)
}

#[test]
fn node_of_store_format_4_keeps_its_data_after_a_kill_during_its_first_start() -> Result<()> {
    check_single(SINGLE, "revoked", &[])
}

#[test]
fn node_of_0_2_keeps_its_data_after_a_kill_during_its_first_start() -> Result<()> {
    check_single(
        SINGLE_0_2,
        "operator:admin",
        &[
            ("agent kv get script greeting", "grüß dich"),
            ("agent timers list script", "far"),
            ("agent subscriptions list --topic alerts", "script"),
            (
                "message dead-letters list -o json",
                "msg_01mbhwh29ge00azepzbqfvec5q",
            ),
        ],
    )
}

/// `whoami` is the answer to the home's API key. `more` has commands with their output, for data that only this home has.
fn check_single(archive: (&[u8], i64), whoami: &str, more: &[(&str, &str)]) -> Result<()> {
    for flush in (1..FLUSHES_MAX).step_by(few_or_all(29, 5)) {
        let Some(home) = home_from(archive)? else {
            return Ok(());
        };
        let (home, killer) = Killer::install(home)?;
        killer.set(Some(flush))?;
        let was_ready = start(&home, &[])?.is_some();
        killer.set(None)?;
        let verify = || {
            let node = home.start_node(&[])?;
            expect(&home, "agent list -o json --jq .items|length", "8")?;
            expect(&home, "agent show echo --tenant acme -o json", "running")?;
            for (command, text) in more {
                expect(&home, command, text)?;
            }
            let denied = home.run(["agent", "start", "tally"])?;
            ensure!(
                denied.stderr.contains("owners/checked-devices"),
                "{denied:?}"
            );
            home.run(["policy", "delete", "owners", "--yes"])?
                .expect(0)?;
            // Five messages wait for it, one for each key.
            expect(&home, "agent start tally -o json", "tally")?;
            let counts = "message send --to tally --performative query --content { --wait";
            let all = r#"2 {"add":1}/2 {"add":2}/2 {"add":3}/1 {"add":4}/2 {"add":5}"#;
            expect(&home, counts, &all.replace('/', "\n"))?;
            let key = home.path().join("laptop.key").display().to_string();
            let answer = home.run(["whoami", "--api-key-file", &key])?;
            ensure!(
                (answer.text() + &answer.stderr).contains(whoami),
                "{answer:?}"
            );
            node.stop()?;
            verify_files(&home, "node-1")
        };
        verify().with_context(|| format!("after a kill at flush {flush}"))?;
        if was_ready {
            ensure!(flush > 1, "no start was killed");
            return Ok(());
        }
    }
    anyhow::bail!("the node was never ready")
}

/// Starts the node that was killed first, and so lacks most, before the others. Returns fewer if one is killed meanwhile.
fn start_all(home: &Home) -> Result<Vec<NodeProcess>> {
    let mut nodes = Vec::from_iter(start(home, &["--name", "node-3"])?);
    let Some(first) = nodes.first().map(NodeProcess::mesh_address).transpose()? else {
        return Ok(nodes);
    };
    for name in ["node-2", "node-1"] {
        nodes.extend(start(home, &["--name", name, "--join", &first])?);
    }
    Ok(nodes)
}

/// Five messages each with three, with two and with one node running, and those of the relay.
const COUNTS: [(&str, &str); 4] = [
    ("agent kv get first tally/apples", "15"),
    ("agent kv get second tally/apples", "15"),
    ("agent kv get third tally/apples", "15"),
    (
        "agent kv get journal log",
        "1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,",
    ),
];

#[test]
fn cluster_that_stopped_at_different_points_of_its_logs_opens_whole_under_kills() -> Result<()> {
    let Some(home) = home_from(KILLED)? else {
        return Ok(());
    };
    let (home, killer) = Killer::install(home)?;
    let is_delivered = || (COUNTS.iter()).all(|(command, text)| prints(&home, command, text));
    // Each start continues from the files of the one before, and is killed some flushes later.
    let mut flushes = (1..FLUSHES_MAX).step_by(few_or_all(29, 7));
    loop {
        let flush = flushes.next().context("the messages never arrive")?;
        eprintln!("killing at flush {flush}");
        killer.set(Some(flush))?;
        let mut nodes = start_all(&home)?;
        let mut is_killed = || nodes.len() < 3 || nodes.iter_mut().any(NodeProcess::has_ended);
        let ending = |()| {
            if is_killed() {
                Some(false)
            } else {
                is_delivered().then_some(true)
            }
        };
        if polls().find_map(ending).context("the nodes do nothing")? {
            break;
        }
    }
    killer.set(None)?;
    let nodes = start_all(&home)?;
    expect(&home, "cluster status -o json --jq .state", "healthy")?;
    ensure!(polls().any(|()| is_delivered()), "a count has changed");
    // It was created after the first kill.
    for context in ["node-3", "node-2", "dev"] {
        let operators = home.run(["operator", "list", "--context", context])?;
        ensure!(operators.text().contains("carol"), "{operators:?}");
    }
    expect(&home, "message dead-letters list -o json --jq .items", "[]")?;
    for node in nodes {
        node.stop()?;
    }
    for node in fs::read_dir(home.path().join(NODES))? {
        let name = node?.file_name().display().to_string();
        if name.starts_with("node-") {
            verify_files(&home, &name)?;
        }
    }
    Ok(())
}
