//! The cluster's certificate authority: its state, rotation, and revocation of certificates.

use std::{sync::Arc, time::Duration};

use axum::{Json, http::StatusCode};
use caxton_api::{
    codes,
    types::{Authority, NewRevocation, NewRotation, RevocationListTerms, TrustedRoots},
};
use caxton_audit::EventType;
use caxton_ca::Responsible;
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_cluster::ca::{Ca, CaServiceError, RevokedCertificates, Rotation};
use caxton_files::full_disk::is_caused_by_full;

use super::{
    access::{change_record, descendants::Descendants},
    call::Call,
    cluster::part,
    departures::is_the_ca,
    join_tokens::ca,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn get_authority(call: &Call) -> Answer<Json<Authority>> {
    let node = call.node()?;
    let report = ca(node).await?.report().await;
    report.map(Json).map_err(|error| failed(&error))
}

pub(crate) async fn get_trust(call: &Call) -> Answer<Json<TrustedRoots>> {
    let pem = call.context.trusted_roots();
    Ok(Json(TrustedRoots { pem }))
}

pub(crate) async fn rotate_authority(call: &Call) -> Answer<Plan<'_>> {
    let (node, new): (_, NewRotation) = (call.node()?, call.body()?);
    let rotation = match Rotation::try_from(new).map_err(|error| failed(&error.into()))? {
        Rotation::Emergency(reason) => {
            Rotation::Emergency(change_record(node, Some(reason))?.reason)
        }
        other => other,
    };
    let ca = ca(node).await?;
    let (asked, planned) = (Arc::clone(&ca), rotation.clone());
    let preview = async move {
        asked
            .plan_rotation(planned)
            .await
            .map(Json)
            .map_err(|error| failed(&error))
    };
    Ok(Plan::with_preview(preview, async move {
        // The CA has changed before it publishes its new state, which can fail.
        let details = rotation.to_string();
        let kind = match rotation {
            Rotation::Retire => EventType::CertificateRevoked,
            _ => EventType::CertificateRotated,
        };
        let record = call.record(kind, &details);
        if let (Rotation::Retire, Some(devices)) = (&rotation, &node.devices) {
            devices.keep_cross_signed().await;
        }
        let begun = ca
            .rotate(rotation, record)
            .await
            .map_err(|error| failed(&error))?;
        Ok(Done::without_event((StatusCode::ACCEPTED, Json(begun))))
    }))
}

pub(crate) async fn revoke_certificates(call: &Call) -> Answer<Plan<'_>> {
    let new: NewRevocation = call.body()?;
    let node = call.permit(PolicyAction::Revoke, certificate(&new)).await?;
    let which = match (new.serial, new.node) {
        (Some(serial), None) => RevokedCertificates::Serial(serial),
        (None, Some(name)) => RevokedCertificates::Node(name),
        (Some(_), Some(_)) | (None, None) => {
            return Err(Failure::invalid("give one of `serial` and `node`"));
        }
    };
    let ca = ca(node).await?;
    let is_own = which == RevokedCertificates::Node(node.about.name.to_string());
    if is_own && !part(node)?.is_replaceable() {
        return Err(is_the_ca());
    }
    let descendants = descendants(&ca, &which).await?;
    let (asked, planned, reason) = (Arc::clone(&ca), which.clone(), new.reason.word());
    let listed = descendants.clone();
    let preview = async move {
        let mut plan = asked
            .plan_revocation(planned)
            .await
            .map_err(|error| failed(&error))?;
        if let Some(descendants) = listed {
            plan.effect += &descendants.settle(call).await?.clauses();
        }
        Ok(Json(plan))
    };
    Ok(Plan::with_preview(preview, async move {
        let mut revoked = ca
            .revoke(which, reason)
            .await
            .map_err(|error| failed(&error))?;
        if let Some((descendants, one)) = descendants.zip(revoked.first_mut()) {
            one.consequences = descendants.settle(call).await?;
        }
        let all: Vec<&str> = revoked.iter().map(|one| one.serial.as_str()).collect();
        let details = format!("{reason}: {}", all.join(", "));
        Ok(Done::new(details, Json(revoked)))
    }))
}

/// What the certificate of an operator has created; none for other certificates.
async fn descendants(ca: &Ca, which: &RevokedCertificates) -> Answer<Option<Descendants>> {
    let RevokedCertificates::Serial(text) = which else {
        return Ok(None);
    };
    let operator = ca
        .operator_of(text.clone())
        .await
        .map_err(|error| failed(&error))?;
    let found = operator
        .and_then(|name| name.parse().ok())
        .zip(text.parse().ok());
    Ok(found.map(|(operator, serial)| Descendants::of_certificate(&serial, operator)))
}

pub(crate) async fn set_revocation_lists(call: &Call) -> Answer<Plan<'_>> {
    let RevocationListTerms { lifetime_s } = call.body()?;
    let (ca, lifetime) = (ca(call.node()?).await?, Duration::from_secs(lifetime_s));
    let asked = Arc::clone(&ca);
    let preview = async move {
        asked
            .plan_list_lifetime(lifetime)
            .await
            .map(Json)
            .map_err(|error| failed(&error))
    };
    Ok(Plan::with_preview(preview, async move {
        let report = ca
            .set_list_lifetime(lifetime)
            .await
            .map_err(|error| failed(&error))?;
        let details = format!("revocation lists are valid for {lifetime_s} s");
        Ok(Done::new(details, Json(report)))
    }))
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
        Responsible::Provider => codes::NOT_READY,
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
    use caxton_ca::CaError;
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
