//! Issues and renews certificates for nodes, for a certificate request or with a new key.
//!
//! A certificate is recorded before it is returned, so that every issued certificate can be revoked.

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use caxton_files::durable;
use caxton_pki::{
    CertificateDer, CertificateRequest, CertificateSummary, IssuerId, MlDsa87Key, Purpose, Role,
    ServerName, SpiffeId, VerifyChainError, loopback_hosts, pem,
};
use serde::Serialize;

use super::{
    error::CaError,
    folder::{CaFolder, LEAF_LIFETIME_MAX, OpenAuthorities},
    report::{CertificateRow, moment},
    state::{ISSUED_MAX, Noted, State, seconds},
};

/// The file names that a node expects in its folder.
const KEY: &str = "mesh.key.pem";
const CHAIN: &str = "mesh.crt.pem";
const ROOTS: &str = "mesh-roots.pem";

/// Parameters of a new certificate.
#[derive(Clone, Copy, Debug)]
pub struct Issue<'a> {
    pub node: &'a str,
    /// Host names and addresses of the node's HTTPS API; none means loopback.
    pub hosts: &'a [String],
    /// At most 100 days.
    pub lifetime: Duration,
    /// A certificate request, if the key was created elsewhere.
    pub request: Option<&'a Path>,
    /// The folder for the new files; required without a request.
    pub out: Option<&'a Path>,
}

/// Parameters of a renewal.
#[derive(Clone, Copy, Debug)]
pub struct Renew<'a> {
    /// The chain to renew.
    pub certificate: &'a Path,
    /// The certificate is renewed if less than this time is left.
    pub before_expiry: Duration,
    /// The folder for the new key and chain; by default they replace the old ones.
    pub out: Option<&'a Path>,
}

/// An issued certificate and its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IssuedCertificate {
    #[serde(flatten)]
    pub certificate: CertificateRow,
    /// The files that were written.
    pub files: Vec<String>,
    /// The chain as PEM, if no folder was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chain: Option<String>,
}

/// The result of a renewal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Renewal {
    /// `renewed` or `not due`.
    pub outcome: String,
    /// The identity in the certificate.
    pub id: String,
    /// The end of the old certificate's validity.
    pub expires_at: String,
    /// When the renewal is due.
    pub due_at: String,
    /// The new certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<IssuedCertificate>,
}

impl CaFolder {
    /// Issues a chain for a remote agent. Nothing is recorded: its enrolment decides whether it is accepted.
    pub fn issue_device(
        &self,
        request: &CertificateRequest,
        id: &SpiffeId,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let chain = self
            .authority
            .issue_mesh_client(request, id, bounded(lifetime)?, now)
            .map_err(|error| self.key_store.explain(error))?;
        Ok(self.bundle()?.chain_to_send(&chain))
    }

    /// Issues a certificate for a node.
    ///
    /// # Errors
    /// The name, a host, the lifetime or the request is not valid, a file exists already, or something cannot be signed
    /// or written.
    pub fn issue(
        &mut self,
        issue: &Issue<'_>,
        now: SystemTime,
    ) -> Result<IssuedCertificate, CaError> {
        let (id, hosts) = self.wanted(issue)?;
        match (issue.request, issue.out) {
            (Some(path), out) => {
                let request = read_request(path)?;
                let out = out.map(Out::prepare).transpose()?;
                let chain = self.issue_mesh(&request, &id, &hosts, issue.lifetime, now)?;
                self.hand_out(&chain, out.as_ref())
            }
            (None, Some(out)) => self.issue_with_key(&id, &hosts, issue.lifetime, out, now),
            (None, None) => {
                let what = "specify a folder for the new key, or a certificate request";
                Err(CaError::Input(what.to_owned()))
            }
        }
    }

    /// The identity and the host names for a node's certificate.
    pub(super) fn wanted(
        &self,
        issue: &Issue<'_>,
    ) -> Result<(SpiffeId, Vec<ServerName<'static>>), CaError> {
        let id = SpiffeId::node(self.trust_domain().clone(), issue.node).map_err(|error| {
            CaError::Input(format!(
                "`{}` is not a valid node name: {error}",
                issue.node
            ))
        })?;
        let hosts = match issue.hosts {
            [] => loopback_hosts(),
            hosts => server_names(hosts)?,
        };
        Ok((id, hosts))
    }

