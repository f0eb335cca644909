//! Where scheduled backups are stored, and the checks between their settings.

use std::{fmt, path::PathBuf};

use super::{
    aws::AwsSettings,
    resolve::Resolver,
    sections::Backup,
    units::InvalidValue,
    values::{Given, path},
};

/// A folder, or a prefix in a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupLocation {
    /// On the node that takes the backup.
    Folder(PathBuf),
    /// In S3.
    S3 {
        /// The name of the bucket.
        bucket: String,
        /// The start of the keys, without a slash at either end. It needs no encoding in a URL.
        prefix: String,
    },
}

impl BackupLocation {
    /// Parses `s3://BUCKET[/PREFIX]`.
    ///
    /// # Errors
    /// The text has another form. The error does not repeat it: a URL may contain a password.
    pub fn parse_s3(text: &str) -> Result<Self, &'static str> {
        let wrong = "the form is s3://BUCKET/PREFIX, of letters, digits, `.`, `_`, `-` and `/`";
        let rest = text
            .strip_prefix("s3://")
            .ok_or(wrong)?
            .trim_end_matches('/');
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_part = |part: &str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            part.bytes().all(is_plain) && !["", ".", ".."].contains(&part)
        };
        if !rest.split('/').all(is_part) || rest.len() > 900 {
            return Err(wrong);
        }
        Ok(Self::S3 {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        })
    }
}

impl fmt::Display for BackupLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(folder) => folder.display().fmt(f),
            Self::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

pub(super) fn location(given: Given<'_>) -> Result<Option<BackupLocation>, InvalidValue> {
    if !given.text.contains("://") && !given.text.starts_with("s3:") {
        return Ok(path(given)?.map(BackupLocation::Folder));
    }
    let parsed = BackupLocation::parse_s3(given.text).map(Some);
    parsed.map_err(|form| InvalidValue::new("is neither a folder nor a location in S3", form))
}

pub(super) fn check(from: &mut Resolver<'_>, backup: &Backup, s3: Option<&AwsSettings>) {
    if backup.to.is_some() && backup.passphrase_file.is_none() {
        from.contradiction(
            &["backup.to"],
            "`backup.passphrase_file` is missing",
            "backups are encrypted: set it to a file with a passphrase, and keep a copy elsewhere",
        );
    }
    if matches!(backup.to, Some(BackupLocation::S3 { .. })) && s3.is_none() {
        from.contradiction(
            &["backup.to"],
            "`backup.s3` is missing",
            "set `backup.s3.region` and `backup.s3.credentials_file`",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_in_s3_needs_no_encoding() {
        let parse = |text| BackupLocation::parse_s3(text).map(|parsed| parsed.to_string());
        assert_eq!(parse("s3://acme/").unwrap(), "s3://acme");
        assert_eq!(parse("s3://acme.eu/a/b_1/").unwrap(), "s3://acme.eu/a/b_1");
        for text in [
            "s3://",
            "s3:///a",
            "s3://a//b",
            "s3://a/../b",
            "s3://a/b?c",
            "s3://id:key@a",
            "gs://a",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
