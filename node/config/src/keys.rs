//! The providers that keep keys outside the node, and the settings that name keys in them.

use std::{fmt, net::IpAddr, path::PathBuf, str::FromStr};

use http::Uri;

use super::{
    aws::{self, AwsSettings},
    console::https_url,
    resolve::Resolver,
    sections::{
        Encryption, GoogleKmsSettings, KeyProvider, Pkcs11Settings, SecretSettings, Security,
    },
    units::{InvalidValue, shown},
    values::{Given, Words, parsed, word},
};

/// The longest name of a key: that of an AWS key id.
const NAME_BYTES_MAX: usize = 2_048;

/// The configured providers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyProviders {
    /// A PKCS#11 token.
    pub pkcs11: Pkcs11Settings,
    /// AWS KMS.
    pub aws_kms: AwsSettings,
    /// Google Cloud KMS.
    pub google_kms: GoogleKmsSettings,
}

impl KeyProviders {
    /// The files with the PIN and the credentials, each with its setting.
    #[must_use]
    pub fn secret_files(&self) -> [(&'static str, &Option<PathBuf>); 3] {
        [
            ("keys.pkcs11.pin_file", &self.pkcs11.pin_file),
            (
                "keys.aws_kms.credentials_file",
                &self.aws_kms.credentials_file,
            ),
            (
                "keys.google_kms.credentials_file",
                &self.google_kms.credentials_file,
            ),
        ]
    }

    /// The required settings of a provider, and whether each is given.
    fn required(&self, provider: KeyProvider) -> Vec<(&'static str, bool)> {
        let [pin, aws, google] = self.secret_files().map(|(key, file)| (key, file.is_some()));
        match provider {
            KeyProvider::Pkcs11 => vec![
                ("keys.pkcs11.module", self.pkcs11.module.is_some()),
                ("keys.pkcs11.token", !self.pkcs11.token.is_empty()),
                pin,
            ],
            KeyProvider::AwsKms => vec![
                ("keys.aws_kms.region", !self.aws_kms.region.is_empty()),
                (aws.0, self.aws_kms.secret_file().is_some()),
            ],
            KeyProvider::GoogleKms => vec![
                (
                    "keys.google_kms.key_ring",
                    !self.google_kms.key_ring.is_empty(),
                ),
                google,
            ],
        }
    }
}

impl KeyProvider {
    /// The section with its settings.
    #[must_use]
    pub const fn section(self) -> &'static str {
        match self {
            Self::Pkcs11 => "keys.pkcs11",
            Self::AwsKms => "keys.aws_kms",
            Self::GoogleKms => "keys.google_kms",
        }
    }
}

/// The text names no provider or key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write `pkcs11:LABEL`, `aws-kms:ARN` or `google-kms:NAME`")]
pub struct ParseKeyError;

impl FromStr for KeyProvider {
    type Err = ParseKeyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::WORDS.iter().find(|(word, _)| *word == text);
        found.map(|(_, provider)| *provider).ok_or(ParseKeyError)
    }
}

/// A key in a provider: `PROVIDER:NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyReference {
    /// Who has the key.
    pub provider: KeyProvider,
    /// Its label, id, alias or resource name.
    pub name: String,
}

impl FromStr for KeyReference {
    type Err = ParseKeyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (provider, name) = text.split_once(':').ok_or(ParseKeyError)?;
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(ParseKeyError);
        }
        Ok(Self {
            provider: provider.parse()?,
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for KeyReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.provider, self.name)
    }
}

/// The error does not repeat the text, which may be a key itself.
pub(super) fn reference(given: Given<'_>) -> Result<Option<KeyReference>, InvalidValue> {
    let key = (!given.text.is_empty()).then(|| parsed(given)).transpose();
    key.map_err(|_with_text| {
        InvalidValue::new("names no key of a provider", ParseKeyError.to_string())
    })
}

pub(super) fn provider(given: Given<'_>) -> Result<Option<KeyProvider>, InvalidValue> {
    (!given.text.is_empty()).then(|| word(given)).transpose()
}

