//! Messages at the limits of their size.

use std::fs;

use anyhow::{Result, ensure};
use caxton_cluster_tests::{Home, polls};

use crate::node::{
    binary, node,
    shell::{run, succeed, three_nodes},
};

fn wait_for(home: &Home, line: &str, expected: &str) -> Result<()> {
    let is_seen = polls().any(|()| succeed(home, line).is_ok_and(|text| text == expected));
    ensure!(
        is_seen,
        "`{line}` is not `{expected}`: {:?}",
        run(home, line)?
    );
    Ok(())
}

#[test]
fn largest_messages_survive_forwarding_unpin_refill_backup_and_restore() -> Result<()> {
    // No program can read more than 16 MiB, so a larger message is stored only as a dead letter.
    let (readable, stored) = caxton_testing::rounds::few_or_all((8, 8), (16, 64));
    let mut home = Home::new(binary())?;
    home.set("CAXTON_MESSAGES_BYTES_MAX", format!("{stored}MiB"));
    let [first, _second, third] = three_nodes(&home)?;
    fs::write(
        home.path().join("readable"),
        "x".repeat((readable << 20) - 200),
    )?;
    fs::write(home.path().join("stored"), "y".repeat(stored << 20))?;
    let limits = "--limit message_bytes=16MiB --limit copy_bytes=64MiB --limit outgoing_bytes=64MiB --limit memory_bytes=128MiB --limit cpu=10s --limit wall=60s";
    let send = "caxton message send --delivery at-least-once --context node-2 --timeout 100s";
    succeed(
        &home,
        &format!(
            "set -e; umask 077; echo 'only an example passphrase' >passphrase
             caxton agent deploy demo:echo --name pinned --node node-3 {limits}; caxton agent stop pinned
             caxton agent deploy demo:echo --name small --node node-3
             {send} --to pinned --content-file readable; {send} --to small --content-file stored"
        ),
    )?;
    wait_for(
        &home,
        "caxton message dead-letters list -o name | wc -l",
        "1",
    )?;
    wait_for(&home, "caxton agent show pinned --jq .waiting", "1")?;
    let backup = "caxton backup --passphrase-file passphrase";
    succeed(
        &home,
        &format!("{backup} pinned.backup && caxton agent unpin pinned"),
    )?;
    succeed(
        &home,
        &format!("{send} --to pinned --content-file readable"),
    )?;

    third.stop()?;
    fs::remove_dir_all(
        home.path()
            .join(".local/share/caxton/dev/node-3/partitions"),
    )?;
    let _third = home.start_node(&["--name", "node-3", "--join", &first.mesh_address()?])?;
    succeed(&home, "caxton cluster status --wait healthy --timeout 100s")?;
    succeed(&home, &format!("{backup} agents.backup"))?;

    let mut other = Home::new(binary())?;
    // The replies are as large as the requests.
    other.set("CAXTON_MESSAGES_BYTES_MAX", format!("{stored}MiB"));
    let _restored = other.start_node(&[])?;
    let from = home.path().display();
    succeed(
        &other,
        &format!(
            "caxton restore {from}/agents.backup --passphrase-file {from}/passphrase --anywhere"
        ),
    )?;
    wait_for(&other, "caxton agent show pinned --jq .waiting", "2")?;
    let letter = "caxton message dead-letters show $(caxton message dead-letters list -o name) -o json | tr -cd y | wc -c";
    assert!(succeed(&other, letter)?.parse::<usize>()? >= stored << 20);
    succeed(&other, "caxton agent start pinned")?;
    wait_for(&other, "caxton agent show pinned --jq .handled", "2")
}

#[test]
fn message_above_the_limit_of_its_receiver_is_refused_at_once() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(
        &home,
        "caxton agent deploy demo:echo --limit message_bytes=1024",
    )?;
    let send = |bytes: usize, more: &str| {
        run(
            &home,
            &format!(
                "head -c {bytes} /dev/zero | caxton message send --to echo --content-file - {more}"
            ),
        )
    };
    let refused = send(1_024, "--delivery at-least-once")?;
    let (_, size) = refused.stderr.split_once("the message has ").unwrap();
    let texts = size.split(' ').next().unwrap().parse::<usize>()? - 1_024;
    assert!(refused.stderr.contains("message_bytes"), "{refused:?}");
    assert!(send(1_025 - texts, "")?.stderr.contains("CX0416"));
    send(1_024 - texts, "--wait")?.expect(0)?;
    assert_eq!(
        succeed(&home, "caxton message dead-letters list -o name")?,
        ""
    );
    Ok(())
}

#[test]
fn program_above_the_limit_is_refused_with_the_setting() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_API_PROGRAM_BYTES_MAX", "64KiB");
    let _node = home.start_node(&[])?;
    let program = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../sandbox/demos/wasm/dispatcher.wasm"
    );
    let refused = home.run(["agent", "deploy", program])?;
    assert!(
        refused.stderr.contains("api.program_bytes_max"),
        "{refused:?}"
    );
    Ok(())
}
