//! Members that leave the cluster, or are removed from it.

use axum::{Json, http::StatusCode};
use caxton_actors::ports::Ledger as _;
use caxton_api::types::{DryRun, counted};
use caxton_cluster::directory::member_of;
use caxton_cluster::{roster::Departure, start::Cluster};
use caxton_mesh::membership::State as MemberState;
use caxton_partitions::health::{CopyState, Health};

use super::{
    call::Call,
    cluster::part,
    drain::refusal_for_pinned,
    extract::shown,
    join_tokens::ca,
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};
use crate::{dry_run, partitions::partitions};

pub(crate) async fn remove_member(call: &Call) -> Answer<Plan<'_>> {
    let (node, name) = (call.node()?, call.text("member"));
    let ca = ca(node).await?;
    if name == node.about.name.as_str() && !part(node)?.is_replaceable() {
        return Err(is_the_ca());
    }
    refuse_loss_of_majority(part(node)?, name)?;
    let health = partitions(node)?.health().await;
    if let needed @ 1.. = health
        .iter()
        .filter(|partition| partition.depends_on(name))
        .count()
    {
        let detail = format!(
            "without `{}`, {} would have no majority: run caxton cluster leave with its name, which moves its copies first",
            shown(name),
            counted(needed, "partition")
        );
        return Err(Failure::new(caxton_api::codes::CONFLICT, detail));
    }
    let unknown = move || Failure::not_found(format!("unknown member `{}`", shown(name)));
    let is_member = ca.roster().is_member(name);
    let preview = async move {
        is_member.then_some(()).ok_or_else(unknown)?;
        let effect = departure(node, part(node)?, name) + &losses(&health, name);
        Ok(Json(DryRun::new(effect)))
    };
    Ok(Plan::with_preview(preview, async move {
        let removed = ca.remove(name, Departure::Removed).await;
        let removed = removed.map_err(|error| super::authority::failed(&error))?;
        removed.then_some(()).ok_or_else(unknown)?;
        Ok(Done::new(format!("node:{name}"), StatusCode::NO_CONTENT))
    }))
}

/// What the partitions lose with a member, to follow [`departure`].
fn losses(health: &[Health], name: &str) -> String {
    let has_copy = |partition: &&Health| {
        partition
            .copies
            .iter()
            .any(|(node, _)| node.as_str() == name)
    };
    let stopped = match health
        .iter()
        .filter(has_copy)
        .filter(|partition| partition.leader.is_none())
        .count()
    {
        0 => String::new(),
        stopped => format!(
            "; {} without a leader may then need caxton cluster recover",
            counted(stopped, "partition")
        ),
    };
    let is_last_copy = |partition: &&Health| {
        let mut copies = partition.copies.iter();
        copies.all(|(node, state)| node.as_str() == name || *state == CopyState::Lost)
    };
    let only_here = health.iter().filter(has_copy).filter(is_last_copy);
    let lost = match only_here.map(|partition| partition.agents).sum::<u64>() {
        0 => String::new(),
        agents => format!(
            "; it also has the only copy of {}",
            counted(agents, "agent")
        ),
    };
    lost + &stopped
}

/// The effect of a member's removal.
fn departure(node: &Permitted, cluster: &Cluster, name: &str) -> String {
    let agents = dry_run::agents(node, |_, member| {
        member.is_some_and(|member| member.as_str() == name)
    });
    let group = cluster.control.control_nodes();
    let view = cluster.mesh.view().borrow().clone();
    let others = view
        .of(MemberState::Alive)
        .filter(|member| *member.name != *name);
    let shrinks = if group.len() >= 3 && group.contains_key(name) && others.count() < group.len() {
        format!(
            "; the control group shrinks to {}{}",
            counted(group.len() - 2, "node"),
            if group.len() == 3 {
                ", and the cluster no longer survives the failure of a node"
            } else {
                ""
            }
        )
    } else {
        String::new()
    };
    let copies = name
        .parse()
        .ok()
        .zip(node.partitions.as_ref())
        .map_or(0, |(name, all)| all.service.layout().copies_on(&name));
    let others = match copies {
        0 => String::new(),
        copies => format!(
            "; agents in its {} go on where they have other copies",
            counted(copies, "partition")
        ),
    };
    format!("removes {name} from the cluster permanently, with {agents}{shrinks}{others}")
}

