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
    /// Used if the service has a region and no file with credentials.
    pub role: Option<AwsRole>,
}

/// The role of a pod, by the variables that EKS sets and the SDKs of AWS read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsRole {
    /// `AWS_ROLE_ARN`.
    pub arn: String,
    /// `AWS_WEB_IDENTITY_TOKEN_FILE`, which the platform renews.
    pub token_file: PathBuf,
    /// `AWS_ENDPOINT_URL_STS`, instead of the region's public endpoint.
    pub sts_endpoint: Option<String>,
}

impl AwsRole {
    fn read(from: &Resolver<'_>) -> Option<Self> {
        let variable = |name| (from.environment)(name).filter(|value| !value.is_empty());
        Some(Self {
            arn: variable("AWS_ROLE_ARN")?,
            token_file: variable("AWS_WEB_IDENTITY_TOKEN_FILE")?.into(),
            sts_endpoint: variable("AWS_ENDPOINT_URL_STS"),
        })
    }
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
        let (region, credentials_file): (String, Option<PathBuf>) = (region?, credentials_file?);
        let needs_role = !region.is_empty() && credentials_file.is_none();
        Some(Self {
            region,
            credentials_file,
            credentials_key,
            endpoint: endpoint?,
            role: needs_role.then(|| AwsRole::read(from)).flatten(),
        })
    }

    /// The file that authenticates the node: that with the credentials, or with the token for its role.
    #[must_use]
    pub fn secret_file(&self) -> Option<&PathBuf> {
        let token = self.role.as_ref().map(|role| &role.token_file);
        self.credentials_file.as_ref().or(token)
    }

    /// The same for a service that is used if any of its settings is given.
    pub(super) fn read_optional(from: &mut Resolver<'_>, keys: AwsKeys) -> Option<Option<Self>> {
        let read = Self::read(from, keys)?;
        let given = [
            !read.region.is_empty(),
            read.secret_file().is_some(),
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
                    "set the region, and either the file with the credentials or the variables of a pod's role: AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE",
                );
            }
        }
        Some(Some(read))
    }
}
