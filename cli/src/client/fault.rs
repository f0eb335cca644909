//! Errors of connections: unreachable, untrusted, timeout, or not a node.

use std::{error::Error, io, net::IpAddr};

use reqwest::{StatusCode, Url};

use crate::{context::Target, error::CliError, exit::Exit, explain};

/// The host of `https://host:port`.
///
/// # Errors
/// The address is not of that form.
pub fn host(server: &str) -> Result<String, CliError> {
    let wrong = || {
        let what = format!("invalid node address `{server}`");
        CliError::new(&explain::INPUT, Exit::Usage, what).fix("write https://HOST:PORT")
    };
    let url = Url::parse(server).map_err(|error| wrong().because(&error))?;
    let bare = url.username().is_empty() && url.password().is_none() && url.path() == "/";
    match url.host_str() {
        Some(host) if url.scheme() == "https" && bare => Ok(host.to_owned()),
        _ => Err(wrong()),
    }
}

/// Whether a host is the loopback interface.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost"
        || bare
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

/// Converts the error of a connection or transfer.
#[must_use]
pub fn of_transport(error: &reqwest::Error, server: &str, target: &Target) -> CliError {
    if let Some(tls) = find_tls(error) {
        return of_tls(server, &tls);
    }
    if error.is_timeout() && !error.is_connect() {
        let what = format!("{server} did not answer in time");
        return CliError::new(&explain::NO_ANSWER, Exit::TimedOut, what);
    }
    let what = format!("no node answers at {server}");
    let unreachable = CliError::new(&explain::NO_NODE, Exit::Unreachable, what);
    let unreachable = match root_cause(error) {
        // The TLS library appends a link to its manual.
        Some(cause) if cause.contains("close_notify") => {
            unreachable.why("the connection was closed")
        }
        Some(cause) => unreachable.why(cause),
        None => unreachable,
    };
    let unreachable = if error.is_connect() {
        unreachable
    } else {
        unreachable
            .why("the request may have taken effect; repeat a message with its idempotency key")
    };
    match &target.context {
        Some(name) => unreachable.why(format!("the context is `{name}`")),
        None => unreachable,
    }
}

/// Whether the context lacks the authority that issued the server's certificate.
pub(super) fn is_unknown_authority(error: &reqwest::Error) -> bool {
    use rustls::{CertificateError as Certificate, Error as Tls};
    let tls = find_tls(error);
    matches!(
        tls,
        Some(Tls::InvalidCertificate(
            Certificate::UnknownIssuer | Certificate::BadSignature
        ))
    )
}

/// Distinguishes an untrusted certificate from a handshake that failed before the certificate was verified.
fn of_tls(server: &str, tls: &rustls::Error) -> CliError {
    use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error as Tls};
    let untrusted = |why: &str| {
        let what = format!("{server} is not trusted");
        CliError::new(&explain::NOT_TRUSTED, Exit::Unreachable, what).why(why)
    };
    let failed = |why: &str| {
        let what = format!("no TLS connection to {server}");
        CliError::new(&explain::NO_TLS, Exit::Unreachable, what).why(why)
    };
    let error = match tls {
        Tls::InvalidCertificate(why) => untrusted(match why {
            Certificate::UnknownIssuer | Certificate::BadSignature => {
                "its certificate was not issued by the authority in the context"
            }
            Certificate::Expired | Certificate::ExpiredContext { .. } => {
                "its certificate has expired"
            }
            Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => {
                "its certificate is not valid yet; one of the two clocks may be wrong"
            }
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => {
                "its certificate is for another name or address"
            }
            // What `openssl req -x509` makes by itself.
            other if format!("{other:?}").contains("CaUsedAsEndEntity") => {
                "its certificate is a CA certificate (CA:TRUE), not a server certificate"
            }
            _ => "its certificate is not valid",
        }),
        Tls::NoApplicationProtocol | Tls::AlertReceived(Alert::NoApplicationProtocol) => {
            failed("the server accepts neither HTTP/2 nor HTTP/1.1")
        }
        Tls::InvalidMessage(_) => {
            failed("the server does not speak TLS; the port may be one for plain HTTP")
        }
        Tls::PeerIncompatible(_)
        | Tls::AlertReceived(Alert::ProtocolVersion | Alert::HandshakeFailure) => {
            failed("the server does not accept TLS 1.3 with any algorithm offered")
        }
        Tls::AlertReceived(
            Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::AccessDenied,
        ) => failed("the server does not accept the client certificate, or requires one"),
        _ => failed("the handshake failed"),
    };
    let error = error.why(tls.to_string());
    let is_expired = matches!(
        tls,
        Tls::InvalidCertificate(Certificate::Expired | Certificate::ExpiredContext { .. })
    );
    if is_expired {
        return error.fix(
            "renew the node's certificate: caxton --local DATA doctor shows how, on the node",
        );
    }
    let is_for_another = matches!(
        tls,
        Tls::InvalidCertificate(
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. }
        )
    );
    if is_for_another {
        return error.fix(
            "use a name or address of the certificate; a node whose address has changed adds it once it reaches its cluster: \
             caxton --local DATA doctor shows whether it does, on the node",
        );
    }
    error
}

