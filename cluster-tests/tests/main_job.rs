//! The demos as an operator runs them: the refund is made once, and the word counts equal those of the shell.

use anyhow::{Context as _, Result};
use caxton_cluster_tests::{Home, polls};
use caxton_testing::rounds::few_or_all;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use crate::binary;

const COUNTERS: [&str; 4] = ["counter-rust", "counter-c", "counter-js", "counter-python"];

/// Word counts of a file by the shell.
fn shell_counts(file: &Path) -> Result<Vec<u8>> {
    let script =
        r"LC_ALL=C tr -cs A-Za-z '\n' <$1 | LC_ALL=C tr A-Z a-z | grep . | LC_ALL=C sort | uniq -c";
    let output = Command::new("sh")
        .args(["-c", script, "sh"])
        .arg(file)
        .output()?;
    Ok(output.stdout)
}

/// A text in the encodings that people use: UTF-8 without and with a byte order mark, UTF-16 in both byte orders.
fn encodings(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    let units = || marked.encode_utf16();
    [
        text.into(),
        marked.clone().into(),
        units().flat_map(u16::to_le_bytes).collect(),
        units().flat_map(u16::to_be_bytes).collect(),
    ]
}

/// Sends texts to each counter, and to the dispatcher.
fn every_agent_counts_words_of_any_language(home: &Home) -> Result<()> {
    let file = home.path().join("text");
    let path = &*file.to_string_lossy();
    let send = |agent| {
        let message = ["message", "send", "--to", agent, "--content-file", path];
        home.run([&message[..], &["--wait", "--timeout", "120s"]].concat())
    };
    let agents = [COUNTERS.as_slice(), &["dispatcher"]].concat();
    let text = "Le Café, le CAFÉ; naïve Straße 42\r\nПривет हिन्दी 𐐀 it's";
    let counts = [
        "      2 café",
        "      1 it",
        "      2 le",
        "      1 naïve",
        "      1 s",
        "      1 straße",
        "      1 привет",
        "      1 हिन्दी",
        "      1 𐐨",
        "",
    ]
    .join("\n");
    for bytes in encodings(text) {
        fs::write(&file, bytes)?;
        for agent in &agents {
            assert_eq!(send(agent)?.expect(0)?.text(), counts, "{agent}");
        }
    }
    for (bytes, cause) in [
        (&b"caf\xe9"[..], "not valid UTF-8 at offset 3"),
        (b"c\0a\0f\0\xe9\0", "UTF-16 needs a byte order mark"),
        (b"\xff\xfea", "not valid UTF-16"),
    ] {
        fs::write(&file, bytes)?;
        for agent in &agents {
            let answer = send(agent)?;
            let output = format!("{}{}", answer.text(), answer.stderr);
            assert!(
                answer.code != 0 && output.contains(cause),
                "{agent}: {output}"
            );
        }
    }
    Ok(())
}

#[test]
fn word_counts_match_the_shell_and_every_hop_is_traced() -> Result<()> {
    let home = Home::new(binary())?.with_slow_compiler();
    let node = home.start_node(&["--ephemeral"])?;
    let mut deploy = vec!["agent", "deploy", "demo:dispatcher"];
    let demos: Vec<String> = COUNTERS.iter().map(|name| format!("demo:{name}")).collect();
    deploy.extend(demos.iter().map(String::as_str));
    home.run(&deploy)?.expect(0)?;

    // Large enough for several chunks.
    let license = fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../LICENSE"))?;
    let file = home.path().join("text");
    fs::write(&file, license.repeat(60))?;
    let path = &*file.to_string_lossy();
    let send = [
        "message",
        "send",
        "--to",
        "dispatcher",
        "--content-file",
        path,
        "--wait",
        "--timeout",
        "120s",
    ];
    let answer = home.run(send)?.expect(0)?;
    let expected = shell_counts(&file)?;
    assert!(!expected.is_empty());
    assert_eq!(answer.text(), String::from_utf8_lossy(&expected));

    let traces = home
        .run(["trace", "list", "-o", "json"])?
        .expect(0)?
        .json()?;
    let trace = traces["items"][0]["trace"].as_str().unwrap().to_owned();
    let trace = home
        .run(["message", "trace", trace.as_str(), "-o", "json"])?
        .expect(0)?
        .json()?;
    let messages = trace["messages"].as_array().unwrap();
    for act in [
        "request",
        "cfp",
        "propose",
        "accept-proposal",
        "reject-proposal",
        "inform",
    ] {
        assert!(
            messages
                .iter()
                .any(|message| message["performative"] == act),
            "no {act} in the trace"
        );
    }
    for counter in COUNTERS {
        let worked = messages.iter().any(|message| {
            message["performative"] == "accept-proposal"
                && message["receiver"] == format!("default/{counter}").as_str()
                && message["cpu_us"].is_u64()
        });
        assert!(worked, "{counter} received no award");
    }
    assert!(messages.iter().all(|message| {
        message["rule"]
            .as_str()
            .is_some_and(|rule| rule.starts_with("builtin/"))
    }));
    every_agent_counts_words_of_any_language(&home)?;
    assert!(node.stop()?.success());
    Ok(())
}

