//! Client certificates of operators for this API. They are revoked by serial number, as every certificate of the
//! authority (`authority`), or with the operator.

use std::time::Duration;

use axum::{Json, extract::State, http::StatusCode};
use caxton_actors::ports::unix_ms;
use caxton_api::{
    codes, paths,
    types::{NewOperatorCertificate, OperatorCertificate, Problem},
};
use caxton_audit::EventType;
use caxton_capabilities::{Name, PolicyAction, Principal, Refusal, ResourceId};
use caxton_pki::{Artefact, CertificateRequest, CertificateSummary, pem};

use super::missing;
use crate::dry_run::{DryRunQuery, Outcome, planned};
use crate::{
    authority::failed,
    convert::rfc3339_ms,
    extract::{Caller, JsonBody, PathParam, QueryParams, name},
    join_tokens::ca,
    permit::{Permitted, RequestedAction, Shared},
    problem::{Answer, Failure},
};

const DAY_S: u64 = 86_400;
/// Default and permitted lifetimes of a certificate. The authority remembers revocations for 100 days.
const TTL_S: u64 = 30 * DAY_S;
const TTL_BOUNDS_S: std::ops::RangeInclusive<u64> = 3_600..=100 * DAY_S;

/// Issues a client certificate for an operator, which replaces an API key.
///
/// The certificate has all rights of the operator. It requires the private key, which never leaves the machine that
/// made the request.
#[utoipa::path(post, path = paths::OPERATOR_CERTIFICATES, tag = "access", request_body = NewOperatorCertificate,
    params(("operator" = String, Path, description = "Name of the operator"), DryRunQuery),
    responses((status = 201, description = "The certificate", body = OperatorCertificate),
        (status = 409, description = "This node is not the CA, the operator was revoked or has too many certificates, or the private key of the web root is not on this node", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The certificate request is invalid, or a value is out of bounds", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn make_operator_certificate(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewOperatorCertificate>,
) -> Answer<Outcome<(StatusCode, Json<OperatorCertificate>)>> {
    let wanted: Name = name("operator", &text)?;
    let ttl_s = new.ttl_s.unwrap_or(TTL_S);
    if !TTL_BOUNDS_S.contains(&ttl_s) {
        return Err(Failure::invalid("`ttl_s` must be 3600 to 8640000 seconds"));
    }
    // A certificate of the caller's own grants nothing new; one of another operator acts in that operator's name.
    let is_own = caller.principal == Principal::Operator(wanted.clone());
    let (action, id) = if is_own {
        (
            PolicyAction::TokenCreate,
            ResourceId::ApiKey(wanted.clone()),
        )
    } else {
        (
            PolicyAction::OperatorAdmin,
            ResourceId::Operator(wanted.clone()),
        )
    };
    let mut requested = RequestedAction::new(action, id);
    requested.resource.owner = is_own.then(|| wanted.clone());
    // SECURITY: a restricted key could otherwise get a certificate with all rights of its operator, and a service token,
    // which is valid for 15 minutes, one that is valid for months.
    if !caller.may_create_credentials() {
        return Err(plane.refuse(&caller, &requested, Refusal::Scope).await);
    }
    let node = plane.permit_action(&caller, requested).await?;
    require_active(&node, &wanted)?;
    let request = request(&new.request)?;
    let lifetime = Duration::from_secs(ttl_s);
    let ca = ca(&node).await?;
    if dry_run {
        return planned(format!(
            "issues a client certificate with all rights of operator {wanted}"
        ));
    }
    let issued = ca.issue_operator(request, wanted.to_string(), lifetime);
    let chain = issued.await.map_err(|error| failed(&error))?;
    let leaf = chain.first().map(|leaf| CertificateSummary::parse(leaf));
    let leaf = leaf.and_then(Result::ok);
    let leaf = leaf.ok_or_else(|| Failure::new(codes::INTERNAL, "the CA issued no certificate"))?;
    let made = OperatorCertificate {
        operator: wanted.to_string(),
        serial: leaf.serial,
        algorithm: leaf.key_algorithm,
        expires_at: rfc3339_ms(unix_ms(leaf.not_after)),
        certificate: pem::encode_certificates(&chain),
    };
    let (serial, until) = (&made.serial, &made.expires_at);
    let words = format!("for operator:{wanted}, serial {serial}, until {until}");
    node.record_event(&caller, EventType::CertificateIssued, &words)
        .await;
    Ok(Outcome::Done((StatusCode::CREATED, Json(made))))
}

/// Refuses unknown and revoked operators.
pub(super) fn require_active(node: &Permitted<'_>, wanted: &Name) -> Answer<()> {
    match node.access.in_force().access.operators.get(wanted) {
        Some(row) if row.revoked.is_some() => {
            let detail = format!("operator `{wanted}` was revoked");
            Err(Failure::new(codes::CONFLICT, detail))
        }
        None if wanted != node.access.owner() => Err(missing("operator", wanted.as_str())),
        Some(_) | None => Ok(()),
    }
}

/// Parses the single certificate request in `text`, and verifies that it is signed with its own key.
fn request(text: &str) -> Answer<CertificateRequest> {
    let found = caxton_pki::inspect(text.as_bytes());
    let found = found.map_err(|error| Failure::invalid(format!("`request`: {error}")))?;
    match <[Artefact; 1]>::try_from(found) {
        Ok([Artefact::Request(request)]) => Ok(request),
        Ok(_) | Err(_) => Err(Failure::invalid(
            "`request` must be one certificate request (PKCS #10) in PEM form, for an ML-DSA-87 or P-384 key",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use caxton_pki::P384Key;

    #[test]
    fn only_one_correctly_signed_certificate_request_is_accepted() {
        let key = P384Key::generate().unwrap();
        let der = CertificateRequest::encode(&key).unwrap();
        let text = |der: &[u8]| pem::encode_section("CERTIFICATE REQUEST", der);
        let read = request(&text(&der)).unwrap();
        assert_eq!(read, CertificateRequest::of_own(&key));
        let mut forged = der.clone();
        *forged.last_mut().unwrap() ^= 1;
        let twice = text(&der) + &text(&der);
        let other = pem::encode_section("CERTIFICATE", &der);
        for text in ["", "text", &twice, &text(&forged), &other] {
            let failure = request(text).unwrap_err();
            assert_eq!(failure.code(), codes::INVALID_VALUE, "{text:?}");
        }
    }
}
