//! `caxton operator certificate`: creates a key, has the certificate authority of the cluster sign it, and writes key and
//! certificate chain to files.

use std::{fs, os::unix::fs::DirBuilderExt as _};

use caxton_api::{
    paths,
    types::{NewOperatorCertificate, OperatorCertificate},
};
use caxton_pki::{CertificateRequest, ExportableKey, MlDsa87Key, P384Key, pem};
use reqwest::Method;
use zeroize::Zeroizing;

use super::{App, files::NewFile};
use crate::{
    args::MakeCertificate, client::Request, error::CliError, exit::Exit, explain, render::shapes,
};

const KEY: &str = "operator.key.pem";
const CHAIN: &str = "operator.crt.pem";

pub(super) async fn make(app: &App, args: &MakeCertificate) -> Result<(), CliError> {
    let client = app.client()?;
    let (key, request) = if args.classical {
        parts(P384Key::generate())?
    } else {
        parts(MlDsa87Key::generate())?
    };
    let body = NewOperatorCertificate {
        request,
        ttl_s: args.ttl.map(|ttl| ttl.as_secs()),
        lasting: args.lasting,
    };
    let path = paths::fill(paths::OPERATOR_CERTIFICATES, &[&args.name]);
    let request = Request::new(Method::POST, path).json(&body)?;
    if app.global.is_dry_run {
        // Before anything is created on this machine.
        return client.succeed(request).await.map(drop);
    }
    let mut folder = fs::DirBuilder::new();
    folder.recursive(true).mode(0o700);
    folder.create(&args.out).map_err(|error| {
        let what = format!("`{}` cannot be created", args.out.display());
        CliError::new(&explain::INPUT, Exit::Usage, what).because(&error)
    })?;
    let (key_path, chain_path) = (args.out.join(KEY), args.out.join(CHAIN));
    // Both files are created before the request, so that a signed certificate is never lost.
    let key_file = NewFile::create(&key_path, 0o600)?;
    let chain_file = match NewFile::create(&chain_path, 0o644) {
        Ok(file) => file,
        Err(error) => {
            key_file.remove();
            return Err(error);
        }
    };
    let mut made: OperatorCertificate = match client.call(request).await {
        Ok(made) => made,
        Err(error) => {
            key_file.remove();
            chain_file.remove();
            return Err(error);
        }
    };
    key_file.write(key.as_bytes())?;
    chain_file.write(made.certificate.as_bytes())?;
    if app.terminal.format.is_human() {
        // 14 KiB of PEM, which is in the file.
        made.certificate.clear();
    }
    app.terminal.item(&shapes::OPERATOR_CERTIFICATE, &made)?;
    app.terminal.hint(&format!(
        "  next  caxton context add NAME --server URL --ca-file PEM --certificate {} --certificate-key-file {}",
        chain_path.display(),
        key_path.display()
    ));
    Ok(())
}

/// A new key and its certificate request, both as PEM.
fn parts<K: ExportableKey>(
    key: Result<K, caxton_pki::KeyError>,
) -> Result<(Zeroizing<String>, String), CliError> {
    let failed = |error: &dyn std::error::Error| {
        CliError::new(
            &explain::INTERNAL,
            Exit::Failed,
            "the key cannot be created",
        )
        .because(error)
    };
    let key = key.map_err(|error| failed(&error))?;
    let text = pem::encode_key(&key).map_err(|error| failed(&error))?;
    let request = CertificateRequest::encode(&key).map_err(|error| failed(&error))?;
    Ok((text, pem::encode_section("CERTIFICATE REQUEST", &request)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_request_matches_the_key_without_containing_it() {
        let (text, request) = parts(P384Key::generate()).unwrap();
        let key: P384Key = pem::decode_key(&text).unwrap();
        let der = pem::decode_section(&request, "CERTIFICATE REQUEST").unwrap();
        let read = CertificateRequest::parse_and_verify(&der).unwrap();
        assert_eq!(read, CertificateRequest::of_own(&key));
        assert!(!request.contains("PRIVATE"));
    }
}
