//! Parses and checks a message that a client wants to send.

use std::{sync::Arc, time::Duration};

use axum::http::{HeaderMap, HeaderName};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use caxton_actors::{
    envelope::{
        CONTENT_TYPE_BYTES_MAX, Delivery, LABEL_BYTES_MAX, Performative, Protocol, is_content_type,
        is_label,
    },
    new_message::NewMessage,
    ports::Authorship,
};
use caxton_api::types::SendMessage;
use caxton_capabilities::{Address, MessageId, Principal, TenantId, TraceId};
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use uuid::Builder;

use super::{
    extract::{name, shown},
    problem::{Answer, Failure},
};

/// The tenant of an agent that is given without one.
pub(super) const DEFAULT_TENANT: &str = "default";
/// Longest wait for a reply, in milliseconds. A waiting request holds a connection and a slot in the gateway.
pub(super) const WAIT_MS_MAX: u64 = 600_000;
/// Longest idempotency key in bytes: enough for a UUID and a hash.
const KEY_BYTES_MAX: usize = 128;
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Parses the address of an agent or entity; without a tenant it is `default`.
pub(super) fn receiver(text: &str) -> Answer<Address> {
    let home: TenantId = name("tenant", DEFAULT_TENANT)?;
    Address::parse_actor_in(&home, text)
        .map_err(|error| Failure::invalid(format!("agent `{}`: {error}", shown(text))))
}

/// How long to wait for the reply.
pub(super) fn wait(ms: Option<u64>) -> Answer<Option<Duration>> {
    match ms {
        Some(ms) if !(1..=WAIT_MS_MAX).contains(&ms) => Err(Failure::invalid(format!(
            "wait_ms is {ms}, but must be 1 to {WAIT_MS_MAX}"
        ))),
        ms => Ok(ms.map(Duration::from_millis)),
    }
}

/// The message for the gateway, with every field checked. `now_ms` is in milliseconds since the Unix epoch.
pub(super) fn new_message(
    body: SendMessage,
    sender: &Principal,
    receiver: Address,
    key: Option<&str>,
    trace: TraceId,
    now_ms: u64,
) -> Answer<NewMessage> {
    let delivery = delivery(&body, key.is_some())?;
    Ok(NewMessage {
        sender: sender.clone(),
        receiver: Principal::Agent(receiver),
        performative: performative(&body)?,
        conversation: body
            .conversation
            .as_deref()
            .map(|text| name("conversation", text))
            .transpose()?,
        protocol: body
            .protocol
            .as_deref()
            .map(str::parse::<Protocol>)
            .transpose()?
            .into(),
        reply_with: label("reply_with", body.reply_with)?,
        in_reply_to: label("in_reply_to", body.in_reply_to)?,
        reply_by: body
            .reply_by
            .as_deref()
            .map(|text| reply_by(text, now_ms, key.is_some()))
            .transpose()?,
        content_type: content_type(body.content_type.as_deref().unwrap_or("text/plain"))?.into(),
        content: content(body.content, body.content_base64)?.into(),
        delivery: Some(delivery),
        id: key.map(|key| id_of(sender, key)),
        trace: Some(trace),
        authority: Authorship::default(),
        is_signed: false,
    })
}

fn performative(body: &SendMessage) -> Answer<Performative> {
    let named = body.performative.as_deref();
    Ok(named.map_or(Ok(Performative::Request), str::parse)?)
}

/// The delivery mode of a message. A key or `queue` makes a `query` durable too, because only a stored message can be
/// recognized when it is repeated, or wait for its partition.
pub(super) fn delivery(body: &SendMessage, has_key: bool) -> Answer<Delivery> {
    match body.delivery.as_deref().map(str::parse).transpose()? {
        Some(Delivery::AtMostOnce) if has_key => Err(Failure::invalid(
            "an Idempotency-Key is only valid with at-least-once delivery: remove `delivery`, or the key",
        )),
        Some(named) => Ok(named),
        None if has_key || body.queue || performative(body)?.is_durable_by_default() => {
            Ok(Delivery::AtLeastOnce)
        }
        None => Ok(Delivery::AtMostOnce),
    }
}

