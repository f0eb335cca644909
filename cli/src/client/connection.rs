//! Selects the server of a cluster, and follows the cluster to a new root certificate: the command requests the new root
//! over a connection that the certificate authorities in the context still verify.

use std::time::Duration;

use caxton_api::{paths, types::TrustedRoots};
use caxton_pki::{CertificateDer, CertificateSummary, pem};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use reqwest::{Method, Response, Url};

use super::{
    fault,
    tls::{self, Offer},
};
use crate::{
    context::{Target, addresses},
    error::CliError,
    exit::Exit,
    explain,
};

/// How long a node may take to accept a connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before the next server is tried in parallel. A dead server delays each command by this much.
const HEAD_START: Duration = Duration::from_millis(250);
/// Maximum size of the list of roots. Today there are two for the mesh with 7.5 KB each, and one for the web.
const ROOTS_BYTES_MAX: usize = 1 << 20;

/// In the subject of a cluster's web root.
const WEB_ROOT: &str = "Caxton web root";

/// One server with its TLS configuration.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    /// `https://host:port`.
    pub(super) server: String,
    http: reqwest::Client,
}

impl Connection {
    /// Prepares connections to all servers of a target; nothing is sent yet.
    ///
    /// # Errors
    /// An address or the certificates of the context are not valid.
    pub(super) fn all(target: &Target) -> Result<Vec<Self>, CliError> {
        addresses(&target.server)
            .map(|server| Self::new(server, target, &target.ca_pem, Offer::All))
            .collect()
    }

    fn new(server: &str, target: &Target, ca_pem: &str, offer: Offer) -> Result<Self, CliError> {
        let host = fault::host(server)?;
        let tls = tls::config(ca_pem, target.certificate.as_ref(), offer)?;
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .https_only(true)
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("caxton/", env!("CARGO_PKG_VERSION")));
        if fault::is_loopback(&host) {
            // A proxy cannot reach the loopback interface of this machine.
            builder = builder.no_proxy();
        }
        let http = builder.build().map_err(|error| {
            let what = "the HTTP client cannot be created";
            CliError::new(&explain::INTERNAL, Exit::Failed, what).because(&error)
        })?;
        Ok(Self {
            server: server.to_owned(),
            http,
        })
    }

    /// A connection without TLS.
    pub(super) fn plain(server: &str, http: reqwest::Client) -> Self {
        Self {
            server: server.to_owned(),
            http,
        }
    }

    /// Sends a request without following the cluster to a new root.
    pub(super) async fn execute_plain(
        &self,
        request: reqwest::Request,
    ) -> reqwest::Result<Response> {
        self.http.execute(request).await
    }

    /// The URL of a path.
    pub(super) fn url(&self, path: &str) -> Result<Url, CliError> {
        let text = format!("{}{path}", self.server);
        Url::parse(&text).map_err(|error| {
            let what = format!("invalid address `{text}`");
            CliError::new(&explain::INPUT, Exit::Usage, what).because(&error)
        })
    }

    /// A request without a body.
    pub(super) fn request(&self, method: Method, url: Url) -> reqwest::RequestBuilder {
        self.http.request(method, url)
    }

    /// Sends a request. If the context lacks the authority that issued the server's certificate, the cluster may have a new
    /// root. Then the request is sent again with that root, which is returned with its connection.
    pub(super) async fn execute(
        &self,
        request: reqwest::Request,
        target: &Target,
    ) -> Result<(Response, Option<Successor>), CliError> {
        let retry = request.try_clone();
        let error = match self.http.execute(request).await {
            Ok(answer) => return Ok((answer, None)),
            Err(error) => error,
        };
        let refused = |error| fault::of_transport(&error, &self.server, target);
        let Some(retry) = retry.filter(|_| fault::is_unknown_authority(&error)) else {
            return Err(refused(error));
        };
        let Some(successor) = self.successor(target).await else {
            return Err(refused(error));
        };
        let answer = successor.connection.http.execute(retry).await;
        Ok((answer.map_err(refused)?, Some(successor)))
    }

    /// Requests the current roots of the cluster.
    ///
    /// SECURITY: to clients that support only classical signatures, a node presents a chain under the web root, and that root
    /// stays the same when the mesh gets a new one. So the context still verifies the server that sends the new root, as for
    /// any other request: an attacker who can forge this connection can impersonate the API anyway.
    async fn successor(&self, target: &Target) -> Option<Successor> {
        let known = Self::new(&self.server, target, &target.ca_pem, Offer::Classical).ok()?;
        let mut request = known.request(Method::GET, known.url(paths::TRUST).ok()?);
        if let Some(key) = &target.api_key {
            request = request.bearer_auth(key.expose());
        }
        let mut answer = request.timeout(CONNECT_TIMEOUT).send().await.ok()?;
        let mut body = Vec::new();
        while let Some(chunk) = answer.chunk().await.ok()? {
            body.extend_from_slice(&chunk);
            if body.len() > ROOTS_BYTES_MAX {
                return None;
            }
        }
        let roots: TrustedRoots = serde_json::from_slice(&body).ok()?;
        let ca_pem = succeed(&target.ca_pem, &roots.pem)?;
        let connection = Self::new(&self.server, target, &ca_pem, Offer::All).ok()?;
        Some(Successor { connection, ca_pem })
    }

    /// Whether the server answers.
    async fn probe(&self, target: &Target) -> Result<(Self, Option<String>), CliError> {
        let request = self.request(Method::GET, self.url(paths::LIVE)?);
        let request = request.timeout(CONNECT_TIMEOUT).build();
        let request = request.map_err(|error| fault::of_transport(&error, &self.server, target))?;
        let (answer, successor) = self.execute(request, target).await?;
        if answer.status().is_server_error() {
            return Err(fault::not_ours(answer.status(), &[]));
        }
        Ok(match successor {
            Some(Successor { connection, ca_pem }) => (connection, Some(ca_pem)),
            None => (self.clone(), None),
        })
    }
}

