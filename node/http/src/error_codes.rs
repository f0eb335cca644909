//! The error code for each error of the inner parts. Client errors are 4xx, errors of the node are 5xx.

use caxton_access::{manifests::NotSigned, service::ChangeAccessError, state::ChangeError};
use caxton_actors::{
    envelope::UnknownWord,
    gateway::{Refusal, RequestError},
    ports::{LedgerError, remote::DirectoryError},
    registry::{PlanError, RegistryError},
    supervision::ChildError,
};
use caxton_api::codes;
use caxton_capabilities::{
    Denied, ParseIdError, ParseNameError, PolicyResource, Reason, Refusal as WhyDenied, ResourceId,
    TenantId,
};
use caxton_files::full_disk::NO_SPACE;
use caxton_metadata::CommitError;
use caxton_partitions::PartitionError;
use caxton_runtime::programs::{ResolveError, RunError, UploadError};
use caxton_sandbox::{CompileError, LIMITS, LimitError, LoadError};
use caxton_store::ProgramError;

use super::problem::{Failure, RETRY_AFTER_S};

/// Retry time after a tenant has reached its quota, in seconds: something must be removed, or the quota
/// raised.
pub(super) const QUOTA_RETRY_S: u64 = 60;

impl From<Denied> for Failure {
    fn from(denied: Denied) -> Self {
        forbidden(denied.to_string(), &denied.refusal)
    }
}

/// The command that ends a denial of an action on `resource`, if no policy has caused it.
pub(super) fn command_for(refusal: &WhyDenied, resource: &PolicyResource) -> Option<String> {
    match (refusal, &resource.id) {
        (WhyDenied::Restricted(Reason::Frozen), _) => Some("caxton agent unfreeze".to_owned()),
        (WhyDenied::Restricted(Reason::TenantBlocked), _) => {
            Some(format!("caxton tenant block {} --undo", resource.tenant()?))
        }
        (WhyDenied::Restricted(Reason::EntityRevoked), _) => Some("caxton revoke list".to_owned()),
        (WhyDenied::Restricted(Reason::AgentRevoked), ResourceId::Agent(agent)) => {
            Some(format!("caxton agent reinstate {}", agent.without_entity()))
        }
        _ => None,
    }
}

/// The error for a denial. If no policy has caused it, it names the command that ends it.
pub(super) fn forbidden(detail: String, refusal: &WhyDenied) -> Failure {
    let remedy = match refusal.reason() {
        Reason::Frozen => {
            "caxton agent unfreeze lets programs run again; stop a faulty agent before that"
        }
        Reason::TenantBlocked => "caxton tenant block NAME --undo ends the block",
        Reason::AgentRevoked => "caxton agent reinstate NAME ends the revocation",
        Reason::EntityRevoked => "caxton agent reinstate TENANT/AGENT/ID ends the revocation",
        Reason::OperatorRevoked => "ask an administrator to run caxton operator reinstate NAME",
        Reason::VersionRevoked => "deploy another version",
        Reason::Classified => {
            "caxton agent show NAME has the receiver's class, and caxton agent classify changes it"
        }
        Reason::Declassifies => "ask the project manager or an administrator to deploy it",
        Reason::OutOfDate | Reason::Isolated => {
            "use another node, and start the control nodes that are down"
        }
        _ => codes::FORBIDDEN.remedy,
    };
    Failure::new(codes::FORBIDDEN, detail)
        .remedy(remedy)
        .reason(refusal.reason())
}

/// The error for a denial in a tenant that is being deleted. Its block cannot be undone.
pub(super) fn tenant_deleting(detail: String, tenant: &TenantId) -> Failure {
    Failure::new(codes::FORBIDDEN, detail)
        .remedy("the tenant is being deleted: use another one, or wait until its name is free")
        .reason(Reason::TenantBlocked)
        .command(format!("caxton tenant show {tenant}"))
}

