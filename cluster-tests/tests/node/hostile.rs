//! Hostile programs on a running node: each is stopped with the expected fault, another agent keeps answering, and the
//! node's memory stays bounded.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use anyhow::{Context as _, Result};
use caxton_api::{
    paths,
    types::{Deployment, LogLine, SendMessage},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    Home,
    guest::{FOREVER, NOTHING, echo, guest},
    operator::{Operator, message},
};
use futures_util::future::join;

use crate::node::{binary, node, resident_kib};

/// Permitted growth of the node: the memory of two instances (64 MiB by default), their programs, and what the
/// allocator keeps. A successful bomb would take gigabytes.
const GROWTH_KIB_MAX: u64 = 192 << 10;
/// A hostile program, its limits, and the size of the message that it receives.
struct Hostile {
    name: &'static str,
    wasm: Vec<u8>,
    limits: &'static [(&'static str, u64)],
}

fn hostile(name: &'static str, items: &str, body: &str) -> Result<Hostile> {
    // The program answers the health message, which is a query, and misbehaves on a request.
    let disguise = format!(
        "(if (i32.eq (i32.load8_u offset=8 (local.get $m)) (i32.const 1)) (then (return {NOTHING})))"
    );
    let wasm = guest(items, &format!("{disguise} {body}")).with_context(|| name.to_owned())?;
    let limits = &[
        ("cpu", 100),
        ("wall", 30_000),
        ("host_calls", 1_000),
        ("copy_bytes", 1 << 20),
    ];
    Ok(Hostile { name, wasm, limits })
}

impl Hostile {
    fn deployment(&self, program: String) -> Deployment {
        let limits = self.limits.iter();
        let limits: BTreeMap<String, u64> = limits
            .map(|(name, value)| ((*name).to_owned(), *value))
            .collect();
        Deployment {
            program,
            limits,
            ..Deployment::default()
        }
    }
}

/// Programs that can be deployed, with the fault that a message causes.
fn failing_programs() -> Result<Vec<(Hostile, &'static str)>> {
    let grow = "(loop $again (br_if $again (i32.ne (i32.const -1) (memory.grow (i32.const 16))))) unreachable";
    let fill = "(loop $again (memory.fill (i32.const 0) (i32.const 0) (i32.const 65536)) (br $again)) unreachable";
    let deep = "(func $deep (param i32) (result i32)
        (i32.add (i32.const 1) (call $deep (i32.add (local.get 0) (i32.const 1)))))";
    let ask = "(loop $again (call $get (i32.const 2064) (i32.const 4) (i32.const 256)) (br $again)) unreachable";
    let table = "(if (i32.eq (i32.const -1) (table.grow $t (ref.null func) (i32.const 1000000))) (then unreachable))";
    let huge = "(call $reply (local.get $m) (i32.const 0) (i32.const 2000000000))";
    let large = "(drop (memory.grow (i32.const 32))) (call $reply (local.get $m) (i32.const 0) (i32.const 2000000))";
    Ok(vec![
        (hostile("looping", "", FOREVER)?, "out-of-cpu-time"),
        (hostile("filling", "", fill)?, "out-of-cpu-time"),
        (hostile("growing", "", grow)?, "out-of-memory"),
        (
            hostile(
                "tables",
                "(table $t 10 funcref)",
                &format!("{table} {NOTHING}"),
            )?,
            "trap",
        ),
        (
            hostile("recursing", deep, "(call $deep (i32.const 0))")?,
            "trap",
        ),
        (hostile("asking", "", ask)?, "over-limit"),
        (hostile("huge-reply", "", huge)?, "trap"),
        (hostile("large-reply", "", large)?, "over-limit"),
        (hostile("trapping", "", "unreachable")?, "trap"),
    ])
}

/// Programs that cannot be deployed, with the error code and a word from the reason.
fn refused_programs() -> Result<Vec<(Hostile, &'static str, &'static str)>> {
    let start = |name, body: &str| hostile(name, &format!("(func $s {body}) (start $s)"), NOTHING);
    let many: String = "(core instance (instantiate 0))".repeat(200);
    let instances = format!("(component (core module (memory 1)) {many})");
    let instances = Hostile {
        wasm: wat::parse_str(&instances)?,
        ..hostile("instances", "", NOTHING)?
    };
    Ok(vec![
        (
            start("start-loop", "(loop $again (br $again))")?,
            "CX0414",
            "out-of-cpu-time",
        ),
        (start("start-trap", "unreachable")?, "CX0414", "trap"),
        (start("start-deep", "(call $s)")?, "CX0414", "stack"),
        (
            hostile("table", "(table 65537 funcref)", NOTHING)?,
            "CX0413",
            "table elements",
        ),
        (instances, "CX0413", "core instances"),
    ])
}

/// Sends requests to the good agent until `enough` is set; returns their number.
async fn keep_asking(operator: &Operator, enough: &AtomicBool) -> Result<u32> {
    let mut answers = 0;
    while !enough.load(Ordering::Acquire) {
        let answer = operator.ask(message("good", "request", "there?")).await?;
        assert_eq!(answer, "there?");
        answers += 1;
    }
    Ok(answers)
}

