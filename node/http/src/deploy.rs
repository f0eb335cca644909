//! Deployments: finds the node of an agent, and passes the checked deployment to its registry.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, Method, StatusCode},
    response::{IntoResponse as _, Response},
};
use caxton_actors::{
    ports::PartitionId,
    registry::{Plan, PlanResult, RegistryError},
};
use caxton_api::{
    codes, paths,
    types::{Deployed, Deployment, Problem},
};
use caxton_audit::EventType;
use caxton_capabilities::{Address, PolicyAction, ResourceId};
use caxton_mesh::PeerName;
use caxton_partitions::Placement;
use futures_util::future::join;
use tokio::time::Instant;

use super::{
    convert,
    deploy_checks::{checked, refuse_widened},
    extract::{AgentPath, Caller, JsonBody, NoQuery},
    forward::{Resend, at_leader},
    ledgers::number,
    limits::Budget,
    partitions::partitions,
    permit::{HandlerContext, Permitted, RequestedAction, Shared},
    placement::Wanted,
    problem::{Answer, Failure},
    remote::facts::refuse_remote,
};

/// How long a deployment waits until the leader of a new partition has loaded it.
const OPENED_WITHIN: Duration = Duration::from_secs(1);

/// Deploys an agent: creates it, or updates it to the state in the body.
///
/// Repeating the request changes nothing. A new version first runs a trial: an instance is started and receives a
/// health message. The current version stays in use until the trial has passed.
#[utoipa::path(put, path = paths::AGENT, tag = "agents", request_body = Deployment,
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent")),
    responses((status = 200, description = "The agent was updated or is unchanged, or this is a dry run", body = Deployed),
        (status = 201, description = "The agent was created", body = Deployed),
        (status = 409, description = "Another deployment of this agent is in progress, it is a remote agent, or the node is drained", body = Problem, content_type = "application/problem+json"),
        (status = 412, description = "`if_version` is not the current version", body = Problem, content_type = "application/problem+json"),
        (status = 413, description = "The body is too large", body = Problem, content_type = "application/problem+json"),
        (status = 415, description = "The body is not JSON", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "A value is out of bounds, the program is refused, or its trial failed", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn deploy_agent(
    State(plane): Shared,
    mut caller: Caller,
    AgentPath(address): AgentPath,
    _none: NoQuery,
    headers: HeaderMap,
    JsonBody(body): JsonBody<Deployment>,
) -> Answer<Response> {
    if body.dry_run {
        caller.origin.operation.push_str(crate::dry_run::MARK);
    }
    let mut wanted = Wanted::of(&body)?;
    let seen = plane.seen(&caller);
    // A forwarded request is not forwarded again, and an existing agent stays where it is.
    let is_new = caller.origin.forwarded_by.is_none() && plane.routes().get(&address).is_none();
    let forwarding = plane.forwarding.as_ref().filter(|_| is_new);
    let Some((forwarding, partitions)) = forwarding.zip(seen.partitions.as_ref()) else {
        return Ok(deploy_here(&plane, &caller, address, wanted, body)
            .await?
            .into_response());
    };
    let resend = async |to: PeerName, body: &Deployment| {
        let path = paths::fill(
            paths::AGENT,
            &[address.tenant.as_str(), address.agent.as_str()],
        );
        let request = Resend {
            to,
            method: Method::PUT,
            path,
            headers: &headers,
            body,
        };
        let response = Box::pin(forwarding.resend(&caller, request)).await?;
        if response.status() == StatusCode::CREATED {
            // The client may send to the agent next.
            seen.tree.gateway.until_found(&address).await;
        }
        Ok::<_, Failure>(response)
    };
    // SECURITY: placing an agent can create a partition. Other callers are refused, with an audit event, by `deploy_here`.
    let may_deploy = plane.may(
        &caller,
        &RequestedAction {
            action: PolicyAction::Deploy,
            resource: plane.resource(ResourceId::Agent(address.clone())),
        },
    );
    if matches!(wanted, Wanted::Default) {
        let is_placed = may_deploy && partitions.is_default().await;
        wanted = if is_placed {
            Wanted::Placed(Placement::default())
        } else {
            Wanted::Pinned(None)
        };
    }
    let partition = match &wanted {
        Wanted::Pinned(Some(node)) if let Some(to) = forwarding.member(node) => {
            return resend(to, &body).await;
        }
        Wanted::Placed(placement) if may_deploy && !body.dry_run => {
            Some(Box::pin(partitions.place(&address, placement)).await?)
        }
        Wanted::Partition(id)
            if may_deploy
                && !body.dry_run
                && partitions.service.layout().partitions.contains_key(id) =>
        {
            Some(*id)
        }
        _ => None,
    };
    let Some(partition) = partition else {
        return Ok(deploy_here(&plane, &caller, address.clone(), wanted, body)
            .await?
            .into_response());
    };
    let body = Deployment {
        partition: number(Some(partition)),
        nodes: Vec::new(),
        labels: BTreeMap::new(),
        spread: false,
        ..body
    };
    let attempt = async |leader: Option<PeerName>| match leader {
        Some(leader) => resend(leader, &body).await,
        None => Ok(deploy_here(
            &plane,
            &caller,
            address.clone(),
            Wanted::Partition(partition),
            body.clone(),
        )
        .await?
        .into_response()),
    };
    Box::pin(at_leader(partitions, partition, attempt)).await
}

/// The partition of the agent; `None` if it is pinned to this node, or only planned.
async fn home_for(
    node: &Permitted<'_>,
    address: &Address,
    wanted: &Wanted,
    dry_run: bool,
) -> Answer<Option<PartitionId>> {
    if let Some(port) = node.tree.gateway.routes().get(address) {
        let partition = port.home.partition();
        return wanted
            .refuse_move(node, address, partition)
            .map(|()| partition);
    }
    if let Some(partition) = node
        .tree
        .gateway
        .partition_of(address)
        .filter(|_| !matches!(wanted, Wanted::Partition(_)))
    {
        // The entry of a deployment that was interrupted, or of an agent that runs on another node by now.
        return Ok(Some(partition));
    }
    match wanted {
        Wanted::Default | Wanted::Pinned(None) => Ok(None),
        Wanted::Pinned(Some(other)) if *other == node.about.name => Ok(None),
        Wanted::Pinned(Some(other)) => Err(Failure::not_found(format!(
            "unknown node `{other}`: caxton cluster members lists the nodes"
        ))),
        Wanted::Placed(placement) if dry_run => Ok(partitions(node)?
            .check(&placement.constraint)
            .await
            .map(|()| None)?),
        Wanted::Placed(_) => Err(Failure::new(
            codes::NOT_READY,
            "the agent was removed meanwhile: repeat the deployment",
        )),
        Wanted::Partition(partition) => {
            let partitions = partitions(node)?;
            // This node can learn of a new partition later than the one that has forwarded the request.
            let is_led = dry_run
                || partitions
                    .leader(*partition, Instant::now() + OPENED_WITHIN)
                    .await
                    .is_some();
            if !partitions
                .service
                .layout()
                .partitions
                .contains_key(partition)
            {
                return Err(Failure::not_found(format!(
                    "unknown partition {partition}: caxton cluster partitions lists them"
                )));
            }
            if !is_led {
                return Err(RegistryError::NotLeader(*partition).into());
            }
            Ok((!dry_run).then_some(*partition))
        }
    }
}

/// Deploys an agent on this node: pinned, or in a partition that it leads.
async fn deploy_here(
    plane: &HandlerContext,
    caller: &Caller,
    address: Address,
    wanted: Wanted,
    body: Deployment,
) -> Answer<(StatusCode, Json<Deployed>)> {
    let begun = Instant::now();
    let permit = plane.agent(caller, PolicyAction::Deploy, &address);
    // While the decision is written to the audit log.
    let verify = async { plane.verify_signatures(body.manifest.as_deref()) };
    let (node, manifest) = join(permit, verify).await;
    let node = node?;
    let (dry_run, grant) = (body.dry_run, body.grant);
    let partition = home_for(&node, &address, &wanted, dry_run).await?;
    let existing = node.tree.registry.get(address.clone()).await.ok();
    existing.as_ref().map(refuse_remote).transpose()?;
    let (deployment, imports) =
        checked(plane, caller, &node, address.clone(), body, manifest).await?;
    if !grant {
        refuse_widened(&node, &deployment, imports).await?;
    }
    if node.drain.is_on()
        && partition.is_none()
        && matches!(wanted, Wanted::Default | Wanted::Pinned(_))
    {
        let plan = node.tree.registry.deploy(deployment.clone(), true).await?;
        if plan.outcome == PlanResult::Created {
            let name = &node.about.name;
            let detail = format!(
                "node `{name}` is drained and accepts no new agents: deploy to another node, or end the drain with caxton cluster drain {name} --undo"
            );
            return Err(Failure::new(codes::CONFLICT, detail));
        }
    }
    if !dry_run && existing.is_none() {
        // Counted before the trial, which is the expensive part.
        plane
            .limits()
            .new_agent(&Budget::of(caller), plane.now_ns())?;
    }
    if let Some(partition) = partition.filter(|_| !dry_run) {
        Box::pin(partitions(&node)?.distribute(partition, deployment.program)).await?;
    }
    let plan = node
        .tree
        .registry
        .deploy_in(partition, deployment, dry_run)
        .await?;
    // A new agent needs an entry in the directory. Without a leader, the deployment would wait for one in vain.
    let leaderless =
        (node.cluster.as_ref()).and_then(|cluster| cluster.control.time_without_leader());
    if dry_run && plan.outcome == PlanResult::Created && leaderless.is_some() {
        let detail = "no node leads the cluster now, so no agent can be created";
        return Err(Failure::new(codes::NOT_READY, detail));
    }
    if !dry_run {
        if plan.outcome == PlanResult::Updated {
            node.freed.notify_one(); // An old version may have been dropped.
        }
        record_deployment(&node, caller, &plan, "").await;
    }
    let made = plan.outcome == PlanResult::Created && !dry_run;
    let status = if made {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((status, Json(deployed(&node, plan, dry_run, begun))))
}

/// Records a deployment in the audit log, unless nothing changed; `how` follows its version. Meanwhile the agent's token is
/// verified, because its first reply needs that.
pub(super) async fn record_deployment(
    node: &Permitted<'_>,
    caller: &Caller,
    plan: &Plan,
    how: &str,
) {
    let kind = match plan.outcome {
        PlanResult::Created => EventType::AgentDeployed,
        PlanResult::Updated => EventType::AgentUpdated,
        PlanResult::Unchanged => return,
    };
    let words = match plan.record.canary {
        Some(canary) => format!("canary version {}, {}", canary.version, canary.share),
        None => format!("version {}{how}", plan.record.current),
    };
    let verify = async {
        // The gateway keeps the result; an invalid token is reported with the agent's first message.
        let _kept = node.tree.gateway.own(&plan.record.address);
    };
    join(node.record_event(caller, kind, &words), verify).await;
}

/// The response for a deployment.
pub(super) fn deployed(
    node: &Permitted<'_>,
    plan: Plan,
    dry_run: bool,
    begun: Instant,
) -> Deployed {
    Deployed {
        outcome: plan.outcome.as_str().to_owned(),
        dry_run,
        agent: convert::whole_agent(node, &plan.record),
        changes: plan.changes.into_iter().map(convert::change).collect(),
        took_us: convert::micros(begun.elapsed()),
    }
}
