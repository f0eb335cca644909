//! Deployments: finds the node of an agent, and passes the checked deployment to its registry.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    http::{Method, StatusCode},
};
use caxton_actors::{
    ports::{PartitionId, Version},
    registry::{Plan as DeploymentPlan, PlanResult, RegistryError},
};
use caxton_api::{
    codes, paths,
    types::{Deployed, Deployment},
};
use caxton_audit::{Details, EventType};
use caxton_capabilities::{Address, PolicyAction, Reason, ResourceId};
use caxton_mesh::PeerName;
use caxton_partitions::{Placed, Placement};
use futures_util::future::join;
use tokio::time::Instant;

use super::{
    call::Call,
    convert,
    deploy_changes::{changes_of, merged, refuse_widened},
    deploy_checks::checked,
    forward::{PARTITION, Resend, at_leader},
    incomplete::stored,
    limits::Budget,
    partitions::partitions,
    permit::{Permitted, RequestedAction},
    placement::Wanted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
    remote::facts::refuse_remote,
};

/// How long a deployment waits until the leader of a new partition has loaded it.
const OPENED_WITHIN: Duration = Duration::from_secs(1);

pub(crate) async fn deploy_agent(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let address = call.address("agent")?;
    let body = Deployment {
        dry_run: call.is_dry_run,
        ..call.body()?
    };
    let mut wanted = Wanted::of(&body)?;
    let chosen = call.headers().get(PARTITION);
    let chosen = chosen.filter(|_| caller.origin.forwarded_by.is_some());
    if let Some(id) = chosen.and_then(|id| id.to_str().ok()?.parse().ok()) {
        wanted = Wanted::Partition(PartitionId(id));
    }
    let seen = context.seen(caller);
    // A forwarded request is not forwarded again, and an existing agent stays where it is.
    let is_new = caller.origin.forwarded_by.is_none() && context.routes().get(&address).is_none();
    let forwarding = context.forwarding.as_ref().filter(|_| is_new);
    let Some((forwarding, partitions)) = forwarding.zip(seen.partitions.as_ref()) else {
        return plan_here(call, wanted, body).await;
    };
    let resend = async |to: PeerName, partition: Option<PartitionId>| {
        let mut headers = call.headers().clone();
        headers.remove(PARTITION);
        headers.extend(partition.map(|id| (PARTITION, id.0.into())));
        let path = paths::fill(
            paths::AGENT,
            &[address.tenant.as_str(), address.agent.as_str()],
        );
        let request = Resend {
            to,
            method: Method::PUT,
            path,
            headers: &headers,
            body: &body,
        };
        let response = Box::pin(forwarding.resend(caller, request)).await?;
        if response.status() == StatusCode::CREATED {
            // The client may send to the agent next.
            seen.tree.gateway.until_found(&address).await;
        }
        Ok::<_, Failure>(response)
    };
    // SECURITY: placing an agent can create a partition. Other callers are refused, with an audit event, by `plan_here`.
    let may_deploy = context.may(
        caller,
        &RequestedAction {
            action: PolicyAction::Deploy,
            resource: context.resource(ResourceId::Agent(address.clone())),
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
            return resend(to, None).await.map(Plan::answered);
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
        return plan_here(call, wanted, body).await;
    };
    let attempt = async |leader: Option<PeerName>| match leader {
        Some(leader) => resend(leader, Some(partition)).await,
        None => {
            call.carry_out(plan_here(call, Wanted::Partition(partition), body.clone()).await?)
                .await
        }
    };
    Box::pin(at_leader(partitions, &address, partition, attempt))
        .await
        .map(Plan::answered)
}

/// The partition of the agent; `None` if it is pinned to this node, or only planned.
async fn home_for(
    node: &Permitted,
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
        ))
        .reason(Reason::UnknownNode)),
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

