//! Deployments: checks every field before the registry runs the trial.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, Method, StatusCode},
    response::{IntoResponse as _, Response},
};
use caxton_actors::{
    envelope::Protocol,
    ports::{AgentRecord, Digest, PartitionId},
    registry::{self, Plan, PlanResult, RegistryError},
};
use caxton_api::{
    codes, paths,
    types::{Deployed, Deployment, Problem},
};
use caxton_audit::EventType;
use caxton_capabilities::{
    Address, Environment, Grant, Name, PolicyAction, Refusal, ResourceId, SignedManifest,
    environment::digests,
};
use caxton_control::access::manifests::{DeployerManifest, DeploymentRequest, NotSigned};
use caxton_mesh::PeerName;
use caxton_partitions::Placement;
use caxton_runtime::programs::{ResolveError, Resolved};
use futures_util::future::join;
use tokio::time::Instant;

use super::{
    convert,
    extract::{AgentPath, Caller, JsonBody, NoQuery, name, shown},
    forward::{Resend, at_leader},
    ledgers::number,
    limits::Budget,
    partitions::partitions,
    permit::{HandlerContext, Permitted, RequestedAction, Shared},
    placement::Wanted,
    problem::{Answer, Failure},
    token_rights::{Needs, accepts, rights, widened},
};

/// Longest `source`, in characters.
const SOURCE_CHARS_MAX: usize = 200;
/// How long a deployment waits until the leader of a new partition has loaded it.
const OPENED_WITHIN: Duration = Duration::from_secs(1);
/// Most services of an agent; each is an entry in the node's directory.
const SERVICES_MAX: usize = 64;

/// Deploys an agent: creates it, or updates it to the state in the body.
///
/// Repeating the request changes nothing. A new version first runs a trial: an instance is started and receives a
/// health message. The current version stays in use until the trial has passed.
#[utoipa::path(put, path = paths::AGENT, tag = "agents", request_body = Deployment,
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent")),
    responses((status = 200, description = "The agent was updated or is unchanged, or this is a dry run", body = Deployed),
        (status = 201, description = "The agent was created", body = Deployed),
        (status = 409, description = "Another deployment of this agent is in progress, or the node is drained", body = Problem, content_type = "application/problem+json"),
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
            let detail = "this node is drained and accepts no new agents: deploy to another node, or end the drain with caxton cluster drain --undo";
            return Err(Failure::new(codes::CONFLICT, detail));
        }
    }
    if !dry_run && node.tree.registry.get(address).await.is_err() {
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
        record_deployment(&node, caller, &plan).await;
    }
    let made = plan.outcome == PlanResult::Created && !dry_run;
    let status = if made {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((status, Json(deployed(&node, plan, dry_run, begun))))
}

/// Records a deployment in the audit log, unless nothing changed. Meanwhile the agent's token is verified, because its
/// first reply needs that.
pub(super) async fn record_deployment(node: &Permitted<'_>, caller: &Caller, plan: &Plan) {
    let kind = match plan.outcome {
        PlanResult::Created => EventType::AgentDeployed,
        PlanResult::Updated => EventType::AgentUpdated,
        PlanResult::Unchanged => return,
    };
    let words = format!("version {}", plan.record.current);
    let verify = async {
        // The gateway keeps the result; an invalid token is reported with the agent's first message.
        let _kept = node.tree.gateway.own(&plan.record.address);
    };
    join(node.record_event(caller, kind, &words), verify).await;
}

/// Refuses a new version that needs more rights than the current one, unless the request grants them.
async fn refuse_widened(
    node: &Permitted<'_>,
    new: &registry::Deployment,
    imports: Vec<String>,
) -> Answer<()> {
    let Ok(record) = node.tree.registry.get(new.address.clone()).await else {
        return Ok(());
    };
    let Some(old) = record.current_version() else {
        return Ok(());
    };
    let had = match node.wasm.program(old.program).await {
        Ok(program) => program.imports().to_vec(),
        // SECURITY: the imports of a deleted program are unknown, so every import of the new one counts as new.
        Err(_) => Vec::new(),
    };
    let needs = |limits, protocols: &[Protocol], services: &[Name], rights, imports| Needs {
        address: &new.address,
        limits: node.wasm.effective_limits(limits),
        protocols: protocols.iter().map(ToString::to_string).collect(),
        services: services.iter().cloned().collect(),
        rights,
        imports,
    };
    let old = needs(&old.limits, &old.protocols, &old.services, &old.rights, had);
    let new = needs(
        &new.limits,
        &new.protocols,
        &new.services,
        &new.rights,
        imports,
    );
    let more = widened(old, new);
    if more.is_empty() {
        return Ok(());
    }
    let detail = "the new version needs more rights than the current one: permit them with --grant, or `grant` in the body of a request";
    let findings = more.iter().map(|one| format!("+ {one}")).collect();
    Err(Failure::new(codes::CONFLICT, detail).findings(findings))
}

