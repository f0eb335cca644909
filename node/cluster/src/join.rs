//! Joins a cluster: finds a join token, creates keys, and gets certificates from the CA.

use std::{
    fs,
    future::ready,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use caxton_config::{Config, Mode, Secret};
use caxton_environment::key_files::{IdentityError, read_text, refuse_exposed};
use caxton_files::{
    FileError, durable,
    text::{self, WordError},
};
use caxton_mesh::join::{
    Entrance, JoinError, JoinRequest, JoinToken, ParseJoinTokenError, join, refresh,
};
use caxton_pki::{CertificateRequest, Purpose, VerifyChainError};
use futures_util::StreamExt as _;
use zeroize::Zeroizing;

use super::{
    addresses::Missing,
    files::{self, Keys, Membership, keep_members},
    socket::MeshSocket,
    state::{self, SignedState, StateError},
};

/// Timeout for members to send their cluster state. Members that are down do not delay the start further.
const NEWEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The node did not join the cluster. Its files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum JoinClusterError {
    #[error(
        "joining needs a token: run `caxton token create --join` on a member, and pass the line that it prints with --token-file FILE or --token-stdin (no development node on this machine has left one for {seeds})"
    )]
    NoToken { seeds: String },
    #[error(transparent)]
    Token(#[from] ParseJoinTokenError),
    /// The text has more than a token.
    #[error("the join token cannot be used: {0}")]
    TokenText(WordError),
    #[error("`{seed}` cannot be resolved: {reason}")]
    Seed { seed: String, reason: String },
    #[error(
        "`{seeds}` is this node's own address: name the other members in mesh.join, or with --join"
    )]
    OwnAddress { seeds: String },
    /// The cluster could not be reached, or refused the node.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] IdentityError),
    #[error(
        "`{data}` is the data of a member of the cluster `{cluster}`, and the join token is for another one: choose another folder with --data"
    )]
    OtherCluster { data: PathBuf, cluster: String },
    #[error(
        "`{data}` is the data of a node with a CA of its own and no other members, which cannot move into another cluster: choose another folder with --data, or another --name"
    )]
    Founder { data: PathBuf },
    #[error("the cluster's response is not valid: {0}")]
    State(String),
    #[error("the certificate that the cluster issued is not valid: {0}")]
    Unusable(String),
    #[error("the certificate request could not be created: {0}")]
    Request(String),
}

impl From<StateError> for JoinClusterError {
    fn from(error: StateError) -> Self {
        Self::State(error.to_string())
    }
}

/// A node that is a member or wants to join.
#[derive(Debug)]
pub struct Applicant<'a> {
    pub config: &'a Config,
    pub data: &'a Path,
    /// The join token from standard input, if it was given there.
    pub token: Option<&'a Secret>,
    pub socket: &'a MeshSocket,
    pub now: SystemTime,
}

/// A join token, and whether an operator gave it to this node. A development node also finds tokens of its neighbours.
struct FoundToken {
    token: JoinToken,
    is_given: bool,
}