/// Plans a deployment on this node: pinned, or in a partition that it leads.
async fn plan_here(call: &Call, wanted: Wanted, body: Deployment) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let (address, begun) = (call.address("agent")?, Instant::now());
    let permit = call.permit(PolicyAction::Deploy, ResourceId::Agent(address.clone()));
    // While the decision is written to the audit log.
    // A deployer learns from an unsigned dry run what it has to sign.
    let is_draft = body.dry_run && body.manifest.is_none();
    let verify = async {
        if is_draft {
            return Ok(None);
        }
        context.verify_signatures(body.manifest.as_deref())
    };
    let (node, manifest) = join(permit, verify).await;
    let node = node?;
    let is_new_tenant = crate::access::names::admit_agent(node, &address).await?;
    let (dry_run, grant) = (body.dry_run, body.grant);
    let partition = home_for(node, &address, &wanted, dry_run).await?;
    let (existing, asked) = (
        node.tree.registry.get(address.clone()).await.ok(),
        Wanted::of(&body)?,
    );
    existing.as_ref().map(refuse_remote).transpose()?;
    let before = (existing.as_ref()).and_then(|record| record.current_version().cloned());
    let body = merged(&address, before.as_ref(), body)?;
    let draft = is_draft.then(|| Box::new(body.clone()));
    let deployment = checked(context, caller, node, address.clone(), body, manifest).await?;
    if let Some(before) = before.as_ref().filter(|_| !grant) {
        refuse_widened(node, &address, before, &deployment.version(0, 0)).await?;
    }
    let report = Report {
        before,
        is_new_tenant,
        begun,
    };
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
    let (registry, planned) = (&node.tree.registry, deployment.clone());
    let previewed = report.clone();
    let preview = async move {
        let plan = registry.deploy_in(partition, planned, true).await?;
        // A new agent needs an entry in the directory. Without a leader, the deployment would wait for one in vain.
        let leaderless =
            (node.cluster.as_ref()).and_then(|cluster| cluster.control.time_without_leader());
        if plan.outcome == PlanResult::Created && leaderless.is_some() {
            let detail = "no node leads the cluster now, so no agent can be created";
            return Err(Failure::new(codes::NOT_READY, detail));
        }
        Ok(Json(Deployed {
            dry_run: true,
            deployment: draft,
            ..previewed.deployed(node, &plan)
        }))
    };
    Ok(Plan::with_preview(preview, async move {
        if existing.is_none() {
            // Counted before the trial, which is the expensive part.
            context
                .limits()
                .new_agent(&Budget::of(caller), context.now_ns())?;
        }
        if let Some(partition) = partition {
            Box::pin(partitions(node)?.distribute(partition, deployment.program)).await?;
        }
        let placed = match asked {
            Wanted::Default if existing.is_some() => None,
            Wanted::Default => Some(Placed::Hashed),
            Wanted::Partition(_) => Some(Placed::Beside),
            Wanted::Pinned(_) | Wanted::Placed(_) => Some(Placed::Fixed),
        };
        let ledger = node.ledger(partition)?;
        let expected = registry
            .deploy_in(partition, deployment.clone(), true)
            .await?;
        // It shares the commit of the agent.
        let marked = placed.map(|placed| placed.write(&ledger, &address));
        let result = registry.deploy_in(partition, deployment, false).await;
        let (plan, failure) = stored(result, expected)?;
        if let Some(marked) = marked {
            marked.await?;
        }
        if plan.outcome == PlanResult::Updated {
            node.freed.notify_one(); // An old version may have been dropped.
        }
        Ok(committed(node, &plan, "", &report).incomplete(failure))
    }))
}

/// The limits that the audit event of every deployment has, besides those that its deployer has set.
const AUDITED_LIMITS: [&str; 3] = ["memory_bytes", "cpu", "wait"];

/// The outcome of a deployment; `how` follows its version in the audit event.
pub(super) fn committed(
    node: &Permitted,
    plan: &DeploymentPlan,
    how: &str,
    report: &Report,
) -> Done {
    let (event, status) = match plan.outcome {
        PlanResult::Created => (EventType::AgentDeployed, StatusCode::CREATED),
        PlanResult::Updated => (EventType::AgentUpdated, StatusCode::OK),
        PlanResult::Unchanged => {
            return Done::without_event(Json(report.deployed(node, plan)));
        }
    };
    let details = match plan.record.canary {
        Some(canary) => format!("canary version {}, {}", canary.version, canary.share),
        None => format!("version {}{how}", plan.record.current),
    };
    // The agent's first reply needs its token verified, which is done while the event is written. The gateway keeps the
    // result; an invalid token is reported with the first message.
    let (app, agent) = (Arc::clone(node), plan.record.address.clone());
    node.tasks
        .spawn(async move { drop(app.tree.gateway.own(&agent)) });
    let number = (plan.record.canary).map_or(plan.record.current, |canary| canary.version);
    let version = plan.record.versions.iter().find(|one| one.number == number);
    let version = version.map(|version| {
        let mut limits = node.wasm.effective_limits(&version.limits);
        limits.retain(|name, _| {
            AUDITED_LIMITS.contains(&&**name) || version.limits.contains_key(name)
        });
        Details::new(
            number,
            &version.program.to_string(),
            &version.rights,
            &limits,
        )
    });
    Done::new(details, (status, Json(report.deployed(node, plan))))
        .event(event)
        .version(version)
}

/// What the response to a deployment or rollback has besides its plan.
#[derive(Clone)]
pub(super) struct Report {
    /// The version that was current.
    pub(super) before: Option<Version>,
    pub(super) is_new_tenant: bool,
    pub(super) begun: Instant,
}

impl Report {
    fn deployed(&self, node: &Permitted, plan: &DeploymentPlan) -> Deployed {
        Deployed {
            outcome: plan.outcome.as_str().to_owned(),
            dry_run: false,
            created_tenant: self.is_new_tenant,
            agent: convert::whole_agent(node, &plan.record),
            changes: changes_of(node, plan, self.before.as_ref()),
            took_us: convert::micros(self.begun.elapsed()),
            deployment: None,
        }
    }
}
