//! Finding and fixing problems: `doctor` on a cluster, the debug bundle, ids, and the commands that errors suggest.

use anyhow::Result;
use caxton_cluster_tests::{Home, guest::exception};
use caxton_testing::needs;

use crate::node::{
    binary, node,
    shell::{run, succeed, three_nodes},
};

#[test]
fn doctor_reports_the_findings_of_every_member() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    let passed = succeed(
        &home,
        r#"caxton doctor --jq '.checks[] | select(.result == "pass") | .check'"#,
    )?;
    for check in [
        "cluster",
        "clocks",
        "certificate",
        "disk",
        "seeds",
        "mtu",
        "ports",
    ] {
        assert!(
            passed.lines().any(|line| line == check),
            "{check}: {passed}"
        );
    }
    succeed(&home, "caxton cluster drain node-3")?;
    let drained = r#"caxton doctor --jq '.checks[] | select(.check == "drain" and .result == "warn") | .node'"#;
    assert_eq!(succeed(&home, drained)?, "node-3");
    run(&home, "caxton doctor --strict")?.expect(8)?;
    succeed(
        &home,
        &succeed(&home, &drained.replace(".node", ".command"))?,
    )?;
    assert_eq!(succeed(&home, drained)?, "");
    Ok(())
}

#[test]
fn debug_bundle_lists_its_files_and_contains_no_secrets_or_contents() -> Result<()> {
    needs!(Gzip, Tar);
    let (home, _node, _operator) = node()?;
    std::fs::write(
        home.path().join("thrower.wasm"),
        exception(
            "private-output",
            "(if (i32.ne (i32.load offset=100 (local.get $m)) (i32.const 15)) (then (return (i32.const 16))))",
        )?,
    )?;
    let key = succeed(
        &home,
        "caxton apikey create laptop --out laptop.key >/dev/null && cat laptop.key",
    )?;
    let token = succeed(&home, "caxton token create --join -q")?;
    succeed(
        &home,
        &format!(
            "set -e; caxton agent deploy thrower.wasm --env REGION=private-variable
            caxton agent kv set thrower private-key private-value; caxton agent kv list thrower --prefix private-
            caxton agent kv get thrower private-key; caxton agent kv delete thrower private-key --yes
            caxton revoke key laptop --yes --reason 'found {key} in a chat'
            ! caxton message send --to thrower --content private-content --wait"
        ),
    )?;
    let listed = succeed(&home, "caxton debug bundle --dry-run -o name")?;
    assert_eq!(succeed(&home, "ls | grep -c tar.gz || true")?, "0");
    succeed(&home, "caxton debug bundle --out all.tar.gz")?;
    assert_eq!(succeed(&home, "tar -tzf all.tar.gz | cut -d/ -f2")?, listed);
    assert_eq!(succeed(&home, "stat -c %a all.tar.gz")?, "600");
    let contents = succeed(&home, "tar -xzOf all.tar.gz")?;
    assert!(
        contents.contains("default/thrower") && contents.contains("found [redacted] in a chat")
    );
    for secret in [&key, &token, "cxk1_", "private-", "PRIVATE KEY"] {
        let found = contents.lines().find(|line| line.contains(secret));
        assert_eq!(found, None);
    }
    let with_logs = succeed(
        &home,
        "caxton debug bundle --logs --out logs.tar.gz >/dev/null && tar -xzOf logs.tar.gz",
    )?;
    assert!(with_logs.contains("private-output") && !with_logs.contains("private-content"));
    Ok(())
}

#[test]
fn debug_bundle_is_written_without_a_node() -> Result<()> {
    needs!(Gzip, Tar);
    let home = Home::new(binary())?;
    let listed = succeed(
        &home,
        "caxton debug bundle --out all.tar.gz && tar -tzf all.tar.gz",
    )?;
    assert!(
        listed.contains("left out") && listed.contains("/doctor.json"),
        "{listed}"
    );
    Ok(())
}

#[test]
fn ids_and_their_unique_beginnings_select_agents() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(&home, "caxton agent deploy demo:ping demo:echo")?;
    let id = succeed(&home, "caxton agent show echo --jq .id")?;
    let beginning = &id[..id.len() - 1];
    assert_eq!(
        succeed(&home, &format!("caxton agent show {id} --jq .name"))?,
        "echo"
    );
    assert_eq!(
        succeed(
            &home,
            &format!("caxton message send --to {beginning} --content hi --wait")
        )?,
        "hi"
    );
    let several = run(&home, "caxton agent delete agt_0 --yes")?
        .expect(2)?
        .stderr;
    assert!(
        several.contains(&format!("{id}  default/echo")) && several.contains("default/ping"),
        "{several}"
    );
    let key = succeed(&home, "caxton apikey create laptop --jq .credential")?;
    assert!(succeed(&home, &format!("caxton revoke key {} --yes", &key[..12]))?.contains("laptop"));
    // The beginning of a name selects nothing.
    run(&home, "caxton agent delete ech --yes")?.expect(3)?;
    Ok(())
}

#[test]
fn suggested_fixes_succeed_when_they_are_pasted() -> Result<()> {
    let (home, _node, _operator) = node()?;
    succeed(&home, "caxton agent deploy demo:ping demo:echo demo:pong")?;
    for mistake in [
        "agent show pnig",
        "agent show completely-different",
        "agnet list",
        "agent list --tennant default",
        "agent deploy demo:ehco",
        "agent delete pong",
        "deploy demo:echo",
        "agent restart echo",
        "agent list --json",
        "agent deploy demo:echo --node node1",
        "agent deploy demo:echo --if-version 9",
        "agent rollback echo",
        "trace show ''",
        "agent kv get ping",
        "node show node1",
        "cluster show node1",
        "tenant show defualt",
        "context select dve",
        "trace show 00000000",
        "revoke key none --yes",
        "help prodution",
        "explain CX9999",
        "agent list --jq .[",
    ] {
        let failed = run(&home, &format!("caxton {mistake}"))?;
        let fixes = failed
            .stderr
            .lines()
            .filter_map(|line| line.strip_prefix("  fix   "));
        let fixes: Vec<&str> = fixes.collect();
        assert!(
            failed.code != 0 && !fixes.is_empty(),
            "{mistake}: {}",
            failed.stderr
        );
        for fix in fixes {
            succeed(&home, fix)?;
        }
    }
    Ok(())
}