/// A connection under the cluster's new roots.
#[derive(Debug)]
pub(super) struct Successor {
    pub(super) connection: Connection,
    /// The certificates that the context trusts from now on.
    pub(super) ca_pem: String,
}

/// Returns the first of several servers that answers; they are tried in the given order.
///
/// # Errors
/// No server answers; the error lists the reason for each.
pub(super) async fn first(
    connections: &[Connection],
    target: &Target,
) -> Result<(Connection, Option<String>), CliError> {
    let mut waiting = FuturesUnordered::new();
    let mut rest = connections.iter();
    let mut refusals: Vec<CliError> = Vec::new();
    loop {
        waiting.extend(rest.next().map(|connection| connection.probe(target)));
        let is_last = rest.len() == 0;
        tokio::select! {
            probed = waiting.next() => match probed {
                Some(Ok(found)) => return Ok(found),
                Some(Err(refusal)) => refusals.push(refusal),
                None => break,
            },
            () = tokio::time::sleep(HEAD_START), if !is_last => {}
        }
    }
    // An untrusted server is a better explanation than an unreachable one.
    refusals.sort_by_key(|refusal| refusal.code == explain::NO_NODE.code);
    let reasons = refusals.iter().flat_map(|refusal| {
        let whys = refusal.why.iter().map(|why| format!("  {why}"));
        std::iter::once(refusal.what.clone()).chain(whys)
    });
    let why = reasons.collect();
    let first = refusals.into_iter().next();
    Err(first.map_or_else(
        || {
            CliError::new(
                &explain::NO_NODE,
                Exit::Unreachable,
                "no server address is given",
            )
        },
        |refusal| CliError {
            why,
            ..refusal.about(format!(
                "none of the {} addresses of the cluster is usable",
                connections.len()
            ))
        },
    ))
}

/// The certificates that a context trusts after the cluster has published its roots: these roots, and all certificates that
/// are not roots of the cluster, such as the user's own authority. `None` if the cluster published no root.
pub(crate) fn succeed(before: &str, published: &str) -> Option<String> {
    let published = pem::decode_certificates(published).ok()?;
    if published.is_empty() {
        return None;
    }
    let is_own = |summary: CertificateSummary| {
        !summary.is_post_quantum && !summary.subject.contains(WEB_ROOT)
    };
    let is_kept = |certificate: &CertificateDer<'_>| {
        !published.contains(certificate) && CertificateSummary::parse(certificate).is_ok_and(is_own)
    };
    let mut after = published.clone();
    after.extend(
        pem::decode_certificates(before)
            .ok()?
            .into_iter()
            .filter(is_kept),
    );
    Some(pem::encode_certificates(&after))
}

/// The same for a context that has some of the published roots, but not all. SECURITY: one that trusts only another authority
/// must not begin to trust the cluster's.
pub(super) fn refreshed(before: &str, published: &str) -> Option<String> {
    let (own, new) = (
        pem::decode_certificates(before).ok()?,
        pem::decode_certificates(published).ok()?,
    );
    let known = new.iter().filter(|root| own.contains(root)).count();
    (1..new.len())
        .contains(&known)
        .then(|| succeed(before, published))?
}

#[cfg(test)]
#[path = "connection_tests.rs"]
mod tests;
