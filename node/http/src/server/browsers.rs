//! Chromium cancels a WebSocket whose server asks for a client certificate, also for an optional one.

use std::sync::Arc;

use tokio_rustls::rustls::{CipherSuite, ServerConfig, server::ClientHello, version::TLS13};

/// Browsers offer a reserved suite (RFC 8701), and offer only HTTP/1.1 for a WebSocket.
fn is_websocket(suites: &[CipherSuite], protocols: &[&[u8]]) -> bool {
    let is_reserved = |suite: &CipherSuite| u16::from(*suite) & 0x0f0f == 0x0a0a;
    protocols == [b"http/1.1"] && suites.iter().any(is_reserved)
}

/// `usual`, for a browser's WebSocket without the request. SECURITY: a client that is mistaken for one only lacks that credential.
pub(super) fn config_for(hello: &ClientHello<'_>, usual: Arc<ServerConfig>) -> Arc<ServerConfig> {
    if !is_websocket(
        hello.cipher_suites(),
        &Vec::from_iter(hello.alpn().into_iter().flatten()),
    ) {
        return usual;
    }
    let builder = ServerConfig::builder_with_provider(Arc::clone(usual.crypto_provider()));
    let Ok(builder) = builder.with_protocol_versions(&[&TLS13]) else {
        return usual;
    };
    let mut config = builder
        .with_no_client_auth()
        .with_cert_resolver(Arc::clone(&usual.cert_resolver));
    config.alpn_protocols.clone_from(&usual.alpn_protocols);
    Arc::new(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_websocket_of_a_browser_is_not_asked_for_a_certificate() {
        let (browser, tool) = (
            [0x6a6a, 0x1301].map(CipherSuite::from),
            [0x1302, 0x1301].map(CipherSuite::from),
        );
        assert!(is_websocket(&browser, &[b"http/1.1"]));
        assert!(!is_websocket(&browser, &[b"h2", b"http/1.1"]));
        assert!(!is_websocket(&tool, &[b"http/1.1"]));
    }
}
