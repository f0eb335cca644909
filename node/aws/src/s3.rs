//! Stores, lists, reads and deletes the objects of a bucket. Keys MUST consist of characters that a URL does not encode.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt as _,
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_config::{AwsSettings, Config};
use caxton_egress::Response;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    service::{AwsError, Service, within},
    xml::{element, elements},
};

/// A larger file is uploaded in parts of this size, or of the size that needs at most [`PARTS_MAX`]. One part is in memory.
const PART_BYTES: u64 = 8 << 20;
const PARTS_MAX: u64 = 10_000;
/// For the head of a response to a request without data, and between two pieces of a body.
const TIMEOUT: Duration = Duration::from_secs(30);
/// For the whole body of a response that is no object.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The slowest upload that does not time out.
const BYTES_PER_S_MIN: u64 = 64 << 10;
/// A page of a list has 1,000 keys of up to 1 KiB.
const ANSWER_BYTES_MAX: usize = 4 << 20;
const PAGES_MAX: usize = 100;
/// The pauses before a request is repeated that the service could not serve.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn checksum(bytes: &[u8]) -> String {
    STANDARD.encode(crc32fast::hash(bytes).to_be_bytes())
}

fn malformed(action: &str) -> AwsError {
    AwsError::Unavailable(format!("the answer to {action} is not that of S3"))
}

fn of_file(error: impl std::fmt::Display) -> AwsError {
    AwsError::Settings(format!("the temporary file cannot be used: {error}"))
}

/// The `ETag` and the body of a response, or the error in it.
async fn answer(
    action: &str,
    mut response: Response,
) -> Result<(Option<String>, String), AwsError> {
    let (status, etag) = (response.status, response.header("etag").map(str::to_owned));
    // The completion of an upload can take minutes, during which S3 sends white space.
    let mut body = Vec::new();
    while let Some(bytes) = within(TIMEOUT, async { Ok(response.body.next().await?) }).await? {
        body.extend_from_slice(&bytes);
    }
    let body = String::from_utf8_lossy(&body).into_owned();
    // The completion of an upload can fail after its status was sent.
    if status.is_success() && !body.contains("<Error>") {
        return Ok((etag, body));
    }
    let [code, message] = ["Code", "Message"].map(|name| element(&body, name).unwrap_or_default());
    Err(AwsError::of(action, status, &code, &message))
}

#[derive(Debug)]
pub struct Bucket {
    service: Service,
    /// Without a final slash.
    url: String,
}

impl Bucket {
    pub fn open(config: &Config, settings: &AwsSettings, name: &str) -> Result<Self, AwsError> {
        let service = Service::open(config, "s3", settings)?;
        let url = match &settings.endpoint {
            Some(endpoint) => format!("{}/{name}", endpoint.trim_end_matches('/')),
            // The certificate of S3 covers only one more label.
            None if name.contains('.') => format!("https://{}/{name}", service.host()),
            None => format!("https://{name}.{}", service.host()),
        };
        Ok(Self { service, url })
    }

