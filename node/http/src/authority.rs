//! The cluster's certificate authority: its state, rotation, and revocation of certificates.

use std::time::Duration;

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    codes, paths,
    types::{
        Authority, NewRevocation, NewRotation, Problem, RevocationListTerms, RevokedCertificate,
        RotationKind, TrustedRoots,
    },
};
use caxton_audit::EventType;
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_control::{
    ca::Responsible,
    cluster::ca::{CaServiceError, RevokedCertificates, Rotation},
};
use caxton_files::full_disk::is_caused_by_full;

use super::{
    access::change_record,
    cluster::{is_the_ca, part},
    extract::{Caller, JsonBody, NoQuery, QueryParams},
    join_tokens::ca,
    permit::Shared,
    problem::{Answer, Failure},
};
use crate::dry_run::{DryRunQuery, Outcome};

/// Shows the certificate authority, and members whose certificate was issued by an older one.
#[utoipa::path(get, path = paths::AUTHORITY, tag = "cluster",
    responses((status = 200, description = "The authority", body = Authority),
        (status = 409, description = "This node is not the CA", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn get_authority(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
) -> Answer<Json<Authority>> {
    let node = plane.read_cluster(&caller).await?;
    let report = ca(&node).await?.report().await;
    report.map(Json).map_err(|error| failed(&error))
}

/// Shows the root certificates that clients of this API must trust.
///
/// Clients with older root certificates can get the current ones here.
#[utoipa::path(get, path = paths::TRUST, tag = "cluster",
    responses((status = 200, description = "The root certificates", body = TrustedRoots)))]
pub(super) async fn get_trust(
    State(plane): Shared,
    _caller: Caller,
    _none: NoQuery,
) -> Json<TrustedRoots> {
    let pem = plane.trusted_roots();
    Json(TrustedRoots { pem })
}