impl From<ParseNameError> for Failure {
    fn from(error: ParseNameError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<ParseIdError> for Failure {
    fn from(error: ParseIdError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<UnknownWord> for Failure {
    fn from(error: UnknownWord) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<LedgerError> for Failure {
    fn from(error: LedgerError) -> Self {
        match &error {
            LedgerError::Busy => {
                Self::new(codes::BUSY, error.to_string()).retry_after(RETRY_AFTER_S)
            }
            LedgerError::DiskFull => Self::new(codes::NOT_DURABLE, NO_SPACE),
            LedgerError::Unwritable(_) => {
                Self::new(codes::NOT_DURABLE, "the store is not writable").because(&error)
            }
            LedgerError::Unreadable(_) => Self::internal("the store cannot be read", &error),
            LedgerError::Locked(_) => Self::new(codes::NOT_READY, error.to_string())
                .retry_after(RETRY_AFTER_S)
                .command("caxton doctor"),
            LedgerError::Quota { .. } => Self::invalid(error.to_string()),
            LedgerError::Moving => {
                Self::new(codes::NOT_READY, error.to_string()).retry_after(RETRY_AFTER_S)
            }
            LedgerError::Changed => Self::new(codes::CONFLICT, error.to_string()),
            LedgerError::AgentRemoved => Self::new(codes::NOT_FOUND, "the agent was removed"),
            LedgerError::Deposed => Self::new(
                codes::NO_ANSWER,
                "the partition has lost its leader; the request may still take effect",
            ),
            LedgerError::Closed => Self::new(codes::NOT_READY, "the node is stopping"),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::Denied(denied) => denied.into(),
            Refusal::NotAccepted { .. } | Refusal::Unsigned(_) | Refusal::DeniedRemotely(_) => {
                Self::new(codes::FORBIDDEN, text)
            }
            Refusal::NoEntities(entity) => Self::new(codes::CONFLICT, text)
                .reason(Reason::NoEntities)
                .remedy("send to its address without an id, or deploy it with --entities; enrol a remote agent again, with a token that has --entities")
                .command(format!("caxton agent show {}", entity.without_entity())),
            Refusal::EntityLimit(entity) => Self::new(codes::CONFLICT, text)
                .reason(Reason::EntityLimit)
                .remedy("delete entities, or deploy the agent with a higher --entities-max")
                .command(format!("caxton entity list {}", entity.without_entity())),
            Refusal::UnknownReceiver(_) => Self::not_found(text),
            Refusal::Stopped(agent) => {
                let agent = agent.without_entity();
                Self::new(codes::CONFLICT, text).command(format!("caxton agent start {agent}"))
            }
            Refusal::Busy { .. } => Self::new(codes::BUSY, text).retry_after(RETRY_AFTER_S),
            Refusal::TooLarge { .. } | Refusal::TooLargeForReceiver(_) => {
                Self::new(codes::TOO_LARGE, text)
            }
            Refusal::NotDurable(error) => error.into(),
            Refusal::Draining => Self::new(codes::NOT_READY, text),
            Refusal::KeyReused => Self::invalid(text).reason(Reason::IdempotencyKeyReused),
            Refusal::Forgotten => Self::new(codes::NO_ANSWER, text),
            Refusal::NoLeader {
                may_be_stored: true,
                ..
            }
            | Refusal::NotVerified {
                may_be_stored: true,
                ..
            } => Self::new(codes::NO_ANSWER, text)
                .remedy("repeat the request; with an idempotency key it is handled only once"),
            Refusal::NoLeader { .. } => Self::new(codes::NOT_READY, text)
                .retry_after(RETRY_AFTER_S)
                .command("caxton cluster status"),
            Refusal::NotVerified { .. } => Self::new(codes::NOT_READY, text)
                .retry_after(RETRY_AFTER_S)
                .remedy("repeat the request"),
            Refusal::Unreachable { .. } | Refusal::NotKnownYet(_) | Refusal::Moved(_) => {
                Self::new(codes::NOT_READY, text).retry_after(RETRY_AFTER_S)
            }
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let text = error.to_string();
        match error {
            RequestError::Refused(refusal) => refusal.into(),
            RequestError::NoAnswer { accepted, .. } | RequestError::NodeStopped { accepted } => {
                Self::new(codes::NO_ANSWER, text)
                    .findings(vec![
                        format!("message {}", accepted.id),
                        format!("trace {}", accepted.trace),
                    ])
                    .reason(Reason::NoReply)
                    .command(format!("caxton message trace {}", accepted.id))
            }
        }
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        let text = error.to_string();
        match error {
            RegistryError::Unknown(_) | RegistryError::Plan(PlanError::NoSuchVersion(_)) => {
                Self::not_found(text)
            }
            RegistryError::Plan(PlanError::VersionMismatch { .. }) => {
                Self::new(codes::VERSION_MISMATCH, text)
            }
            RegistryError::Plan(PlanError::OtherFormat { .. }) => {
                Self::new(codes::CONFLICT, text).reason(Reason::NeedsForce)
            }
            RegistryError::UnderWay(_)
            | RegistryError::Reacting(_)
            | RegistryError::WaitingRun(_)
            | RegistryError::Plan(PlanError::NoCanary(_) | PlanError::EntitiesOfLost(_))
            | RegistryError::Unsent(_)
            | RegistryError::Directory(DirectoryError::Taken { .. } | DirectoryError::Exists(_)) => {
                Self::new(codes::CONFLICT, text)
            }
            RegistryError::Directory(DirectoryError::Unavailable(_)) => {
                Self::new(codes::NOT_READY, text).retry_after(RETRY_AFTER_S)
            }
            RegistryError::Trial(fault) if fault.kind == "at-capacity" => {
                Self::new(codes::AT_CAPACITY, fault.reason)
            }
            RegistryError::Trial(fault) if fault.is_of_node() => {
                Self::new(codes::NOT_READY, text).retry_after(RETRY_AFTER_S)
            }
            RegistryError::Stopped(reason) => forbidden(text, &WhyDenied::Restricted(reason)),
            RegistryError::OverQuota(over) => Self::quota(text, &over.tenant).command(format!(
                "caxton tenant quota {} {} {}",
                over.tenant, over.flag, over.needed
            )),
            RegistryError::NotIssued(_) => Self::invalid(text),
            RegistryError::Trial(fault) => {
                let exception = fault.exception.unwrap_or_default();
                let lines = exception.lines().map(str::to_owned);
                Self::new(codes::TRIAL_FAILED, text).findings(lines.collect())
            }
            RegistryError::Ledger(error) => error.into(),
            RegistryError::NotStarted(_) => Self::new(codes::INTERNAL, text),
            RegistryError::NotRunning | RegistryError::Shards(_) => {
                Self::new(codes::NOT_READY, text).retry_after(RETRY_AFTER_S)
            }
            // A handover takes milliseconds. The node that was asked repeats the request: see `at_leader`.
            RegistryError::NotLeader(_) => Self::new(codes::NOT_READY, text).retry_after(0),
        }
    }
}

impl From<PartitionError> for Failure {
    fn from(error: PartitionError) -> Self {
        match error {
            PartitionError::Unavailable(text) => {
                Self::new(codes::NOT_READY, text).retry_after(RETRY_AFTER_S)
            }
            PartitionError::Conflict(text) => Self::new(codes::CONFLICT, text),
            PartitionError::Invalid(text) => Self::invalid(text),
            PartitionError::Registry(error) => error.into(),
            PartitionError::Ledger(error) => error.into(),
        }
    }
}

impl From<RunError> for Failure {
    fn from(error: RunError) -> Self {
        let text = error.to_string();
        match error {
            RunError::Load(LoadError::AtCapacity { .. }) => Self::new(codes::AT_CAPACITY, text),
            RunError::Stopping => Self::new(codes::NOT_READY, text),
            RunError::Store(_) | RunError::Compile(_) | RunError::Load(_) => {
                Self::new(codes::TRIAL_FAILED, text)
            }
        }
    }
}

impl From<NotSigned> for Failure {
    fn from(error: NotSigned) -> Self {
        let text = error.to_string();
        match error {
            NotSigned::UnknownDeployer => Self::new(codes::UNKNOWN_DEPLOYER, text),
            NotSigned::Malformed(malformed) => {
                Self::invalid(text).findings(vec![malformed.to_string()])
            }
            NotSigned::Unsigned
            | NotSigned::Refused(_)
            | NotSigned::Altered(_)
            | NotSigned::Rights
            | NotSigned::Downgrade
            | NotSigned::Keys(_) => Self::new(codes::NOT_SIGNED, text),
        }
    }
}

impl From<CommitError> for Failure {
    fn from(error: CommitError) -> Self {
        let text = error.to_string();
        match error {
            CommitError::Unavailable | CommitError::Unknown | CommitError::Stopping => {
                Self::new(codes::NOT_READY, text).retry_after(RETRY_AFTER_S)
            }
            CommitError::Conflict(_) => Self::new(codes::CONFLICT, text),
            CommitError::TooLarge => Self::invalid(text),
            CommitError::Refused(_) => Self::internal("the cluster refused the change", &error),
        }
    }
}

impl From<ChangeAccessError> for Failure {
    fn from(error: ChangeAccessError) -> Self {
        let text = error.to_string();
        match error {
            ChangeAccessError::Change(ChangeError::Unknown {
                kind: kind @ ("operator" | "tenant"),
                ..
            }) => Self::not_found(text).command(format!("caxton {kind} list")),
            ChangeAccessError::Change(ChangeError::Unknown { .. }) => Self::not_found(text),
            ChangeAccessError::Change(ChangeError::NoGroup(_)) => {
                Self::not_found(text).command("caxton group list")
            }
            ChangeAccessError::Change(ChangeError::NotCreated(_)) => {
                Self::not_found(text).command("caxton tenant list")
            }
            ChangeAccessError::Change(
                ChangeError::Exists { .. }
                | ChangeError::Changed { .. }
                | ChangeError::Deleting(_)
                | ChangeError::DeletedOperator(_)
                | ChangeError::Reserved { .. },
            )
            | ChangeAccessError::Elsewhere => Self::new(codes::CONFLICT, text),
            ChangeAccessError::Change(ChangeError::SetAbove { .. }) => {
                Self::new(codes::FORBIDDEN, text)
                    .remedy("ask an administrator of the cluster")
                    .reason(Reason::SetAbove)
            }
            ChangeAccessError::LockedOut(lockouts) => Self::new(codes::CONFLICT, text)
                .findings(lockouts.lines())
                .reason(Reason::NeedsForce),
            ChangeAccessError::Change(ChangeError::Version { .. }) => {
                Self::new(codes::VERSION_MISMATCH, text)
            }
            ChangeAccessError::Change(ChangeError::Full { .. } | ChangeError::Invalid(_)) => {
                Self::invalid(text)
            }
            ChangeAccessError::Policies(problems) => {
                let findings = problems.lines().iter().map(ToString::to_string);
                Self::invalid(text).findings(findings.collect())
            }
            ChangeAccessError::Commit(error) => error.into(),
            ChangeAccessError::Stopping | ChangeAccessError::Late => {
                Self::new(codes::NOT_READY, text)
            }
            ChangeAccessError::File(error) => {
                Self::internal("a file of the node cannot be written", &error)
            }
            ChangeAccessError::Unreadable(error) => Self::internal(
                "this node cannot read the access state of the cluster",
                &error,
            ),
        }
    }
}

impl From<ChildError> for Failure {
    fn from(error: ChildError) -> Self {
        match &error {
            ChildError::Unknown { .. } => Self::not_found(error.to_string()),
            ChildError::NotRunning => {
                Self::new(codes::NOT_READY, error.to_string()).retry_after(RETRY_AFTER_S)
            }
        }
    }
}

impl From<ProgramError> for Failure {
    fn from(error: ProgramError) -> Self {
        match &error {
            ProgramError::Unknown(_) => Self::not_found(error.to_string()),
            ProgramError::Damaged { .. } => Self::internal("the program's file is damaged", &error),
            ProgramError::Io { .. } => {
                Self::new(codes::NOT_DURABLE, "the program folder cannot be used").because(&error)
            }
        }
    }
}

impl From<UploadError> for Failure {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Compile(error) => of_compile(&error),
            UploadError::Store(error) => error.into(),
            UploadError::Demo(_) => {
                Self::internal("the demo inside this binary is damaged", &error)
            }
            UploadError::Stopping => Self::new(codes::NOT_READY, error.to_string()),
        }
    }
}

fn of_compile(error: &CompileError) -> Failure {
    match error {
        CompileError::Refused(refusal) => Failure::new(codes::PROGRAM_REFUSED, refusal.to_string()),
        CompileError::TooExpensive { .. } => {
            Failure::new(codes::PROGRAM_REFUSED, error.to_string()).remedy(
                "if the node was busy, try again; otherwise make the program smaller, or raise the limit in the section `compile` of the node's configuration",
            )
        }
        CompileError::Busy { .. } => {
            Failure::new(codes::BUSY, error.to_string()).retry_after(RETRY_AFTER_S)
        }
        CompileError::ChildFailed { .. } | CompileError::Child { .. } => {
            Failure::internal("the compile process failed", error)
        }
        CompileError::Cache { .. } => {
            Failure::new(codes::NOT_DURABLE, "the compiled program cannot be saved").because(error)
        }
        _ => Failure::internal("the program could not be compiled", error),
    }
}

impl From<ResolveError> for Failure {
    fn from(error: ResolveError) -> Self {
        match error {
            ResolveError::Malformed => Self::invalid(error.to_string()),
            ResolveError::UnknownDigest(_) | ResolveError::UnknownDemo { .. } => {
                Self::not_found(error.to_string())
            }
            ResolveError::Upload(error) => error.into(),
        }
    }
}

impl From<LimitError> for Failure {
    fn from(error: LimitError) -> Self {
        let failure = Self::invalid(error.to_string());
        match &error {
            LimitError::Unknown { name } => {
                let close = nearest(name, LIMITS.iter().map(|info| info.name));
                failure.findings(
                    close
                        .map(|close| format!("did you mean `{close}`?"))
                        .into_iter()
                        .collect(),
                )
            }
            LimitError::Memory { .. }
            | LimitError::OutOfRange { .. }
            | LimitError::Order { .. } => failure,
        }
    }
}

/// The known name that is most similar to `typed`, if one is similar enough.
pub(super) fn nearest<'a>(typed: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let close = known.map(|name| (strsim::osa_distance(typed, name), name));
    let (distance, name) = close.min_by_key(|(distance, _)| *distance)?;
    (distance <= 2.max(typed.chars().count() / 3)).then_some(name)
}

#[cfg(test)]
mod tests;