    /// Renews a certificate of this authority with a new key, if it is due.
    ///
    /// # Errors
    /// The certificate is not valid under this authority, a file exists already, or something cannot be signed or
    /// written.
    pub fn renew(&mut self, renew: &Renew<'_>, now: SystemTime) -> Result<Renewal, CaError> {
        // Only valid lists show whether the old certificate was revoked, and this may be the only command that runs
        // regularly.
        self.renew_lists(now)?;
        let text = durable::read_text(renew.certificate, pem::PEM_BYTES_MAX)?;
        let shown = renew.certificate.display();
        let unusable =
            |error: &dyn std::fmt::Display| CaError::Input(format!("`{shown}`: {error}"));
        let chain = pem::decode_certificates(&text).map_err(|error| unusable(&error))?;
        let (leaf, above) = chain
            .split_first()
            .ok_or(CaError::NotFound(shown.to_string()))?;
        let summary = CertificateSummary::parse(leaf).map_err(|error| unusable(&error))?;
        let id = self
            .bundle()?
            .verify(leaf, above, now, Purpose::MeshClient)
            .map_err(|error| refused(&error))?
            .into_id();
        let due = summary
            .not_after
            .checked_sub(renew.before_expiry)
            .unwrap_or(SystemTime::UNIX_EPOCH);
        let mut renewal = Renewal {
            outcome: "not due".to_owned(),
            id: id.to_string(),
            expires_at: moment(summary.not_after),
            due_at: moment(due),
            certificate: None,
        };
        if now < due {
            return Ok(renewal);
        }
        let hosts = server_names(&summary.hosts)?;
        // Certificates are valid from an hour before they are issued, so the old validity is an hour longer than the
        // lifetime.
        let span = summary.not_after.duration_since(summary.not_before);
        let lifetime = span
            .unwrap_or_default()
            .saturating_sub(Duration::from_secs(3_600));
        let lifetime = lifetime.min(LEAF_LIFETIME_MAX);
        let issued = match renew.out {
            Some(out) => self.issue_with_key(&id, &hosts, lifetime, out, now)?,
            None => {
                let leaf = Leaf {
                    id: &id,
                    hosts: &hosts,
                    lifetime,
                    now,
                };
                self.replace_files(renew.certificate, leaf)?
            }
        };
        renewal.outcome = "renewed".to_owned();
        renewal.certificate = Some(issued);
        Ok(renewal)
    }

    fn issue_with_key(
        &mut self,
        id: &SpiffeId,
        hosts: &[ServerName<'static>],
        lifetime: Duration,
        out: &Path,
        now: SystemTime,
    ) -> Result<IssuedCertificate, CaError> {
        let mut out = Out::prepare(out)?;
        let key = MlDsa87Key::generate().map_err(CaError::MakeKey)?;
        let request = CertificateRequest::of_own(&key);
        let chain = self.issue_mesh(&request, id, hosts, lifetime, now)?;
        let text = pem::encode_key(&key).map_err(CaError::MakeKey)?;
        out.write(KEY, text.as_bytes(), 0o600)?;
        self.hand_out(&chain, Some(&out))
    }

    /// Issues a chain for the mesh, and records it.
    ///
    /// # Errors
    /// The lifetime is out of bounds, or something cannot be signed or written.
    pub fn issue_mesh(
        &mut self,
        request: &CertificateRequest,
        id: &SpiffeId,
        hosts: &[ServerName<'_>],
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<Vec<CertificateDer<'static>>, CaError> {
        let lifetime = bounded(lifetime)?;
        self.change(
            Some((format!("issued to {id}"), "")),
            now,
            |authority, state| {
                let leaf = Leaf {
                    id,
                    hosts,
                    lifetime,
                    now,
                };
                mesh_leaf(authority, state, request, leaf)
            },
        )
    }

    fn hand_out(
        &self,
        chain: &[CertificateDer<'static>],
        out: Option<&Out>,
    ) -> Result<IssuedCertificate, CaError> {
        let leaf = chain
            .first()
            .and_then(|leaf| CertificateSummary::parse(leaf).ok());
        let leaf = leaf.ok_or_else(|| CaError::Refused("no certificate was issued".to_owned()))?;
        let text = pem::encode_certificates(chain);
        let certificate = CertificateRow::of(&leaf);
        let Some(out) = out else {
            let (files, chain) = (Vec::new(), Some(text));
            return Ok(IssuedCertificate {
                certificate,
                files,
                chain,
            });
        };
        let roots = pem::encode_certificates(self.bundle()?.mesh_roots());
        let mut out = out.clone();
        out.write(ROOTS, roots.as_bytes(), 0o644)?;
        out.write(CHAIN, text.as_bytes(), 0o644)?;
        Ok(IssuedCertificate {
            certificate,
            files: out.files,
            chain: None,
        })
    }
}

/// A leaf certificate to issue.
#[derive(Clone, Copy)]
pub(super) struct Leaf<'a> {
    pub(super) id: &'a SpiffeId,
    pub(super) hosts: &'a [ServerName<'a>],
    pub(super) lifetime: Duration,
    pub(super) now: SystemTime,
}

/// Issues a chain for the mesh, and records it.
pub(super) fn mesh_leaf(
    authority: &OpenAuthorities,
    state: &mut State,
    request: &CertificateRequest,
    leaf: Leaf<'_>,
) -> Result<Vec<CertificateDer<'static>>, CaError> {
    let Leaf {
        id,
        hosts,
        lifetime,
        now,
    } = leaf;
    let chain = match id.role() {
        Role::Node => authority.issue_mesh_node(request, id, hosts, lifetime, now)?,
        Role::Agent | Role::Operator => authority.issue_mesh_client(request, id, lifetime, now)?,
    };
    let bundle = authority.bundle().map_err(CaError::Bundle)?;
    let issuer = authority.mesh_intermediate().issuer_id();
    note(state, issuer, &chain, now)?;
    Ok(bundle.chain_to_send(&chain))
}

