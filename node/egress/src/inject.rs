//! Replaces the placeholders in one request with the values of their secrets.
//!
//! Only whole placeholders are replaced. One in pieces or in an encoding is sent as it is, which reveals nothing. The exception is
//! the Base64 of `Authorization: Basic`.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_capabilities::HttpTarget;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use percent_encoding::percent_encode;
use zeroize::Zeroizing;

use crate::{
    failure::{CallFailure, FailureKind},
    fetch::Permit,
    mask::{Masker, RESERVED, SecretValue},
    placeholder::Placeholder,
};

/// Placeholders in one request: each is an event of the audit log, and up to 16 KiB.
const PLACEHOLDERS_MAX: usize = 16;

/// Where a request has a placeholder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place<'a> {
    /// Never replaced: servers and proxies log URLs.
    Url,
    /// The header with this name in lower case.
    Header(&'a str),
    Body,
}

/// How a value is written.
#[derive(Clone, Copy)]
enum Syntax {
    Plain,
    Json,
    Form,
}

/// The replacements in one request.
pub(crate) struct Injection<'a, P> {
    pub(crate) permit: &'a P,
    pub(crate) target: &'a HttpTarget,
    /// Receives the values that were inserted: their secrets may be rotated before the response arrives.
    pub(crate) masker: &'a mut Masker,
    pub(crate) count: usize,
}

/// The credentials of `Basic`, decoded.
fn basic(name: &HeaderName, value: &HeaderValue) -> Option<Vec<u8>> {
    let (scheme, encoded) = value.as_bytes().split_at_checked("Basic ".len())?;
    let is_basic = name == header::AUTHORIZATION && scheme.eq_ignore_ascii_case(b"Basic ");
    STANDARD
        .decode(encoded.trim_ascii())
        .ok()
        .filter(|_| is_basic)
}

pub(crate) fn has_placeholder(bytes: &[u8]) -> bool {
    Placeholder::find_all(bytes).next().is_some()
}

impl<P: Permit> Injection<'_, P> {
    /// Refuses a URL with a valid placeholder.
    pub(crate) async fn url(&mut self, url: &str) -> Result<(), CallFailure> {
        self.replace(url.as_bytes(), Place::Url, Syntax::Plain)
            .await
            .map(drop)
    }

    pub(crate) async fn headers(&mut self, headers: &HeaderMap) -> Result<HeaderMap, CallFailure> {
        let mut replaced = headers.clone();
        for (name, value) in &mut replaced {
            let (place, decoded) = (Place::Header(name.as_str()), basic(name, value));
            let text = decoded.as_deref().unwrap_or(value.as_bytes());
            let Some(mut text) = self.replace(text, place, Syntax::Plain).await? else {
                continue;
            };
            if decoded.is_some() {
                text = format!("Basic {}", STANDARD.encode(&*text))
                    .into_bytes()
                    .into();
            }
            *value = HeaderValue::from_bytes(&text).map_err(|_control| {
                FailureKind::Invalid.because(format!(
                    "the secret in header `{name}` has several lines or control characters"
                ))
            })?;
            // HTTP/2 must not compress it together with text that the program chooses.
            value.set_sensitive(true);
        }
        Ok(replaced)
    }

    /// `None` if the body has no placeholder.
    pub(crate) async fn body(
        &mut self,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<Option<Zeroizing<Vec<u8>>>, CallFailure> {
        let content_type = headers
            .get(header::CONTENT_TYPE)
            .and_then(|value| value.to_str().ok());
        let media_type = content_type.and_then(|text| text.split(';').next());
        let syntax = match media_type.unwrap_or_default().trim().to_ascii_lowercase() {
            name if name.ends_with("json") => Syntax::Json,
            name if name == "application/x-www-form-urlencoded" => Syntax::Form,
            _ => Syntax::Plain,
        };
        self.replace(body, Place::Body, syntax).await
    }

    async fn replace(
        &mut self,
        text: &[u8],
        place: Place<'_>,
        syntax: Syntax,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, CallFailure> {
        // Data may look like a placeholder. In a header that is a mistake, which the program should hear of.
        let is_meant =
            |found: &Placeholder| matches!(place, Place::Header(_)) || self.permit.is_issued(found);
        let found = Placeholder::find_all(text).filter(|(_, found)| is_meant(found));
        let found: Vec<_> = found.take(PLACEHOLDERS_MAX + 1).collect();
        if found.is_empty() {
            return Ok(None);
        }
        self.count += found.len();
        if self.count > PLACEHOLDERS_MAX {
            return Err(FailureKind::Quota.because(format!(
                "a request has at most {PLACEHOLDERS_MAX} placeholders"
            )));
        }
        let (mut replaced, mut from) = (Zeroizing::new(Vec::with_capacity(text.len())), 0);
        for (range, placeholder) in found {
            let value = self.permit.secret(&placeholder, place, self.target).await?;
            self.masker.add(&value);
            replaced.extend_from_slice(text.get(from..range.start).unwrap_or_default());
            replaced.extend_from_slice(&written(&value, syntax).ok_or_else(|| {
                FailureKind::Invalid.because(format!(
                    "secret `{}` is not text, so JSON cannot contain it",
                    placeholder.name()
                ))
            })?);
            from = range.end;
        }
        replaced.extend_from_slice(text.get(from..).unwrap_or_default());
        Ok(Some(replaced))
    }
}

fn written(value: &Arc<SecretValue>, syntax: Syntax) -> Option<Zeroizing<Vec<u8>>> {
    Some(Zeroizing::new(match syntax {
        Syntax::Plain => value.expose().to_vec(),
        Syntax::Json => value.in_json()?.into_bytes(),
        Syntax::Form => percent_encode(value.expose(), RESERVED)
            .to_string()
            .into_bytes(),
    }))
}

/// The header of a model's or a tool server's credential.
pub(crate) fn credential_header(
    prefix: &str,
    value: &SecretValue,
) -> Result<HeaderValue, CallFailure> {
    let text = Zeroizing::new([prefix.as_bytes(), value.expose()].concat());
    let mut header = HeaderValue::from_bytes(&text).map_err(|_control| {
        FailureKind::Invalid.because("the secret has several lines or control characters")
    })?;
    header.set_sensitive(true);
    Ok(header)
}
