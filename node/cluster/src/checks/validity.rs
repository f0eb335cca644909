//! Checks what expires on a node, and when to warn. Pure.

use std::time::{Duration, SystemTime};

use super::{Check, date, span};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// What expires on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The certificate that identifies the node to other members.
    Certificate,
    /// The certificate of the management API.
    ApiCertificate,
    /// A CA certificate in a file that the configuration names.
    CaFile,
    /// Roots of the cluster's authority.
    Root,
    Intermediate,
    RevocationList,
    /// The time that a member works without contact to other members.
    Contact,
    /// The access state, as this node last received it.
    Policies,
    ApiKey,
    /// The keys of the issuer of JSON Web Tokens.
    JwtKeys,
}

/// The validity of one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Validity {
    pub kind: Kind,
    /// Distinguishes objects of one kind; empty if there is only one. Not shown in checks.
    pub name: String,
    pub(crate) not_before: Option<SystemTime>,
    pub not_after: SystemTime,
    /// How long before the end to warn: by then it should have been renewed.
    pub warn_before: Duration,
}

impl Validity {
    pub fn new(kind: Kind, not_after: SystemTime) -> Self {
        Self {
            kind,
            name: String::new(),
            not_before: None,
            not_after,
            warn_before: 14 * DAY,
        }
    }

    pub fn named(self, name: impl Into<String>) -> Self {
        let name = name.into();
        Self { name, ..self }
    }

    /// Warns when a quarter of the validity is left, but at most 14 days: certificates can be valid for years or hours.
    pub fn from(self, not_before: SystemTime) -> Self {
        let life = self.not_after.duration_since(not_before);
        Self {
            not_before: Some(not_before),
            warn_before: (life.unwrap_or_default() / 4).min(14 * DAY),
            ..self
        }
    }

    pub fn warn_before(self, warn_before: Duration) -> Self {
        Self {
            warn_before,
            ..self
        }
    }

    fn has_begun(&self, now: SystemTime) -> bool {
        self.not_before.is_none_or(|from| from <= now)
    }

    fn is_valid(&self, now: SystemTime) -> bool {
        self.has_begun(now) && now <= self.not_after
    }
}

impl Kind {
    pub(crate) const ALL: [Self; 10] = [
        Self::Certificate,
        Self::ApiCertificate,
        Self::CaFile,
        Self::Root,
        Self::Intermediate,
        Self::RevocationList,
        Self::Contact,
        Self::Policies,
        Self::ApiKey,
        Self::JwtKeys,
    ];