/// The membership of this node, from its data folder or from the cluster that it joins; none without a cluster.
pub async fn membership(applicant: &Applicant<'_>) -> Result<Option<Membership>, JoinClusterError> {
    let Applicant {
        config, data, now, ..
    } = *applicant;
    let joins = !config.mesh.join.0.is_empty();
    let there = Membership::read(data, now)?;
    let holds_authority = caxton_ca::authority_folder(data).exists();
    // On a CA with members, `mesh.join` has their addresses. Production nodes share one list of addresses, which the
    // first of them has before it has members.
    let is_alone = there.as_ref().is_none_or(Membership::is_alone);
    if joins && holds_authority && is_alone && config.node.mode == Mode::Development {
        return Err(JoinClusterError::Founder {
            data: data.to_owned(),
        });
    }
    match there {
        Some(there) if joins && !holds_authority => rejoin(applicant, there).await.map(Some),
        // A control node can be removed too, and its certificate can expire.
        Some(there) if joins && !is_alone => match rejoin(applicant, there).await {
            Ok(there) => Ok(Some(there)),
            Err(refused @ JoinClusterError::Join(JoinError::Refused { .. })) => Err(refused),
            // If no other node has a CA, this one renews its certificate by itself.
            Err(error) => {
                tracing::warn!(%error, "this control node has not joined its cluster again");
                Ok(Membership::read(data, now)?)
            }
        },
        Some(there) => Ok(Some(there)),
        None if joins => {
            if applicant.socket.configured.is_empty() {
                let missing = applicant.socket.missing.first().cloned();
                return Err(missing.map_or_else(
                    || JoinClusterError::Seed {
                        seed: config.mesh.join.0.join(", "),
                        reason: "the name has no address".to_owned(),
                    },
                    |Missing { seed, reason }| JoinClusterError::Seed { seed, reason },
                ));
            }
            let Some(found) = applicant.find_token()? else {
                let seeds = config.mesh.join.0.join(", ");
                return Err(JoinClusterError::NoToken { seeds });
            };
            let keys = Keys::read_or_make(data)?;
            applicant.join(&found.token, keys).await.map(Some)
        }
        None => Ok(None),
    }
}

/// Lets a member whose certificate is no longer accepted join again with a new token, under its name and with its data.
///
/// SECURITY: the member proves its identity with its key. A removed member needs a new key, and a token that an
/// operator gave to it; a token that a neighbour left for everybody is not enough.
async fn rejoin(
    applicant: &Applicant<'_>,
    there: Membership,
) -> Result<Membership, JoinClusterError> {
    let Applicant {
        config, data, now, ..
    } = *applicant;
    let name = config.node.name.as_str();
    if there.name().as_deref() != Some(name) {
        return Ok(there);
    }
    let is_expired = there.is_expired(now);
    let found = match applicant.find_token() {
        Ok(found) => found,
        // The token file is usually deleted after the first start, as it should be.
        Err(_) if !is_expired => None,
        Err(error) => return Err(error),
    };
    let Some(FoundToken { token, is_given }) = found else {
        // A node that can sign may replace its certificate later in its start, and reports it there.
        if is_expired && config.security.ca_passphrase_file.is_none() {
            tracing::error!(
                "this node's certificate has expired, and no member accepts it: make a token with `caxton token create --join` on a member, and start this node with --join and --token-file; its agents stay"
            );
        }
        return Ok(there);
    };
    let is_new = is_given && files::used_token(data).as_deref() != Some(token.id());
    if !is_expired && !is_new {
        return Ok(there);
    }
    let newest = newest(&applicant.socket.places(data), &token, now).await;
    if let Some(newest) = &newest
        && !is_one_cluster(&there.state, newest, name)
    {
        return Err(JoinClusterError::OtherCluster {
            data: data.to_owned(),
            cluster: there.state.state.cluster,
        });
    }
    let is_removed = newest
        .as_ref()
        .is_some_and(|newest| is_removed(newest, name));
    let is_accepted = match &newest {
        Some(newest) => is_accepted(&there, newest, now),
        None => !is_expired,
    };
    if is_accepted {
        if newest.is_some() {
            files::keep_used_token(data, token.id())?;
        }
        return Ok(there);
    }
    if is_removed && !is_given {
        tracing::error!(
            "this node was removed from its cluster: to add it again, make a token with `caxton token create --join` and start it with --token-file"
        );
        return Ok(there);
    }
    let keys = if is_removed {
        Keys::read_or_make(data)?
    } else {
        there.keys
    };
    let joined = applicant.join(&token, keys).await?;
    tracing::warn!(
        name,
        "this node has joined its cluster again, with its data"
    );
    Ok(joined)
}

fn is_removed(newest: &SignedState, name: &str) -> bool {
    newest.state.removed.iter().any(|gone| gone == name)
}

