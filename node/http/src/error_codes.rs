//! The error code for each error of the inner parts. Client errors are 4xx, errors of the node are 5xx.

use caxton_actors::{
    envelope::UnknownWord,
    gateway::{Refusal, RequestError},
    ports::{LedgerError, remote::DirectoryError},
    registry::{PlanError, RegistryError},
    supervision::ChildError,
};
use caxton_api::codes;
use caxton_capabilities::{Denied, ParseIdError, ParseNameError, Refusal as WhyDenied};
use caxton_control::{
    access::{document::ChangeError, manifests::NotSigned, service::ChangeAccessError},
    cluster::ca::CaServiceError,
    replicated::CommitError,
};
use caxton_files::full_disk::NO_SPACE;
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

/// The error for a denial. If no policy has caused it, it names the command that ends it.
pub(super) fn forbidden(detail: String, refusal: &WhyDenied) -> Failure {
    const REMEDIES: [(&str, &str); 7] = [
        (
            "frozen",
            "caxton agent unfreeze lets programs run again; stop a faulty agent before that",
        ),
        (
            "tenant is blocked",
            "caxton tenant block NAME --undo ends the block",
        ),
        (
            "agent was revoked",
            "caxton agent reinstate NAME ends the revocation",
        ),
        (
            "operator was revoked",
            "ask an administrator to run caxton operator reinstate NAME",
        ),
        ("version was revoked", "deploy another version"),
        ("removed", "deploy the agent again"),
        ("this node", codes::OUT_OF_DATE_REMEDY),
    ];
    let failure = Failure::new(codes::FORBIDDEN, detail);
    let WhyDenied::Standing(reason) = refusal else {
        return failure;
    };
    match REMEDIES.iter().find(|(cause, _)| reason.contains(cause)) {
        Some((_, remedy)) => failure.remedy(remedy),
        None => failure,
    }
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
            LedgerError::Quota { .. } => Self::invalid(error.to_string()),
            LedgerError::AgentRemoved => Self::new(codes::NOT_FOUND, "the agent was removed"),
            LedgerError::Closed => Self::new(codes::NOT_READY, "the node is stopping"),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::Denied(denied) => denied.into(),
            Refusal::NotAccepted { .. } | Refusal::DeniedRemotely(_) => {
                Self::new(codes::FORBIDDEN, text)
            }
            Refusal::UnknownReceiver(_) => Self::not_found(text),
            Refusal::Stopped(_) => Self::new(codes::CONFLICT, text),
            Refusal::Busy { .. } => Self::new(codes::BUSY, text).retry_after(RETRY_AFTER_S),
            Refusal::TooLarge { .. } => Self::new(codes::TOO_LARGE, text),
            Refusal::NotDurable(error) => error.into(),
            Refusal::Draining => Self::new(codes::NOT_READY, text),
            Refusal::Unreachable { .. } | Refusal::NotKnownYet(_) => {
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
                Self::new(codes::NO_ANSWER, text).findings(vec![
                    format!("message {}", accepted.id),
                    format!("trace {}", accepted.trace),
                ])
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
            RegistryError::UnderWay(_) | RegistryError::Directory(DirectoryError::Taken { .. }) => {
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
            RegistryError::Stopped(reason) => forbidden(text, &WhyDenied::Standing(reason)),
            RegistryError::OverQuota(_) => Self::new(codes::BUSY, text).retry_after(QUOTA_RETRY_S),
            RegistryError::NotIssued(_) => Self::invalid(text),
            RegistryError::Trial(fault) => {
                let exception = fault.exception.unwrap_or_default();
                let lines = exception.lines().map(str::to_owned);
                Self::new(codes::TRIAL_FAILED, text).findings(lines.collect())
            }
            RegistryError::Ledger(error) => error.into(),
            RegistryError::NotStarted(_) => Self::new(codes::INTERNAL, text),
            RegistryError::NotRunning => {
                Self::new(codes::NOT_READY, text).retry_after(RETRY_AFTER_S)
            }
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
            ChangeAccessError::Change(ChangeError::Unknown { .. }) => Self::not_found(text),
            ChangeAccessError::Change(ChangeError::Exists { .. })
            | ChangeAccessError::Elsewhere(_) => Self::new(codes::CONFLICT, text),
            ChangeAccessError::LockedOut(lockouts) => {
                Self::new(codes::CONFLICT, text).findings(lockouts.lines())
            }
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
            ChangeAccessError::Commit(error)
            | ChangeAccessError::Publish(CaServiceError::Commit(error)) => error.into(),
            ChangeAccessError::Publish(CaServiceError::Closed) => Self::new(codes::NOT_READY, text),
            ChangeAccessError::Publish(error) => Self::internal(
                "the change could not be published to the cluster; nothing was changed",
                &error,
            ),
            ChangeAccessError::NoPassphrase
            | ChangeAccessError::Stopping
            | ChangeAccessError::Late => Self::new(codes::NOT_READY, text),
            ChangeAccessError::File(error) => {
                Self::internal("a file of the node cannot be written", &error)
            }
            ChangeAccessError::Damaged(error) => {
                Self::internal("the access document is damaged", &error)
            }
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
            LimitError::OutOfRange { .. } | LimitError::Order { .. } => failure,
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
mod tests {
    use super::*;
    use caxton_actors::ports::ProgramFailure;

    fn check(failure: impl Into<Failure>, code: &str, status: u16) {
        let failure = failure.into();
        assert_eq!(
            (failure.code().code, failure.code().status),
            (code, status),
            "{failure:?}"
        );
    }

    #[test]
    fn each_refusal_has_its_code() {
        let receiver: caxton_capabilities::Principal = "acme/one".parse().unwrap();
        check(Refusal::UnknownReceiver(receiver.clone()), "CX0404", 404);
        check(Refusal::Stopped(receiver), "CX0409", 409);
        check(Refusal::TooLarge { bytes: 2, max: 1 }, "CX0416", 413);
        check(
            Refusal::NotDurable(LedgerError::Unwritable("full".into())),
            "CX0507",
            503,
        );
        check(Refusal::NotDurable(LedgerError::DiskFull), "CX0507", 503);
        check(Refusal::NotDurable(LedgerError::Busy), "CX0429", 429);
        check(Refusal::Draining, "CX0503", 503);
        check(
            Refusal::DeniedRemotely("denied by policy".into()),
            "CX0403",
            403,
        );
        let unreachable = Refusal::Unreachable {
            receiver: "acme/one".parse().unwrap(),
            node: "node-2".parse().unwrap(),
            reason: "it is down".into(),
        };
        check(unreachable, "CX0503", 503);
    }

    #[test]
    fn denial_without_a_policy_names_the_command_that_ends_it() {
        use caxton_capabilities::{Address, Issuers, Name, PrincipalId, Standing};
        let issuers = Issuers::try_new("acme.example".parse().unwrap(), 1, []).unwrap();
        let mut standing = Standing::new(issuers);
        let (agent, ann): (Address, Name) = ("acme/one".parse().unwrap(), "ann".parse().unwrap());
        let remedy = |refusal| forbidden(String::new(), &refusal).code().remedy;
        let check = |reason: Option<&'static str>, command: &str| {
            let remedy = remedy(WhyDenied::Standing(reason.unwrap()));
            assert!(remedy.contains(command), "{reason:?}: {remedy}");
        };
        // Each cause takes precedence over those before it.
        standing.revoked_agents.insert(agent.clone());
        check(standing.stops(&agent, 1), "agent reinstate");
        standing.blocked_tenants.insert(agent.tenant.clone());
        check(standing.stops(&agent, 1), "tenant block NAME --undo");
        standing.revoked_versions.insert((agent.clone(), 1));
        check(standing.stops(&agent, 1), "another version");
        standing.is_frozen = true;
        check(standing.stops(&agent, 1), "agent unfreeze");
        standing.revoked_operators.insert(ann.clone());
        check(
            standing.refuses(&PrincipalId::Operator(ann)),
            "operator reinstate",
        );
        assert_eq!(remedy(WhyDenied::NoRule), codes::FORBIDDEN.remedy);
    }

    #[test]
    fn a_full_disk_is_reported_for_every_failed_write() {
        let full = || std::io::Error::from(std::io::ErrorKind::StorageFull);
        let digest = caxton_actors::ports::Digest([1; 32]);
        let program = ProgramError::Io {
            path: "/data/programs".into(),
            source: full(),
        };
        let state = caxton_control::identity::IdentityError::File(caxton_files::FileError {
            path: "/data/pki/cluster.state".into(),
            source: full(),
        });
        let failures = [
            Failure::from(UploadError::Store(program)),
            Failure::from(ChangeAccessError::Publish(state.into())),
            Failure::from(caxton_control::audit::Unaudited::DiskFull),
            Failure::from(LedgerError::DiskFull),
            Failure::from(ResolveError::UnknownDigest(digest)),
        ];
        let named = failures.map(|failure| (failure.code().status, failure.detail().to_owned()));
        let (last, full) = named.split_last().unwrap();
        assert_eq!(last.0, 404);
        for one in full {
            assert_eq!(*one, (503, "no space left on the data disk".to_owned()));
        }
    }

    #[test]
    fn each_registry_error_has_its_code() {
        let address: caxton_capabilities::Address = "acme/one".parse().unwrap();
        let trial = |kind| {
            RegistryError::Trial(ProgramFailure {
                kind,
                reason: "no".into(),
                own: None,
                lasting: false,
                exception: None,
            })
        };
        check(RegistryError::Unknown(address.clone()), "CX0404", 404);
        check(RegistryError::UnderWay(address), "CX0409", 409);
        check(
            RegistryError::Plan(PlanError::VersionMismatch {
                current: 1,
                wanted: 0,
            }),
            "CX0412",
            412,
        );
        check(
            RegistryError::Plan(PlanError::NoSuchVersion(1)),
            "CX0404",
            404,
        );
        check(trial("trap"), "CX0414", 422);
        check(trial("at-capacity"), "CX0508", 503);
        check(RegistryError::NotRunning, "CX0503", 503);
    }

    #[test]
    fn program_errors_are_not_server_errors() {
        let expensive = CompileError::TooExpensive {
            limit: "cpu",
            max: "10 s".into(),
        };
        check(UploadError::Compile(expensive), "CX0413", 422);
        check(
            UploadError::Compile(CompileError::Busy { waiting: 3 }),
            "CX0429",
            429,
        );
        check(ResolveError::Malformed, "CX0422", 422);
        check(ResolveError::UnknownDemo { known: vec![] }, "CX0404", 404);
    }

    #[test]
    fn only_similar_names_are_suggested() {
        let known = ["memory_bytes", "cpu", "wall"];
        assert_eq!(
            nearest("memory_byte", known.into_iter()),
            Some("memory_bytes")
        );
        assert_eq!(nearest("colour", known.into_iter()), None);
    }
}
