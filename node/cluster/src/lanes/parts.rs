//! Messages that are longer than a lane carries at once: they go in parts, one after another.

use std::borrow::Cow;

use super::frame::Malformed;

/// The first byte of the first part of a message.
const FIRST_PART: u8 = 2;
/// The first byte of a further part.
const PART: u8 = 3;
/// The first byte of the last part.
const LAST_PART: u8 = 4;
/// Bytes of a part: a quarter of what a lane has under way.
pub(super) const PART_BYTES: usize = 512 << 10;
/// What a message has besides its content: tokens, delegated authority and names.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// The messages on a lane that carry this one.
pub(super) fn split(message: Vec<u8>) -> Vec<Vec<u8>> {
    if message.len() <= PART_BYTES {
        return vec![message];
    }
    let count = message.len().div_ceil(PART_BYTES);
    let parts = message.chunks(PART_BYTES).enumerate();
    let part = |(index, bytes): (usize, &[u8])| {
        let kind = match index {
            0 => FIRST_PART,
            _ if index + 1 == count => LAST_PART,
            _ => PART,
        };
        [&[kind][..], bytes].concat()
    };
    parts.map(part).collect()
}

/// The parts of a message that have arrived; `None` between two messages, and after a message was refused.
#[derive(Debug, Default)]
pub(super) struct Parts(Option<Vec<u8>>);

impl Parts {
    /// The message that is complete with `received`; `None` if parts are missing. `content_max` limits its content.
    ///
    /// SECURITY: the rest of a refused message is refused, too. A program has written its bytes, which could otherwise be read
    /// as a message of another sender.
    pub(super) fn add<'a>(
        &mut self,
        received: &'a [u8],
        content_max: usize,
    ) -> Result<Option<Cow<'a, [u8]>>, Malformed> {
        let before = self.0.take();
        let (kind, part) = match received.split_first() {
            Some((kind @ (&FIRST_PART | &PART | &LAST_PART), part)) => (*kind, part),
            Some(_) | None => return Ok(Some(Cow::Borrowed(received))),
        };
        let mut message = if kind == FIRST_PART {
            Vec::new()
        } else {
            before.ok_or(Malformed)?
        };
        if message.len() + part.len() > content_max.saturating_add(HEAD_BYTES_MAX) {
            return Err(Malformed);
        }
        message.extend_from_slice(part);
        if kind == LAST_PART {
            return Ok(Some(Cow::Owned(message)));
        }
        self.0 = Some(message);
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_complete_with_its_last_part() {
        for length in [1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES] {
            let message: Vec<u8> = [0, 7, 9].into_iter().cycle().take(length).collect();
            let mut parts = Parts::default();
            let mut sent = split(message.clone());
            let last = sent.pop().unwrap();
            for part in &sent {
                assert_eq!(parts.add(part, length), Ok(None));
            }
            assert_eq!(parts.add(&last, length), Ok(Some(message.into())));
        }
    }

    #[test]
    fn rest_of_a_message_that_is_too_large_is_no_message() {
        let mut parts = Parts::default();
        let sent = split(vec![0; 6 * PART_BYTES]);
        let added: Vec<_> = (sent.iter())
            .map(|part| parts.add(part, 2 * PART_BYTES))
            .collect();
        assert_eq!(added[..2], [Ok(None), Ok(None)]);
        assert!(added[2..].iter().all(|one| *one == Err(Malformed)));
        assert_eq!(parts.add(&[0, 7], 9), Ok(Some([0, 7].as_slice().into())));
    }

    #[test]
    fn message_replaces_one_whose_parts_are_missing() {
        let mut parts = Parts::default();
        let sent = split(vec![7; 2 * PART_BYTES]);
        assert_eq!(parts.add(&sent[0], 2 * PART_BYTES), Ok(None));
        assert_eq!(parts.add(&[0, 7], 9), Ok(Some([0, 7].as_slice().into())));
        assert_eq!(parts.add(&sent[1], 2 * PART_BYTES), Err(Malformed));
    }
}
