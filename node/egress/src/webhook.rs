//! Verifies and creates the signatures of webhooks. Pure.

use std::time::{Duration, SystemTime};

use aws_lc_rs::{constant_time::verify_slices_are_equal, digest, hmac};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_capabilities::hex::hex;
use http::HeaderMap;
use zeroize::Zeroizing;

/// How far the time of a signature may differ from the node's.
const TOLERANCE: Duration = Duration::from_secs(5 * 60);
const ID_BYTES_MAX: usize = 256;
const EVENT_BYTES_MAX: usize = 48;

/// How a sender signs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scheme {
    /// Standard Webhooks 1.0, with a symmetric key: over id, time and body.
    Standard,
    /// `X-Hub-Signature-256`: over the body only.
    Hub,
}

/// The request is not from the sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SignatureError {
    #[error("header `{0}` is missing or malformed")]
    Header(&'static str),
    #[error("the signature is not valid")]
    Invalid,
    #[error("the time of the signature differs from the node's by more than 5 minutes")]
    Time,
}

/// A request with a valid signature.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verified {
    /// The same in each attempt of the sender.
    pub id: String,
    /// The type of the event, where a header has it. It is not signed.
    pub event: Option<String>,
}

impl Scheme {
    /// Verifies a request with any of `secrets`.
    ///
    /// # Errors
    /// See [`SignatureError`].
    pub fn verify(
        self,
        headers: &HeaderMap,
        body: &[u8],
        secrets: &[&[u8]],
        now: SystemTime,
    ) -> Result<Verified, SignatureError> {
        match self {
            Self::Standard => standard(headers, body, secrets, now),
            Self::Hub => hub(headers, body, secrets),
        }
    }
}

/// The headers that sign a request by Standard Webhooks 1.0. A secret that starts with `whsec_` is Base64.
#[must_use]
pub fn signature_headers(
    secret: &[u8],
    id: &str,
    body: &[u8],
    now: SystemTime,
) -> [(&'static str, String); 3] {
    let time = now
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
        .to_string();
    let decoded = secret
        .strip_prefix(b"whsec_")
        .and_then(|text| STANDARD.decode(text).ok());
    let key = Zeroizing::new(decoded.unwrap_or_else(|| secret.to_vec()));
    let tag = sign(&key, &[id.as_bytes(), b".", time.as_bytes(), b".", body]);
    [
        ("webhook-id", id.to_owned()),
        ("webhook-timestamp", time),
        ("webhook-signature", format!("v1,{}", STANDARD.encode(tag))),
    ]
}

fn header<'a>(headers: &'a HeaderMap, name: &'static str) -> Result<&'a str, SignatureError> {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    text.filter(|text| !text.is_empty())
        .ok_or(SignatureError::Header(name))
}

fn sign(key: &[u8], parts: &[&[u8]]) -> hmac::Tag {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    parts.iter().for_each(|part| context.update(part));
    context.sign()
}

fn standard(
    headers: &HeaderMap,
    body: &[u8],
    secrets: &[&[u8]],
    now: SystemTime,
) -> Result<Verified, SignatureError> {
    let (id, time) = (
        header(headers, "webhook-id")?,
        header(headers, "webhook-timestamp")?,
    );
    // SECURITY: with a full stop in the id, the same signed bytes could be split into another id, time and body.
    if id.len() > ID_BYTES_MAX || id.contains('.') {
        return Err(SignatureError::Header("webhook-id"));
    }
    let signed_at = time
        .parse()
        .ok()
        .and_then(|seconds| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds)));
    let signed_at = signed_at.ok_or(SignatureError::Header("webhook-timestamp"))?;
    let signatures = header(headers, "webhook-signature")?.split(' ');
    let signatures: Vec<Vec<u8>> = signatures
        .filter_map(|one| STANDARD.decode(one.strip_prefix("v1,")?).ok())
        .collect();
    let is_signed_with = |key: &[u8]| {
        let expected = sign(key, &[id.as_bytes(), b".", time.as_bytes(), b".", body]);
        signatures
            .iter()
            .any(|one| verify_slices_are_equal(one, expected.as_ref()).is_ok())
    };
    // The standard's secrets are Base64, but some senders use the text itself.
    let is_valid = secrets.iter().any(|secret| {
        let decoded = STANDARD.decode(secret.strip_prefix(b"whsec_").unwrap_or(secret));
        decoded
            .map(Zeroizing::new)
            .is_ok_and(|key| !key.is_empty() && is_signed_with(&key))
            || is_signed_with(secret)
    });
    if !is_valid {
        return Err(SignatureError::Invalid);
    }
    if now
        .duration_since(signed_at)
        .unwrap_or_else(|ahead| ahead.duration())
        > TOLERANCE
    {
        return Err(SignatureError::Time);
    }
    Ok(Verified {
        id: id.to_owned(),
        event: None,
    })
}

