//! Renews this node's certificates: by its own CA, by a call to the CA over the mesh, or through the join service if no
//! member trusts the node any more.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::SystemTime};

use caxton_audit::{Ending, EventType};
use caxton_environment::key_files::IdentityError;
use caxton_mesh::{
    CallError, Mesh, PeerName,
    join::{self, Admitted, Entrance, JoinError, Renewal},
    root_hash,
};
use caxton_pki::{CertificateRequest, CertificateSummary, Purpose, VerifyChainError};

use super::{
    ca::{Ca, RenewRequest},
    context::MemberContext,
    files::{Keys, Membership},
    maintenance::RENEW_TIMEOUT,
    member_service::RENEW,
    state::{SignedState, StateError, has_valid_lists},
    state_transfer::ask_all,
};
use crate::identity::Identity;

/// The certificates could not be renewed. The current ones stay in use.
#[derive(Debug, thiserror::Error)]
pub(super) enum RenewError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    File(#[from] IdentityError),
    #[error(transparent)]
    Request(#[from] caxton_pki::RequestError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error("the new certificate is not valid")]
    Chain(#[from] VerifyChainError),
    #[error("the response contains no certificate")]
    Nothing,
    #[error("the response is malformed")]
    Malformed(#[from] caxton_metadata::codec::DecodeError),
    #[error("{0}")]
    Refused(String),
}

/// Renews the certificates: by this node if it is the CA, else by the first node with the CA that responds. Returns whether
/// that has succeeded.
pub(super) async fn renew(context: &MemberContext) -> bool {
    let cluster = &*context.cluster;
    if cluster.ca().is_some() {
        let renewed = renew_here(context).await;
        match &renewed {
            Ok(()) => report_renewed(context, context.name.as_str()),
            Err(error) => {
                tracing::warn!(%error, "the node's certificate could not be renewed; renewal will be retried")
            }
        }
        return renewed.is_ok();
    }
    let members = cluster.authorities();
    for member in &members {
        match renew_with(context, member).await {
            Ok(()) => {
                report_renewed(context, member);
                return true;
            }
            Err(error) => {
                tracing::warn!(ca = &**member, %error, "the CA did not renew the certificate")
            }
        }
    }
    let tried = members.len();
    tracing::warn!(
        tried,
        "the node's certificate could not be renewed; renewal will be retried"
    );
    false
}

fn report_renewed(context: &MemberContext, ca: &str) {
    let kind = EventType::CertificateRenewed;
    let event = context.audit.event(kind, "adopt", "node");
    let words = format!("by {ca}");
    context.audit.append(event.ended(Ending::Success, &words));
    tracing::info!(ca, "the node's certificates were renewed");
}

/// Renews the HTTPS certificate of a node that leads when it starts, before it is ready, if its addresses have changed or
/// the certificate is not valid now.
pub(super) async fn for_hosts(identity: &Identity, ca: &Ca, mesh: &Mesh, now: SystemTime) {
    let made = async {
        let Some(there) = Membership::read(ca.data(), now)? else {
            return Ok(());
        };
        let leaf = there.web_chain.first();
        let leaf = leaf.and_then(|leaf| CertificateSummary::parse(leaf).ok());
        let leaf = leaf.filter(|leaf| (leaf.not_before..leaf.not_after).contains(&now));
        let there: BTreeSet<String> = leaf.into_iter().flat_map(|leaf| leaf.hosts).collect();
        let wanted = ca.own_hosts(mesh.advertised());
        let wanted: BTreeSet<String> = wanted.iter().map(|host| host.to_str().into()).collect();
        if there == wanted {
            return Ok(());
        }
        let keys = Keys::make()?;
        let requests = request(&keys)?;
        let granted = ca.renew_own(mesh.advertised(), &requests).await;
        let granted = granted.map_err(RenewError::Refused)?;
        let membership = Membership::from_admitted(granted, keys, (*ca.published()).clone());
        mesh.replace_credentials(membership.credentials()?);
        Ok::<_, RenewError>(identity.adopt(&membership)?)
    };
    if let Err(error) = made.await {
        tracing::warn!(%error, "the HTTPS certificate could not be replaced: clients may not accept it for this node's address");
    }
}

fn request(keys: &Keys) -> Result<RenewRequest, RenewError> {
    Ok(RenewRequest {
        mesh_request: CertificateRequest::encode(&keys.mesh)?,
        web_request: CertificateRequest::encode(&keys.web)?,
    })
}

/// Renews the certificates of this node, which has the CA.
pub(super) async fn renew_here(context: &MemberContext) -> Result<(), RenewError> {
    let cluster = &*context.cluster;
    let ca = cluster.ca().ok_or(RenewError::Nothing)?;
    let keys = Keys::make()?;
    let granted = ca
        .renew_own(cluster.mesh.advertised(), &request(&keys)?)
        .await;
    let held = Arc::clone(&cluster.state.borrow());
    take(context, keys, granted.map_err(RenewError::Refused)?, &held)
}

async fn renew_with(context: &MemberContext, ca: &PeerName) -> Result<(), RenewError> {
    let cluster = &*context.cluster;
    let keys = Keys::read_or_make_next(&cluster.data)?;
    let granted = cluster
        .mesh
        .call(ca, RENEW, request(&keys)?, RENEW_TIMEOUT)
        .await?;
    let held = Arc::clone(&cluster.state.borrow());
    take(context, keys, granted, &held)
}

/// Verifies, stores and uses the new certificates.
fn take(
    context: &MemberContext,
    keys: Keys,
    granted: Admitted,
    held: &SignedState,
) -> Result<(), RenewError> {
    let cluster = &*context.cluster;
    let now = context.environment.now();
    let held = match held.next(&granted.state, now)? {
        Some(newer) => newer,
        None => held.clone(),
    };
    let membership = Membership::from_admitted(granted, keys, held.clone());
    let (leaf, others) = membership
        .mesh_chain
        .split_first()
        .ok_or(RenewError::Nothing)?;
    held.bundle.verify(leaf, others, now, Purpose::MeshClient)?;
    // The state first: the certificates may be from an authority that only the new state has.
    cluster.state_sync.take(held)?;
    Ok(context.identity.adopt(&membership)?)
}

/// Recovers a node whose authority was revoked while it was away, so that no member accepts it. The node asks members
/// for the newest cluster state, and if its certificate is no longer valid under that, requests another for its key.
pub(super) async fn recover(
    context: &MemberContext,
    seeds: &[SocketAddr],
) -> Result<(), RenewError> {
    let cluster = &*context.cluster;
    if cluster.ca().is_none() && recover_at(context, seeds).await? {
        report_renewed(context, "the join service");
        tracing::warn!("the CA has issued another certificate for this node's key");
    }
    Ok(())
}

async fn recover_at(context: &MemberContext, seeds: &[SocketAddr]) -> Result<bool, RenewError> {
    let cluster = &*context.cluster;
    let held = Arc::clone(&cluster.state.borrow());
    let now = context.environment.now();
    let had_valid_lists = has_valid_lists(&held.bundle, now);
    let adopt = |bytes: Vec<u8>| {
        if !had_valid_lists {
            // All clocks may have jumped. By their earlier times, this node would sign expired lists once it leads.
            context.environment.forget_clocks();
        }
        let before = cluster.state.borrow().rank;
        if let Err(error) = cluster.state_sync.receive(&bytes, now) {
            tracing::warn!(%error, "the cluster's state was refused");
        }
        cluster.state.borrow().rank > before
    };
    // Without a response nothing changes: the network is down, or all other members are.
    if !ask_all(&held, seeds, adopt).await {
        return Ok(false);
    }
    cluster.authority.renew_lists(seeds).await;
    let now = context.environment.now();
    let held = Arc::clone(&cluster.state.borrow());
    let chain = context.identity.mesh_chain();
    let (leaf, others) = chain.split_first().ok_or(RenewError::Nothing)?;
    if held
        .bundle
        .verify(leaf, others, now, Purpose::MeshClient)
        .is_ok()
    {
        return Ok(false);
    }
    renew_by_key(context, seeds.into()).await?;
    Ok(true)
}

/// Requests certificates for this member's key, which proves its identity. The CA accepts only the last key that it has
/// certified: after a lost response that is the key of the incomplete renewal.
pub(super) async fn renew_by_key(
    context: &MemberContext,
    entrance: Entrance<'_>,
) -> Result<(), RenewError> {
    let data = &context.cluster.data;
    let membership = Membership::read(data, context.environment.now())?;
    let Some(Membership { keys, .. }) = membership else {
        return Err(RenewError::Nothing);
    };
    let Err(error) = ask_join_service(context, entrance, keys).await else {
        return Ok(());
    };
    match Keys::read_next(data)? {
        Some(next) => ask_join_service(context, entrance, next).await,
        None => Err(error),
    }
}

async fn ask_join_service(
    context: &MemberContext,
    entrance: Entrance<'_>,
    keys: Keys,
) -> Result<(), RenewError> {
    let cluster = &*context.cluster;
    let held = Arc::clone(&cluster.state.borrow());
    let RenewRequest {
        mesh_request,
        web_request,
    } = request(&keys)?;
    let renewal = Renewal {
        name: cluster.mesh.name().to_string(),
        mesh_request,
        web_request,
    };
    let mut last = RenewError::Nothing;
    for root in held.bundle.mesh_roots().iter().map(root_hash) {
        match join::renew(entrance, root, &renewal).await {
            Ok((granted, _by)) => return take(context, keys, granted, &held),
            Err(error) => last = error.into(),
        }
    }
    Err(last)
}
