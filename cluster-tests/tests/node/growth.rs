//! A single node grows to three.

use anyhow::{Context as _, Result};
use caxton_api::types::SendMessage;
use caxton_cluster_tests::operator::{Operator, durable, until};

use crate::node::{shell::succeed, stored_node};

#[tokio::test(flavor = "multi_thread")]
async fn agents_get_replicas_with_the_third_node_unless_they_were_pinned_on_purpose() -> Result<()>
{
    let (home, first, operator) = stored_node()?;
    succeed(
        &home,
        "set -e; for name in free later gone; do caxton agent deploy demo:tally --name $name; done
         caxton agent deploy demo:tally --name fixed --pinned
         caxton agent deploy demo:tally --name later --pinned
         caxton agent delete gone --yes; caxton agent deploy demo:tally --name gone --pinned",
    )?;
    let count = SendMessage {
        wait_ms: Some(60_000),
        ..durable("free", "request", "n")
    };
    let join = ["--join", &first.mesh_address()?];
    let _second = home.start_node(&join)?;
    let (mut sequence, mut counted) = (0, 0);
    let mut increment = async |operator: &Operator| {
        let sent = operator.send(&count, None).await?;
        let next = sent.sequence.context("no sequence")?;
        let reply = sent
            .answer
            .and_then(|reply| reply.content)
            .context("no reply")?;
        counted += 1;
        assert!(next > sequence, "{next} after {sequence}");
        assert!(
            reply.split_whitespace().next() == Some(&counted.to_string()),
            "{reply}"
        );
        sequence = next;
        anyhow::Ok(sent.partition)
    };
    for _ in 0..20 {
        assert_eq!(increment(&operator).await?, None);
    }

    let _third = home.start_node(&join)?;
    let has_moved = async || {
        Ok(operator
            .agent("free")
            .await
            .ok()
            .and_then(|agent| agent.partition))
    };
    until("the move into a partition", has_moved).await?;
    assert!(increment(&operator).await?.is_some());
    for name in ["fixed", "later", "gone"] {
        assert_eq!(operator.agent(name).await?.partition, None, "{name}");
    }
    succeed(&home, "caxton cluster status --wait healthy --timeout 60s")?;
    first.kill()?;
    let survivor = Operator {
        client: home.client_of(Some("node-2"))?,
    };
    increment(&survivor).await.map(drop)
}