/// The deployment for the registry, and the imports of its program. The program is checked last, because that costs
/// most.
async fn checked(
    plane: &HandlerContext,
    caller: &Caller,
    node: &Permitted<'_>,
    address: Address,
    body: Deployment,
    manifest: Result<Option<DeployerManifest>, NotSigned>,
) -> Answer<(registry::Deployment, Vec<String>)> {
    let source = source(body.source.as_deref().unwrap_or(&body.program))?;
    node.wasm.check_limits(&body.limits)?;
    let environment = environment(body.environment.clone())?;
    let signed = signed_fields(&body, &environment, manifest)?;
    let rights = rights(plane, caller, &address, body.rights.clone()).await?;
    let accepts = accepts(body.accepts.clone())?;
    let protocols = body.protocols.as_deref().map(protocols).transpose()?;
    let services = body.services.as_deref().map(services).transpose()?;
    let resolved = resolved(plane, caller, node, &body).await?;
    let imports = node.wasm.program(resolved.digest).await?.imports().to_vec();
    let program = ProgramFacts {
        digest: &resolved.digest.0,
        imports: &imports,
    };
    let manifest = signed
        .verify_manifest(plane, caller, node, &address, &body, program)
        .await?;
    let own = |words: fn(&caxton_runtime::demos::Demo) -> &'static [&'static str]| {
        resolved
            .demo
            .map(words)
            .unwrap_or_default()
            .iter()
            .map(|word| (*word).to_owned())
            .collect()
    };
    let own_protocols: Vec<String> = own(|demo| demo.protocols);
    let own_services: Vec<String> = own(|demo| demo.services);
    let demo_limits = resolved.demo.map(|demo| demo.limits).unwrap_or_default();
    let mut limits: BTreeMap<String, u64> = demo_limits
        .iter()
        .map(|(name, value)| ((*name).to_owned(), *value))
        .collect();
    limits.extend(body.limits);
    node.wasm.check_limits(&limits)?;
    let deployment = registry::Deployment {
        address,
        by: node.principal().clone(),
        program: resolved.digest,
        source,
        limits,
        protocols: protocols.map_or_else(|| self::protocols(&own_protocols), Ok)?,
        services: services.map_or_else(|| self::services(&own_services), Ok)?,
        rights,
        accepts,
        environment: environment.into_variables(),
        manifest,
        if_version: body.if_version,
    };
    Ok((deployment, imports))
}

/// The program of a deployment. If it was uploaded to another node, it is fetched from there.
async fn resolved(
    plane: &HandlerContext,
    caller: &Caller,
    node: &Permitted<'_>,
    body: &Deployment,
) -> Answer<Resolved> {
    let signed = signed_program(body);
    let found = node.wasm.resolve_signed(&body.program, signed).await;
    let (Err(ResolveError::UnknownDigest(digest)), Some(forwarding)) = (&found, &plane.forwarding)
    else {
        return Ok(found?);
    };
    let bytes_max = plane.config().api.program_bytes_max;
    let Some(program) = forwarding.program(*digest, caller, bytes_max).await else {
        return Ok(found?);
    };
    node.wasm.upload(program).await?;
    Ok(node.wasm.resolve_signed(&body.program, signed).await?)
}

/// The program in the manifest, which is not verified yet: it only selects one of a demo's programs.
fn signed_program(body: &Deployment) -> Option<Digest> {
    let manifest = SignedManifest::from_text(body.manifest.as_deref()?).ok()?;
    Some(Digest(manifest.manifest().contents().program))
}

/// What a manifest states about the program.
struct ProgramFacts<'a> {
    digest: &'a [u8; 32],
    imports: &'a [String],
}

/// The fields of a deployment, normalized as in a manifest, and its manifest.
struct SignedFields {
    manifest: Result<Option<DeployerManifest>, NotSigned>,
    protocols: BTreeSet<String>,
    services: BTreeSet<Name>,
    rights: Option<Vec<String>>,
    environment: BTreeMap<String, [u8; 32]>,
}

fn signed_fields(
    body: &Deployment,
    environment: &Environment,
    manifest: Result<Option<DeployerManifest>, NotSigned>,
) -> Answer<SignedFields> {
    let services = body.services.iter().flatten();
    let services = services.map(|word| name("service", word));
    let rights = body.rights.as_ref().filter(|rights| !rights.is_empty());
    let grant = |text: &String| {
        let parsed = text.parse::<Grant>();
        let parsed = parsed
            .map_err(|error| Failure::invalid(format!("right `{}`: {error}", shown(text))))?;
        Ok(parsed.to_string())
    };
    let rights = rights.map(|rights| rights.iter().map(grant).collect::<Answer<BTreeSet<_>>>());
    Ok(SignedFields {
        manifest,
        protocols: body.protocols.iter().flatten().cloned().collect(),
        services: services.collect::<Answer<_>>()?,
        rights: rights
            .transpose()?
            .map(|rights| rights.into_iter().collect()),
        environment: digests(environment.variables()),
    })
}

