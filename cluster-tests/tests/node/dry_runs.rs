//! Dry runs and confirmations: the node works out the consequence of a command, and changes nothing.

use anyhow::Result;
use caxton_cluster_tests::{
    Home,
    guest::{TRAP_ON_BANG, journal},
    polls,
};
use caxton_testing::needs;

use crate::node::{
    binary, node,
    shell::{Terminal, run, succeed, three_nodes},
};

/// Everything that the commands below could change.
const STATE: &str = "caxton agent list --jq '.items[] | [.name, .state, .version, .handled, .partition]'
    caxton agent kv list billing -o json; caxton message dead-letters list -o name
    caxton tenant list --jq '.items[] | del(.usage)'; caxton operator list -o json; caxton apikey list -o name
    caxton policy list -o name; caxton revoke list -o json; caxton token list --join -o json
    caxton cluster members --jq '.items[] | [.name, .state, .is_draining]'
    caxton node actors --jq '.items[] | .restarts'
    caxton security show --jq '[.. | .fingerprint? // empty]'
    caxton doctor --jq '.checks[] | select(.result != \"pass\") | .check'";

#[test]
fn dry_runs_report_their_effect_and_change_nothing() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    std::fs::write(
        home.path().join("billing.wasm"),
        journal('A', TRAP_ON_BANG)?,
    )?;
    succeed(
        &home,
        "set -e; caxton agent deploy billing.wasm; caxton agent deploy billing.wasm --memory 32MiB
        caxton agent deploy demo:echo --node node-2; caxton agent deploy demo:ping --node node-3
        caxton agent kv set billing rate 0.19; caxton operator set bob --role viewer
        caxton apikey create laptop --operator bob; caxton token create --join --uses 2
        ! caxton message send --to billing --content '!' --wait",
    )?;
    let state = || succeed(&home, &format!("set -e; {STATE}"));
    let before = state()?;
    for (line, effect) in [
        ("agent delete billing", "2 versions and 1 stored key"),
        ("agent stop echo", "stops agent default/echo"),
        ("agent unpin echo", "from node node-2 into a partition"),
        ("agent rollback billing --grant", "back to version 1"),
        ("agent freeze --all", "3 agents"),
        ("agent kv set billing rate 1", "stores 1 byte"),
        ("agent kv delete billing rate", "4 bytes"),
        ("message dead-letters purge --all", "deletes 1 dead letter"),
        ("message dead-letters replay --all", "replays 1 dead letter"),
        ("tenant create acme", "acme"),
        ("tenant quota default --agents 9", "default"),
        ("tenant block default", "stops tenant default: 3 agents"),
        ("operator set bob --role administrator", "bob"),
        ("apikey create phone", "phone"),
        ("revoke key laptop", "laptop"),
        ("revoke operator bob", "1 API key"),
        ("revoke agent ping", "default/ping"),
        ("token create --join", "join token"),
        (
            "revoke join-token $(caxton token list --join --jq '.items[] | select(.uses == 2).id')",
            "2 uses left",
        ),
        ("node actors restart gateway", "restarts actor node/gateway"),
        ("cluster drain node-1", "closes node-1 to new agents"),
        (
            "cluster delete node-3",
            "1 agent; the control group shrinks to 1 node",
        ),
        ("cluster leave node-1", "removes node-1"),
        ("security rotate-root", "root"),
        ("security rotate-intermediate", "intermediate"),
        ("security emergency-rotate --reason lost", "intermediate"),
        (
            "security revoke --node-id node-2 --reason superseded",
            "node-2",
        ),
    ] {
        let shown = succeed(&home, &format!("caxton {line} --dry-run 2>&1"))?;
        assert!(shown.contains(effect), "{line}: {shown}");
    }
    assert_eq!(state()?, before);

    // A dry run is refused like the command.
    run(&home, "caxton cluster drain node-2 --dry-run")?.expect(5)?;
    run(&home, "caxton cluster leave node-2 --dry-run")?.expect(5)?;
    run(&home, "caxton agent delete absent --dry-run")?.expect(3)?;
    run(&home, "caxton revoke deployment billing@7 --dry-run")?.expect(3)?;
    let as_bob = "caxton apikey create other --operator bob --out bob.key && caxton tenant block default --dry-run --api-key-file bob.key";
    run(&home, as_bob)?.expect(4)?;
    Ok(())
}

#[test]
fn trace_only_shows_the_path_and_delivers_nothing() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    succeed(&home, "caxton agent deploy demo:echo --node node-2")?;
    let counters = || {
        succeed(
            &home,
            "caxton agent show echo --jq '[.handled, .mailbox]'; caxton trace list -o name",
        )
    };
    let before = counters()?;
    let send = "caxton message send --to echo --content hello --trace-only";
    let path = succeed(
        &home,
        &format!(r#"{send} --jq '.path[] | "\(.node) \(.step)"'"#),
    )?;
    assert_eq!(
        path,
        "node-1 forward\nnode-2 authorize\nnode-2 store\nnode-2 deliver"
    );
    assert!(succeed(&home, send)?.contains("builtin/owner"));
    let large =
        "head -c 3000000 /dev/zero | caxton message send --to echo --content-file - --trace-only";
    assert_eq!(
        succeed(&home, &format!("{large} --jq '.path[-1].step'"))?,
        "fail"
    );
    assert_eq!(counters()?, before);
    succeed(
        &home,
        "caxton operator set bob --role viewer && caxton apikey create laptop --operator bob --out bob.key",
    )?;
    run(&home, &format!("{send} --api-key-file bob.key"))?.expect(4)?;
    Ok(())
}

#[test]
fn prompts_state_the_consequence_and_need_the_name() -> Result<()> {
    needs!(Script);
    let (home, _node, _operator) = node()?;
    succeed(&home, "caxton agent deploy demo:ping demo:echo")?;
    let answer = |keys: &str| {
        let mut terminal = Terminal::start(&home, "exec caxton tenant block default")?;
        terminal.until("This stops tenant default: 2 agents. Type default to confirm:")?;
        terminal.press(keys)?;
        let running = "caxton message send --to echo --content hello --wait";
        anyhow::Ok((terminal.end()?.0, run(&home, running)?.code == 0))
    };
    assert_eq!(answer("yes\n")?, (2, true));
    assert_eq!(answer("\x03")?, (130, true));
    assert_eq!(answer("default\n")?, (0, false));
    let (code, shown) = Terminal::start(&home, "caxton agent delete absent")?.end()?;
    assert!(code == 3 && !shown.contains("to confirm"), "{shown}");
    Ok(())
}

#[test]
fn dry_run_of_a_new_agent_is_refused_without_a_majority() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, _second, third] = three_nodes(&home)?;
    let plan = "caxton --context node-2 agent deploy demo:echo --dry-run";
    run(&home, plan)?.expect(8)?;
    first.kill()?;
    third.kill()?;
    for () in polls() {
        if run(&home, plan)?.stderr.contains("no agent can be created") {
            return Ok(());
        }
    }
    anyhow::bail!("the dry run still succeeds")
}
