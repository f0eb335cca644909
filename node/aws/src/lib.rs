//! Signed requests to services of AWS, through the node's own HTTP client.
//!
//! | file | responsibility |
//! |---|---|
//! | `signature` | credentials, and Signature Version 4 |
//! | `role` | the credentials of a pod's role |
//! | `xml` | the answers of S3 and STS |
//! | `service` | one request to a service, and its error |
//! | `secrets_manager` | the current version of a secret |
//! | `s3` | the objects of a bucket |
//!
//! Decision: the SDK of AWS would add a second HTTP client and dozens of crates for a few operations. The price: credentials come
//! only from a file, or for the token of a pod.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

mod role;
mod s3;
mod secrets_manager;
mod service;
mod signature;
mod xml;

pub use s3::Bucket;
pub use secrets_manager::{SecretDescription, SecretsManager};
pub use service::{AwsError, Service, within};