impl SignedFields {
    /// Compares the deployment with its manifest, and checks that the signer may deploy the agent as well. Returns the
    /// signed bytes, empty without a manifest.
    async fn verify_manifest(
        self,
        plane: &HandlerContext,
        caller: &Caller,
        node: &Permitted<'_>,
        address: &Address,
        body: &Deployment,
        program: ProgramFacts<'_>,
    ) -> Answer<Vec<u8>> {
        let Some(manifest) = self.manifest? else {
            return Ok(Vec::new());
        };
        let record = node.tree.registry.get(address.clone()).await.ok();
        let before = record.as_ref().and_then(AgentRecord::current_version);
        let request = DeploymentRequest {
            address,
            program: program.digest,
            limits: &body.limits,
            protocols: &self.protocols,
            services: &self.services,
            environment: &self.environment,
            imports: program.imports,
            rights: self.rights.as_deref(),
        };
        let (signer, bytes) = node.manifests.deployed(manifest, &request, before)?;
        if !plane.operator_may(&signer, &node.requested().clone()) {
            return Err(plane
                .refuse(caller, node.requested(), Refusal::Signer(signer))
                .await);
        }
        Ok(bytes)
    }
}

fn source(text: &str) -> Answer<String> {
    if text.chars().count() > SOURCE_CHARS_MAX {
        return Err(Failure::invalid(format!(
            "source must have at most {SOURCE_CHARS_MAX} characters"
        )));
    }
    // The text is shown on terminals.
    if text.chars().any(char::is_control) {
        return Err(Failure::invalid(
            "source must not contain control characters",
        ));
    }
    Ok(text.to_owned())
}

fn protocols(words: &[String]) -> Answer<Vec<Protocol>> {
    let mut protocols = words
        .iter()
        .map(|word| {
            let known = word.parse::<Protocol>();
            known.map_err(|error| Failure::invalid(format!("protocol `{}`: {error}", shown(word))))
        })
        .collect::<Answer<Vec<_>>>()?;
    // Sorted, so that the order in the request does not make a new version.
    protocols.sort_unstable();
    protocols.dedup();
    Ok(protocols)
}

fn services(words: &[String]) -> Answer<Vec<Name>> {
    let mut services = words
        .iter()
        .map(|word| name("service", word))
        .collect::<Answer<Vec<Name>>>()?;
    services.sort_unstable();
    services.dedup();
    if services.len() > SERVICES_MAX {
        return Err(Failure::invalid(format!(
            "services: at most {SERVICES_MAX} are permitted"
        )));
    }
    Ok(services)
}

/// The variables of a deployment. Values that look like keys are refused.
fn environment(variables: Option<BTreeMap<String, String>>) -> Answer<Environment> {
    Environment::try_new(variables.unwrap_or_default())
        .map_err(|error| Failure::invalid(format!("environment: {error}")))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_sorted_and_deduplicated() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(
            services(&words("bbb aaa bbb")).unwrap(),
            services(&words("aaa bbb")).unwrap()
        );
        assert!(services(&words("Not_A_Name")).is_err());
        let many: Vec<String> = (0..=SERVICES_MAX)
            .map(|number| format!("service-{number}"))
            .collect();
        assert!(services(&many).is_err());
    }

    #[test]
    fn an_unknown_protocol_is_refused_with_the_known_ones() {
        let failure = protocols(&["gossip".to_owned()]).unwrap_err();
        assert!(
            format!("{failure:?}").contains("contract-net"),
            "{failure:?}"
        );
    }

    #[test]
    fn environment_with_a_secret_is_refused_without_its_value() {
        let of = |value: &str| Some([("DB".to_owned(), value.to_owned())].into());
        assert!(environment(None).is_ok() && environment(of("orders")).is_ok());
        let failure = environment(of("postgres://app:hunter2@db/orders")).unwrap_err();
        let shown = format!("{failure:?}");
        assert!(shown.contains("`DB`"), "{shown}");
        assert!(!shown.contains("hunter2"), "{shown}");
    }

    #[test]
    fn a_source_is_one_short_line() {
        assert!(source(&"ä".repeat(SOURCE_CHARS_MAX)).is_ok());
        assert!(source(&"ä".repeat(SOURCE_CHARS_MAX + 1)).is_err());
        assert!(source("a\nb").is_err() && source("\u{1b}[2J").is_err());
    }
}
