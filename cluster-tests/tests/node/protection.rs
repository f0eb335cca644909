//! A cluster that requires encryption at rest and process isolation, and agents with much memory.

use anyhow::Result;
use caxton_cluster_tests::{
    Home,
    guest::{NOTHING, guest},
};

use crate::node::{
    binary,
    shell::{run, succeed},
};

#[test]
fn protected_cluster_refuses_a_node_without_both_protections() -> Result<()> {
    let mut home = Home::new(binary())?;
    succeed(&home, "umask 077; printf '%064d' 1 >data.key")?;
    home.set("CAXTON_SECURITY_REQUIRE_PROTECTION", "true".to_owned());
    home.set("CAXTON_ISOLATION", "process");
    let refusal = |home: &Home, more: &[&str]| {
        home.start_node(more)
            .err()
            .map(|error| format!("{error:#}"))
            .unwrap_or_default()
    };
    let text = refusal(&home, &[]);
    assert!(text.contains("this node lacks"), "{text}");
    home.set(
        "CAXTON_ENCRYPTION_KEY_FILE",
        home.path().join("data.key").display().to_string(),
    );
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    home.set("CAXTON_SECURITY_REQUIRE_PROTECTION", "false");
    home.set("CAXTON_ISOLATION", "none");
    let text = refusal(&home, &["--join", &address]);
    assert!(text.contains("requires encryption"), "{text}");
    home.set("CAXTON_ISOLATION", "process");
    let _second = home.start_node(&["--join", &address])?;
    succeed(&home, "caxton cluster status --wait healthy --timeout 60s")?;
    assert_eq!(
        succeed(&home, "caxton cluster members --jq '.items | length'")?,
        "2"
    );
    Ok(())
}

/// Grows its memory to 4 GiB in each reaction, and writes the last byte.
const GROW: &str = "(drop (memory.grow (i32.sub (i32.const 65536) (memory.size)))) (i32.store8 (i32.const -1) (i32.const 1))";

#[test]
fn agent_has_4_gib_if_the_operator_allows_it() -> Result<()> {
    for isolation in ["none", "process"] {
        let mut home = Home::new(binary())?;
        std::fs::write(
            home.path().join("large.wasm"),
            guest("", &format!("{GROW} {NOTHING}"))?,
        )?;
        home.set("CAXTON_ISOLATION", isolation.to_owned());
        let (node, deploy) = (
            home.start_node(&[])?,
            "caxton agent deploy large.wasm --limit memory_bytes=",
        );
        let ran = run(&home, &format!("{deploy}257MiB"))?;
        assert!(
            ran.stderr.contains("agents.memory_bytes_max"),
            "{}",
            ran.stderr
        );
        node.stop()?;
        home.set("CAXTON_AGENTS_MEMORY_BYTES_MAX", "4GiB".to_owned());
        let _node = home.start_node(&[])?;
        assert_ne!(run(&home, &format!("{deploy}4095MiB"))?.code, 0);
        succeed(&home, &format!("{deploy}4GiB"))?;
    }
    Ok(())
}
