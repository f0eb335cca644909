//! Requests that are larger than a call of the mesh: sent in parts, and put together by the receiver.
//!
//! A part is a header and its bytes. The last part is sent when the others have arrived, so only its answer is that of the
//! request, and a failure of another part proves that nothing was executed.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use caxton_mesh::PeerName;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Bytes of a part; a call has up to 256 KiB.
pub(super) const PART_BYTES: usize = 200 << 10;
/// Unfinished requests of one member; a further one replaces the oldest. The engine sends to a follower one after another.
const REQUESTS_MAX: usize = 4;
/// How long the parts of a request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The beginning of each part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Header {
    /// Random, the same for all parts of a request.
    request: u64,
    /// Bytes of the whole request.
    length: u32,
    /// Position of this part.
    offset: u32,
}

/// Splits a request into the bodies of calls.
pub(super) fn split(request: u64, body: &[u8]) -> Result<Vec<Vec<u8>>, TooLong> {
    let length = u32::try_from(body.len()).map_err(|_larger| TooLong)?;
    let chunks = body.chunks(PART_BYTES);
    // An empty request has one part, too.
    let chunks = chunks.chain(body.is_empty().then_some(body));
    let mut offset = 0;
    let mut parts = Vec::new();
    for chunk in chunks {
        let header = Header {
            request,
            length,
            offset,
        };
        let mut part = postcard::to_allocvec(&header).map_err(|_never| TooLong)?;
        part.extend_from_slice(chunk);
        parts.push(part);
        offset += u32::try_from(chunk.len()).map_err(|_larger| TooLong)?;
    }
    Ok(parts)
}

/// A request has 4 GiB or more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TooLong;

/// The parts of a request so far.
#[derive(Debug)]
struct Unfinished {
    request: u64,
    length: u32,
    parts: BTreeMap<u32, Vec<u8>>,
    received: usize,
    since: Instant,
}

/// Requests that have not arrived completely, by sender.
#[derive(Debug, Default)]
pub struct Inbox {
    requests: Mutex<HashMap<PeerName, VecDeque<Unfinished>>>,
}

impl Inbox {
    /// Takes the body of a call. Returns the request if this was its last missing part.
    ///
    /// # Errors
    /// The part is malformed, or the request has more than `bytes_max`.
    pub fn take(
        &self,
        from: &PeerName,
        mut body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, String> {
        let malformed = || "the part of a request is malformed".to_owned();
        let (header, bytes): (Header, &[u8]) =
            postcard::take_from_bytes(&body).map_err(|_error| malformed())?;
        let length = usize::try_from(header.length).map_err(|_larger| malformed())?;
        if length > bytes_max {
            return Err(format!(
                "the request has {length} bytes; the limit is {bytes_max}"
            ));
        }
        let offset = usize::try_from(header.offset).map_err(|_larger| malformed())?;
        if offset.saturating_add(bytes.len()) > length || (bytes.is_empty() && length > 0) {
            return Err(malformed());
        }
        if bytes.len() == length {
            let start = body.len() - length;
            body.drain(..start);
            return Ok(Some(body));
        }
        let now = Instant::now();
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        requests.retain(|_, unfinished| {
            unfinished.retain(|one| now.duration_since(one.since) < REQUEST_TIMEOUT);
            !unfinished.is_empty()
        });
        let unfinished = requests.entry(PeerName::clone(from)).or_default();
        let known = unfinished
            .iter()
            .position(|one| one.request == header.request && one.length == header.length);
        let position = known.unwrap_or_else(|| {
            if unfinished.len() >= REQUESTS_MAX {
                unfinished.pop_front();
            }
            unfinished.push_back(Unfinished {
                request: header.request,
                length: header.length,
                parts: BTreeMap::new(),
                received: 0,
                since: now,
            });
            unfinished.len() - 1
        });
        let Some(one) = unfinished.get_mut(position) else {
            return Err(malformed());
        };
        if one.parts.contains_key(&header.offset) || one.received + bytes.len() > length {
            unfinished.remove(position);
            return Err(malformed());
        }
        one.received += bytes.len();
        one.parts.insert(header.offset, bytes.to_vec());
        if one.received < length {
            return Ok(None);
        }
        let complete = unfinished.remove(position).map(|one| one.parts);
        drop(requests);
        let mut whole = Vec::with_capacity(length);
        for (offset, bytes) in complete.unwrap_or_default() {
            // Parts that overlap leave a gap elsewhere.
            if usize::try_from(offset) != Ok(whole.len()) {
                return Err(malformed());
            }
            whole.extend_from_slice(&bytes);
        }
        Ok(Some(whole))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 10 * PART_BYTES;

    fn name() -> PeerName {
        "node-1".into()
    }

    #[tokio::test(start_paused = true)]
    async fn request_is_complete_with_its_last_part_in_any_order() {
        for length in [0, 1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES + 7] {
            let body: Vec<u8> = (0..length)
                .map(|index| u8::try_from(index % 251).unwrap())
                .collect();
            let mut parts = split(7, &body).unwrap();
            parts.reverse();
            let inbox = Inbox::default();
            let last = parts.pop().unwrap();
            for part in parts {
                assert_eq!(inbox.take(&name(), part, MAX), Ok(None));
            }
            assert_eq!(inbox.take(&name(), last, MAX), Ok(Some(body)), "{length}");
            assert!(
                inbox
                    .requests
                    .lock()
                    .unwrap()
                    .values()
                    .all(VecDeque::is_empty)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unfinished_requests_are_bounded() {
        let inbox = Inbox::default();
        let count = || {
            inbox
                .requests
                .lock()
                .unwrap()
                .values()
                .map(VecDeque::len)
                .sum::<usize>()
        };
        for request in 0..20 {
            let first = split(request, &vec![0; 2 * PART_BYTES]).unwrap().remove(0);
            assert_eq!(inbox.take(&name(), first, MAX), Ok(None));
        }
        assert_eq!(count(), REQUESTS_MAX);
        tokio::time::advance(REQUEST_TIMEOUT).await;
        let first = split(99, &vec![0; 2 * PART_BYTES]).unwrap().remove(0);
        assert_eq!(inbox.take(&name(), first, MAX), Ok(None));
        assert_eq!(count(), 1);
        let large = split(1, &vec![0; MAX + 1]).unwrap().remove(0);
        assert!(
            inbox
                .take(&name(), large, MAX)
                .unwrap_err()
                .contains("limit")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn contradicting_parts_are_refused() {
        let inbox = Inbox::default();
        let parts = split(1, &vec![1; 2 * PART_BYTES]).unwrap();
        assert_eq!(inbox.take(&name(), parts[0].clone(), MAX), Ok(None));
        assert!(inbox.take(&name(), parts[0].clone(), MAX).is_err());
        // The request begins again.
        assert_eq!(inbox.take(&name(), parts[1].clone(), MAX), Ok(None));
        assert!(inbox.take(&name(), b"\xff".to_vec(), MAX).is_err());
    }
}
