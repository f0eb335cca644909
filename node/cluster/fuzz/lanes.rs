//! Messages between the gateways of two nodes.

use super::frame::{
    MESSAGE, REPEATED, decode_message, decode_repeated, encode_message, encode_repeated,
};

/// A message or a repeated request is decoded or rejected. What is decoded survives a round trip.
pub(crate) fn messages(bytes: &[u8]) -> bool {
    match bytes.split_first() {
        Some((&MESSAGE, message)) => {
            let Ok((head, content)) = decode_message(message) else {
                return false;
            };
            let Ok(envelope) = head.envelope(content) else {
                return false;
            };
            let (cause, flag) = (head.cause(), head.flag);
            let Ok(waiting) = head.waiting() else {
                return false;
            };
            let written = encode_message(
                &envelope,
                cause,
                waiting.as_ref(),
                head.token,
                head.own,
                flag,
            );
            let written = written.expect("plain data is written");
            let again = written
                .get(1..)
                .and_then(|bytes| decode_message(bytes).ok());
            let (head, content) = again.expect("what was written is read");
            assert_eq!(head.envelope(content), Ok(envelope));
            assert_eq!(head.waiting(), Ok(waiting));
            assert_eq!((head.cause(), head.flag), (cause, flag));
            true
        }
        Some((&REPEATED, repeated)) => decode_repeated(repeated).is_ok_and(|repeated| {
            let written = encode_repeated(&repeated).expect("plain data is written");
            let again = written
                .get(1..)
                .and_then(|bytes| decode_repeated(bytes).ok());
            assert_eq!(again, Some(repeated));
            true
        }),
        Some(_) | None => false,
    }
}