/// The TLS error inside, wherever it is wrapped. An `io::Error` shows what it wraps only through
/// `get_ref`, not as its source.
fn find_tls(error: &(dyn Error + 'static)) -> Option<rustls::Error> {
    let mut next: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = next {
        if let Some(tls) = error.downcast_ref::<rustls::Error>() {
            return Some(tls.clone());
        }
        let inner = error
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref);
        if let Some(tls) = inner.and_then(|inner| find_tls(inner)) {
            return Some(tls);
        }
        next = error.source();
    }
    None
}

pub(super) fn root_cause(error: &dyn Error) -> Option<String> {
    let mut last = None;
    let mut next = error.source();
    while let Some(error) = next {
        last = Some(error.to_string());
        next = error.source();
    }
    last
}

/// The error for a response that is neither a success nor a problem document.
#[must_use]
pub fn not_ours(status: StatusCode, body: &[u8]) -> CliError {
    let text = String::from_utf8_lossy(body);
    let exit = Exit::of_problem("", status.as_u16());
    // OpenAI's API and JSON-RPC have their own form of an error.
    let document: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let reason = (document.pointer("/error/message")).and_then(serde_json::Value::as_str);
    let lack = reason.map_or(" and no error details", |_| "");
    let title = format!("the server responded with {status}{lack}");
    let mut error = CliError::new(&explain::BAD_ANSWER, exit, title);
    error.status = Some(status.as_u16());
    let shown = reason.map(|reason| (reason, 1_000));
    match shown.or_else(|| Some((text.lines().find(|line| !line.trim().is_empty())?, 200))) {
        Some((line, most)) => error.why(line.chars().take(most).collect::<String>()),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_for_another_name_has_its_own_remedy() {
        use rustls::{CertificateError as Certificate, Error as Tls};
        let fix = |why| of_tls("https://a:1", &Tls::InvalidCertificate(why)).fix;
        assert!(
            fix(Certificate::NotValidForName)[0]
                .to_string()
                .contains("reaches its cluster")
        );
        assert_eq!(
            fix(Certificate::UnknownIssuer),
            [explain::NOT_TRUSTED.remedy]
        );
    }

    #[test]
    fn node_addresses_must_be_https_origins() {
        assert_eq!(host("https://127.0.0.1:8443"), Ok("127.0.0.1".into()));
        assert_eq!(host("https://[::1]:8443"), Ok("[::1]".into()));
        for wrong in [
            "http://a:1",
            "a:1",
            "https://a/x",
            "https://u:p@a",
            "",
            "https://",
        ] {
            assert_eq!(host(wrong).unwrap_err().exit, Exit::Usage, "{wrong}");
        }
        assert!(is_loopback("127.0.0.1") && is_loopback("[::1]") && is_loopback("localhost"));
        assert!(!is_loopback("10.0.0.1") && !is_loopback("example.org"));
    }

    #[test]
    fn nested_tls_errors_are_found() {
        let tls = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        let wrapped = io::Error::other(io::Error::other(tls.clone()));
        assert_eq!(find_tls(&wrapped), Some(tls.clone()));
        assert_eq!(
            find_tls(&io::Error::from(io::ErrorKind::ConnectionRefused)),
            None
        );
        let error = of_tls("https://a:1", &tls);
        assert_eq!((error.exit.code(), error.code.as_str()), (6, "CX1007"));
        assert!(error.why[0].contains("not issued by the authority"));
    }

    #[test]
    fn handshake_failures_are_not_trust_errors() {
        use rustls::{AlertDescription as Alert, Error as Tls, InvalidMessage};
        for (tls, why) in [
            (Tls::AlertReceived(Alert::NoApplicationProtocol), "HTTP/1.1"),
            (
                Tls::InvalidMessage(InvalidMessage::InvalidContentType),
                "plain HTTP",
            ),
            (Tls::AlertReceived(Alert::ProtocolVersion), "TLS 1.3"),
            (Tls::AlertReceived(Alert::UnknownCA), "client certificate"),
            (Tls::AlertReceived(Alert::InternalError), "handshake"),
        ] {
            let error = of_tls("https://a:1", &tls);
            assert_eq!((error.exit.code(), error.code.as_str()), (6, "CX1020"));
            assert!(error.why[0].contains(why), "{error:?}");
        }
    }

    #[test]
    fn responses_without_a_problem_document_have_an_exit_code() {
        let error = not_ours(StatusCode::NOT_FOUND, b"\n<html>nothing</html>\n");
        assert_eq!((error.exit, error.status), (Exit::NotFound, Some(404)));
        assert_eq!(error.why, ["<html>nothing</html>"]);
        assert_eq!(not_ours(StatusCode::BAD_GATEWAY, b"").exit, Exit::Failed);
        let error = not_ours(
            StatusCode::NOT_FOUND,
            br#"{"error":{"message":"no model"}}"#,
        );
        assert_eq!(error.why, ["no model"]);
    }
}