    /// The name of the check, and of the kind in metrics.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::ApiCertificate => "api-certificate",
            Self::CaFile => "ca-files",
            Self::Root => "root",
            Self::Intermediate => "intermediate",
            Self::RevocationList => "revocation-lists",
            Self::Contact => "contact",
            Self::Policies => "policies",
            Self::ApiKey => "api-keys",
            Self::JwtKeys => "jwt-keys",
        }
    }

    const fn noun(self) -> &'static str {
        match self {
            Self::Certificate => "the node's certificate",
            Self::ApiCertificate => "the certificate of the API",
            Self::CaFile => "a CA certificate that the configuration names",
            Self::Root => "the cluster's root certificate",
            Self::Intermediate => "the cluster's intermediate certificate",
            Self::RevocationList => "the revocation list",
            Self::Contact => "the time allowed without contact to other members",
            Self::Policies => "the node's copy of the policies",
            Self::ApiKey => "an API key",
            Self::JwtKeys => "the key set of the JSON Web Token issuer",
        }
    }

    pub(super) const fn remedy(self) -> &'static str {
        match self {
            Self::Certificate => {
                "the node renews its certificate by itself while it can reach a member with the CA: \
                 check that with caxton cluster members, and see the node's log for why renewal fails"
            }
            Self::ApiCertificate => {
                "renew the files of api.tls.certificate and api.tls.key, then reload the node: systemctl reload caxton, \
                 or kill -HUP; a certificate of the cluster is renewed by the node itself"
            }
            Self::CaFile => {
                "caxton config validate names the file: replace it with the CA's current certificate, then restart the node"
            }
            Self::Root => "run caxton security rotate-root on any node",
            Self::Intermediate => "run caxton security rotate-intermediate on any node",
            Self::RevocationList | Self::Policies => {
                "start most of the control nodes, or restore the network to them: without a valid copy this node refuses \
                 all requests. caxton cluster members shows which members are up"
            }
            Self::Contact => {
                "check the network between the nodes and whether the others are running: without contact this node \
                 refuses all requests. If DATA/state-unsaved or DATA/control/unsaved exists, see \"A full disk\" in docs/operating/recovery.md"
            }
            Self::ApiKey => {
                "find the key with caxton apikey list, and replace it with caxton apikey create"
            }
            Self::JwtKeys => {
                "check auth.jwt.jwks_url or auth.jwt.keys_file; see the node's log for why the keys cannot be read"
            }
        }
    }

    /// The wrong clock is either this machine's, or was the CA's.
    const fn remedy_before_start(self) -> &'static str {
        match self {
            Self::Certificate | Self::RevocationList => {
                "set the clock of this machine (timedatectl status), then restart the node; if the clock is right now \
                 and was ahead before, restart the control nodes with the CA's passphrase"
            }
            _ => "set the clock of this machine (timedatectl status), then restart the node",
        }
    }

    /// Members refuse an expired certificate, so the node cannot request a new one.
    const fn remedy_after_end(self) -> &'static str {
        match self {
            Self::Certificate => {
                "make a token with `caxton token create --join` on another node, and start this node with \
                 --join HOST:PORT --token-stdin: its agents stay. If the certificates of all nodes have expired, first \
                 restart the control nodes with the CA's passphrase"
            }
            other => other.remedy(),
        }
    }

    /// The object that decides the check. Of authorities it is the newest, because older ones may expire; of API keys
    /// the next to expire, because an expired key is no fault; of all others the first to expire.
    fn decisive<'a>(self, all: &[&'a Validity], now: SystemTime) -> Option<&'a Validity> {
        let all = all.iter().copied();
        match self {
            Self::Root | Self::Intermediate => {
                all.max_by_key(|one| (one.is_valid(now), one.not_after))
            }
            Self::ApiKey => all
                .filter(|one| one.is_valid(now))
                .min_by_key(|one| one.not_after),
            Self::Certificate
            | Self::ApiCertificate
            | Self::CaFile
            | Self::RevocationList
            | Self::Contact
            | Self::Policies
            | Self::JwtKeys => all.min_by_key(|one| (one.has_begun(now), one.not_after)),
        }
    }

    /// The check for all objects of this kind; none if there are none.
    pub(crate) fn check(self, all: &[&Validity], now: SystemTime) -> Option<Check> {
        let one = self.decisive(all, now)?;
        let (name, noun, end) = (self.word(), self.noun(), date(one.not_after));
        let invalid = match self {
            // The node works without them, except for logins of one issuer or the export of the audit log.
            Self::JwtKeys | Self::CaFile => Check::warn::<String, &str>,
            _ => Check::fail,
        };
        if let Some(from) = one.not_before.filter(|from| *from > now) {
            let text = format!(
                "{noun} is not valid before {}, and this machine's clock says {}",
                date(from),
                date(now)
            );
            return Some(invalid(name, text, self.remedy_before_start()));
        }
        let left = match one.not_after.duration_since(now) {
            Ok(left) => left,
            Err(over) => {
                let text = format!("{noun} expired {} ago ({end})", span(over.duration()));
                return Some(invalid(name, text, self.remedy_after_end()));
            }
        };
        let text = format!("{noun} expires in {} ({end})", span(left));
        Some(if left < one.warn_before {
            Check::warn(name, text, self.remedy())
        } else {
            Check::pass(name, text)
        })
    }
}
