//! What the clients of key management services share: JSON over HTTPS, public keys, and the digests that are signed.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, SHA384, digest};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_egress::{Client, Destination};
use caxton_pki::{KeyAlgorithm, PublicKey};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use rcgen::PublicKeyData as _;
use serde_json::Value;
use shake::{
    Shake256,
    digest::{ExtendableOutput as _, Update as _},
};
use zeroize::Zeroizing;

use crate::backend::{Cause, Failure};

/// The largest answer is a signature of 6 KB.
const ANSWER_BYTES_MAX: usize = 256 << 10;
/// The pauses before a request is repeated that the service has throttled, or could not serve.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];

pub(crate) fn destination(url: &str) -> Result<Destination, Failure> {
    Destination::parse(url).map_err(|failure| Cause::Refused.because(failure.reason))
}

/// Sends a request. An answer that is not JSON is `null`.
pub(crate) async fn exchange(
    client: &Client,
    method: Method,
    to: &Destination,
    headers: &[(&'static str, String)],
    body: Vec<u8>,
) -> Result<(StatusCode, Value), Failure> {
    let mut all = HeaderMap::new();
    for (name, value) in headers {
        let value = HeaderValue::from_str(value);
        let mut value = value.map_err(|_letters| {
            Cause::Refused.because("the credentials contain characters that a header cannot have")
        })?;
        value.set_sensitive(true);
        all.insert(HeaderName::from_static(name), value);
    }
    let answer = client
        .exchange(method, to, all, body, ANSWER_BYTES_MAX)
        .await;
    let (status, body) = answer.map_err(|failure| Cause::Unavailable.because(failure.reason))?;
    Ok((
        status,
        serde_json::from_slice(&Zeroizing::new(body)).unwrap_or_default(),
    ))
}

/// Repeats a request while the service is unavailable.
pub(crate) async fn repeated<F: Future<Output = Result<Value, Failure>>>(
    send: impl Fn() -> F,
) -> Result<Value, Failure> {
    for pause in PAUSES {
        match send().await {
            Err(failure) if failure.cause == Cause::Unavailable => tokio::time::sleep(pause).await,
            answer => return answer,
        }
    }
    send().await
}

/// The text at this JSON pointer.
pub(crate) fn text<'a>(answer: &'a Value, field: &str) -> Result<&'a str, Failure> {
    let found = answer.pointer(field).and_then(Value::as_str);
    found.ok_or_else(|| Cause::Unavailable.because(format!("the answer lacks `{field}`")))
}

/// The same for Base64.
pub(crate) fn bytes(answer: &Value, field: &str) -> Result<Vec<u8>, Failure> {
    let decoded = STANDARD.decode(text(answer, field)?);
    decoded.map_err(|_malformed| {
        Cause::Unavailable.because(format!("`{field}` of the answer is not Base64"))
    })
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// The key in a SubjectPublicKeyInfo.
pub(crate) fn public_key(algorithm: KeyAlgorithm, info: &[u8]) -> Result<PublicKey, Failure> {
    let key = PublicKey::from_der(info).filter(|key| key.key_algorithm() == algorithm);
    key.ok_or_else(|| {
        Cause::Unsupported.because(format!(
            "the service has created another key than {algorithm}"
        ))
    })
}

/// What stands for a message of any length: SHA-384, or μ with an empty context (FIPS 204, algorithm 7, step 6).
pub(crate) fn representative(public: &PublicKey, message: &[u8]) -> Vec<u8> {
    let shake = |parts: &[&[u8]]| {
        let (mut hash, mut output) = (Shake256::default(), vec![0; 64]);
        parts.iter().for_each(|part| hash.update(part));
        hash.finalize_xof_into(&mut output);
        output
    };
    match public.key_algorithm() {
        KeyAlgorithm::P384 => digest(&SHA384, message).as_ref().to_vec(),
        KeyAlgorithm::MlDsa87 => shake(&[&shake(&[public.der_bytes()]), &[0, 0], message]),
    }
}

/// The id of the key with this name.
pub(crate) fn id_of(name: &str) -> [u8; 8] {
    let hash = digest(&SHA256, name.as_bytes());
    hash.as_ref().first_chunk().copied().unwrap_or_default()
}
