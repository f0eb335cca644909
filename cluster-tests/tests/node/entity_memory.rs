//! No entity finds the memory of another.

use anyhow::Result;
use caxton_cluster_tests::{
    guest::guest,
    operator::{durable, until},
};

use crate::node::{node, shell::succeed};

#[tokio::test(flavor = "multi_thread")]
async fn each_entity_begins_with_a_fresh_memory() -> Result<()> {
    let (home, _node, operator) = node()?;
    // Counts its messages in a digit in its memory, and replies with that.
    let program = guest(
        r#"(data (i32.const 4096) "0")"#,
        "(i32.store8 (i32.const 4096) (i32.add (i32.load8_u (i32.const 4096)) (i32.const 1)))
         (call $reply (local.get $m) (i32.const 4096) (i32.const 1))",
    )?;
    let program = operator.upload(program).await?;
    let count = |entity: &str| operator.ask(durable(entity, "request", ""));
    // With a journal, each message would get a new memory.
    for (agent, idle) in [("active", "1h"), ("evicted", "1ms")] {
        succeed(
            &home,
            &format!(
                "caxton agent deploy {program} --name {agent} --entities --idle-after {idle} --no-journal"
            ),
        )?;
        for id in 0..50 {
            assert_eq!(count(&format!("default/{agent}/{id}")).await?, "1");
        }
    }
    // From here on, an entity can get a memory that another has used.
    until("the eviction", async || {
        Ok((operator.agent("evicted").await?.active_entities == Some(0)).then_some(()))
    })
    .await?;
    for id in 50..100 {
        assert_eq!(count(&format!("default/evicted/{id}")).await?, "1");
    }
    assert_eq!(count("default/active/0").await?, "2");
    Ok(())
}
