//! Requests and answers between members: a version byte, then postcard.

use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::engine::{Engine, Proposal, SnapshotMeta, Vote};

/// The first byte. A change of these types, the engine's included, needs a new version of the cluster.
const VERSION: u8 = 1;

/// The largest answer, and the largest request of the control group: one entry, or 1 MiB of them.
pub(crate) const MESSAGE_BYTES_MAX: usize = 8 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Append(AppendEntriesRequest<Engine>),
    Vote(VoteRequest<Engine>),
    PreVote(VoteRequest<Engine>),
    HandOver(TransferLeaderRequest<Engine>),
    Snapshot(Box<SnapshotPart>),
    /// Asks for the last entry that the member has applied.
    Applied,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotPart {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// The same for all parts of one snapshot.
    pub(crate) transfer: u64,
    /// From 0, which starts again.
    pub(crate) number: u64,
    /// Empty in the first and in the last part.
    pub(crate) bytes: Proposal,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Append(StreamAppendResult<Engine>),
    Vote(VoteResponse<Engine>),
    HandOver(TransferLeaderResponse<Engine>),
    /// The next part is expected.
    Continue,
    /// The snapshot is installed, or refused because of this vote.
    Installed(Vote),
    Applied(u64),
    Refused(Refusal),
}

/// Why a member does not answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("request is too large, or has another version or format")]
    Malformed,
    #[error("sender was removed from the group")]
    Removed,
    #[error("member lacks entries and cannot give this vote")]
    Blank,
    #[error("part of a snapshot is missing")]
    PartMissing,
    #[error("group is stopped or restarting")]
    Stopped,
}

/// Encodes a request or an answer. `None` if it is too large.
pub(crate) fn encode(message: &impl Serialize) -> Option<Vec<u8>> {
    encode_within(message, MESSAGE_BYTES_MAX)
}

/// Encodes the answer to a request.
pub(crate) fn encode_answer(answer: Result<Answer, Refusal>) -> Vec<u8> {
    encode(&answer.unwrap_or_else(Answer::Refused)).unwrap_or_default()
}

/// [`encode`] with another limit.
pub(crate) fn encode_within(message: &impl Serialize, bytes_max: usize) -> Option<Vec<u8>> {
    let bytes = postcard::to_vec(&(VERSION, message)).ok()?;
    (bytes.len() <= bytes_max).then_some(bytes)
}

/// Decodes a request or an answer. `None` if it is too large or malformed.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode_within(bytes, MESSAGE_BYTES_MAX)
}

/// [`decode`] with another limit.
pub(crate) fn decode_within<T: DeserializeOwned>(bytes: &[u8], bytes_max: usize) -> Option<T> {
    let (version, message) = bytes.split_first()?;
    if *version != VERSION || bytes.len() > bytes_max {
        return None;
    }
    match postcard::take_from_bytes(message) {
        Ok((message, [])) => Some(message),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_messages_are_refused() {
        let valid = encode(&Request::Applied).unwrap();
        assert!(matches!(decode(&valid), Some(Request::Applied)));
        let with_rest = [valid.as_slice(), &[0]].concat();
        let other_version = [VERSION + 1, valid[1]];
        for bytes in [
            &[][..],
            &[VERSION],
            &with_rest,
            &other_version,
            &[VERSION, 99],
        ] {
            assert!(decode::<Request>(bytes).is_none(), "{bytes:?}");
        }
        let too_large = vec![VERSION; MESSAGE_BYTES_MAX + 1];
        assert!(decode::<Request>(&too_large).is_none());
    }
}
