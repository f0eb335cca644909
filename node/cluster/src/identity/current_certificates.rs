//! The certificates in use: those of a member, or the operator's own from the files of `api.tls`.

use std::{path::Path, sync::Arc, time::SystemTime};

use caxton_config::CipherSuites;
use caxton_mesh::Credentials;
use caxton_pki::{TrustBundle, fingerprint, pem};
use rustls::ServerConfig;

use super::{
    IdentityError, Roots, chain, read_text, refuse_exposed,
    server_config::{ChainResolver, certified, server_config},
    validity::of_chain,
};
use crate::{
    checks::{Kind, Validity},
    files::Membership,
};

/// The certificates in use.
pub(super) struct CurrentCertificates {
    pub(super) tls: Arc<ServerConfig>,
    pub(super) not_after: SystemTime,
    pub(super) mesh: Option<Credentials>,
    /// The classical certificate from the cluster's CA.
    pub(super) web_leaf: Option<caxton_pki::CertificateDer<'static>>,
    pub(super) roots: Roots,
    /// The validity of each certificate.
    pub(super) validities: Vec<Validity>,
}

/// The certificates of a member; `web` is the HTTPS certificate that its operator provides, if there is one.
pub(super) fn of_member(
    membership: &Membership,
    web: Option<&caxton_config::Tls>,
    suites: &CipherSuites,
) -> Result<CurrentCertificates, IdentityError> {
    let mesh = membership.credentials()?;
    let ends = mesh.not_after();
    let bundle = &membership.state.bundle;
    let roots = Roots::of(&[bundle.mesh_roots(), bundle.web_roots()].concat());
    let own = of_chain(Kind::Certificate, &membership.mesh_chain);
    if let Some(files) = web {
        let current = load_files(files, Some(bundle), suites)?;
        // Clients verify the operator's certificate by its own CA, and other members by the cluster's roots.
        let trusted = if files.ca.is_some() {
            current.roots.pem.as_str()
        } else {
            ""
        };
        return Ok(CurrentCertificates {
            not_after: current.not_after.min(ends),
            mesh: Some(mesh),
            web_leaf: membership.web_chain.first().cloned(),
            roots: Roots {
                pem: format!("{}{trusted}", roots.pem),
                ..roots
            },
            validities: own.into_iter().chain(current.validities).collect(),
            ..current
        });
    }
    let keys = &membership.keys;
    let resolver = ChainResolver {
        post_quantum: Some(Arc::new(certified(
            membership.mesh_chain.clone(),
            &keys.mesh,
        )?)),
        classical: Arc::new(certified(membership.web_chain.clone(), &keys.web)?),
    };
    Ok(CurrentCertificates {
        tls: server_config(resolver, Some(bundle), suites)?,
        not_after: ends,
        mesh: Some(mesh),
        web_leaf: membership.web_chain.first().cloned(),
        roots,
        validities: own
            .into_iter()
            .chain(of_chain(Kind::ApiCertificate, &membership.web_chain))
            .collect(),
    })
}

/// The certificates in these files. Clients are asked for a certificate if there is a trust bundle to verify it with.
pub(super) fn load_files(
    files: &caxton_config::Tls,
    callers: Option<&TrustBundle>,
    suites: &CipherSuites,
) -> Result<CurrentCertificates, IdentityError> {
    let content = |path: &Path, reason: String| IdentityError::Content {
        path: path.to_owned(),
        reason,
    };
    refuse_exposed(&files.key)?;
    let certificates = pem::decode_certificates(&read_text(&files.certificate)?)
        .map_err(|error| content(&files.certificate, error.to_string()))?;
    let served = chain::chains(&certificates, &read_text(&files.key)?, &files.key)?;
    let not_after = served.iter().map(|one| one.leaf.not_after).min();
    let first = |is_post_quantum| {
        let mut served = served.iter();
        let found = served.find(|one| one.leaf.is_post_quantum == is_post_quantum);
        found.map(|one| Arc::clone(&one.certified))
    };
    let post_quantum = first(true);
    let validities = served.iter().map(|one| {
        Validity::new(Kind::ApiCertificate, one.leaf.not_after).from(one.leaf.not_before)
    });
    let validities = validities.collect();
    let resolver = ChainResolver {
        classical: first(false)
            .or_else(|| post_quantum.clone())
            .ok_or_else(|| content(&files.key, "no private key".to_owned()))?,
        post_quantum,
    };
    let path = files.ca.as_ref().unwrap_or(&files.certificate);
    let trusted = pem::decode_certificates(&read_text(path)?)
        .map_err(|error| content(path, error.to_string()))?;
    Ok(CurrentCertificates {
        tls: server_config(resolver, callers, suites)?,
        not_after: not_after.unwrap_or(SystemTime::UNIX_EPOCH),
        mesh: None,
        web_leaf: None,
        roots: Roots {
            // The root is the last certificate of a chain.
            fingerprint: trusted
                .last()
                .map(|root| fingerprint(root).to_string())
                .unwrap_or_default(),
            ..Roots::of(&trusted)
        },
        validities,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use caxton_ca::{Protection, Terms};
    use caxton_environment::Environment;

    use super::*;
    use crate::{
        founding::{Founder, found_with},
        identity::{trust_path, write_roots},
    };

    #[test]
    fn client_roots_include_the_ca_of_a_custom_api_certificate() {
        let (data, own) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (now, day) = (Environment::new().now(), Duration::from_secs(86_400));
        for (folder, domain) in [(&data, "acme.example"), (&own, "own.example")] {
            let founder = Founder::new(folder.path(), domain, "node-1");
            found_with(founder, &[], Protection::Plain, Terms::default(), day, now).unwrap();
        }
        let membership = |folder: &Path| Membership::read(folder, now).unwrap().unwrap();
        let roots = |folder: &Path| {
            let bundle = membership(folder).state.bundle.clone();
            Roots::of(&[bundle.mesh_roots(), bundle.web_roots()].concat())
        };
        write_roots(own.path(), &roots(own.path())).unwrap();
        let files = caxton_config::Tls {
            certificate: own.path().join("pki/member-1/web.crt.pem"),
            key: own.path().join("pki/member-1/web.key.pem"),
            ca: Some(trust_path(own.path())),
        };
        let current = of_member(
            &membership(data.path()),
            Some(&files),
            &CipherSuites::default(),
        )
        .unwrap();
        let both = roots(data.path()).pem + &roots(own.path()).pem;
        assert_eq!(current.roots.pem, both);
    }
}
