//! Issues certificates: to nodes with a join token, to members with a valid certificate or the key of their last one,
//! and to operators.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use caxton_actors::ports::unix_ms;
use caxton_audit::{Ending, EventType, Text};
use caxton_ca::Chains;
use caxton_mesh::join::{Admitted, JoinRequest, Renewal};
use caxton_pki::{
    CertificateDer, CertificateRequest, CertificateSummary, KeyAlgorithm, ServerName, SpiffeId,
    TrustDomain, loopback_hosts,
};
use serde::{Deserialize, Serialize};
use tokio::sync::MutexGuard;

use super::{Ca, CaServiceError, node_named};
use crate::{
    api_addresses::is_to_be_named,
    roster::{Digest, Roster},
};

/// Addresses of members for a new one: enough to find the rest by gossip.
const SEEDS_MAX: usize = 16;

/// Certificate requests of a member that renews, for keys that it created.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RenewRequest {
    pub(crate) mesh_request: Vec<u8>,
    pub(crate) web_request: Vec<u8>,
}

impl Ca {
    /// Admits a node with a valid join token, or returns why not.
    pub(crate) async fn admit(
        &self,
        address: SocketAddr,
        request: &JoinRequest,
    ) -> Result<Admitted, String> {
        let requests = Requests::read(&request.mesh_request, &request.web_request)?;
        let id = self.id(&request.name)?;
        let (token, name) = (request.token.as_str(), request.name.as_str());
        let mut roster = self.roster.lock().await;
        let mut next = roster.clone();
        let is_proven = |key: &Digest| request.is_proven_by(key);
        next.admit(self.now_ms(), token, is_proven, name, &requests.key())
            .map_err(|refused| refused.to_string())?;
        let members = next.names(false);
        if let Some(mesh) = self.mesh()
            && !roster.is_member(name)
            && !mesh.has_room(members.iter().map(String::as_str))
        {
            return Err(format!(
                "the cluster is full with {} members, the most that gossip supports: delete some with `caxton cluster delete`",
                members.len() - 1
            ));
        }
        next.set_address(name, address.ip().to_canonical());
        let grant = Grant {
            kind: EventType::CertificateIssued,
            action: "admit",
            id,
            address,
            requests,
        };
        let granted = self.grant(&mut roster, next, grant).await?;
        drop(roster);
        let words = format!("from {address} with the token {token}");
        self.record_event(
            EventType::MemberAdmitted,
            "admit",
            &node_named(name),
            &words,
        );
        if let Some(mesh) = self.mesh() {
            mesh.admit(name.into()).await;
        }
        tracing::info!(%address, peer = name, token, "node admitted");
        Ok(granted)
    }

    /// Renews the certificates of a member that has authenticated with its current one.
    pub(crate) async fn renew(
        &self,
        member: &str,
        address: SocketAddr,
        request: &RenewRequest,
    ) -> Result<Admitted, String> {
        let requests = Requests::read(&request.mesh_request, &request.web_request)?;
        let id = self.id(member)?;
        let mut roster = self.roster.lock().await;
        let key = self.presented(member).map(|presented| presented.key);
        if !key.is_some_and(|key| roster.may_renew_with(self.now_ms(), member, &key)) {
            return Err(format!(
                "`{member}` is not a member with a valid certificate"
            ));
        }
        self.renew_listed(&mut roster, id, address, requests).await
    }

    /// Renews the certificates of this node itself, also after they have expired: a cluster of one node that was off for
    /// months has no other way.
    pub(crate) async fn renew_own(
        &self,
        address: SocketAddr,
        request: &RenewRequest,
    ) -> Result<Admitted, String> {
        let requests = Requests::read(&request.mesh_request, &request.web_request)?;
        let name = &self.placement.node;
        let id = self.id(name)?;
        let mut roster = self.roster.lock().await;
        if !roster.is_trusted(name) {
            return Err(format!(
                "`{name}` was removed from the cluster, or its certificates were revoked"
            ));
        }
        self.renew_listed(&mut roster, id, address, requests).await
    }

    async fn renew_listed(
        &self,
        roster: &mut MutexGuard<'_, Roster>,
        id: SpiffeId,
        address: SocketAddr,
        requests: Requests,
    ) -> Result<Admitted, String> {
        let (next, member) = (roster.clone(), id.name().to_owned());
        let grant = Grant {
            kind: EventType::CertificateRenewed,
            action: "renew",
            id,
            address,
            requests,
        };
        let granted = self.grant(roster, next, grant).await?;
        tracing::info!(peer = member, "certificates renewed");
        Ok(granted)
    }