/// SECURITY: answers contain keys, so they are unencrypted only within this machine.
pub(super) fn endpoint(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    let is_local = given.text.parse::<Uri>().is_ok_and(|uri| {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        uri.scheme_str() == Some("http") && host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    });
    if is_local && !given.text.contains(['@', '#']) {
        return Ok(Some(given.text.to_owned()));
    }
    https_url(given)
}

fn is_word(text: &str) -> bool {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    !text.is_empty() && text.chars().all(is_part)
}

fn checked(given: Given<'_>, is_valid: bool, form: &str) -> Result<String, InvalidValue> {
    if is_valid || given.text.is_empty() {
        return Ok(given.text.to_owned());
    }
    Err(InvalidValue::new(
        format!("is invalid: `{}`", shown(given.text)),
        form,
    ))
}

pub(super) fn region(given: Given<'_>) -> Result<String, InvalidValue> {
    checked(
        given,
        is_word(given.text),
        "write a region such as `eu-central-1`",
    )
}

pub(super) fn key_ring(given: Given<'_>) -> Result<String, InvalidValue> {
    let parts: Vec<&str> = given.text.split('/').collect();
    // Projects of a domain are named `example.com:project`.
    let is_valid = matches!(parts[..], ["projects", project, "locations", location, "keyRings", ring]
        if project.split(['.', ':']).all(is_word) && is_word(location) && is_word(ring));
    checked(
        given,
        is_valid,
        "write `projects/PROJECT/locations/LOCATION/keyRings/RING`",
    )
}

/// Reads the providers, and checks the settings that name them.
pub(super) fn read(
    from: &mut Resolver<'_>,
    secrets: Option<&SecretSettings>,
    encryption: Option<&Encryption>,
    security: Option<&Security>,
) -> Option<KeyProviders> {
    let pkcs11 = Pkcs11Settings::read(from);
    let (aws_kms, google_kms) = (
        AwsSettings::read(from, aws::KMS),
        GoogleKmsSettings::read(from),
    );
    let providers = KeyProviders {
        pkcs11: pkcs11?,
        aws_kms: aws_kms?,
        google_kms: google_kms?,
    };
    let (secrets, encryption) = (secrets?, encryption?);
    let pairs = [
        ("secrets.key", &secrets.key, &secrets.key_file),
        ("encryption.key", &encryption.key, &encryption.key_file),
        (
            "encryption.previous_key",
            &encryption.previous_key,
            &encryption.previous_key_file,
        ),
    ];
    for (setting, key, file) in pairs {
        if key.is_some() && file.is_some() {
            let other = format!("{setting}_file");
            let what = format!("`{setting}` and `{other}` are both set");
            from.contradiction(
                &[setting, &other],
                what,
                "there is one such key: remove one of the settings",
            );
        }
    }
    let of = |key: &Option<KeyReference>| key.as_ref().map(|key| key.provider);
    let named = [
        ("security.ca_provider", security?.ca_provider),
        ("secrets.key", of(&secrets.key)),
        ("secrets.previous_key", of(&secrets.previous_key)),
        ("encryption.key", of(&encryption.key)),
        ("encryption.previous_key", of(&encryption.previous_key)),
    ];
    for (_, provider) in KeyProvider::WORDS {
        let users = named.iter().filter(|(_, named)| *named == Some(*provider));
        let (given, missing): (Vec<_>, Vec<_>) = providers
            .required(*provider)
            .into_iter()
            .partition(|(_, is_given)| *is_given);
        let causes: Vec<&str> = users
            .map(|(key, _)| *key)
            .chain(given.iter().map(|(key, _)| *key))
            .collect();
        if !causes.is_empty() && !missing.is_empty() {
            let missing: Vec<String> = missing.iter().map(|(key, _)| format!("`{key}`")).collect();
            let what = format!("the settings of `{}` are incomplete", provider.section());
            from.contradiction(&causes, what, &format!("set {}", missing.join(", ")));
        }
    }
    Some(providers)
}
