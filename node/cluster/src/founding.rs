//! Founds a cluster: creates its certificate authority and the membership of its first node.
//!
//! The membership is written last, in the same form as that of a node that joins. An interrupted founding can be
//! repeated.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use caxton_access::first_operator;
use caxton_ca::{
    CaError, CaFolder, CaReport, Files, KeyAccess, Protection, Terms, authority_folder,
    server_names,
};
use caxton_capabilities::id::Name;
use caxton_config::Secret;
use caxton_environment::Environment;
use caxton_files::durable;
use caxton_pki::{CertificateRequest, SpiffeId, loopback_hosts, pem};
use serde::Serialize;

use crate::{
    files::{Keys, Membership},
    state::{SignedState, State, own, signed_by},
};

mod development;
#[cfg(test)]
mod tests;

pub use development::set_aside;

/// The node renews its certificate long before; later ones have the configured lifetime.
const LIFETIME: Duration = Duration::from_secs(90 * 24 * 60 * 60);

/// A new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Founded {
    /// The cluster's name, which is its trust domain.
    pub name: String,
    /// The first member.
    pub node: String,
    /// The first member's SPIFFE ID.
    pub spiffe_id: String,
    /// The first member's data folder.
    pub data: String,
    /// The cluster's certificate authority.
    pub authority: CaReport,
}

/// The first node of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Founder<'a> {
    data: &'a Path,
    cluster: &'a str,
    node: &'a str,
}

impl<'a> Founder<'a> {
    /// The node with this data folder and name, in the cluster with this trust domain.
    #[must_use]
    pub const fn new(data: &'a Path, cluster: &'a str, node: &'a str) -> Self {
        Self {
            data,
            cluster,
            node,
        }
    }
}

/// Founds a cluster in the data folder of its first node. `hosts` are names of the node's HTTPS API besides loopback.
///
/// # Errors
/// The folder already belongs to a member, a name is not valid, or something cannot be created or written.
pub fn found(
    founder: Founder<'_>,
    hosts: &[String],
    protection: Protection,
    terms: Terms,
    now: SystemTime,
) -> Result<Founded, CaError> {
    caxton_ca::refuse_early(now)?;
    found_with(founder, hosts, protection, terms, LIFETIME, now)
}

/// The same with a first certificate that is valid for `lifetime`.
pub fn found_with(
    founder: Founder<'_>,
    hosts: &[String],
    protection: Protection,
    terms: Terms,
    lifetime: Duration,
    now: SystemTime,
) -> Result<Founded, CaError> {
    found_on(founder, hosts, lifetime, now, |folder| {
        if folder.join("ca.json").exists() {
            CaFolder::open(folder, protection)
        } else {
            CaFolder::create(folder, founder.cluster, protection, terms, now)
        }
    })
}

/// [`found`] with the roots of the authority in a backup.
pub fn found_from(
    founder: Founder<'_>,
    hosts: &[String],
    files: &Files,
    access: &KeyAccess,
    now: SystemTime,
) -> Result<Founded, CaError> {
    caxton_ca::refuse_early(now)?;
    found_on(founder, hosts, LIFETIME, now, |folder| {
        CaFolder::continue_from(folder, founder.cluster, files, access, now)
    })
}

fn found_on(
    founder: Founder<'_>,
    hosts: &[String],
    lifetime: Duration,
    now: SystemTime,
    authority: impl FnOnce(&Path) -> Result<CaFolder, CaError>,
) -> Result<Founded, CaError> {
    let Founder {
        data,
        cluster,
        node,
    } = founder;
    let hosts = [loopback_hosts(), server_names(hosts)?].concat();
    let name: Name = node
        .parse()
        .map_err(|error| CaError::Input(format!("`{node}` is not a valid node name: {error}")))?;
    refuse_member(data, now)?;
    let folder = authority_folder(data);
    durable::make_folder(&durable::parent(&folder))?;
    let mut ca = authority(&folder)?;
    if ca.trust_domain().as_str() != cluster {
        let there = ca.trust_domain();
        let what = format!(
            "`{}` contains the certificate authority of `{there}`",
            folder.display()
        );
        return Err(CaError::Input(what));
    }
    let id = SpiffeId::node(ca.trust_domain().clone(), name.as_str())
        .map_err(|error| CaError::Input(format!("`{node}` is not a valid node name: {error}")))?;
    let unwritten =
        |error: caxton_environment::key_files::IdentityError| CaError::Refused(error.to_string());
    let keys = Keys::make().map_err(unwritten)?;
    let (mesh, web) = (
        CertificateRequest::of_own(&keys.mesh),
        CertificateRequest::of_own(&keys.web),
    );
    let chains = ca.issue_member(&mesh, &web, &id, &hosts, lifetime, now)?;
    let membership = Membership {
        keys,
        mesh_chain: chains.mesh,
        web_chain: chains.web,
        state: first_state(&ca, cluster, node, now)?,
    };
    membership.write(data).map_err(unwritten)?;
    durable::sync_folder(&durable::parent(&folder))?;
    Ok(Founded {
        name: cluster.to_owned(),
        node: node.to_owned(),
        spiffe_id: id.to_string(),
        data: data.display().to_string(),
        authority: ca.report()?,
    })
}

/// The credentials of a cluster's first operator.
#[derive(Debug)]
pub struct FirstLogin {
    /// The API key, which is valid from the node's first start.
    pub api_key: Secret,
    /// The root certificates for clients, as PEM.
    pub trust_pem: String,
}

/// Reads or creates the first operator's API key in the data folder of a new cluster.
///
/// # Errors
/// There is no cluster in the folder, or something cannot be read or written.
pub fn first_login(data: &Path, now: SystemTime) -> Result<FirstLogin, CaError> {
    let refused = |error: &dyn std::fmt::Display| CaError::Refused(error.to_string());
    let membership = Membership::read(data, now).map_err(|error| refused(&error))?;
    let membership = membership.ok_or_else(|| CaError::NoCa(data.to_owned()))?;
    let bundle = &membership.state.bundle;
    let trust_pem = pem::encode_certificates(&[bundle.mesh_roots(), bundle.web_roots()].concat());
    durable::write(&data.join("pki/trust.pem"), trust_pem.as_bytes(), 0o644)?;
    let (_, api_key, _) =
        first_operator(data, &Environment::new()).map_err(|error| refused(&error))?;
    Ok(FirstLogin { api_key, trust_pem })
}

/// The first cluster state: one member, no revocations.
fn first_state(
    ca: &CaFolder,
    cluster: &str,
    node: &str,
    now: SystemTime,
) -> Result<SignedState, CaError> {
    let state = State {
        version: caxton_actors::ports::unix_ms(now),
        cluster: cluster.to_owned(),
        bundle: ca.bundle()?.encode(),
        members: vec![node.to_owned()],
        removed: Vec::new(),
        former_access: Vec::new(),
        control: vec![node.to_owned()],
    };
    let bytes = signed_by(ca, &state)?;
    own(&bytes, now).map_err(|error| CaError::Refused(error.to_string()))
}

/// Refuses a data folder whose node already has an identity.
fn refuse_member(data: &Path, now: SystemTime) -> Result<(), CaError> {
    let unread =
        |error: caxton_environment::key_files::IdentityError| CaError::Refused(error.to_string());
    if let Some(there) = Membership::read(data, now).map_err(unread)? {
        let cluster = there.state.state.cluster;
        let what = format!(
            "`{}` already belongs to a member of the cluster `{cluster}`",
            data.display()
        );
        return Err(CaError::Taken(what));
    }
    Ok(())
}
