//! Programs find the agents that offer a service.

use anyhow::Result;
use caxton_cluster_tests::Home;

use super::{binary, shell::succeed};

#[test]
fn program_finds_more_than_64_agents_on_its_own_node_and_on_another() -> Result<()> {
    let mut home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    // A worker process gets the names in a message of its own.
    home.set("CAXTON_ISOLATION", "process");
    let _second = home.start_node(&["--join", &first.mesh_address()?])?;
    // `demo:ping` asks the agent named `pong`, which is the last of them, or else the first.
    succeed(
        &home,
        "set -e; caxton cluster status --wait healthy --timeout 60s
         for name in a{00..63} pong; do caxton agent deploy demo:pong --name $name --service pong --node node-1; done
         for node in node-1 node-2; do caxton agent deploy demo:ping --name ping-$node --node $node; done",
    )?;
    for ping in ["ping-node-1", "ping-node-2"] {
        let send = format!("caxton message send --to {ping} --content hello --wait --jq .trace");
        let trace = succeed(&home, &send)?;
        let shown = succeed(&home, &format!("caxton trace show {trace} -o json"))?;
        assert!(shown.contains("default/pong"), "{ping}: {shown}");
    }
    Ok(())
}
