//! Checks every field of a deployment, and its manifest, before the registry runs the trial.

use std::collections::{BTreeMap, BTreeSet};

use caxton_access::manifests::{DeployerManifest, DeploymentRequest, NotSigned};
use caxton_actors::{
    envelope::Protocol,
    ports::{AgentRecord, CanaryShare, unix_ms},
    registry,
    timers::next_occurrence,
};
use caxton_api::types::{self, Deployment};
use caxton_capabilities::{
    Address, EntityTerms, Environment, Grant, Name, Refusal, Schedule, Triggers,
    environment::digests,
    triggers::{SCHEDULES_MAX, TOPICS_MAX},
};
use caxton_runtime::programs::{ResolveError, Resolved};

use super::{
    extract::{Caller, name, shown},
    permit::{HandlerContext, Permitted},
    problem::{Answer, Failure},
    token_rights::{accepts, rights},
};

/// Longest `source`, in characters.
const SOURCE_CHARS_MAX: usize = 200;
/// Most services of an agent; each is an entry in the node's directory.
const SERVICES_MAX: usize = 64;

/// The deployment for the registry, from a `body` with all settings. The program is checked last, because that costs most.
pub(super) async fn checked(
    context: &HandlerContext,
    caller: &Caller,
    node: &Permitted,
    address: Address,
    body: Deployment,
    manifest: Result<Option<DeployerManifest>, NotSigned>,
) -> Answer<registry::Deployment> {
    let source = source(body.source.as_deref().unwrap_or(&body.program))?;
    node.wasm.check_limits(&body.limits)?;
    let environment = environment(body.environment.clone())?;
    let triggers = triggers(&body, unix_ms(context.now()))?;
    let canary = body.canary.map(canary).transpose()?;
    let idle_after_ms = body.idle_after_ms.map(idle_time).transpose()?;
    let card = crate::cards::checked(body.description.clone(), body.input_schema.clone()).await?;
    let entities = body
        .entities
        .map(types::EntitySettings::terms)
        .transpose()
        .map_err(Failure::invalid)?;
    let signed = signed_fields(&body, &environment, &triggers, entities, manifest)?;
    let rights = rights(context, caller, &address.tenant, body.rights.clone()).await?;
    let accepts = accepts(body.accepts.clone().map(Into::into))?;
    let protocols = body.protocols.as_deref().map(protocols).transpose()?;
    let services = body.services.as_deref().map(services).transpose()?;
    let resolved = resolved(caller, node, &body).await?;
    let imports = node.wasm.program(resolved.digest).await?.imports().to_vec();
    let program = ProgramFacts {
        digest: &resolved.digest.0,
        imports: &imports,
    };
    let manifest = signed
        .verify_manifest(context, caller, node, &address, &body, program)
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
    Ok(registry::Deployment {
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
        triggers,
        entities,
        idle_after_ms,
        card,
        canary,
        force: body.force,
    })
}

/// The program of a deployment. If it was uploaded to another node, it is fetched from there.
async fn resolved(caller: &Caller, node: &Permitted, body: &Deployment) -> Answer<Resolved> {
    let found = node.wasm.resolve(&body.program).await;
    let (Err(ResolveError::UnknownDigest(digest)), Some(partitions)) = (&found, &node.partitions)
    else {
        return Ok(found?);
    };
    // The program was probably uploaded to the node that has forwarded the request.
    let by = caller.origin.forwarded_by.as_deref();
    let is_first = |node: &Name| by.is_some_and(|by| *by.node == *node.as_str());
    let arriving = node.wasm.arrivals.lock(*digest).await;
    if !node.wasm.is_stored(*digest) {
        let Some(program) = partitions.fetch(*digest, is_first).await else {
            return Ok(found?);
        };
        node.wasm.upload(program.into()).await?;
    }
    drop(arriving);
    Ok(node.wasm.resolve(&body.program).await?)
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
    triggers: Option<[u8; 32]>,
    entities: Option<EntityTerms>,
}