    /// Renews the certificates of a member whose certificate is no longer trusted, because its authority was revoked
    /// while the member was away. The member proves its identity with the key of its last certificate, which signs the
    /// request.
    pub(crate) async fn readmit(
        &self,
        address: SocketAddr,
        request: &Renewal,
    ) -> Result<Admitted, String> {
        let requests = Requests::read(&request.mesh_request, &request.web_request)?;
        let id = self.id(&request.name)?;
        let mut roster = self.roster.lock().await;
        roster
            .is_holder(self.now_ms(), &request.name, &requests.key())
            .map_err(|refused| refused.to_string())?;
        let mut next = roster.clone();
        next.set_address(&request.name, address.ip().to_canonical());
        let grant = Grant {
            kind: EventType::CertificateRenewed,
            action: "readmit",
            id,
            address,
            requests,
        };
        let granted = self.grant(&mut roster, next, grant).await?;
        tracing::info!(%address, peer = request.name, "member readmitted by its key");
        Ok(granted)
    }

    /// Issues a chain for an operator who uses the HTTPS API.
    ///
    /// # Errors
    /// As [`CaFolder::issue_operator`](caxton_ca::CaFolder::issue_operator).
    pub async fn issue_operator(
        &self,
        request: CertificateRequest,
        name: String,
        lifetime: Duration,
    ) -> Result<Vec<CertificateDer<'static>>, CaServiceError> {
        self.check_clock()?;
        self.work(move |folder, now| Ok(folder.issue_operator(&request, &name, lifetime, now)?))
            .await
    }

    /// Issues a chain for a remote agent, leaf first.
    ///
    /// It is not among the CA's records: a gateway accepts it only while its key is enrolled.
    pub async fn issue_device(
        &self,
        request: CertificateRequest,
        id: SpiffeId,
        lifetime: Duration,
    ) -> Result<Vec<CertificateDer<'static>>, CaServiceError> {
        self.check_clock()?;
        self.work(move |folder, now| Ok(folder.issue_device(&request, &id, lifetime, now)?))
            .await
    }

    pub(super) fn id(&self, name: &str) -> Result<SpiffeId, String> {
        let domain: TrustDomain = self.published().bundle.trust_domain().clone();
        SpiffeId::node(domain, name).map_err(|error| format!("the node name is not valid: {error}"))
    }

    /// Issues certificates, records them in the roster and the audit log, and publishes the state. In this order,
    /// because a recorded certificate that is never sent is harmless, and one that is not in the audit log must not be
    /// sent.
    ///
    /// SECURITY: a member's HTTPS certificate lists only addresses from which the member has sent requests, and none
    /// that it asks for: QUIC has verified that it receives packets there. So no member can impersonate another's HTTPS
    /// API. Names are those that the operator chose when the cluster was founded.
    async fn grant(
        &self,
        roster: &mut MutexGuard<'_, Roster>,
        mut next: Roster,
        grant: Grant,
    ) -> Result<Admitted, String> {
        let Grant {
            kind,
            action,
            id,
            address,
            requests,
        } = grant;
        let failed = |error: CaServiceError| {
            tracing::error!(%error, peer = id.name(), "a certificate could not be issued");
            match error {
                CaServiceError::Clock(disagreement) => format!("on the CA, {disagreement}"),
                _ if error.is_of_provider() => {
                    "the key provider of the CA does not work: see `caxton doctor`, and try again"
                        .to_owned()
                }
                _ => "the CA cannot issue certificates now: try again".to_owned(),
            }
        };
        self.check_clock().map_err(failed)?;
        let hosts = self.hosts(&next, id.name(), address.ip());
        let (key, lifetime, owner) = (requests.key(), self.placement.lifetime, id.clone());
        let chains: Chains = self
            .work(move |folder, now| {
                let Requests { mesh, web } = requests;
                Ok(folder.issue_member(&mesh, &web, &owner, &hosts, lifetime, now)?)
            })
            .await
            .map_err(failed)?;
        let leaf = chains.mesh.first();
        let leaf = leaf.and_then(|leaf| CertificateSummary::parse(leaf).ok());
        let ends = leaf.as_ref().map_or(0, |leaf| unix_ms(leaf.not_after));
        next.issued(id.name(), &key, ends);
        let is_new = next.names(false) != roster.names(false);
        self.replace_roster(roster, next).await.map_err(failed)?;
        let serial = leaf.map_or_else(String::new, |leaf| leaf.serial);
        let words = format!("certificate:{serial} for the mesh, and one for the API");
        let issued = self
            .placement
            .audit
            .event(kind, action, &node_named(id.name()));
        let mut issued = issued.ended(Ending::Success, &words);
        issued.context.address = Some(Text::escape(&address.to_string()));
        let recorded = self.placement.audit.record(issued).await;
        recorded.map_err(|error| format!("the CA cannot issue certificates now: {error}"))?;
        if is_new {
            self.publish_state(roster).await.map_err(failed)?;
        }
        let der =
            |chain: &[CertificateDer<'static>]| chain.iter().map(|one| one.to_vec()).collect();
        Ok(Admitted {
            mesh_chain: der(&chains.mesh),
            web_chain: der(&chains.web),
            state: self.published().bytes.clone(),
            seeds: self.seeds(),
        })
    }

    /// Host names and addresses of a member's HTTPS certificate, each once.
    fn hosts(&self, roster: &Roster, name: &str, seen: IpAddr) -> Vec<ServerName<'static>> {
        let row = roster.names.get(name);
        let chosen = row.map(|row| row.hosts.clone()).unwrap_or_default();
        let chosen = (chosen.into_iter()).filter_map(|host| ServerName::try_from(host).ok());
        let mut hosts = loopback_hosts();
        hosts.extend(chosen);
        if name == self.placement.node {
            hosts.extend(self.placement.hosts.iter().cloned());
        } else {
            let registered = row.and_then(|row| row.address);
            hosts.extend(addresses(seen, registered).map(ServerName::from));
        }
        let mut listed = BTreeSet::new();
        hosts.retain(|host| listed.insert(host.to_str().into_owned()));
        hosts
    }

    /// The same for this node.
    pub(crate) fn own_hosts(&self, address: SocketAddr) -> Vec<ServerName<'static>> {
        self.hosts(&self.roster(), &self.placement.node, address.ip())
    }

    fn seeds(&self) -> Vec<SocketAddr> {
        let Some(mesh) = self.mesh() else {
            return Vec::new();
        };
        let view = mesh.view().borrow().clone();
        let known = view.members.iter().filter(|member| !member.is_own);
        let others = known.filter_map(|member| member.address);
        [mesh.advertised()]
            .into_iter()
            .chain(others)
            .take(SEEDS_MAX)
            .collect()
    }
}