/// Deploys each program, sends it a message, and checks the fault in the answer and in the dead letter.
async fn check_faults(operator: &Operator) -> Result<()> {
    for (one, kind) in failing_programs()? {
        let name = one.name;
        let program = operator.upload(one.wasm.clone()).await.context(name)?;
        operator
            .deploy(name, &one.deployment(program))
            .await
            .context(name)?;
        let waiting = SendMessage {
            wait_ms: Some(60_000),
            ..message(name, "request", "x")
        };
        let sent = operator.send(&waiting, None).await.context(name)?;
        let answer = sent.answer.context("no answer")?;
        let content = answer.content.unwrap_or_default();
        assert_eq!(answer.performative, "failure", "{name}: {content}");
        assert!(
            content.contains(&format!("\"{kind}\"")),
            "{name}: {content}"
        );
        let letters = operator.dead_letters().await?;
        let letter = letters.iter().find(|letter| letter.message == sent.message);
        assert_eq!(
            letter
                .with_context(|| format!("{name}: no dead letter"))?
                .fault,
            kind
        );
        let agent = operator.agent(name).await?;
        assert_eq!(
            agent.state, "running",
            "{name}: a fault of the program must not stop the actor"
        );
        assert!(
            agent.last_error.unwrap_or_default().contains(kind),
            "{name}"
        );
    }
    Ok(())
}

/// Checks that the other programs cannot be deployed.
async fn check_refusals(operator: &Operator) -> Result<()> {
    for (one, code, why) in refused_programs()? {
        let refused = match operator.upload(one.wasm.clone()).await {
            Ok(program) => operator
                .deploy(one.name, &one.deployment(program))
                .await
                .map(|_| ()),
            Err(refused) => Err(refused),
        };
        let refused = refused.expect_err(one.name);
        assert_eq!(refused.code, code, "{}: {refused:?}", one.name);
        assert!(
            format!("{refused:?}").contains(why),
            "{}: {refused:?}",
            one.name
        );
        assert_eq!(
            operator.agent(one.name).await.unwrap_err().status,
            Some(404)
        );
    }
    Ok(())
}

/// A flood of log lines is cut to the permitted rate, and the agent continues.
async fn check_log_flood(operator: &Operator) -> Result<()> {
    let flood = "(loop $again (call $log (i32.const 1) (i32.const 2064) (i32.const 10))
          (local.set $i (i32.add (local.get $i) (i32.const 1)))
          (br_if $again (i32.lt_u (local.get $i) (i32.const 900))))
        (call $reply (local.get $m) (i32.const 2064) (i32.const 4))";
    let flood = hostile("flooding", "", flood)?;
    let program = operator.upload(flood.wasm.clone()).await?;
    operator
        .deploy("flooding", &flood.deployment(program))
        .await?;
    assert_eq!(
        operator.ask(message("flooding", "request", "")).await?,
        "text"
    );
    let path = paths::fill(paths::AGENT_LOGS, &["default", "flooding"]);
    let lines: Vec<LogLine> = operator.client.list(Request::get(path), 1_000).await?;
    assert!(
        (1..100).contains(&lines.len()),
        "{} lines of 900",
        lines.len()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn hostile_programs_are_stopped_without_affecting_other_agents() -> Result<()> {
    let (_home, node, operator) = node()?;
    operator
        .run("good", &operator.upload(echo()?).await?)
        .await?;
    operator.ask(message("good", "request", "warm")).await?;
    let before = resident_kib(&node)?;
    let enough = AtomicBool::new(false);
    let harm = async {
        let harm = async {
            check_faults(&operator).await?;
            check_refusals(&operator).await?;
            check_log_flood(&operator).await
        };
        let done = harm.await;
        enough.store(true, Ordering::Release);
        done
    };
    let (answers, harm) = join(keep_asking(&operator, &enough), harm).await;
    harm?;
    let (answers, after) = (answers?, resident_kib(&node)?);
    println!(
        "{answers} answers of the good agent; resident {before} KiB before, {after} KiB after"
    );
    assert!(answers > 50, "{answers}");
    assert!(
        after < before + GROWTH_KIB_MAX,
        "{before} KiB before, {after} KiB after"
    );
    Ok(())
}

/// One function with 20,000 branches over 1,000 variables that all stay in use: a megabyte that takes a compiler about
/// ten times the second that the node below permits.
fn compile_bomb() -> Result<Vec<u8>> {
    const VARIABLES: usize = 1_000;
    let branch = |n: usize| {
        let [a, b, c] = [n, n * 7 + 1, n * 13 + 5].map(|n| n % VARIABLES);
        format!(
            "(if (i32.eqz (local.get {a})) (then (local.set {b} (i32.add (local.get {c}) (local.get {a})))) \
             (else (local.set {c} (i32.mul (local.get {a}) (local.get {b})))))"
        )
    };
    let branches: String = (0..20_000).map(branch).collect();
    let sum: String = (0..VARIABLES)
        .map(|n| format!("(local.set 0 (i32.xor (local.get 0) (local.get {n})))"))
        .collect();
    let locals = "i32 ".repeat(VARIABLES - 1);
    let function = format!(
        "(func (export \"bomb\") (param i32) (result i32) (local {locals}) {branches} {sum} (local.get 0))"
    );
    guest(&function, NOTHING)
}

#[tokio::test(flavor = "multi_thread")]
async fn compile_bomb_is_refused_while_the_node_keeps_serving() -> Result<()> {
    let home = Home::new(binary())?;
    let config = home.path().join("node.yaml");
    std::fs::write(&config, "compile:\n  cpu_max: 1s\n")?;
    let _node = home.start_node(&["--ephemeral", "--config", config.to_str().unwrap()])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator
        .run("good", &operator.upload(echo()?).await?)
        .await?;
    let bomb = compile_bomb()?;
    let enough = AtomicBool::new(false);
    let upload = async {
        let refused = operator.upload(bomb).await;
        enough.store(true, Ordering::Release);
        refused
    };
    let (answers, refused) = join(keep_asking(&operator, &enough), upload).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.status, Some(422), "{refused:?}");
    assert_eq!(refused.code, "CX0413", "{refused:?}");
    assert!(format!("{refused:?}").contains("cpu"), "{refused:?}");
    assert!(answers? > 10);
    Ok(())
}
