//! Asks members for membership, for new certificates, or for the cluster state.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, stream};
use quinn::{Connection, Endpoint, VarInt};
use tokio::time::timeout;

use super::{
    Admitted, JOIN_TIMEOUT, JoinAnswer, JoinRequest, JoinServiceRequest, JoinToken, Renewal,
};
use crate::{
    address::{first_of, in_turn},
    transport::{
        dial::connect,
        frame::REPLY_BYTES_MAX,
        io::{Outgoing, read, write},
        refusal::{Refusal, shown},
        tls::{self, CertificateFinding, Expected},
    },
    trust::Trust,
    version::{self, RELEASE},
};

/// From the first packet to the answer of a request for the cluster state.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// Members asked at the same time: each costs a socket and a post-quantum handshake.
const REFRESHES_MAX: usize = 8;
/// The same for the question for the version, which mostly goes to stopped nodes.
const VERSION_PROBES_MAX: usize = 64;
/// Redirections that are followed: from a member to one with the CA.
const ELSEWHERE_MAX: usize = 8;

/// The node has not joined. Nothing was written, and the token was not used, unless the last answer was lost
/// on its way.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No address answered.
    #[error("no member could be reached: {0}")]
    Unreachable(String),
    /// The other end does not belong to the token's cluster. Nothing was sent.
    #[error(
        "{address} does not belong to the cluster of this join token ({refusal}); nothing was sent"
    )]
    OtherCluster {
        /// The address that answered.
        address: SocketAddr,
        /// Why it is not of the cluster.
        refusal: Refusal,
    },
    /// The member runs a release that does not work with this one. Nothing was sent.
    #[error(
        "{address} runs {release}, which does not work in one cluster with {RELEASE}: upgrade the cluster first"
    )]
    EarlierVersion {
        /// The address that answered.
        address: SocketAddr,
        /// Its release, such as `Caxton 0.2`.
        release: String,
    },
    /// The cluster refused the request.
    #[error("{address} refused: {reason}")]
    Refused {
        /// The address that refused.
        address: SocketAddr,
        /// Its own words.
        reason: Arc<str>,
    },
}

/// The cluster to ask for membership or certificates.
#[derive(Clone, Copy, Debug)]
pub struct Entrance<'a> {
    /// Addresses of members. All are tried; one that does not answer delays the next by 250 ms.
    pub seeds: &'a [SocketAddr],
    /// The address to ask from, where it leads to a member. The CA puts the address that it sees into the HTTPS
    /// certificate.
    pub source: Option<IpAddr>,
}

impl<'a> From<&'a [SocketAddr]> for Entrance<'a> {
    fn from(seeds: &'a [SocketAddr]) -> Self {
        Self {
            seeds,
            source: None,
        }
    }
}

impl<'a, const COUNT: usize> From<&'a [SocketAddr; COUNT]> for Entrance<'a> {
    fn from(seeds: &'a [SocketAddr; COUNT]) -> Self {
        Self::from(seeds.as_slice())
    }
}

/// Asks a cluster for membership.
///
/// # Errors
/// See [`JoinError`]. The first answer decides; addresses that do not answer are skipped.
///
/// # Cancel safety
/// A dropped join may have been granted: then its name is taken and the token has one use less.
pub async fn join(
    entrance: impl Into<Entrance<'_>>,
    token: &JoinToken,
    request: &JoinRequest,
) -> Result<(Admitted, SocketAddr), JoinError> {
    let request = JoinServiceRequest::Join(request.clone());
    ask_members(entrance.into(), *token.root(), &request).await
}

/// Asks a cluster for certificates for the key that a member still has. The other end must have a chain under
/// the root with this SHA-256.
///
/// # Errors
/// As [`join`].
///
/// # Cancel safety
/// Certificates that were granted but not received can be requested again.
pub async fn renew(
    entrance: impl Into<Entrance<'_>>,
    root: [u8; 32],
    request: &Renewal,
) -> Result<(Admitted, SocketAddr), JoinError> {
    ask_members(
        entrance.into(),
        root,
        &JoinServiceRequest::Renew(request.clone()),
    )
    .await
}