#[test]
fn demos_of_the_first_release_run_unchanged() -> Result<()> {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/demos");
    let home = Home::new(binary())?.with_slow_compiler();
    let _node = home.start_node(&["--ephemeral"])?;
    // Python's interpreter takes longer to compile than all the others together.
    let counters = few_or_all(&COUNTERS[..3], &COUNTERS);
    for agent in [counters, &["dispatcher"]].concat() {
        let mut program = released.join(format!("{agent}.wasm"));
        if !program.exists() {
            let packed = fs::File::open(released.join(format!("{agent}.wasm.zst")))?;
            program = home.path().join(format!("{agent}.wasm"));
            fs::write(&program, zstd::decode_all(packed)?)?;
        }
        let program = program.to_string_lossy();
        let mut deploy = vec!["agent", "deploy", &program];
        deploy.extend(
            "--protocol request --protocol contract-net --limit cpu=10s --limit wall=30s"
                .split(' '),
        );
        if agent != "dispatcher" {
            deploy.extend(["--service", "word-count"]);
        }
        home.run(deploy)?.expect(0)?;
    }
    let send = ["message", "send", "--to", "dispatcher", "--wait"];
    let text = ["--content", "One two, two", "--timeout", "120s"];
    let answer = home.run([&send[..], &text].concat())?.expect(0)?;
    assert_eq!(answer.text(), "      1 one\n      2 two\n");
    Ok(())
}

#[test]
fn demo_counts_correctly_while_a_node_is_killed() -> Result<()> {
    let license = concat!(env!("CARGO_MANIFEST_DIR"), "/../LICENSE");
    let demo = Home::new(binary())?
        .run(["demo", "--nodes", "3", license])?
        .expect(0)?;
    assert!(demo.stderr.contains("kill -9 node-3"), "{}", demo.stderr);
    assert_eq!(demo.stdout, shell_counts(Path::new(license))?);
    Ok(())
}

#[test]
fn demo_refunds_once_while_its_node_is_killed() -> Result<()> {
    let home = Home::new(binary())?;
    let demo = home.run(["demo", "-o", "json"])?.expect(0)?;
    let outcome: serde_json::Value = serde_json::from_slice(&demo.stdout)?;
    let field = |pointer| outcome.pointer(pointer).cloned().unwrap_or_default();
    assert_eq!(field("/refunds"), 1);
    assert_eq!(
        field("/answer"),
        "I am sorry about your kettle. The shop has refunded 250 for order 1042."
    );

    // The receipt is valid without the demo, and comes from a node that has survived.
    let file = home.path().join("receipt.json");
    fs::write(&file, field("/receipt").to_string())?;
    let verify = ["run", "verify", &file.to_string_lossy(), "-o", "json"];
    let report: serde_json::Value = serde_json::from_slice(&home.run(verify)?.expect(0)?.stdout)?;
    let reported = |pointer| report.pointer(pointer).cloned().unwrap_or_default();
    assert_eq!(reported("/recorded_at_export"), false);
    assert_eq!(
        reported("/statement/approvals/0/decisions/0/by"),
        "operator:admin"
    );
    let (log, killed) = (reported("/log"), field("/killed"));
    let names = log.as_str().zip(killed.as_str());
    assert!(
        names.is_some_and(|(log, killed)| log.contains("node-") && !log.contains(killed)),
        "{names:?}"
    );
    Ok(())
}

#[test]
fn interrupted_demo_leaves_no_node_and_no_file_even_if_a_node_hangs() -> Result<()> {
    let (home, temporary) = (Home::new(binary())?, tempfile::tempdir()?);
    let mut demo = home.command(["demo"]);
    demo.env("TMPDIR", temporary.path()).stderr(Stdio::piped());
    let mut demo = demo.spawn()?;
    let mut lines = BufReader::new(demo.stderr.take().context("no pipe")?).lines();
    let started = lines.find(|line| line.as_ref().is_ok_and(|line| line.starts_with("✓ three")));
    assert!(started.is_some());
    let mut nodes = Vec::new();
    for thread in fs::read_dir(format!("/proc/{}/task", demo.id()))? {
        let children = fs::read_to_string(thread?.path().join("children")).unwrap_or_default();
        let ids = children.split_whitespace().flat_map(str::parse);
        nodes.extend(ids.filter_map(Pid::from_raw));
    }
    assert_eq!(nodes.len(), 3);
    kill_process(*nodes.first().context("no node")?, Signal::STOP)?;
    kill_process(Pid::from_child(&demo), Signal::INT)?;

    let status = polls().find_map(|()| demo.try_wait().ok().flatten());
    if status.is_none() {
        for node in &nodes {
            let _ended = kill_process(*node, Signal::KILL);
        }
    }
    assert_eq!(status.and_then(|status| status.code()), Some(130));
    for node in nodes {
        // A process that has ended has no command line, also before its new parent has reaped it.
        let command = fs::read(format!("/proc/{}/cmdline", node.as_raw_pid()));
        assert_eq!(command.unwrap_or_default(), b"");
    }
    assert_eq!(fs::read_dir(temporary.path())?.count(), 0);
    Ok(())
}
