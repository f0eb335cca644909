//! Enrols a device, renews its certificate, and unenrols it.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use caxton_capabilities::{Address, Name};
use caxton_files::durable;
use caxton_pki::{CertificateRequest, CertificateSummary, SharedSigner};
use rcgen::SigningKey as _;
use tokio::time::{Instant, timeout};

use super::{
    DeviceError, Folder, Identity, KeyPlace, KeyStore,
    dial::{Caller, dial},
};
use crate::protocol::{
    CloseCode, EnrollAnswer, EnrollIntent, EnrollLine, EnrollToken, GATEWAY_LINE_BYTES_MAX, Lines,
    RefusalKind, line, printable, proof_bytes,
    tls::{self, Anchor},
    write_line,
};

/// The cluster may have to create a partition.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A certificate, with what a device needs beside it.
#[derive(Clone, Debug)]
pub struct Granted {
    pub agent: Address,
    pub chain: String,
    pub trust: String,
    pub gateways: Vec<String>,
}

/// A key that asks one of these gateways.
#[derive(Clone, Copy, Debug)]
pub struct Applicant<'a> {
    pub key: &'a SharedSigner,
    pub gateways: &'a [String],
}

impl Applicant<'_> {
    /// Enrols the key. Nothing is stored.
    pub async fn enroll(self, token: &EnrollToken, name: Name) -> Result<Granted, DeviceError> {
        let intent = EnrollIntent::Enroll {
            token: token.expose().to_string(),
            name,
        };
        self.ask(&Anchor::Root(token.root), intent)
            .await?
            .ok_or_else(no_certificate)
    }

    /// The same identity with a new certificate. Nothing is stored.
    pub(super) async fn renew(
        self,
        identity: &Identity,
        now: SystemTime,
    ) -> Result<Identity, DeviceError> {
        let record = identity.record.clone();
        let granted = self
            .ask(
                &Anchor::Bundle(identity.bundle.clone()),
                EnrollIntent::Renew {
                    agent: record.agent,
                },
            )
            .await?;
        Identity::granted(
            granted.ok_or_else(no_certificate)?,
            record.token,
            record.key,
            record.gateways,
            now,
        )
    }

    /// Asks one gateway after the other, while they cannot reach their cluster.
    async fn ask(
        self,
        anchor: &Anchor,
        intent: EnrollIntent,
    ) -> Result<Option<Granted>, DeviceError> {
        // The answer of a gateway says more than the silence of the others.
        let (mut gateways, mut refusal) = (self.gateways.to_vec(), None);
        loop {
            let dialled = dial(
                &gateways,
                Caller {
                    anchor,
                    own: None,
                    socket: None,
                },
            )
            .await
            .map_err(|error| refusal.take().unwrap_or(error))?;
            gateways.retain(|other| *other != dialled.gateway);
            let answer = timeout(
                ANSWER_TIMEOUT,
                self.exchange(&dialled.connection, intent.clone()),
            )
            .await;
            match answer.unwrap_or_else(|_late| {
                Err(CloseCode::Unavailable
                    .because("the gateway does not answer")
                    .into())
            }) {
                Ok(EnrollAnswer::Refused {
                    kind: kind @ RefusalKind::Unavailable,
                    reason,
                }) if !gateways.is_empty() => {
                    refusal = Some(DeviceError::Refused {
                        kind,
                        reason: printable(&reason),
                    });
                }
                Err(DeviceError::Closed(_)) if !gateways.is_empty() => {}
                Ok(EnrollAnswer::Certificate {
                    agent,
                    chain,
                    trust,
                    gateways,
                }) => {
                    return Ok(Some(Granted {
                        agent,
                        chain,
                        trust: trust.into(),
                        gateways: gateways.into(),
                    }));
                }
                Ok(EnrollAnswer::Unenrolled) => return Ok(None),
                Ok(EnrollAnswer::Refused { kind, reason }) => {
                    return Err(DeviceError::Refused {
                        kind,
                        reason: printable(&reason),
                    });
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn exchange(
        self,
        connection: &quinn::Connection,
        intent: EnrollIntent,
    ) -> Result<EnrollAnswer, DeviceError> {
        let request = CertificateRequest::encode(self.key)
            .map_err(|error| DeviceError::Key(error.to_string()))?;
        let proof = self
            .key
            .sign(&proof_bytes(&tls::exporter(connection)))
            .map_err(|error| DeviceError::Key(error.to_string()))?;
        let (mut send, receive) = connection
            .open_bi()
            .await
            .map_err(crate::protocol::Closed::from)?;
        write_line(
            connection,
            &mut send,
            line(&EnrollLine {
                intent,
                request,
                proof,
            }),
        )
        .await?;
        let answer = Lines::new(connection, receive, GATEWAY_LINE_BYTES_MAX)
            .parse()
            .await?;
        CloseCode::Goodbye.because("").send(connection);
        // Lets the connection send that, which frees the place of this address at the gateway.
        tokio::task::yield_now().await;
        Ok(answer)
    }
}

fn no_certificate() -> DeviceError {
    CloseCode::Protocol
        .because("the gateway's answer contains no certificate")
        .into()
}

#[derive(Clone, Debug)]
pub struct EnrollOptions {
    pub gateways: Vec<String>,
    pub token: EnrollToken,
    pub name: Name,
    pub store: KeyStore,
}

/// Enrols a device, and stores its identity. The key is stored first, so an interrupted enrolment is repeated with the same one; a
/// former identity stays until the new one is complete.
pub async fn enroll(
    folder: &Folder,
    options: EnrollOptions,
    now: SystemTime,
) -> Result<Identity, DeviceError> {
    durable::make_folder(&folder.0)?;
    let _lock = folder.lock()?;
    let former = match folder.identity() {
        Ok(former) if former.record.agent.agent != options.name => {
            return Err(DeviceError::Invalid(format!(
                "`{}` has the identity of `{}`: unenrol it first, or choose another folder with --dir",
                folder.0.display(),
                former.record.agent
            )));
        }
        Ok(former) => Some(former.record),
        Err(DeviceError::NotEnrolled(_) | DeviceError::Damaged { .. }) => None,
        Err(error) => return Err(error),
    };
    let repeated = former
        .as_ref()
        .filter(|former| former.token == options.token.id())
        .map(|former| former.key.clone());
    let is_wanted = |place: &KeyPlace| {
        place.store == options.store
            || (place.store == KeyStore::Generated && options.store == KeyStore::Machine)
    };
    let known = repeated.or_else(|| folder.pending().filter(is_wanted));
    let (place, key) =
        match known.and_then(|place| Some((place.open(&folder.0, None).ok()?, place))) {
            Some((key, place)) => (place, key),
            None => {
                let (place, key) = KeyPlace::generate(&folder.0, options.store)?;
                folder
                    .pending()
                    .filter(|unused| former.as_ref().is_none_or(|former| former.key != *unused))
                    .inspect(|unused| unused.delete(&folder.0));
                folder.set_pending(Some(&place))?;
                (place, key)
            }
        };
    let granted = Applicant {
        key: &key,
        gateways: &options.gateways,
    }
    .enroll(&options.token, options.name)
    .await?;
    let identity = Identity::granted(granted, options.token.id(), place, options.gateways, now)?;
    folder.save(&identity)?;
    folder.set_pending(None)?;
    if let Some(former) = former.filter(|former| former.key != identity.record.key) {
        former.key.delete(&folder.0);
    }
    Ok(identity)
}

/// Removes the agent from its cluster, unless `is_local`, and deletes identity and key. Returns whether the cluster has removed it.
pub async fn unenroll(
    folder: &Folder,
    identity: &Identity,
    gateways: &[String],
    secret_file: Option<&Path>,
    is_local: bool,
) -> Result<bool, DeviceError> {
    let mut is_removed = false;
    if !is_local {
        let (key, gateways) = (
            identity.record.key.open(&folder.0, secret_file)?,
            identity.gateways(gateways),
        );
        let intent = EnrollIntent::Unenroll {
            agent: identity.record.agent.clone(),
        };
        match (Applicant {
            key: &key,
            gateways: &gateways,
        })
        .ask(&Anchor::Bundle(identity.bundle.clone()), intent)
        .await
        {
            Ok(_) => is_removed = true,
            Err(DeviceError::Refused {
                kind: RefusalKind::NotEnrolled | RefusalKind::Revoked,
                ..
            }) => {}
            Err(error) => return Err(error),
        }
    }
    folder.clear(identity).map(|()| is_removed)
}

/// Completes a handshake with one gateway, which does not disturb a session. Returns the gateway's node and the time that it took.
pub async fn probe(identity: &Identity, gateway: &str) -> Result<(String, Duration), DeviceError> {
    let begun = Instant::now();
    let dialled = dial(
        &[gateway.to_owned()],
        Caller {
            anchor: &Anchor::Bundle(identity.bundle.clone()),
            own: None,
            socket: None,
        },
    )
    .await?;
    let chain = dialled.connection.peer_identity().and_then(|chain| {
        chain
            .downcast::<Vec<caxton_pki::CertificateDer<'static>>>()
            .ok()
    });
    let node = chain.and_then(|chain| CertificateSummary::parse(chain.first()?).ok()?.spiffe);
    Ok((
        node.map(|id| id.name().to_owned()).unwrap_or_default(),
        begun.elapsed(),
    ))
}