/// The bytes of a content that is given as text or in base 64.
pub(super) fn content(text: Option<String>, base64: Option<String>) -> Answer<Vec<u8>> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into_bytes()),
        (None, Some(encoded)) => BASE64_STANDARD.decode(encoded).map_err(|error| {
            Failure::invalid(format!(
                "content_base64 is not base 64 (RFC 4648, section 4): {error}"
            ))
        }),
        (None, None) => Err(Failure::invalid("give content or content_base64")),
        (Some(_), Some(_)) => Err(Failure::invalid("give content or content_base64, not both")),
    }
}

fn label(what: &str, text: Option<String>) -> Answer<Option<Arc<str>>> {
    match text {
        Some(text) if !is_label(&text) => Err(Failure::invalid(format!(
            "{what} must have 1 to {LABEL_BYTES_MAX} bytes and no control characters"
        ))),
        text => Ok(text.map(Arc::from)),
    }
}

/// The time by which the sender expects a reply, in milliseconds since the Unix epoch.
///
/// Unlike programs, clients have a clock, so they give a date and not a duration. With an idempotency key the time may
/// have passed, because the request may be a repetition.
fn reply_by(text: &str, now_ms: u64, may_be_repeated: bool) -> Answer<u64> {
    let by_ms = time_ms("reply_by", text)?;
    if by_ms <= now_ms && !may_be_repeated {
        return Err(Failure::invalid(format!(
            "reply_by `{}` must be in the future",
            shown(text)
        )));
    }
    Ok(by_ms)
}