/// Whether members accept this node. A removal is checked separately, because a CA that was restored from a backup may
/// not know all certificates that it should have revoked.
fn is_accepted(there: &Membership, newest: &SignedState, now: SystemTime) -> bool {
    let is_removed = there.name().is_some_and(|name| is_removed(newest, &name));
    !is_removed && there.is_accepted_by(&newest.bundle, now)
}

/// Parses a token from a text that a person or a secret store provided.
fn parse_token(text: &str) -> Result<JoinToken, JoinClusterError> {
    Ok(text::word(text)
        .map_err(JoinClusterError::TokenText)?
        .parse()?)
}

/// Whether two states are of the same cluster: they have a common root, or, after a root rotation that this node
/// missed, the cluster's name and this node's.
fn is_one_cluster(held: &SignedState, newest: &SignedState, name: &str) -> bool {
    let mut roots = newest.bundle.mesh_roots().iter();
    if roots.any(|root| held.bundle.mesh_roots().contains(root)) {
        return true;
    }
    let (members, removed) = (&newest.state.members, &newest.state.removed);
    let is_known = members.iter().chain(removed).any(|known| known == name);
    is_known && held.state.cluster == newest.state.cluster
}

/// The newest state of the members, verified with the token's root.
async fn newest(seeds: &[SocketAddr], token: &JoinToken, now: SystemTime) -> Option<SignedState> {
    let roots = [*token.root()];
    let held = |bytes: Vec<u8>| ready(state::first(&bytes, token.root(), now).ok());
    refresh(seeds, &roots)
        .filter_map(held)
        .take_until(tokio::time::sleep(NEWEST_TIMEOUT))
        .fold(None, |newest: Option<SignedState>, held| {
            let is_later = newest.as_ref().is_none_or(|newest| held.rank > newest.rank);
            ready(if is_later { Some(held) } else { newest })
        })
        .await
}

impl Applicant<'_> {
    /// Gets certificates for these keys from the cluster, and stores them.
    async fn join(&self, token: &JoinToken, keys: Keys) -> Result<Membership, JoinClusterError> {
        let failed = |error: caxton_pki::RequestError| JoinClusterError::Request(error.to_string());
        let mut request = JoinRequest::new(
            token,
            self.config.node.name.as_str(),
            CertificateRequest::encode(&keys.mesh).map_err(failed)?,
            CertificateRequest::encode(&keys.web).map_err(failed)?,
        );
        request.is_protected = self.config.is_protected();
        let mut seeds = self.socket.places(self.data);
        seeds.retain(|seed| !self.socket.is_own(*seed));
        if seeds.is_empty() {
            let seeds = self.config.mesh.join.0.join(", ");
            return Err(JoinClusterError::OwnAddress { seeds });
        }
        let entrance = Entrance {
            seeds: &seeds,
            source: self.socket.api_address(self.config),
        };
        let (admitted, _by) = join(entrance, token, &request).await?;
        let known = [&admitted.seeds[..], &seeds].concat();
        let held = state::first(&admitted.state, token.root(), self.now)?;
        let membership = Membership::from_admitted(admitted, keys, held);
        // The certificates are tried before they are stored.
        membership.credentials()?;
        let unusable = |error: VerifyChainError| JoinClusterError::Unusable(error.to_string());
        let (leaf, others) = membership.mesh_chain.split_first().ok_or_else(|| {
            JoinClusterError::Unusable("the response contains no certificate".to_owned())
        })?;
        let bundle = &membership.state.bundle;
        bundle
            .verify(leaf, others, self.now, Purpose::MeshClient)
            .map_err(unusable)?;
        keep_members(self.data, &known, &files::agreed(self.data))?;
        membership.write(self.data)?;
        files::keep_used_token(self.data, token.id())?;
        Ok(membership)
    }

    /// The token from standard input or a file, or one that a development node of the same user has left.
    fn find_token(&self) -> Result<Option<FoundToken>, JoinClusterError> {
        let given = |text: &str| -> Result<_, JoinClusterError> {
            let (token, is_given) = (parse_token(text)?, true);
            Ok(Some(FoundToken { token, is_given }))
        };
        if let Some(token) = self.token {
            return given(token.expose());
        }
        if let Some(path) = &self.config.mesh.token_file {
            refuse_exposed(path)?;
            return given(&read_text(path)?);
        }
        let doors = self.config.node.doors.as_ref();
        let Some(folder) = doors.filter(|_| self.config.node.mode == Mode::Development) else {
            return Ok(None);
        };
        let configured = self.socket.configured.iter();
        let near = configured.filter(|seed| seed.ip().is_loopback());
        for path in near.map(|seed| neighbour_token_path(folder, seed.port())) {
            if path.exists() {
                refuse_exposed(&path)?;
                let (token, is_given) = (parse_token(&read_text(&path)?)?, false);
                return Ok(Some(FoundToken { token, is_given }));
            }
        }
        Ok(None)
    }
}