fn hub(headers: &HeaderMap, body: &[u8], secrets: &[&[u8]]) -> Result<Verified, SignatureError> {
    const NAME: &str = "x-hub-signature-256";
    let signature = header(headers, NAME)?.strip_prefix("sha256=");
    let signature = signature
        .ok_or(SignatureError::Header(NAME))?
        .to_ascii_lowercase();
    let is_signed_with = |secret: &&[u8]| {
        let expected = hex(sign(secret, &[body]).as_ref());
        verify_slices_are_equal(signature.as_bytes(), expected.as_bytes()).is_ok()
    };
    if !secrets.iter().any(is_signed_with) {
        return Err(SignatureError::Invalid);
    }
    // SECURITY: the delivery's id is not signed. With the body in the id, a replay under a future id cannot suppress that delivery.
    let delivery = header(headers, "x-github-delivery").unwrap_or_default();
    let id = format!(
        "{delivery} {}",
        hex(digest::digest(&digest::SHA256, body).as_ref())
    );
    let is_word = |event: &&str| {
        event.len() <= EVENT_BYTES_MAX
            && event
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    let event = header(headers, "x-github-event").ok().filter(is_word);
    Ok(Verified {
        id,
        event: event.map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    /// The example of the reference libraries of Standard Webhooks.
    #[test]
    fn standard_signature_covers_id_time_and_body() {
        let secrets: [&[u8]; 2] = [b"previous", b"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"];
        let verify = |id: &str, time: &str, body: &str, now: u64| {
            let signatures = "v2,AAAA v1,AAAA v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
            let headers = headers(&[
                ("webhook-id", id),
                ("webhook-timestamp", time),
                ("webhook-signature", signatures),
            ]);
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now);
            Scheme::Standard
                .verify(&headers, body.as_bytes(), &secrets, now)
                .map(|verified| verified.id)
        };
        let (id, time, body, now) = (
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            "1614265330",
            r#"{"test": 2432232314}"#,
            1_614_265_330,
        );
        assert_eq!(verify(id, time, body, now + 300).as_deref(), Ok(id));
        assert_eq!(verify(id, time, body, now + 301), Err(SignatureError::Time));
        assert_eq!(verify(id, time, body, now - 301), Err(SignatureError::Time));
        assert_eq!(
            verify("msg_other", time, body, now),
            Err(SignatureError::Invalid)
        );
        assert_eq!(
            verify(id, "1614265331", body, now),
            Err(SignatureError::Invalid)
        );
        assert_eq!(verify(id, time, "{}", now), Err(SignatureError::Invalid));
        assert_eq!(
            verify("a.1", time, body, now),
            Err(SignatureError::Header("webhook-id"))
        );
        assert_eq!(
            verify(id, "18446744073709551615", body, now),
            Err(SignatureError::Header("webhook-timestamp"))
        );
    }

    /// The example of GitHub's documentation.
    #[test]
    fn hub_signature_covers_the_body() {
        let signature = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        let signed = headers(&[
            ("x-hub-signature-256", signature),
            ("x-github-event", "push"),
        ]);
        let verify = |headers: &HeaderMap, body: &[u8]| {
            Scheme::Hub.verify(
                headers,
                body,
                &[b"It's a Secret to Everybody"],
                SystemTime::UNIX_EPOCH,
            )
        };
        assert_eq!(
            verify(&signed, b"Hello, World!").unwrap().event.as_deref(),
            Some("push")
        );
        assert_eq!(
            verify(&signed, b"Hello, World?"),
            Err(SignatureError::Invalid)
        );
        assert_eq!(
            verify(&HeaderMap::new(), b""),
            Err(SignatureError::Header("x-hub-signature-256"))
        );
    }
}