/// A time in milliseconds since the Unix epoch; 0 for an earlier one.
pub(super) fn time_ms(what: &str, text: &str) -> Answer<u64> {
    let time = utc_time(what, text)?;
    Ok(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

/// Parses a time. The error says which field is invalid.
pub(super) fn utc_time(what: &str, text: &str) -> Answer<Timestamp> {
    let time: Option<Timestamp> = text.parse().ok().filter(|_| is_utc_time(text));
    time.ok_or_else(|| {
        Failure::invalid(format!(
            "{what} `{}` must be an RFC 3339 time in UTC, such as `2030-01-31T12:00:00Z`",
            shown(text)
        ))
    })
}

/// Whether a text has the form of the API's times: `2030-01-31T12:00:00Z`, with up to nine decimals of a second. The
/// parser of jiff accepts other notations, too.
fn is_utc_time(text: &str) -> bool {
    let Some(text) = text.strip_suffix('Z') else {
        return false;
    };
    let (seconds, decimals) = text.split_once('.').unwrap_or((text, "0"));
    let form = b"0000-00-00T00:00:00";
    let has_form = |(byte, of): (u8, &u8)| match *of {
        b'0' => byte.is_ascii_digit(),
        other => byte == other,
    };
    seconds.len() == form.len()
        && seconds.bytes().zip(form).all(has_form)
        && (1..=9).contains(&decimals.len())
        && decimals.bytes().all(|byte| byte.is_ascii_digit())
}

fn content_type(text: &str) -> Answer<&str> {
    if is_content_type(text) {
        return Ok(text);
    }
    Err(Failure::invalid(format!(
        "content_type `{}` must be `type/subtype` with at most {CONTENT_TYPE_BYTES_MAX} bytes",
        shown(text)
    )))
}

/// The idempotency key of a message, in the headers or in its body.
pub(super) fn key_of(headers: &HeaderMap, body: &SendMessage) -> Answer<Option<String>> {
    match (idempotency_key(headers)?, body.idempotency_key.as_deref()) {
        (key, None) => Ok(key.map(str::to_owned)),
        (None, Some(key)) if is_key(key) => Ok(Some(key.to_owned())),
        (None, Some(_)) => Err(Failure::invalid(format!(
            "idempotency_key must have 1 to {KEY_BYTES_MAX} visible ASCII characters"
        ))),
        (Some(_), Some(_)) => Err(Failure::invalid(
            "give the header Idempotency-Key or the field idempotency_key, not both",
        )),
    }
}

fn is_key(text: &str) -> bool {
    (1..=KEY_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The idempotency key in the headers.
pub(super) fn idempotency_key(headers: &HeaderMap) -> Answer<Option<&str>> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let value = match (values.next(), values.next()) {
        (None, _) => return Ok(None),
        (Some(value), None) => value.to_str().unwrap_or_default(),
        (Some(_), Some(_)) => "",
    };
    if is_key(value) {
        Ok(Some(value))
    } else {
        Err(Failure::invalid(format!(
            "there must be only one Idempotency-Key, of 1 to {KEY_BYTES_MAX} visible ASCII characters"
        )))
    }
}

/// The message id for a principal and an idempotency key: always the same, and different for any other pair.
///
/// UUID v8 (RFC 9562, section 5.8) of a SHA-256. A zero byte separates the principal from the key; a principal
/// cannot contain one, so different pairs are never the same text.
pub(super) fn id_of(principal: &Principal, key: &str) -> MessageId {
    let hash = Sha256::new()
        .chain_update(b"caxton/idempotency/v1\0")
        .chain_update(principal.to_string())
        .chain_update(b"\0")
        .chain_update(key)
        .finalize();
    let mut bytes = [0; 16];
    bytes.iter_mut().zip(hash).for_each(|(byte, of)| *byte = of);
    MessageId::from_uuid(Builder::from_custom_bytes(bytes).into_uuid())
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use caxton_api::codes;

    /// 2026-11-21T12:00:00Z.
    const NOW_MS: u64 = 1_795_262_400_000;

    fn operator(name: &str) -> Principal {
        format!("operator:{name}").parse().unwrap()
    }

    #[test]
    fn idempotency_keys_are_scoped_to_the_caller() {
        let id = id_of(&operator("admin"), "order-1");
        assert_eq!(id, id_of(&operator("admin"), "order-1"));
        assert_ne!(id, id_of(&operator("admin"), "order-2"));
        assert_ne!(id, id_of(&operator("admin2"), "order-1"));
        assert_ne!(
            id_of(&operator("admin1"), "23"),
            id_of(&operator("admin12"), "3")
        );
        assert_eq!(id.uuid().get_version_num(), 8);
        // Clients and stores know this id: it must not change between versions.
        assert_eq!(
            id.uuid().to_string(),
            "d7c858a0-8810-8435-9fde-51b93c8c2b23"
        );
    }

    fn minimal() -> SendMessage {
        SendMessage {
            to: "one".into(),
            content: Some("x".into()),
            ..SendMessage::default()
        }
    }

    fn parsed(body: SendMessage, key: Option<&str>) -> Answer<NewMessage> {
        let to = receiver(&body.to)?;
        new_message(
            body,
            &operator("admin"),
            to,
            key,
            TraceId::from_u128(1).unwrap(),
            NOW_MS,
        )
    }

    #[test]
    fn omitted_fields_get_their_defaults() {
        let message = parsed(minimal(), None).unwrap();
        assert_eq!(message.receiver.to_string(), "default/one");
        assert_eq!(message.performative, Performative::Request);
        assert_eq!(
            (&*message.content_type, &*message.content),
            ("text/plain", &b"x"[..])
        );
        assert_eq!(
            (message.delivery, message.id),
            (Some(Delivery::AtLeastOnce), None)
        );
    }

    #[test]
    fn only_a_query_or_a_named_mode_gives_durability_up() {
        for (performative, named, key, expected) in [
            ("inform", None, None, Delivery::AtLeastOnce),
            ("inform", Some("at-most-once"), None, Delivery::AtMostOnce),
            ("query", None, None, Delivery::AtMostOnce),
            ("query", None, Some("k"), Delivery::AtLeastOnce),
            ("query", Some("at-least-once"), None, Delivery::AtLeastOnce),
        ] {
            let body = SendMessage {
                performative: Some(performative.to_owned()),
                delivery: named.map(str::to_owned),
                ..minimal()
            };
            let found = parsed(body, key).unwrap().delivery;
            assert_eq!(found, Some(expected), "{performative} {named:?} {key:?}");
        }
    }

    fn refuses(body: SendMessage, expected: &str) {
        let text = format!("{:?}", parsed(body, None).unwrap_err());
        assert!(text.contains("CX0422") && text.contains(expected), "{text}");
    }

    #[test]
    fn invalid_fields_are_refused_by_name() {
        let some = |text: &str| Some(text.to_owned());
        refuses(
            SendMessage {
                content: None,
                ..minimal()
            },
            "give content or content_base64",
        );
        refuses(
            SendMessage {
                content_base64: some("eA=="),
                ..minimal()
            },
            "not both",
        );
        refuses(
            SendMessage {
                content: None,
                content_base64: some("e"),
                ..minimal()
            },
            "base 64",
        );
        refuses(
            SendMessage {
                performative: some("shout"),
                ..minimal()
            },
            "accept-proposal",
        );
        refuses(
            SendMessage {
                delivery: some("exactly-once"),
                ..minimal()
            },
            "at-least-once",
        );
        refuses(
            SendMessage {
                protocol: some("gossip"),
                ..minimal()
            },
            "contract-net",
        );
        refuses(
            SendMessage {
                conversation: some("msg_1"),
                ..minimal()
            },
            "cnv_",
        );
        refuses(
            SendMessage {
                reply_with: some(""),
                ..minimal()
            },
            "reply_with",
        );
        refuses(
            SendMessage {
                in_reply_to: some(&"x".repeat(129)),
                ..minimal()
            },
            "in_reply_to",
        );
        refuses(
            SendMessage {
                to: "operator:admin".into(),
                ..minimal()
            },
            "agent `operator:admin`",
        );
        assert!(wait(Some(0)).is_err() && wait(Some(600_001)).is_err());
    }

    fn reply_by_of(text: &str) -> Answer<Option<u64>> {
        let body = SendMessage {
            reply_by: Some(text.to_owned()),
            ..minimal()
        };
        parsed(body, None).map(|message| message.reply_by)
    }

    #[test]
    fn reply_by_is_a_future_time_in_utc() {
        for (text, after_ms) in [
            ("2026-11-21T12:00:05Z", 5_000),
            ("2026-11-21T12:00:00.001Z", 1),
            ("2026-11-21T12:01:00.000000Z", 60_000),
        ] {
            assert_eq!(
                reply_by_of(text).unwrap(),
                Some(NOW_MS + after_ms),
                "{text}"
            );
        }
        assert_eq!(parsed(minimal(), None).unwrap().reply_by, None);
        let repeated = SendMessage {
            reply_by: Some("2026-11-21T11:59:59Z".to_owned()),
            ..minimal()
        };
        assert!(parsed(repeated, Some("k")).is_ok());
    }

    #[test]
    fn a_malformed_or_past_reply_by_is_refused() {
        for (text, expected) in [
            ("", "RFC 3339"),
            ("soon", "RFC 3339"),
            ("1795262405000", "RFC 3339"),
            ("2026-11-21T13:00:05+01:00", "RFC 3339"),
            ("2026-11-21 12:00:05Z", "RFC 3339"),
            ("2026-11-21T12:00:05z", "RFC 3339"),
            ("2026-11-21T12:00Z", "RFC 3339"),
            ("2026-11-21T12:00:05.Z", "RFC 3339"),
            ("2026-11-31T12:00:05Z", "RFC 3339"),
            ("2026-11-21T12:00:05Z[UTC]", "RFC 3339"),
            ("2026-11-21T12:00:00Z", "must be in the future"),
            ("2026-11-21T11:59:59.999Z", "must be in the future"),
            ("1969-12-31T23:59:59Z", "must be in the future"),
        ] {
            let failure = reply_by_of(text).unwrap_err();
            assert_eq!(failure.code(), codes::INVALID_VALUE, "{text}");
            assert!(failure.detail().contains(expected), "{text}: {failure:?}");
        }
    }

    #[test]
    fn an_idempotency_key_requires_at_least_once_delivery() {
        let fleeting = SendMessage {
            delivery: Some("at-most-once".into()),
            ..minimal()
        };
        assert!(parsed(fleeting, Some("k")).is_err());
        let message = parsed(minimal(), Some("k")).unwrap();
        assert_eq!(message.delivery, Some(Delivery::AtLeastOnce));
        assert_eq!(message.id, Some(id_of(&operator("admin"), "k")));
    }

    #[test]
    fn an_idempotency_key_is_one_header_of_visible_ascii() {
        let with = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(IDEMPOTENCY_KEY, HeaderValue::from_str(value).unwrap());
            }
            idempotency_key(&headers).map(|key| key.map(str::to_owned))
        };
        assert_eq!(with(&[]).unwrap(), None);
        assert_eq!(with(&["order-1"]).unwrap(), Some("order-1".to_owned()));
        assert!(with(&[""]).is_err() && with(&["a b"]).is_err() && with(&["a", "a"]).is_err());
        assert!(with(&[&"x".repeat(129)]).is_err());
    }
}