async fn ask_members(
    Entrance { seeds, source }: Entrance<'_>,
    root: [u8; 32],
    request: &JoinServiceRequest,
) -> Result<(Admitted, SocketAddr), JoinError> {
    let mut waiting = in_turn(seeds.iter().copied());
    let most = waiting.len() + ELSEWHERE_MAX;
    let mut tried: Vec<SocketAddr> = Vec::new();
    let mut silent = Vec::new();
    let mut stranger = None;
    while !waiting.is_empty() && tried.len() < most {
        // The wanted source may not lead there: each address is then tried from any.
        let from = |source| waiting.iter().map(move |address| (*address, source));
        let ways: Vec<_> = match source {
            Some(_) => from(source).chain(from(None)).collect(),
            None => from(None).collect(),
        };
        let reach = async |(address, source): (SocketAddr, Option<IpAddr>)| {
            let reaching = timeout(JOIN_TIMEOUT, reach(address, source, root));
            let late = |_elapsed| AskError::Silent(format!("no answer in {JOIN_TIMEOUT:?}").into());
            reaching.await.unwrap_or_else(|elapsed| Err(late(elapsed)))
        };
        let mut failures = Vec::new();
        let reached = first_of(&ways, reach, &mut failures).await;
        for ((address, source), error) in failures {
            if source.is_some() {
                continue;
            }
            tried.push(address);
            match error {
                AskError::Silent(reason) => silent.push(format!("{address}: {reason}")),
                AskError::Final(error) => stranger = stranger.or(Some(error)),
            }
        }
        waiting.retain(|address| !tried.contains(address));
        let Some(((address, _), connection)) = reached else {
            break;
        };
        tried.push(address);
        waiting.retain(|other| *other != address);
        match timeout(JOIN_TIMEOUT, exchange(&connection, request)).await {
            Ok(Ok(JoinAnswer::Admitted(admitted))) => return Ok((*admitted, address)),
            Ok(Ok(JoinAnswer::Elsewhere(others))) => {
                waiting = in_turn(others.into_iter().chain(waiting));
                waiting.retain(|address| !tried.contains(address));
            }
            Ok(Ok(JoinAnswer::Refused(reason))) => {
                let reason = shown(&reason);
                return Err(JoinError::Refused { address, reason });
            }
            Ok(Err(reason)) => silent.push(format!("{address}: {reason}")),
            Err(_elapsed) => silent.push(format!("{address}: no answer in {JOIN_TIMEOUT:?}")),
        }
    }
    if let Some(stranger) = stranger {
        return Err(stranger);
    }
    if silent.is_empty() {
        silent.push("no member with the CA is known".to_owned());
    }
    Err(JoinError::Unreachable(silent.join("; ")))
}

enum AskError {
    Silent(Arc<str>),
    Final(JoinError),
}

/// Asks all members at `seeds`, a few at a time, for the cluster state signed by the CA, and yields each
/// answer as it arrives. Their chain must be under one of `roots`. Revocations are not checked, and an answer
/// is trusted only for its signature.
pub fn refresh(seeds: &[SocketAddr], roots: &[[u8; 32]]) -> impl Stream<Item = Vec<u8>> {
    let asked = stream::iter(seeds).map(move |seed| async move {
        for root in roots {
            let asked = timeout(
                REFRESH_TIMEOUT,
                ask(*seed, *root, &JoinServiceRequest::State),
            )
            .await;
            if let Ok(Ok(Some(state))) = asked {
                return Some(state);
            }
        }
        None
    });
    asked
        .buffer_unordered(REFRESHES_MAX)
        .filter_map(std::future::ready)
}

