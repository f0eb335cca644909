//! The bytes of the mesh: kinds of streams, frames, and what is in them. Pure.
//!
//! A frame is a length (u32, big-endian) and that many bytes; its contents are in the postcard encoding
//! (docs/internals/formats/wire.md, section 4). A reader never takes more than the limit of the place where it reads, and ignores what
//! later versions add at the end.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// A greeting has about 100 bytes; the rest is room for what later versions add.
pub(crate) const HELLO_BYTES_MAX: usize = 4 * 1024;
/// One message of gossip: chitchat writes at most 65,507.
pub(crate) const GOSSIP_BYTES_MAX: usize = 64 * 1024;
/// One request of membership, or of a joining node, which carries two certificate requests of 7.3 KB each.
pub(crate) const REQUEST_BYTES_MAX: usize = 256 * 1024;
/// Its answer. The largest carries the cluster's state to a joining node, with full revocation lists.
pub(crate) const REPLY_BYTES_MAX: usize = 5 * 1024 * 1024;

/// The type of a stream: its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    /// Both ways, opened by the dialler, first of all: who we are beyond the certificate.
    Hello = 1,
    /// One way: one message of gossip, up to the stream's end.
    Gossip = 2,
    /// Both ways: one request of membership, one answer.
    Request = 3,
    /// Both ways, long-lived: messages one way, their results the other way.
    Lane = 4,
    /// Both ways: a call of the layer above.
    Call = 5,
}

impl StreamKind {
    pub(crate) fn of(byte: u8) -> Option<Self> {
        [
            Self::Hello,
            Self::Gossip,
            Self::Request,
            Self::Lane,
            Self::Call,
        ]
        .into_iter()
        .find(|kind| kind.byte() == byte)
    }

    pub(crate) const fn byte(self) -> u8 {
        self as u8
    }
}

/// The greeting of one end of a connection. Its name is in its certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// [`crate::version::VERSION`].
    pub(crate) version: u16,
    /// SHA-256 over the cluster's name and its first root.
    pub(crate) cluster: [u8; 32],
    /// Grows with each start of the node.
    pub(crate) generation: u64,
    /// Random, new at each start: two processes with the same generation are a clone.
    pub(crate) boot: [u8; 16],
    /// The address at which it can be dialled.
    pub(crate) advertise: SocketAddr,
}

/// The answer to a greeting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HelloReply {
    /// The other end's own greeting: the connection is in use.
    Welcome(Hello),
    /// A code of docs/internals/formats/wire.md, section 7, and a text for a log. The connection is closed.
    Refused {
        /// Why.
        code: u32,
        /// The same as text.
        text: String,
    },
}

/// The life of a process: ordered by start, then by refutation.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Life {
    /// Grows with each start of the process.
    pub generation: u64,
    /// Grows with each suspicion that was refuted.
    pub incarnation: u32,
}

/// One request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Are you there? With the life that we suspect, where we do.
    Ping {
        /// The life under suspicion.
        suspected: Option<Life>,
    },
    /// Is `member` there, as you see it?
    PingFor {
        /// The member to ping.
        member: String,
        /// The life under suspicion.
        suspected: Option<Life>,
    },
    /// We leave of our own will.
    Leave,
}

/// Kinds of requests that this version knows.
const REQUESTS: u32 = 3;

impl Request {
    /// Reads a request; `None` for a type that a later version has added.
    pub(crate) fn read(bytes: &[u8]) -> Result<Option<Self>, Malformed> {
        match decode::<u32>(bytes)? {
            0..REQUESTS => decode(bytes).map(Some),
            _ => Ok(None),
        }
    }
}

/// One answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// To a ping that reached its target: its life.
    Alive(Life),
    /// To a ping through us that got no answer.
    Unreached,
    /// It was noted.
    Noted,
    /// It was refused.
    Refused(String),
}

/// Bytes that are not a frame of the expected type. The peer is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed frame")]
pub(crate) struct Malformed;

/// A peer announced a frame above the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame has {length} bytes; the limit is {max}")]
pub(crate) struct TooLong {
    length: usize,
    max: usize,
}

/// The length of a frame from its header, if it is at most `max`.
pub(crate) fn length(head: [u8; 4], max: usize) -> Result<usize, TooLong> {
    let length = usize::try_from(u32::from_be_bytes(head)).unwrap_or(usize::MAX);
    if length > max {
        return Err(TooLong { length, max });
    }
    Ok(length)
}

/// A value as the contents of a frame.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("these types have an encoding")
}

/// The value in a frame. Fields that a later version has added at its end are ignored.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, _later)) => Ok(value),
        Err(_) => Err(Malformed),
    }
}

/// A frame as it goes out.
pub(crate) fn framed(contents: &[u8]) -> Vec<u8> {
    let length = u32::try_from(contents.len()).expect("frames are bounded far below 4 GiB");
    [&length.to_be_bytes(), contents].concat()
}
