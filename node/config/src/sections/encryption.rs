//! The settings of encryption, secrets and the providers of keys.

use std::{path::PathBuf, time::Duration};

use super::{hours, secs};
use crate::{
    external::label,
    keys::{self, KeyReference},
    units::InvalidValue,
    values::{Given, duration, path, word},
};

/// A path, or `none` to do without the default file of a production node.
fn path_or_none(given: Given<'_>) -> Result<Option<PathBuf>, InvalidValue> {
    if given.text == "none" {
        return Ok(None);
    }
    path(given)
}

section! {
    /// Encryption of the data folder.
    pub struct Encryption in "encryption." {
        /// The file with the key-encryption key; without it or `key` nothing is encrypted.
        key_file: Option<PathBuf> = "", path_or_none;
        /// The file with the key that `key_file` replaces.
        previous_key_file: Option<PathBuf> = "", path;
        /// Instead of `key_file`: a key in a provider.
        key: Option<KeyReference> = "", keys::reference;
        /// Instead of `previous_key_file`.
        previous_key: Option<KeyReference> = "", keys::reference;
        /// The age at which the data key is rotated.
        rotate_after: Duration = "90d", duration(secs(1), hours(24 * 365));
    }
}

section! {
    /// The keys and files of tenants' secrets.
    pub struct SecretSettings in "secrets." {
        /// The file with the key-encryption key.
        key_file: Option<PathBuf> = "", path_or_none;
        /// The file with a key that only opens.
        previous_key_file: Option<PathBuf> = "", path;
        /// Instead of `key_file`: a key in a provider.
        key: Option<KeyReference> = "", keys::reference;
        /// A key in a provider that only opens.
        previous_key: Option<KeyReference> = "", keys::reference;
        /// The age at which data keys are rotated, and values are due.
        rotate_after: Duration = "90d", duration(secs(1), hours(24 * 365));
        /// The files of secrets that the cluster does not store.
        directory: Option<PathBuf> = "", path;
        /// How often secrets in AWS Secrets Manager are checked for a new version.
        aws_refresh: Duration = "1m", duration(secs(1), hours(24));
    }
}

words! {
    /// Who keeps a key outside the node.
    enum KeyProvider {
        /// A token, such as a hardware security module.
        Pkcs11 = "pkcs11",
        /// AWS Key Management Service.
        AwsKms = "aws-kms",
        /// Google Cloud Key Management Service.
        GoogleKms = "google-kms",
    }
}

section! {
    /// A PKCS#11 token.
    pub struct Pkcs11Settings in "keys.pkcs11." {
        /// Its library.
        module: Option<PathBuf> = "", path;
        /// Its label.
        token: String = "", label;
        /// The file with the user's PIN.
        pin_file: Option<PathBuf> = "", path;
    }
}

words! {
    /// Where Google Cloud KMS creates keys.
    enum ProtectionLevel {
        /// In hardware security modules.
        Hsm = "hsm",
        /// In software.
        Software = "software",
    }
}

section! {
    /// Google Cloud KMS.
    pub struct GoogleKmsSettings in "keys.google_kms." {
        /// The resource name of the key ring.
        key_ring: String = "", keys::key_ring;
        /// The file with the credentials.
        credentials_file: Option<PathBuf> = "", path;
        /// Of new keys.
        protection_level: ProtectionLevel = "hsm", word;
        /// Instead of the public endpoint.
        endpoint: Option<String> = "", keys::endpoint;
    }
}