async fn ask<T: serde::de::DeserializeOwned>(
    address: SocketAddr,
    root: [u8; 32],
    request: &JoinServiceRequest,
) -> Result<T, AskError> {
    let connection = reach(address, None, root).await?;
    exchange(&connection, request)
        .await
        .map_err(AskError::Silent)
}

/// A connection to a member whose chain ends with the root that has this SHA-256.
async fn reach(
    address: SocketAddr,
    source: Option<IpAddr>,
    root: [u8; 32],
) -> Result<Connection, AskError> {
    let any = match address {
        SocketAddr::V4(_) => IpAddr::from([0; 4]),
        SocketAddr::V6(_) => IpAddr::from([0; 16]),
    };
    let source = source.unwrap_or(any);
    if source.is_ipv4() != address.is_ipv4() {
        let reason = format!("the address cannot be reached from {source}");
        return Err(AskError::Silent(reason.into()));
    }
    // A machine without IPv6 has no socket for it, but may reach the cluster by IPv4.
    let endpoint = Endpoint::client(SocketAddr::new(source, 0)).map_err(|error| {
        AskError::Silent(format!("cannot open a socket at {source}: {error}").into())
    })?;
    let verdict = CertificateFinding::default();
    let nobody = Arc::new(Trust::new(Vec::new()));
    let expected = Expected::UnderRoot(root);
    let crypto = tls::client(None, &nobody, expected, Arc::clone(&verdict));
    let connection =
        connect(&endpoint, address, crypto)
            .await
            .map_err(|error| match verdict.get() {
                Some(refusal) => AskError::Final(JoinError::OtherCluster {
                    address,
                    refusal: refusal.clone(),
                }),
                None => AskError::Silent(error.to_string().into()),
            })?;
    let offered =
        tls::protocol(&connection).and_then(|protocol| version::of_join_protocol(&protocol));
    if let Some(earlier) = offered.filter(|offered| version::check(*offered).is_err()) {
        connection.close(VarInt::from_u32(0), b"");
        let release = version::release(earlier);
        return Err(AskError::Final(JoinError::EarlierVersion {
            address,
            release,
        }));
    }
    Ok(connection)
}

/// The addresses among `seeds` at which a member has an earlier cluster version, each with its release. Its chain must be
/// under one of `roots`. Addresses that do not answer delay the result by seconds.
pub async fn earlier_members(
    seeds: &[SocketAddr],
    roots: &[[u8; 32]],
) -> Vec<(SocketAddr, String)> {
    let ask = async |seed: SocketAddr| {
        for root in roots {
            match timeout(REFRESH_TIMEOUT, reach(seed, None, *root)).await {
                Ok(Err(AskError::Final(JoinError::EarlierVersion { release, .. }))) => {
                    return Some((seed, release));
                }
                Ok(Err(AskError::Final(_other_root))) => {}
                Ok(Ok(_) | Err(AskError::Silent(_))) | Err(_) => break,
            }
        }
        None
    };
    let asked = stream::iter(seeds.to_vec())
        .map(ask)
        .buffered(VERSION_PROBES_MAX);
    asked.filter_map(std::future::ready).collect().await
}

/// Sends one request and reads its answer, or returns why there is none.
async fn exchange<T: serde::de::DeserializeOwned>(
    connection: &Connection,
    request: &JoinServiceRequest,
) -> Result<T, Arc<str>> {
    let exchange = async {
        let (send, mut receive) = connection.open_bi().await.ok()?;
        let mut send = Outgoing::new(send);
        write(&mut send, request).await.ok()?;
        send.finish().ok()?;
        read::<T>(&mut receive, REPLY_BYTES_MAX).await.ok()
    };
    let answer = exchange.await;
    let reason = connection.close_reason();
    // The endpoint completes the close in the background, which takes 0.1 s.
    connection.close(VarInt::from_u32(0), b"");
    answer.ok_or_else(|| {
        reason.map_or_else(
            || "the answer is malformed".into(),
            |reason| shown(&reason.to_string()),
        )
    })
}
