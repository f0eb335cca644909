//! Where an agent runs: the fields of a deployment that say so, and the move of a pinned agent into a partition.

use std::collections::BTreeMap;

use axum::Json;
use caxton_actors::ports::PartitionId;
use caxton_api::{
    codes,
    types::{Deployment, DryRun, Unpin},
};
use caxton_capabilities::{Address, Name};
use caxton_config::Labels;
use caxton_metadata::Constraint;
use caxton_partitions::Placement;

use crate::{
    agents::agent_record,
    app::App,
    call::Call,
    convert,
    extract::name,
    ledgers::number,
    partitions::partitions,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

/// The most nodes that a constraint names.
const NODES_MAX: usize = 64;

/// What a deployment says about its place.
#[derive(Clone, Debug)]
pub(super) enum Wanted {
    Default,
    /// On this node; without one, on the node that is asked.
    Pinned(Option<Name>),
    Placed(Placement),
    Partition(PartitionId),
}

fn placement(
    nodes: &[String],
    labels: &BTreeMap<String, String>,
    spread: bool,
) -> Answer<Placement> {
    if nodes.len() > NODES_MAX {
        return Err(Failure::invalid(format!(
            "nodes: at most {NODES_MAX} are permitted"
        )));
    }
    let text: Vec<String> = labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let labels: Labels = name("labels", &text.join(","))?;
    let nodes = nodes
        .iter()
        .map(|node| name("node", node))
        .collect::<Answer<_>>()?;
    Ok(Placement {
        constraint: Constraint {
            nodes,
            labels: labels.0,
        },
        spread,
    })
}

impl Wanted {
    pub(super) fn of(body: &Deployment) -> Answer<Self> {
        let node = body
            .node
            .as_deref()
            .map(|text| name::<Name>("node", text))
            .transpose()?;
        let placement = placement(&body.nodes, &body.labels, body.spread)?;
        let is_placed = placement.spread || !placement.constraint.is_empty();
        match (body.pinned || node.is_some(), is_placed, body.partition) {
            (false, false, None) => Ok(Self::Default),
            (true, false, None) => Ok(Self::Pinned(node)),
            (false, true, None) => Ok(Self::Placed(placement)),
            (false, false, Some(id)) => {
                Ok(Self::Partition(PartitionId(u16::try_from(id).unwrap_or(0))))
            }
            _ => Err(Failure::invalid(
                "an agent is either pinned to one node, or placed by several nodes, labels and spread, or in a given partition",
            )),
        }
    }

    /// Refuses to change the place of an agent that exists on this node.
    pub(super) fn refuse_move(
        &self,
        node: &App,
        agent: &Address,
        partition: Option<PartitionId>,
    ) -> Answer<()> {
        let own = &node.about.name;
        let constraint = |id| {
            Some(
                node.partitions
                    .as_ref()?
                    .service
                    .layout()
                    .partitions
                    .get(&id)?
                    .constraint
                    .clone(),
            )
        };
        let conflict = |detail: String| Failure::new(codes::CONFLICT, detail);
        match (self, partition) {
            (Self::Default, _) | (Self::Pinned(None), None) => Ok(()),
            (Self::Pinned(Some(other)), None) if other == own => Ok(()),
            (Self::Partition(wanted), Some(id)) if *wanted == id => Ok(()),
            (Self::Placed(wanted), Some(id))
                if constraint(id).as_ref() == Some(&wanted.constraint) =>
            {
                Ok(())
            }
            (Self::Pinned(Some(other)), None) => Err(conflict(format!(
                "agent `{agent}` runs on node `{own}`: remove it there before you deploy it to `{other}`"
            ))),
            (Self::Placed(_) | Self::Partition(_), None) => Err(conflict(format!(
                "agent `{agent}` is pinned to node `{own}`"
            ))
            .command(format!("caxton agent unpin {agent}"))),
            (_, Some(id)) => Err(conflict(format!(
                "agent `{agent}` is in partition {id}, which has another placement: deploy it without one, or remove it first"
            ))),
        }
    }
}

pub(crate) async fn unpin_agent(call: &Call) -> Answer<Plan<'_>> {
    let (node, address, body): (_, _, Unpin) = (call.node()?, call.address("agent")?, call.body()?);
    let placement = placement(&body.nodes, &body.labels, body.spread)?;
    if placement.constraint.nodes.len() == 1 {
        let detail = "nodes: an agent on a single node has no copies: name three, or none";
        return Err(Failure::invalid(detail));
    }
    let record = agent_record(node, &address).await?;
    let mut agent = convert::agent(node, &record);
    if let Some(partition) = record.partition {
        if !placement.constraint.is_empty() {
            Wanted::Placed(placement).refuse_move(node, &address, Some(partition))?;
        }
        agent.outcome = Some("unchanged".to_owned());
        let reason = format!("agent {address} is in partition {partition} already");
        return Ok(Plan::unchanged(&reason, Json(agent)));
    }
    let (partitions, constraint) = (partitions(node)?, placement.constraint.clone());
    let effect = format!(
        "moves agent {address} from node {} into a partition",
        agent.node
    );
    let preview = async move {
        partitions.check(&constraint).await?;
        Ok(Json(DryRun::new(effect)))
    };
    Ok(Plan::with_preview(preview, async move {
        let partition = Box::pin(partitions.unpin(address, &placement)).await?;
        agent.node = partitions
            .service
            .leader_of(partition)
            .map_or(agent.node, |leader| leader.to_string());
        (agent.partition, agent.outcome) = (number(Some(partition)), Some("unpinned".to_owned()));
        Ok(Done::new(
            format!("moved into partition {partition}"),
            Json(agent),
        ))
    }))
}
