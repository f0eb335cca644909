//! A record as bytes: length, checksum, version byte, and postcard. Each kind of [`Row`] has versions of its own.
//!
//! The checksum detects records that a power failure damaged. It does not protect against an attacker, who could as
//! well change the store.

use caxton_actors::envelope::Hop;
use serde::{Serialize, de::DeserializeOwned};

/// The content of a record.
pub(super) trait Row: Serialize + DeserializeOwned {
    /// Version of the rows that this code writes.
    const VERSION: u8;

    /// Decodes a row of an earlier version; `None` if there is no such version or the content is invalid.
    fn of_earlier(version: u8, content: &[u8]) -> Option<Self>;
}

impl Row for Hop {
    const VERSION: u8 = 1;

    fn of_earlier(_version: u8, _content: &[u8]) -> Option<Self> {
        None
    }
}

/// Decodes content that is exactly one `T`.
pub(super) fn decode<T: DeserializeOwned>(content: &[u8]) -> Option<T> {
    match postcard::take_from_bytes(content) {
        Ok((row, [])) => Some(row),
        _ => None,
    }
}

/// Bytes before the body: length and checksum.
const HEAD_BYTES: usize = 8;
/// Longest body. A log line has at most 8 KiB, and escaping can make it six times as long.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Appends `row` to `bytes`. Returns `false`, and appends nothing, if it is too long.
pub(super) fn write<T: Row>(bytes: &mut Vec<u8>, row: &T) -> bool {
    let before = bytes.len();
    bytes.extend([0; HEAD_BYTES]);
    bytes.push(T::VERSION);
    if postcard::to_extend(row, bytes).is_err() {
        bytes.truncate(before);
        return false; // Cannot happen with our types.
    }
    let body = bytes.get(before + HEAD_BYTES..).unwrap_or_default();
    let (length, sum) = (body.len(), checksum(body));
    if length > BODY_BYTES_MAX {
        bytes.truncate(before);
        return false;
    }
    let length = u32::try_from(length).unwrap_or(u32::MAX);
    let head = length.to_le_bytes().into_iter().chain(sum.to_le_bytes());
    for (byte, value) in bytes.iter_mut().skip(before).zip(head) {
        *byte = value;
    }
    true
}

/// A valid record with `rest` as its content.
#[cfg(any(test, fuzzing))]
pub(super) fn sealed(version: u8, rest: &[u8]) -> Vec<u8> {
    let body = [&[version], rest].concat();
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let head = [length.to_le_bytes(), checksum(&body).to_le_bytes()];
    [&head.concat()[..], &body].concat()
}

/// Reads records in sequence, up to the first damaged one.
pub(super) struct Reader<'bytes> {
    rest: &'bytes [u8],
    /// Whether no damaged record was found.
    pub(super) is_intact: bool,
}

impl<'bytes> Reader<'bytes> {
    pub(super) const fn new(bytes: &'bytes [u8]) -> Self {
        Self {
            rest: bytes,
            is_intact: true,
        }
    }

    /// The next record that is a `T` of the current or an earlier version. Others are skipped.
    pub(super) fn next<T: Row>(&mut self) -> Option<T> {
        loop {
            let Some((version, content)) = self.body()?.split_first() else {
                continue;
            };
            let row = if *version == T::VERSION {
                decode(content)
            } else {
                T::of_earlier(*version, content)
            };
            if row.is_some() {
                return row;
            }
        }
    }

    fn body(&mut self) -> Option<&'bytes [u8]> {
        if self.rest.is_empty() {
            return None;
        }
        let body = self.try_body();
        if body.is_none() {
            (self.rest, self.is_intact) = (&[], false);
        }
        body
    }

    fn try_body(&mut self) -> Option<&'bytes [u8]> {
        let (length, rest) = self.rest.split_first_chunk::<4>()?;
        let (sum, rest) = rest.split_first_chunk::<4>()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        if length > BODY_BYTES_MAX {
            return None;
        }
        let (body, rest) = rest.split_at_checked(length)?;
        if checksum(body) != u32::from_le_bytes(*sum) {
            return None;
        }
        self.rest = rest;
        Some(body)
    }
}