    /// Repeats a request while the service is unavailable. `target` follows the bucket in the URL.
    async fn request(
        &self,
        action: &str,
        (method, target): (Method, &str),
        headers: &[(&'static str, String)],
        body: &[u8],
    ) -> Result<(Option<String>, String), AwsError> {
        let url = format!("{}{target}", self.url);
        let limit = TIMEOUT + Duration::from_secs(body.len() as u64 / BYTES_PER_S_MIN);
        let mut pauses = PAUSES.into_iter();
        loop {
            let sent = self.service.send(
                (method.clone(), &url),
                headers.to_vec(),
                body.to_vec(),
                ANSWER_BYTES_MAX,
            );
            let answered = async {
                let response = within(limit, sent).await?;
                within(ANSWER_TIMEOUT, answer(action, response)).await
            };
            match (answered.await, pauses.next()) {
                (Err(AwsError::Unavailable(_)), Some(pause)) => sleep(pause).await,
                (result, _) => return result,
            }
        }
    }

    /// The keys that begin with `prefix`.
    pub async fn list(&self, prefix: &str) -> Result<Vec<String>, AwsError> {
        let (mut keys, mut after) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let target = format!("?{after}list-type=2&prefix={}", encoded(prefix));
            let (_, page) = self
                .request("ListObjectsV2", (Method::GET, &target), &[], &[])
                .await?;
            keys.extend(elements(&page, "Key"));
            let (is_truncated, next) = (
                element(&page, "IsTruncated"),
                element(&page, "NextContinuationToken"),
            );
            match (is_truncated.as_deref(), next) {
                (Some("false"), _) => return Ok(keys),
                (_, Some(token)) => after = format!("continuation-token={}&", encoded(&token)),
                (_, None) => return Err(malformed("ListObjectsV2")),
            }
        }
        Err(AwsError::Settings(format!(
            "more than {} keys begin with `{prefix}`",
            keys.len()
        )))
    }

    pub async fn delete(&self, key: &str) -> Result<(), AwsError> {
        self.request(
            "DeleteObject",
            (Method::DELETE, &format!("/{key}")),
            &[],
            &[],
        )
        .await
        .map(drop)
    }

    /// Writes an object to `file`, which blocks.
    pub async fn get(&self, key: &str, file: &mut dyn Write) -> Result<(), AwsError> {
        let url = format!("{}/{key}", self.url);
        let sent = self
            .service
            .send((Method::GET, &url), Vec::new(), Vec::new(), usize::MAX);
        let mut response = within(TIMEOUT, sent).await?;
        if !response.status.is_success() {
            let start = within(TIMEOUT, async { Ok(response.body.next().await?) })
                .await?
                .unwrap_or_default();
            let [code, message] = ["Code", "Message"]
                .map(|name| element(&String::from_utf8_lossy(&start), name).unwrap_or_default());
            return Err(AwsError::of("GetObject", response.status, &code, &message));
        }
        while let Some(bytes) = within(TIMEOUT, async { Ok(response.body.next().await?) }).await? {
            file.write_all(&bytes).map_err(of_file)?;
        }
        Ok(())
    }

    /// Stores a file under a new key. The object appears whole or not at all.
    ///
    /// # Cancel safety
    /// The parts of a cancelled upload stay in the bucket until a rule of its lifecycle deletes them.
    pub async fn put(&self, key: &str, file: Arc<File>) -> Result<(), AwsError> {
        let size = file.metadata().map_err(of_file)?.len();
        if size <= PART_BYTES {
            let bytes = read(file, 0, size).await?;
            let headers = [("x-amz-checksum-crc32", checksum(&bytes))];
            return self
                .request(
                    "PutObject",
                    (Method::PUT, &format!("/{key}")),
                    &headers,
                    &bytes,
                )
                .await
                .map(drop);
        }
        let (action, headers) = (
            "CreateMultipartUpload",
            [("x-amz-checksum-algorithm", "CRC32".to_owned())],
        );
        let (_, created) = self
            .request(
                action,
                (Method::POST, &format!("/{key}?uploads=")),
                &headers,
                &[],
            )
            .await?;
        let id = encoded(&element(&created, "UploadId").ok_or_else(|| malformed(action))?);
        let uploaded = self.put_parts(key, &id, file, size).await;
        if uploaded.is_err() {
            let target = format!("/{key}?uploadId={id}");
            let _left_to_the_lifecycle = self
                .request("AbortMultipartUpload", (Method::DELETE, &target), &[], &[])
                .await;
        }
        uploaded
    }

    async fn put_parts(
        &self,
        key: &str,
        id: &str,
        file: Arc<File>,
        size: u64,
    ) -> Result<(), AwsError> {
        let part_bytes = PART_BYTES.max(size.div_ceil(PARTS_MAX));
        let mut parts = Vec::new();
        for number in 1..=size.div_ceil(part_bytes) {
            let offset = (number - 1) * part_bytes;
            let bytes = read(Arc::clone(&file), offset, part_bytes.min(size - offset)).await?;
            let (target, checksum) = (
                format!("/{key}?partNumber={number}&uploadId={id}"),
                checksum(&bytes),
            );
            let headers = [("x-amz-checksum-crc32", checksum.clone())];
            let (etag, _) = self
                .request("UploadPart", (Method::PUT, &target), &headers, &bytes)
                .await?;
            let etag = etag
                .ok_or_else(|| malformed("UploadPart"))?
                .replace('&', "&amp;")
                .replace('<', "&lt;");
            parts.push(format!(
                "<Part><ChecksumCRC32>{checksum}</ChecksumCRC32><ETag>{etag}</ETag><PartNumber>{number}</PartNumber></Part>"
            ));
        }
        let body = format!(
            "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{}</CompleteMultipartUpload>",
            parts.concat()
        );
        let (action, target) = ("CompleteMultipartUpload", format!("/{key}?uploadId={id}"));
        let headers = [("content-type", "application/xml".to_owned())];
        let completed = self.request(action, (Method::POST, &target), &headers, body.as_bytes());
        let error = match completed.await {
            Ok((_, completed)) if element(&completed, "ETag").is_some() => return Ok(()),
            Ok(_) => malformed(action),
            Err(error) => error,
        };
        // An attempt whose answer was lost may have succeeded. Its repetition then finds no upload.
        match self.list(key).await {
            Ok(keys) if keys.iter().any(|stored| stored == key) => Ok(()),
            _ => Err(error),
        }
    }
}

async fn read(file: Arc<File>, offset: u64, length: u64) -> Result<Vec<u8>, AwsError> {
    let read = spawn_blocking(move || {
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, offset).map(|()| bytes)
    });
    read.await.map_err(of_file)?.map_err(of_file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_found_and_unescaped() {
        let xml = "<A><KeyCount>2</KeyCount><Key>a&amp;lt;</Key><Key>b</Key><Key>cut";
        assert_eq!(elements(xml, "Key"), ["a&lt;", "b"]);
        assert_eq!(encoded("1/a+b=~"), "1%2Fa%2Bb%3D~");
        assert_eq!(checksum(b"123456789"), "y/Q5Jg==");
    }
}
