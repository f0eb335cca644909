//! The certificates in a configuration, and whether each is valid now. Reads files and starts nothing.

use std::{cmp::Reverse, fs, path::Path, time::SystemTime};

use caxton_pki::{CertificateSummary, pem};

use super::{Config, ExportTo, Jwt, JwtKeys, Problem};
use caxton_files::text;

/// A certificate in a file that a setting names.
#[derive(Debug)]
pub struct NamedCertificate<'a> {
    /// The name of the setting.
    pub key: &'static str,
    path: &'a Path,
    /// Its subject and validity period.
    pub summary: CertificateSummary,
}

const fn ca_of(jwt: &Jwt) -> Option<&std::path::PathBuf> {
    match &jwt.keys {
        JwtKeys::Url { ca, .. } => ca.as_ref(),
        JwtKeys::File(_) => None,
    }
}

/// The certificates in a configuration. Files that this user cannot read are skipped: the node's user may read them.
pub fn named_certificates(config: &Config) -> Vec<NamedCertificate<'_>> {
    let tls = config.api.tls.as_ref();
    let own = config.node.certificate.as_ref();
    let mut exports = config.audit_export.iter();
    let export = exports.find_map(|export| match &export.to {
        ExportTo::Syslog { ca, .. } => Some(ca),
        ExportTo::File(_) => None,
    });
    let named = [
        ("node.certificate_path", own.map(|own| &own.certificate)),
        (
            "node.ca_certificate_path",
            own.and_then(|own| own.ca.as_ref()),
        ),
        ("api.tls.certificate", tls.map(|tls| &tls.certificate)),
        ("api.tls.ca", tls.and_then(|tls| tls.ca.as_ref())),
        ("audit.export.ca", export),
        ("auth.jwt.jwks_ca_file", config.jwt.as_ref().and_then(ca_of)),
        (
            "auth.users.jwks_ca_file",
            config.users.as_ref().and_then(|users| ca_of(&users.jwt)),
        ),
    ];
    let mut found = Vec::new();
    for (key, path) in named {
        let Some(path) = path else { continue };
        let text = text::decode(&fs::read(path).unwrap_or_default());
        let all = text.map(|text| pem::certificates_among(&text));
        let all = all.unwrap_or_default();
        let parsed = all
            .iter()
            .filter_map(|one| CertificateSummary::parse(one).ok());
        let mut named: Vec<_> = parsed
            .map(|summary| NamedCertificate { key, path, summary })
            .collect();
        if !matches!(key, "node.certificate_path" | "api.tls.certificate") {
            // Of several CAs take the last to expire: a system's bundle always has some that have expired.
            named.sort_by_key(|one| Reverse(one.summary.not_after));
            named.truncate(1);
        }
        found.append(&mut named);
    }
    found
}

/// Certificates in a configuration that have expired or are not valid yet.
#[must_use]
pub fn expired_certificates(config: &Config, now: SystemTime) -> Vec<Problem> {
    let date = |time| jiff::Timestamp::try_from(time).unwrap_or_default();
    let problem = |one: NamedCertificate<'_>| {
        let CertificateSummary {
            subject,
            not_before,
            not_after,
            ..
        } = &one.summary;
        let what = if now > *not_after {
            format!("expired on {:.0}", date(*not_after))
        } else if now < *not_before {
            format!("is not valid before {:.0}", date(*not_before))
        } else {
            return None;
        };
        let (key, path, now) = (one.key, one.path.display(), date(now));
        let message = format!(
            "`{key}`: certificate `{subject}` in {path} {what}; the clock of this machine is at {now:.0}"
        );
        let help = "renew the certificate, or set the clock of this machine";
        Some(Problem::new(message, None).help(help))
    };
    named_certificates(config)
        .into_iter()
        .filter_map(problem)
        .collect()
}