/// Starts a rotation of the certificate authority.
///
/// Members renew their certificates automatically. The older authorities stay trusted until a minute after the last
/// renewal, in an emergency for at most 30 seconds; `retire` ends their trust at once.
#[utoipa::path(post, path = paths::ROTATIONS, tag = "cluster", request_body = NewRotation, params(DryRunQuery),
    responses((status = 202, description = "The rotation has started", body = Authority),
        (status = 409, description = "This node is not the CA, or the authority refuses the step", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "`reason` is missing for an emergency, or given for another kind", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn rotate_authority(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewRotation>,
) -> Answer<Outcome<(StatusCode, Json<Authority>)>> {
    let node = plane
        .permit(
            &caller,
            PolicyAction::CertificateRotate,
            ResourceId::Cluster,
        )
        .await?;
    let rotation = match (new.kind, new.reason) {
        (RotationKind::Intermediate, None) => Rotation::Intermediate,
        (RotationKind::Root, None) => Rotation::Root,
        (RotationKind::Retire, None) => Rotation::Retire,
        (RotationKind::Emergency, Some(reason)) => {
            Rotation::Emergency(change_record(&node, Some(reason))?.reason)
        }
        (RotationKind::Emergency, None) => {
            return Err(Failure::invalid(
                "`reason` is required for an emergency rotation",
            ));
        }
        (_, Some(_)) => {
            return Err(Failure::invalid(
                "`reason` is only permitted for an emergency rotation",
            ));
        }
    };
    if dry_run {
        let plan = ca(&node).await?.plan_rotation(rotation).await;
        return plan.map(Outcome::Planned).map_err(|error| failed(&error));
    }
    let words = rotation.to_string();
    let record = node.record_event(&caller, rotation.event_type(), &words);
    let begun = ca(&node).await?.rotate(rotation, record).await;
    let begun = begun.map_err(|error| failed(&error))?;
    Ok(Outcome::Done((StatusCode::ACCEPTED, Json(begun))))
}

/// Revokes certificates.
///
/// Every member refuses them, and closes connections that use them, as soon as it receives the new revocation list.
#[utoipa::path(post, path = paths::REVOCATIONS, tag = "cluster", request_body = NewRevocation, params(DryRunQuery),
    responses((status = 200, description = "The revoked certificates", body = Vec<RevokedCertificate>),
        (status = 404, description = "There is no such valid certificate", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "This node is not the CA, or the certificate is the CA's own", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "Not exactly one of `serial` and `node` is given, or the serial number is invalid", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn revoke_certificates(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewRevocation>,
) -> Answer<Outcome<Json<Vec<RevokedCertificate>>>> {
    let node = plane
        .permit(&caller, PolicyAction::Revoke, certificate(&new))
        .await?;
    let which = match (new.serial, new.node) {
        (Some(serial), None) => RevokedCertificates::Serial(serial),
        (None, Some(name)) => RevokedCertificates::Node(name),
        (Some(_), Some(_)) | (None, None) => {
            return Err(Failure::invalid("give one of `serial` and `node`"));
        }
    };
    let ca = ca(&node).await?;
    let is_own = which == RevokedCertificates::Node(node.about.name.to_string());
    if is_own && !part(&node)?.is_replaceable() {
        return Err(is_the_ca());
    }
    if dry_run {
        let plan = ca.plan_revocation(which).await;
        return plan.map(Outcome::Planned).map_err(|error| failed(&error));
    }
    let revoked = ca.revoke(which, new.reason.word()).await;
    let revoked = revoked.map_err(|error| failed(&error))?;
    let all: Vec<&str> = revoked.iter().map(|one| one.serial.as_str()).collect();
    let words = format!("{}: {}", new.reason.word(), all.join(", "));
    node.record_event(&caller, EventType::CertificateRevoked, &words)
        .await;
    Ok(Outcome::Done(Json(revoked)))
}

/// Sets the lifetime of revocation lists, and signs new lists.
///
/// With a longer lifetime the cluster works longer without the CA, but an attacker can also withhold a revocation
/// from a member for longer.
#[utoipa::path(put, path = paths::REVOCATION_LISTS, tag = "cluster", request_body = RevocationListTerms, params(DryRunQuery),
    responses((status = 200, description = "The authority with its new revocation lists", body = Authority),
        (status = 409, description = "This node is not the CA", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The lifetime is out of bounds", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn set_revocation_lists(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<RevocationListTerms>,
) -> Answer<Outcome<Json<Authority>>> {
    let node = plane
        .permit(
            &caller,
            PolicyAction::CertificateRotate,
            ResourceId::Cluster,
        )
        .await?;
    let lifetime = Duration::from_secs(new.lifetime_s);
    if dry_run {
        let plan = ca(&node).await?.plan_list_lifetime(lifetime).await;
        return plan.map(Outcome::Planned).map_err(|error| failed(&error));
    }
    let report = ca(&node).await?.set_list_lifetime(lifetime).await;
    let report = report.map_err(|error| failed(&error))?;
    let words = format!("revocation lists are valid for {} s", new.lifetime_s);
    node.record_event(&caller, EventType::ConfigurationChanged, &words)
        .await;
    Ok(Outcome::Done(Json(report)))
}

fn certificate(new: &NewRevocation) -> ResourceId {
    let which = new.serial.as_deref().or(new.node.as_deref());
    let short: String = which.unwrap_or_default().chars().take(80).collect();
    ResourceId::Certificate(short.into())
}

pub(super) fn failed(error: &CaServiceError) -> Failure {
    if let CaServiceError::Clock(disagreement) = error {
        return Failure::new(codes::CONFLICT, disagreement.to_string());
    }
    if let CaServiceError::Commit(error) = error {
        return error.clone().into();
    }
    if let CaServiceError::Closed = error {
        return Failure::new(codes::NOT_READY, error.to_string());
    }
    let CaServiceError::Authority(refused) = error else {
        return Failure::internal("the authority could not be changed", error);
    };
    let code = match refused.fault() {
        Responsible::Input => return Failure::invalid(chain(refused)),
        Responsible::NotFound => return Failure::not_found(chain(refused)),
        Responsible::Conflict | Responsible::Refused => codes::CONFLICT,
    };
    let failure = Failure::new(code, chain(refused));
    if is_caused_by_full(refused) {
        return failure.because(refused);
    }
    failure
}

/// The text of an error and its causes.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;
    use caxton_control::ca::CaError;
    use caxton_files::FileError;

    #[test]
    fn a_full_disk_is_reported_as_such_and_not_as_a_conflict() {
        let unwritten = |kind: ErrorKind| {
            let file = FileError {
                path: "/data/pki/ca/ca.json".into(),
                source: kind.into(),
            };
            failed(&CaServiceError::Authority(CaError::File(file)))
        };
        let full = unwritten(ErrorKind::StorageFull);
        assert_eq!(full.code(), codes::NOT_DURABLE);
        assert_eq!(full.detail(), "no space left on the data disk");
        let other = unwritten(ErrorKind::PermissionDenied);
        assert_eq!(other.code(), codes::CONFLICT);
        assert!(other.detail().contains("ca.json"), "{other:?}");
    }
}
