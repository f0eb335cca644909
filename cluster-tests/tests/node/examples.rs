//! The examples in the help run from top to bottom against a cluster of three nodes.

use std::{fs, io::Read as _, process::Stdio};

use anyhow::{Result, ensure};
use caxton_cli::args::examples::{Trial, examples};
use caxton_cluster_tests::{
    Home, NodeProcess,
    guest::{TRAP_ON_BANG, journal},
};
use rustix::process::{Pid, Signal, kill_process};

use crate::node::{
    binary,
    shell::{self, succeed, three_nodes},
};

/// The ids that examples show, and the commands that print real ones.
const IDS: [(&str, &str); 8] = [
    ("msg_01m4r7q", "sed 's/..$//' run-id"),
    ("agt_01mag8ds9ge0", "caxton agent show ping --jq '.id[:-2]'"),
    ("msg_01k9x3v", "cat dead-letter"),
    (
        "4bf92f35",
        "caxton trace list --limit 1 -o name | cut -c -8",
    ),
    (
        "key_9f2c41d0",
        "caxton operator show ada --jq '.deployer_keys[0][:12]'",
    ),
    (
        "tok_7c1e90ab",
        "caxton token list -o name | sed -n '1s/..$//p'",
    ),
    (
        "3fa81c52",
        "caxton enroll-token list -o name | sed -n 1p | cut -c -8",
    ),
    (
        "5d08be77",
        "caxton token list --join -o name | sed -n 1p | cut -c -8",
    ),
];

const WAITING_RUN: &str = "caxton message send --to job --content 'promise paid' --delivery at-least-once --jq .message >run-id \
    && caxton run wait $(cat run-id) --until waiting --timeout 60s";

/// What a user has before the examples of a command.
const PREPARATIONS: [(&str, &str); 5] = [
    (
        "run list",
        "caxton agent deploy demo:script --name job --journal",
    ),
    ("run show", WAITING_RUN),
    ("run cancel", WAITING_RUN),
    (
        "message trace",
        "caxton message send --to billing --content '!' --wait --jq .message >dead-letter; test -s dead-letter",
    ),
    (
        "cluster delete",
        "caxton cluster status --wait healthy --timeout 60s",
    ),
];

/// Writes the files that examples read.
fn write_files(home: &Home, first: &NodeProcess) -> Result<()> {
    let write = |name: &str, bytes: &[u8]| fs::write(home.path().join(name), bytes);
    write("billing.wasm", &journal('A', TRAP_ON_BANG)?)?;
    write("book.txt", b"It was a dark and stormy night\n")?;
    write("github.token", b"first-value\n")?;
    write("shop.token", b"other-value\n")?;
    write("eu.env", b"REGION=eu\n")?;
    write(
        "request.yaml",
        b"{principal: orders/desk, action: send, resource: 'agent:orders/stock'}\n",
    )?;
    let policies = concat!(env!("CARGO_MANIFEST_DIR"), "/../config/policies");
    let ca_file = first.ready["ca_file"].as_str().unwrap();
    let copy = format!(
        "cp {policies}/* . && cp {ca_file} ca.pem && (umask 077; echo correct horse battery >passphrase)"
    );
    succeed(home, &copy)?;
    let other = Home::new(binary())?;
    let backup = home.path().join("backup").display().to_string();
    ensure!(other.start_node(&["--data", &backup])?.stop()?.success());
    Ok(())
}

/// Starts a command that does not end by itself, and interrupts it once it has printed something.
fn interrupt(home: &Home, line: &str) -> Result<()> {
    let mut command = shell::command(home, &format!("exec {line}"))?;
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let mut output = child.stdout.take().unwrap();
    let reader = std::thread::spawn(move || output.read_exact(&mut [0]).map(|()| output));
    // Streams print only when something happens.
    while !reader.is_finished() {
        succeed(home, "caxton message send --to ping --content hello --wait")?;
        if line.contains("subscribe") {
            succeed(home, "caxton message publish prices --content 'pen 2.50'")?;
        }
        if line.contains("--changes") {
            succeed(home, "caxton cluster drain && caxton cluster drain --undo")?;
        }
    }
    let mut output = reader.join().unwrap()?;
    kill_process(Pid::from_child(&child), Signal::INT)?;
    output.read_to_end(&mut Vec::new())?;
    let code = child.wait()?.code();
    ensure!(matches!(code, Some(0 | 130)), "exit code {code:?}");
    Ok(())
}

#[test]
fn examples_in_the_help_succeed() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, _second, _third] = &three_nodes(&home)?;
    write_files(&home, first)?;
    let of_node = |field: &str| first.ready[field].as_str().unwrap();
    let (mut failures, mut ran, mut command) = (Vec::new(), 0, "");
    for example in examples().filter(|example| example.trial != Trial::Parse) {
        if std::mem::replace(&mut command, example.command) != example.command {
            for (_, line) in PREPARATIONS.iter().filter(|(before, _)| *before == command) {
                succeed(&home, line)?;
            }
        }
        let mut line = (example.text)
            .replace("/var/lib/caxton", of_node("data"))
            .replace("https://10.0.1.10:8443", of_node("api_url"));
        for (shown, real) in IDS {
            line = line.replace(shown, &format!("\"$({real})\""));
        }
        let code = if line.contains("# exit 8") { 8 } else { 0 };
        let result = match example.trial {
            Trial::Interrupt => interrupt(&home, &line),
            _ => shell::run(&home, &line)?.expect(code).map(drop),
        };
        failures.extend(result.err().map(|error| format!("$ {line}\n{error:#}")));
        ran += 1;
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(ran > 150, "{ran} examples");
    Ok(())
}
