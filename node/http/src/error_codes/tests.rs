//! The error code, status and remedy of each failure.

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
    use caxton_capabilities::{AccessSnapshot, Address, Issuers, Name, PrincipalId};
    let issuers = Issuers::try_new("acme.example".parse().unwrap(), 1, []).unwrap();
    let mut snapshot = AccessSnapshot::new(issuers);
    let (agent, ann): (Address, Name) = ("acme/one".parse().unwrap(), "ann".parse().unwrap());
    let remedy = |refusal| forbidden(String::new(), &refusal).code().remedy;
    let check = |reason: Option<Reason>, command: &str| {
        let remedy = remedy(WhyDenied::Restricted(reason.unwrap()));
        assert!(remedy.contains(command), "{reason:?}: {remedy}");
    };
    // Each cause takes precedence over those before it.
    snapshot.revoked_agents.insert(agent.clone());
    check(snapshot.stops(&agent, 1), "agent reinstate");
    snapshot.blocked_tenants.insert(agent.tenant.clone());
    check(snapshot.stops(&agent, 1), "tenant block NAME --undo");
    snapshot.revoked_versions.insert((agent.clone(), 1));
    check(snapshot.stops(&agent, 1), "another version");
    snapshot.is_frozen = true;
    check(snapshot.stops(&agent, 1), "agent unfreeze");
    snapshot.revoked_operators.insert(ann.clone());
    check(
        snapshot.refuses(&PrincipalId::Operator(ann)),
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
    let state = caxton_environment::key_files::IdentityError::File(caxton_files::FileError {
        path: "/data/pki/cluster.state".into(),
        source: full(),
    });
    let failures = [
        Failure::from(UploadError::Store(program)),
        Failure::from(ChangeAccessError::File(state)),
        Failure::from(caxton_audit_service::Unaudited::DiskFull),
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

fn suggested_command(failure: &Failure) -> String {
    let trace = caxton_capabilities::TraceId::from_u128(7).unwrap();
    failure.problem(trace).command.unwrap()
}

#[test]
fn exceeded_quota_names_the_command_that_raises_it() {
    let error = RegistryError::OverQuota(caxton_actors::registry::OverQuota {
        tenant: "acme".parse().unwrap(),
        most: 2,
        needed: 5,
        what: "agents",
        flag: "--agents",
    });
    assert_eq!(
        suggested_command(&Failure::from(error)),
        "caxton tenant quota acme --agents 5"
    );
}

#[test]
fn denial_during_a_deletion_does_not_suggest_unblocking() {
    let tenant: TenantId = "acme".parse().unwrap();
    let failure = tenant_deleting(String::new(), &tenant);
    assert_eq!(suggested_command(&failure), "caxton tenant show acme");
}
