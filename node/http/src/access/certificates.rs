//! Client certificates of operators for this API. They are revoked by serial number, as every certificate of the
//! authority (`authority`), or with the operator.

use std::time::Duration;

use axum::{Json, http::StatusCode};
use caxton_access::state::CreationKind;
use caxton_actors::ports::unix_ms;
use caxton_api::{
    codes,
    types::{NewOperatorCertificate, OperatorCertificate},
};
use caxton_capabilities::{Name, PolicyAction, Principal, ResourceId};
use caxton_pki::{Artefact, CertificateRequest, CertificateSummary, pem};

use super::{lineage::lifetime_s, missing};
use crate::{
    authority::failed,
    call::Call,
    convert::rfc3339_ms,
    join_tokens::ca,
    permit::{Permitted, RequestedAction},
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

const DAY_S: u64 = 86_400;
/// Default and permitted lifetimes of a certificate. The authority remembers revocations for 100 days.
const TTL_S: u64 = 30 * DAY_S;
const TTL_BOUNDS_S: std::ops::RangeInclusive<u64> = 3_600..=100 * DAY_S;

pub(crate) async fn make_operator_certificate(call: &Call) -> Answer<Plan<'_>> {
    let new: NewOperatorCertificate = call.body()?;
    let wanted: Name = call.name("operator")?;
    if new
        .ttl_s
        .is_some_and(|ttl_s| !TTL_BOUNDS_S.contains(&ttl_s))
    {
        return Err(Failure::invalid("`ttl_s` must be 3600 to 8640000 seconds"));
    }
    let node = call
        .permit_credential(credential_action(call, &wanted))
        .await?;
    require_active(node, &wanted)?;
    let request = request(&new.request)?;
    let mut lineage = call.lineage(new.lasting).await?.acting_for(&wanted);
    let lifetime = Duration::from_secs(lifetime_s(
        &lineage,
        node.environment.expiry_ms(),
        new.ttl_s,
        TTL_S,
    )?);
    let ca = ca(node).await?;
    let effect = format!("issues a client certificate with all rights of operator {wanted}");
    Ok(Plan::new(effect, async move {
        let issued = ca.issue_operator(request, wanted.to_string(), lifetime);
        let chain = issued.await.map_err(|error| failed(&error))?;
        let leaf = chain.first().map(|leaf| CertificateSummary::parse(leaf));
        let leaf = leaf.and_then(Result::ok);
        let leaf =
            leaf.ok_or_else(|| Failure::new(codes::INTERNAL, "the CA issued no certificate"))?;
        // The certificate is valid in the whole of its last second.
        lineage.limit(Some(unix_ms(leaf.not_after) + 1_000));
        let creation = CreationKind::Certificate.named(&leaf.serial);
        call.store_lineage(creation, lineage, |_| ()).await?;
        let made = OperatorCertificate {
            operator: wanted.to_string(),
            serial: leaf.serial,
            algorithm: leaf.key_algorithm,
            expires_at: rfc3339_ms(unix_ms(leaf.not_after)),
            certificate: pem::encode_certificates(&chain),
        };
        let (serial, until) = (&made.serial, &made.expires_at);
        let details = format!("for operator:{wanted}, serial {serial}, until {until}");
        Ok(Done::new(details, (StatusCode::CREATED, Json(made))))
    }))
}

/// What a certificate or password of an operator needs: one's own grants nothing new, and that of another operator acts in
/// that operator's name.
pub(super) fn credential_action(call: &Call, operator: &Name) -> RequestedAction {
    if call.caller.principal != Principal::Operator(operator.clone()) {
        let id = ResourceId::Operator(operator.clone());
        return RequestedAction::new(PolicyAction::OperatorAdmin, id);
    }
    let id = ResourceId::ApiKey(operator.clone());
    let mut own = RequestedAction::new(PolicyAction::TokenCreate, id);
    own.resource.owner = Some(operator.clone());
    own
}

/// Refuses unknown and revoked operators.
pub(super) fn require_active(node: &Permitted, wanted: &Name) -> Answer<()> {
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