/// FNV-1a, 32 bits.
fn checksum(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |sum, byte| {
        (sum ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::history::rows::LineRow;
    use caxton_actors::envelope::{Delivery, Performative, Step};
    use caxton_capabilities::{AgentId, ConversationId, MessageId, TraceId};
    use proptest::prelude::*;
    use std::{sync::Arc, time::Duration};

    /// The `number`th hop of a trace.
    pub(in crate::history) fn hop(trace: u128, number: u64) -> Hop {
        Hop {
            tenant: None,
            trace: TraceId::from_u128(trace).unwrap(),
            message: MessageId::from_uuid(uuid::Uuid::from_u128(u128::from(number))),
            at_us: number,
            step: Step::Accepted {
                sender: "operator:admin".parse().unwrap(),
                receiver: "acme/one".parse().unwrap(),
                performative: Performative::Cfp,
                conversation: ConversationId::from_uuid(uuid::Uuid::from_u128(9)),
                cause: Some(MessageId::from_uuid(uuid::Uuid::from_u128(8))),
                rule: "builtin/owner".into(),
                chain: vec!["operator:ann".parse().unwrap(), "acme/one".parse().unwrap()],
                bytes: 7,
                delivery: Delivery::AtLeastOnce,
            },
        }
    }

    fn steps() -> Vec<Step> {
        let reason = || "a reason".to_owned();
        vec![
            hop(1, 1).step,
            Step::Started {
                waited: Duration::from_micros(3),
                version: 2,
                attempt: 1,
            },
            Step::Handled {
                cpu: Duration::from_nanos(5),
                wall: Duration::from_secs(1),
                host_calls: 6,
                memory: 1 << 40,
            },
            Step::Answered,
            Step::Refused {
                kind: "busy",
                reason: reason(),
            },
            Step::Failed {
                kind: "trap",
                reason: reason(),
                retry: true,
            },
            Step::DeadLettered { reason: reason() },
            Step::Unsent {
                sender: "acme/one".parse().unwrap(),
                receiver: format!("other/two/{}", "ä/, #?%".repeat(32))
                    .parse()
                    .unwrap(),
                performative: Performative::Inform,
                conversation: ConversationId::from_uuid(uuid::Uuid::from_u128(4)),
                cause: MessageId::from_uuid(uuid::Uuid::from_u128(3)),
                bytes: 7,
                kind: "denied",
                reason: reason(),
            },
            Step::Content {
                content_type: "text/plain".into(),
                start: Arc::from(&b"hello\xff"[..]),
            },
            Step::NodeRole("topic news".into()),
        ]
    }

    #[test]
    fn all_steps_survive_writing_and_reading() {
        let mut bytes = Vec::new();
        for step in steps() {
            let hop = Hop { step, ..hop(5, 1) };
            assert!(write(&mut bytes, &hop));
        }
        let mut reader = Reader::new(&bytes);
        for step in steps() {
            let read: Hop = reader.next().unwrap();
            assert_eq!(read, Hop { step, ..hop(5, 1) });
        }
        assert!(reader.next::<Hop>().is_none() && reader.is_intact);
    }

    #[test]
    fn records_before_an_incomplete_one_are_read() {
        let mut bytes = Vec::new();
        for number in 1..4 {
            write(&mut bytes, &hop(5, number));
        }
        for cut in 1..30 {
            let mut reader = Reader::new(&bytes[..bytes.len() - cut]);
            assert_eq!(std::iter::from_fn(|| reader.next::<Hop>()).count(), 2);
            assert!(!reader.is_intact);
        }
    }

    #[test]
    fn only_records_that_are_too_long_are_skipped() {
        let row = |length| LineRow {
            agent: AgentId::from_uuid(uuid::Uuid::from_u128(1)),
            sequence: 1,
            at: String::new(),
            level: "info".into(),
            text: "x".repeat(length),
            message: None,
            trace: None,
            entity: None,
        };
        let mut bytes = Vec::new();
        assert!(write(&mut bytes, &row(3)));
        assert!(!write(&mut bytes, &row(BODY_BYTES_MAX)));
        assert!(write(&mut bytes, &row(4)));
        let mut reader = Reader::new(&bytes);
        let lengths = std::iter::from_fn(|| reader.next::<LineRow>()).map(|row| row.text.len());
        assert_eq!(lengths.collect::<Vec<_>>(), [3, 4]);
        assert!(reader.is_intact);
    }

    #[test]
    fn log_line_of_an_earlier_version_is_read() {
        let content = postcard::to_vec(&(
            AgentId::from_uuid(uuid::Uuid::from_u128(1)),
            7_u64,
            "2026-11-21T12:00:01.234567Z",
            "warn",
            "two words",
        ));
        let content = content.unwrap();
        let about = postcard::to_vec(&(Some("msg_2"), Some("0af8"))).unwrap();
        let mut bytes = sealed(1, &content);
        bytes.extend(sealed(2, &[content, about].concat()));
        let new = LineRow {
            agent: AgentId::from_uuid(uuid::Uuid::from_u128(1)),
            sequence: 8,
            at: String::new(),
            level: "info".into(),
            text: "next".into(),
            message: Some("msg_1".into()),
            trace: Some("0af7".into()),
            entity: Some("alice".into()),
        };
        assert!(write(&mut bytes, &new));
        let mut reader = Reader::new(&bytes);
        let old: LineRow = reader.next().unwrap();
        assert_eq!((old.sequence, &*old.text), (7, "two words"));
        assert_eq!((old.message, old.trace), (None, None));
        let old: LineRow = reader.next().unwrap();
        assert_eq!((old.trace.as_deref(), old.entity), (Some("0af8"), None));
        assert_eq!(reader.next::<LineRow>(), Some(new));
        assert!(reader.is_intact);
    }

    proptest! {
        #[test]
        fn reading_arbitrary_bytes_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let mut reader = Reader::new(&bytes);
            while reader.next::<Hop>().is_some() {}
            let mut reader = Reader::new(&bytes);
            while reader.next::<LineRow>().is_some() {}
        }

        #[test]
        fn flipped_bit_in_a_record_is_detected(at in 0_usize..10_000, bit in 0_u8..8) {
            let mut bytes = Vec::new();
            write(&mut bytes, &hop(5, 1));
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;
            let mut reader = Reader::new(&bytes);
            prop_assert!(reader.next::<Hop>().is_none());
        }
    }
}