pub(super) fn is_the_ca() -> Failure {
    let detail =
        "this node is the CA, and no other can take over: members could not renew their certificates. Add nodes until the cluster has three".to_owned();
    Failure::new(caxton_api::codes::CONFLICT, detail)
}

/// Refuses to remove a control node without which the running ones are no majority: they could not even agree on its removal.
fn refuse_loss_of_majority(cluster: &Cluster, leaving: &str) -> Answer<()> {
    let group = cluster.control.control_nodes();
    // The second of two has no vote.
    if group.len() < 3 || !group.contains_key(leaving) {
        return Ok(());
    }
    let view = cluster.mesh.view().borrow().clone();
    let is_running = |name: &&str| {
        let state = view.member(name).map(|member| member.state);
        matches!(state, Some(MemberState::Alive | MemberState::Suspect))
    };
    let others = group.keys().map(String::as_str);
    let others = others.filter(|name| *name != leaving);
    let (running, down): (Vec<_>, Vec<_>) = others.partition(is_running);
    if running.len() * 2 > group.len() {
        return Ok(());
    }
    let detail = format!(
        "without `{leaving}` most control nodes are gone, and nothing can be changed: first start or remove {}",
        down.join(", ")
    );
    Err(Failure::new(caxton_api::codes::CONFLICT, detail))
}

/// Refuses to leave with durable messages that this node has accepted for the agents of another one.
fn refuse_loss_of_messages(node: &Permitted, cluster: &Cluster) -> Answer<()> {
    let Some(outbox) = node.store.outboxes()?.pop() else {
        return Ok(());
    };
    let member = member_of(
        &cluster.control,
        &cluster.state().borrow(),
        &outbox.receiver,
    );
    let waiting = member.map_or_else(
        || "agents in partitions: try again when those have a leader".to_owned(),
        |member| format!("agents of `{member}`: start that node and try again"),
    );
    let detail = format!(
        "durable messages wait on this node for {waiting}. To give them up, remove this node through another one"
    );
    Err(Failure::new(caxton_api::codes::CONFLICT, detail))
}

/// Refuses to leave with pinned agents, whose keys and messages are only on this node.
fn refuse_loss_of_agents(node: &Permitted) -> Answer<()> {
    let ports = node.tree.gateway.routes().all();
    let pinned = ports.iter().filter(|port| port.home.partition().is_none());
    let mut pinned: Vec<_> = pinned.map(|port| port.address.clone()).collect();
    pinned.sort_unstable();
    let Some(first) = pinned.first() else {
        return Ok(());
    };
    let detail = format!(
        "node `{}` has the only copy of {}: unpin or delete each first",
        node.about.name,
        counted(pinned.len(), "pinned agent")
    );
    Err(refusal_for_pinned(detail, first, &pinned))
}

pub(crate) async fn leave_cluster(call: &Call) -> Answer<Plan<'_>> {
    let node = call.node()?;
    let cluster = part(node)?;
    if !cluster.is_replaceable() {
        return Err(is_the_ca());
    }
    refuse_loss_of_majority(cluster, node.about.name.as_str())?;
    refuse_loss_of_messages(node, cluster)?;
    let partitions = partitions(node)?;
    partitions.check_evacuation()?;
    refuse_loss_of_agents(node)?;
    let name = node.about.name.as_str();
    Ok(Plan::new(departure(node, cluster, name), async move {
        partitions.evacuate().await?;
        // An agent may have been deployed while the copies moved.
        refuse_loss_of_agents(node).inspect_err(|_| partitions.service.set_leaving(false))?;
        if let Err(reason) = cluster.leave().await {
            partitions.service.set_leaving(false);
            return Err(Failure::new(caxton_api::codes::CONFLICT, reason));
        }
        Ok(Done::new(format!("node:{name}"), StatusCode::ACCEPTED))
    }))
}
