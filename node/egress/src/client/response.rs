//! A response, whose body is bounded, decompressed and masked as it arrives.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, stream};
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::Traffic;
use crate::{
    failure::{CallFailure, FailureKind, root_cause},
    gzip::Gunzip,
    mask::MaskedStream,
};

#[derive(Debug)]
pub struct Response {
    pub status: StatusCode,
    /// Names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Body,
}

impl Response {
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Makes the body and the headers those of the uncompressed content.
    pub(crate) fn decompress(&mut self) -> Result<(), CallFailure> {
        let codings = self
            .headers
            .iter()
            .filter(|(name, _)| name == "content-encoding");
        let codings = codings.flat_map(|(_, list)| list.split(','));
        let mut codings = Vec::from_iter(codings.map(|coding| coding.trim().to_ascii_lowercase()));
        codings.retain(|coding| !["", "identity"].contains(&&**coding));
        if codings.is_empty() || hyper::body::Body::is_end_stream(&self.body.incoming) {
            return Ok(());
        }
        if !matches!(&codings[..], [only] if only == "gzip" || only == "x-gzip") {
            return Err(FailureKind::Failed.because(
                "the server has compressed its response unasked, and not with gzip: give the header `accept-encoding` to receive these bytes",
            ));
        }
        self.body.gunzip = Some(Box::new(Gunzip::new(self.body.bytes_max)));
        (self.headers).retain(|(name, _)| name != "content-encoding" && name != "content-length");
        Ok(())
    }

    /// Whether its media type starts with this one.
    pub(crate) fn is_of_type(&self, media_type: &str) -> bool {
        let own = self.header("content-type").unwrap_or_default();
        own.to_ascii_lowercase().starts_with(media_type)
    }
}

/// The body of a response. Dropping it ends the request.
#[derive(Debug)]
pub struct Body {
    pub(super) incoming: Incoming,
    pub(super) gunzip: Option<Box<Gunzip>>,
    /// `None` at the end.
    pub(super) masked: Option<MaskedStream>,
    pub(super) received: usize,
    pub(super) bytes_max: usize,
    pub(super) traffic: Arc<Traffic>,
}

impl Body {
    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// The body exceeds its limit, or the connection broke.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, CallFailure> {
        while let Some(masked) = &mut self.masked {
            let bytes = match self.incoming.frame().await {
                None => {
                    self.gunzip
                        .take()
                        .map(|gunzip| gunzip.finish())
                        .transpose()?;
                    self.masked
                        .take()
                        .map(MaskedStream::finish)
                        .unwrap_or_default()
                }
                Some(Err(error)) => {
                    let cause = root_cause(&error);
                    return Err(
                        FailureKind::Failed.because(format!("the response is incomplete: {cause}"))
                    );
                }
                Some(Ok(frame)) => {
                    let data = frame.into_data().unwrap_or_default();
                    self.received += data.len();
                    self.traffic.add(0, data.len());
                    if self.received > self.bytes_max {
                        return Err(too_large(self.bytes_max));
                    }
                    match &mut self.gunzip {
                        Some(gunzip) => masked.push(&gunzip.push(&data)?),
                        None => masked.push(&data),
                    }
                }
            };
            if !bytes.is_empty() {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    /// All remaining bytes.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn collect(mut self) -> Result<Vec<u8>, CallFailure> {
        let mut all = self.next().await?.unwrap_or_default();
        while let Some(bytes) = self.next().await? {
            all.extend(bytes);
        }
        Ok(all)
    }

    /// The stream ends with its first error.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Bytes, CallFailure>> + Send {
        stream::try_unfold(self, |mut body| async move {
            Ok(body.next().await?.map(|bytes| (bytes.into(), body)))
        })
    }
}

pub(crate) fn too_large(bytes_max: usize) -> CallFailure {
    FailureKind::TooLarge.because(format!("the response has more than {bytes_max} bytes"))
}
