//! The cipher suites that the API may use. TLS 1.3 has only secure ones (RFC 8446, appendix B.4).

use std::str::FromStr;

/// Each name with its number.
const ALL: [(&str, u16); 3] = [
    ("TLS_AES_256_GCM_SHA384", 0x1302),
    ("TLS_AES_128_GCM_SHA256", 0x1301),
    ("TLS_CHACHA20_POLY1305_SHA256", 0x1303),
];

/// One or more cipher suites; by default all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CipherSuites(Vec<u16>);

impl Default for CipherSuites {
    fn default() -> Self {
        Self(ALL.map(|(_, number)| number).into())
    }
}

impl CipherSuites {
    /// Whether the suite with this number is among them.
    #[must_use]
    pub fn contains(&self, number: u16) -> bool {
        self.0.contains(&number)
    }
}

impl FromStr for CipherSuites {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "all" {
            return Ok(Self::default());
        }
        // OpenSSL and nginx separate them with colons.
        let numbers = text.split([',', ':']).map(|name| {
            let found = ALL
                .iter()
                .find(|(own, _)| own.eq_ignore_ascii_case(name.trim()));
            found.map(|(_, number)| *number)
        });
        numbers.collect::<Option<_>>().map(Self).ok_or_else(|| {
            let names = ALL.map(|(name, _)| name).join(", ");
            format!("expected `all`, or some suites of TLS 1.3: {names}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_suites_of_tls_1_3_can_be_chosen() {
        let two = "TLS_AES_256_GCM_SHA384:tls_chacha20_poly1305_sha256".parse();
        assert_eq!(two, Ok(CipherSuites(vec![0x1302, 0x1303])));
        for text in ["", "TLS_AES_128_CCM_8_SHA256", "ECDHE-RSA-AES128-SHA"] {
            assert!(text.parse::<CipherSuites>().is_err(), "{text}");
        }
    }
}