fn signed_fields(
    body: &Deployment,
    environment: &Environment,
    triggers: &Triggers,
    entities: Option<EntityTerms>,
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
        triggers: triggers.digest(),
        entities,
    })
}

impl SignedFields {
    /// Compares the deployment with its manifest, and checks that the signer may deploy the agent as well. Returns the
    /// signed bytes, empty without a manifest.
    async fn verify_manifest(
        self,
        context: &HandlerContext,
        caller: &Caller,
        node: &Permitted,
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
            triggers: self.triggers,
            entities: self.entities,
            imports: program.imports,
            rights: self.rights.as_deref(),
        };
        let (signer, bytes) = node.manifests.deployed(manifest, &request, before)?;
        if !context.operator_may(&signer, &node.requested().clone()) {
            return Err(context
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

pub(crate) fn protocols(words: &[String]) -> Answer<Vec<Protocol>> {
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

pub(super) fn services(words: &[String]) -> Answer<Vec<Name>> {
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

fn triggers(body: &Deployment, now_ms: u64) -> Answer<Triggers> {
    let topics = body.topics.as_deref().unwrap_or_default();
    if body.schedules.len() > SCHEDULES_MAX || topics.len() > TOPICS_MAX {
        return Err(Failure::invalid(format!(
            "at most {SCHEDULES_MAX} schedules and {TOPICS_MAX} topics are permitted"
        )));
    }
    let schedule = |(text, given): (&String, &types::Schedule)| {
        let name: Name = name("schedule", text)?;
        let (cron, time_zone) = (given.cron.clone(), given.time_zone.clone());
        let schedule = Schedule { cron, time_zone };
        next_occurrence(&schedule, now_ms)
            .map_err(|error| Failure::invalid(format!("schedule `{name}`: {error}")))?;
        Ok((name, schedule))
    };
    Ok(Triggers {
        schedules: body.schedules.iter().map(schedule).collect::<Answer<_>>()?,
        topics: (topics.iter())
            .map(|text| name("topic", text))
            .collect::<Answer<_>>()?,
    })
}

fn canary(
    types::CanaryShare {
        percent,
        duration_ms,
    }: types::CanaryShare,
) -> Answer<CanaryShare> {
    const WEEK_MS: u64 = 7 * 24 * 3_600_000;
    let percent = u8::try_from(percent)
        .ok()
        .filter(|percent| (1..=99).contains(percent));
    match percent.filter(|_| (1_000..=WEEK_MS).contains(&duration_ms)) {
        Some(percent) => Ok(CanaryShare {
            percent,
            duration_ms,
        }),
        None => Err(Failure::invalid(
            "a canary handles 1 to 99 percent of the conversations, for a second to a week",
        )),
    }
}

/// The idle time is not signed: it gives no authority, and a node may replace an instance between any two messages.
fn idle_time(ms: u64) -> Answer<u64> {
    let max = *EntityTerms::IDLE_AFTER_MS.end();
    if ms > max {
        return Err(Failure::invalid(format!(
            "idle_after_ms is {ms}, but must be 1 to {max}, or 0 for never"
        )));
    }
    Ok(ms)
}

/// The variables of a deployment. Values that look like keys are refused.
fn environment(variables: Option<BTreeMap<String, String>>) -> Answer<Environment> {
    Environment::try_new(variables.unwrap_or_default())
        .map_err(|error| Failure::invalid(format!("environment: {error}")))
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
    fn idle_time_is_never_or_at_most_a_day() {
        assert!(idle_time(0).is_ok() && idle_time(86_400_000).is_ok());
        assert!(idle_time(86_400_001).is_err());
    }

    #[test]
    fn a_source_is_one_short_line() {
        assert!(source(&"ä".repeat(SOURCE_CHARS_MAX)).is_ok());
        assert!(source(&"ä".repeat(SOURCE_CHARS_MAX + 1)).is_err());
        assert!(source("a\nb").is_err() && source("\u{1b}[2J").is_err());
    }
}