fn neighbour_token_path(folder: &Path, port: u16) -> PathBuf {
    folder.join(format!("{port}.token"))
}

/// A join token that a development node leaves for other nodes of the same user on this machine. Only this user can
/// read the file. It is removed when the node stops.
#[derive(Debug)]
pub(crate) struct NeighbourToken(PathBuf);

impl NeighbourToken {
    /// Writes the token; `None` if this node leaves none.
    pub(crate) fn leave(
        config: &Config,
        mesh: SocketAddr,
        token: &JoinToken,
    ) -> Result<Option<Self>, IdentityError> {
        use std::os::unix::fs::DirBuilderExt as _;
        let Some(folder) = config
            .node
            .doors
            .as_ref()
            .filter(|_| config.node.mode == Mode::Development)
        else {
            return Ok(None);
        };
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)
            .map_err(|source| {
                IdentityError::File(FileError {
                    path: folder.clone(),
                    source,
                })
            })?;
        let path = neighbour_token_path(folder, mesh.port());
        let line = Zeroizing::new(format!("{}\n", *token.expose()));
        durable::write(&path, line.as_bytes(), 0o600)?;
        Ok(Some(Self(path)))
    }
}

impl Drop for NeighbourToken {
    fn drop(&mut self) {
        let _gone_already = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use caxton_ca::{Protection, Terms};
    use caxton_environment::Environment;

    use super::*;
    use crate::founding::{Founder, found_with};

    #[test]
    fn removed_member_is_not_accepted_with_an_unrevoked_certificate() {
        let data = tempfile::tempdir().unwrap();
        let (now, day) = (Environment::new().now(), Duration::from_secs(86_400));
        let founder = Founder::new(data.path(), "acme.example", "node-1");
        found_with(founder, &[], Protection::Plain, Terms::default(), day, now).unwrap();
        let there = Membership::read(data.path(), now).unwrap().unwrap();
        let mut newest = there.state.clone();
        assert!(is_accepted(&there, &newest, now));
        newest.state.removed.push("node-1".to_owned());
        assert!(!is_accepted(&there, &newest, now));
    }

    #[test]
    fn removed_control_node_can_join_again() {
        let data = tempfile::tempdir().unwrap();
        let (now, day) = (Environment::new().now(), Duration::from_secs(86_400));
        let founder = Founder::new(data.path(), "acme.example", "node-1");
        found_with(founder, &[], Protection::Plain, Terms::default(), day, now).unwrap();
        let mut there = Membership::read(data.path(), now).unwrap().unwrap();
        assert!(there.is_alone());
        there.state.state.members = vec!["node-2".to_owned()];
        assert!(!there.is_alone(), "it was removed");
        there.state.state.members.push("node-1".to_owned());
        assert!(!there.is_alone());
    }
}