/// Addresses for a certificate, besides those that each has: the one from which the request came, and the member's
/// registered one.
fn addresses(seen: IpAddr, registered: Option<IpAddr>) -> impl Iterator<Item = IpAddr> {
    let seen = seen.to_canonical();
    let registered = registered.filter(|registered| *registered != seen);
    let all = [Some(seen), registered].into_iter().flatten();
    all.filter(|address| is_to_be_named(*address))
}

/// Certificates to issue, and the audit event that records them.
struct Grant {
    kind: EventType,
    action: &'static str,
    id: SpiffeId,
    address: SocketAddr,
    requests: Requests,
}

/// The two certificate requests of a member, with keys of the required kinds.
struct Requests {
    mesh: CertificateRequest,
    web: CertificateRequest,
}

impl Requests {
    fn read(mesh: &[u8], web: &[u8]) -> Result<Self, String> {
        let read = |der: &[u8], expected: KeyAlgorithm| {
            let request = CertificateRequest::parse_and_verify(der)
                .map_err(|error| format!("the certificate request is not valid: {error}"))?;
            if request.public_key().key_algorithm() == expected {
                Ok(request)
            } else {
                Err(format!(
                    "a certificate request must be for a {expected} key"
                ))
            }
        };
        Ok(Self {
            mesh: read(mesh, KeyAlgorithm::MlDsa87)?,
            web: read(web, KeyAlgorithm::P384)?,
        })
    }

    /// SHA-256 of the mesh key.
    fn key(&self) -> Digest {
        *self.mesh.public_key().fingerprint().as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_lists_each_address_once_in_canonical_form() {
        let check = |seen: &str, registered: Option<&str>, expected: &[&str]| {
            let registered = registered.map(|ip| ip.parse().unwrap());
            let found: Vec<String> = addresses(seen.parse().unwrap(), registered)
                .map(|ip| ip.to_string())
                .collect();
            assert_eq!(found, expected, "{seen}");
        };
        check("::ffff:10.9.9.1", None, &["10.9.9.1"]);
        check("::ffff:10.9.9.1", Some("10.9.9.1"), &["10.9.9.1"]);
        check("10.9.9.1", Some("192.0.2.7"), &["10.9.9.1", "192.0.2.7"]);
        check("::ffff:127.0.0.1", Some("127.0.0.1"), &[]);
        check("127.0.0.3", None, &["127.0.0.3"]);
    }
}
