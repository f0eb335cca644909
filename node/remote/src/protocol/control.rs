//! The lines of the control stream.

use std::{fmt, net::Ipv4Addr};

use caxton_capabilities::{Address, Device, Name, SessionId};
use serde::{Deserialize, Serialize};

use super::{CloseCode, Closed, base64_bytes};

const POSTURE_TEXT_BYTES_MAX: usize = 128;

/// What a device reports about itself: a claim, not a proof.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Posture {
    pub os: String,
    pub version: String,
    /// The SHA-256 of the client's executable.
    pub client: String,
    pub disk_encrypted: bool,
    pub screen_lock: bool,
}

impl Posture {
    /// SECURITY: zero bytes separate the texts in a signature, and operators read them on terminals.
    pub(crate) fn check(&self) -> Result<(), Closed> {
        let is_valid = |text: &&String| {
            text.len() <= POSTURE_TEXT_BYTES_MAX && !text.chars().any(char::is_control)
        };
        if [&self.os, &self.version, &self.client].iter().all(is_valid) {
            return Ok(());
        }
        Err(CloseCode::Protocol.because(format!("a text of the posture has more than {POSTURE_TEXT_BYTES_MAX} bytes, or control characters")))
    }

    /// The bytes that a heartbeat signs.
    pub(crate) fn signed(&self, exporter: &[u8; 32], nonce: &[u8]) -> Vec<u8> {
        let mut bytes = [b"caxton heartbeat 1\0".as_slice(), exporter, nonce].concat();
        for text in [&self.os, &self.version, &self.client] {
            bytes.extend(text.bytes().chain([0]));
        }
        bytes.extend([u8::from(self.disk_encrypted), u8::from(self.screen_lock)]);
        bytes
    }

    /// The device as policies see it.
    #[must_use]
    pub fn device(&self) -> Device {
        Device {
            os: self.os.as_str().into(),
            posture: if self.disk_encrypted && self.screen_lock {
                "compliant"
            } else {
                "noncompliant"
            }
            .into(),
            version: self.version.as_str().into(),
            client: self.client.as_str().into(),
            disk_encrypted: self.disk_encrypted,
            screen_lock: self.screen_lock,
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Hello {
    pub posture: Posture,
    pub resume: Option<SessionId>,
    /// The id of the trust that the device has.
    pub trust: Option<String>,
    pub tunnel: Option<TunnelRequest>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TunnelRequest {
    pub routes: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TunnelGrant {
    pub address: Ipv4Addr,
    pub network: String,
    pub routes: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum FromDevice {
    Hello(Hello),
    Heartbeat {
        token: String,
        #[serde(default)]
        posture: Posture,
        #[serde(with = "base64_bytes")]
        signature: Vec<u8>,
    },
}

/// What a device must know to connect again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Update {
    pub gateways: Vec<String>,
    pub trust_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Welcome {
    pub session: SessionId,
    pub resumed: bool,
    pub agent: Address,
    pub node: Name,
    pub token: String,
    pub heartbeat_ms: u64,
    pub line_bytes_max: usize,
    pub websocket: String,
    #[serde(flatten)]
    pub update: Update,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<TunnelGrant>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum FromGateway {
    Welcome(Box<Welcome>),
    Challenge {
        #[serde(with = "base64_bytes")]
        nonce: Vec<u8>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<String>,
    },
    Update(Update),
    /// A line of a later version.
    #[serde(other)]
    Unknown,
}

macro_rules! hide_tokens {
    ($($type:ident),*) => {$(
        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($type)).finish_non_exhaustive()
            }
        }
    )*};
}

hide_tokens!(FromDevice, Welcome, FromGateway);