/// Issues a classical chain for browsers and ordinary HTTPS clients, and records it.
pub(super) fn web_leaf(
    authority: &OpenAuthorities,
    state: &mut State,
    request: &CertificateRequest,
    leaf: Leaf<'_>,
) -> Result<Vec<CertificateDer<'static>>, CaError> {
    let Leaf {
        id,
        hosts,
        lifetime,
        now,
    } = leaf;
    // Clients may know only the older root, and nodes know both.
    let root = match id.role() {
        Role::Node => authority.web_root(),
        Role::Agent | Role::Operator => authority.web_roots().first(),
    };
    let root = root
        .ok_or_else(|| CaError::Refused("the web root's key is not in this folder".to_owned()))?;
    let leaf = match id.role() {
        Role::Node => root.issue_node(request, id, hosts, lifetime, now)?,
        Role::Agent | Role::Operator => root.issue_client(request, id, lifetime, now)?,
    };
    let chain = vec![leaf];
    note(state, root.issuer_id(), &chain, now)?;
    Ok(chain)
}

/// A folder in which no file is overwritten.
#[derive(Clone, Debug)]
struct Out {
    folder: PathBuf,
    files: Vec<String>,
}

impl Out {
    fn prepare(folder: &Path) -> Result<Self, CaError> {
        durable::make_folder(folder)?;
        for name in [KEY, CHAIN, ROOTS] {
            let path = folder.join(name);
            if path.exists() {
                let what = format!("`{}` already exists and is not overwritten", path.display());
                return Err(CaError::Input(what));
            }
        }
        Ok(Self {
            folder: folder.to_owned(),
            files: Vec::new(),
        })
    }

    fn write(&mut self, name: &str, contents: &[u8], mode: u32) -> Result<(), CaError> {
        let path = self.folder.join(name);
        durable::write_new(&path, contents, mode)?;
        self.files.push(path.display().to_string());
        Ok(())
    }
}

/// Records a leaf certificate, so that it can be revoked by its serial number or name.
fn note(
    state: &mut State,
    issuer: IssuerId,
    chain: &[CertificateDer<'_>],
    now: SystemTime,
) -> Result<(), CaError> {
    state.forget_expired(now);
    if state.issued.len() >= ISSUED_MAX {
        return Err(CaError::Full);
    }
    let leaf = chain
        .first()
        .and_then(|leaf| CertificateSummary::parse(leaf).ok());
    let leaf = leaf.ok_or_else(|| CaError::Refused("no certificate was issued".to_owned()))?;
    state.issued.push(Noted {
        serial: leaf.serial,
        issuer: issuer.to_string(),
        id: leaf.spiffe.map(|id| id.to_string()).unwrap_or_default(),
        not_after_s: seconds(leaf.not_after),
    });
    Ok(())
}

/// A revoked leaf must expire before its revocation list forgets it.
pub(super) fn bounded(lifetime: Duration) -> Result<Duration, CaError> {
    if lifetime > LEAF_LIFETIME_MAX {
        let days = LEAF_LIFETIME_MAX.as_secs() / 86_400;
        return Err(CaError::Input(format!(
            "a certificate can be valid for at most {days} days"
        )));
    }
    Ok(lifetime)
}

/// Parses the host names and addresses of an HTTPS API.
pub fn server_names(hosts: &[String]) -> Result<Vec<ServerName<'static>>, CaError> {
    let name = |host: &String| {
        ServerName::try_from(host.clone())
            .map_err(|_opaque| CaError::Input(format!("`{host}` is not a host name or IP address")))
    };
    hosts.iter().map(name).collect()
}

fn read_request(path: &Path) -> Result<CertificateRequest, CaError> {
    let bytes = durable::read_pem_or_der(path, caxton_pki::INSPECT_BYTES_MAX)?;
    let unusable = |what: &str| CaError::Input(format!("`{}`: {what}", path.display()));
    let found = caxton_pki::inspect(&bytes).map_err(|error| unusable(&error.to_string()))?;
    match <[caxton_pki::Artefact; 1]>::try_from(found) {
        Ok([caxton_pki::Artefact::Request(request)]) => Ok(request),
        Ok(_) | Err(_) => Err(unusable(
            "the file does not contain exactly one certificate request",
        )),
    }
}

fn refused(error: &VerifyChainError) -> CaError {
    CaError::Refused(format!("only a valid certificate can be renewed: {error}"))
}
