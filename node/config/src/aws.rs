//! The settings that every service of AWS has.

use std::path::PathBuf;

use super::{keys, resolve::Resolver, values::path};

/// The keys of a section: region, credentials and endpoint.
pub(super) type AwsKeys = [&'static str; 3];

pub(super) const KMS: AwsKeys = [
    "keys.aws_kms.region",
    "keys.aws_kms.credentials_file",
    "keys.aws_kms.endpoint",
];

pub(super) const SECRETS_MANAGER: AwsKeys = [
    "secrets.aws.region",
    "secrets.aws.credentials_file",
    "secrets.aws.endpoint",
];

pub(super) const S3: AwsKeys = [
    "backup.s3.region",
    "backup.s3.credentials_file",
    "backup.s3.endpoint",
];

/// How to reach one service of AWS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsSettings {
    /// Empty if the service is not used.
    pub region: String,
    /// The file with the credentials.
    pub credentials_file: Option<PathBuf>,
    /// The name of that setting, for errors.
    pub credentials_key: &'static str,
    /// Instead of the region's public endpoint.
    pub endpoint: Option<String>,
}

impl AwsSettings {
    /// `None` when a value is invalid; the problems are in the resolver.
    pub(super) fn read(
        from: &mut Resolver<'_>,
        [region, credentials_key, endpoint]: AwsKeys,
    ) -> Option<Self> {
        let region = from.read(region, "", keys::region);
        let credentials_file = from.read(credentials_key, "", path);
        let endpoint = from.read(endpoint, "", keys::endpoint);
        Some(Self {
            region: region?,
            credentials_file: credentials_file?,
            credentials_key,
            endpoint: endpoint?,
        })
    }

    /// The same for a service that is used if any of its settings is given.
    pub(super) fn read_optional(from: &mut Resolver<'_>, keys: AwsKeys) -> Option<Option<Self>> {
        let read = Self::read(from, keys)?;
        let given = [
            !read.region.is_empty(),
            read.credentials_file.is_some(),
            read.endpoint.is_some(),
        ];
        match given {
            [false, false, false] => return Some(None),
            [true, true, _] => {}
            [has_region, ..] => {
                let [region, credentials, _] = keys;
                let missing = if has_region { credentials } else { region };
                from.contradiction(
                    &keys,
                    format!("`{missing}` is missing"),
                    "set the region and the file with the credentials together",
                );
            }
        }
        Some(Some(read))
    }
}
