//! Reads a browser's request: its origin, cookies, query and form. Pure.

use std::collections::BTreeMap;

use http::{HeaderMap, Uri, header, request::Parts};
use url::form_urlencoded;

/// Whether a browser has sent a request for a page of another origin, which includes another port of the same host.
///
/// Browsers send `Sec-Fetch-Site`, older ones `Origin`. Other clients send neither, and no page can make them send a request.
#[must_use]
pub fn is_cross_origin(uri: &Uri, headers: &HeaderMap) -> bool {
    match (headers.get("sec-fetch-site"), headers.get(header::ORIGIN)) {
        (Some(site), _) => site != "same-origin" && site != "none",
        (None, Some(origin)) => {
            host(uri, headers).is_none_or(|host| *origin != format!("https://{host}"))
        }
        (None, None) => false,
    }
}

/// Host and port by which the browser has reached the node.
pub(crate) fn host<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Option<&'a str> {
    uri.authority()
        .map(|one| one.as_str())
        .or_else(|| headers.get(header::HOST)?.to_str().ok())
}

/// A cookie that scripts cannot read and other hosts cannot set. Its name has the port, because browsers share the cookies
/// of a host between its ports, and a machine can run several nodes.
#[derive(Debug)]
pub(crate) struct Cookie(String);

impl Cookie {
    pub(crate) fn of(head: &Parts, purpose: &str) -> Self {
        let port =
            host(&head.uri, &head.headers).and_then(|host| host.rsplit_once(':')?.1.parse().ok());
        Self(format!(
            "__Host-caxton-{purpose}-{}",
            port.unwrap_or(443_u16)
        ))
    }

    pub(crate) fn read<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let lines = headers.get_all(header::COOKIE).iter();
        // Another program's cookie on this host may have any bytes.
        let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        pairs.find_map(|pair| {
            str::from_utf8(pair)
                .ok()?
                .trim()
                .strip_prefix(&self.0)?
                .strip_prefix('=')
        })
    }

    /// The value of `Set-Cookie`. Without a lifetime the cookie ends with the browser.
    pub(crate) fn set(&self, value: &str, lifetime_s: Option<u32>) -> String {
        let age = lifetime_s
            .map(|seconds| format!("; Max-Age={seconds}"))
            .unwrap_or_default();
        format!(
            "{}={value}; Path=/; Secure; HttpOnly; SameSite=Lax{age}",
            self.0
        )
    }
}

/// The fields of a query or a form.
#[derive(Clone, Default)]
pub(crate) struct Fields(BTreeMap<String, String>);

impl Fields {
    pub(crate) fn parse(parts: &[&[u8]]) -> Self {
        Self(
            parts
                .iter()
                .flat_map(|part| form_urlencoded::parse(part).into_owned())
                .collect(),
        )
    }

    /// A field as it was typed; empty if it is missing.
    pub(crate) fn verbatim(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The same without the spaces around it.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.verbatim(name).trim()
    }

    /// The named fields with their values.
    pub(crate) fn pairs<'a>(&'a self, names: &[&'a str]) -> Vec<(&'a str, &'a str)> {
        names.iter().map(|name| (*name, self.get(name))).collect()
    }
}

/// A path with these pairs added to its query. Empty values are left out.
pub(crate) fn url(path: &str, pairs: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    let query = query
        .extend_pairs(pairs.iter().filter(|(_, value)| !value.is_empty()))
        .finish();
    if query.is_empty() {
        path.to_owned()
    } else {
        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}{query}")
    }
}

/// Where a browser continues after it has signed in. SECURITY: only a page of this console.
pub(crate) fn next_page(wanted: &str) -> &str {
    let is_plain = wanted.len() <= 1_024
        && wanted
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let path = wanted.split('?').next().unwrap_or_default();
    let is_own =
        path.starts_with("/console/") && !path.starts_with("/console/sign-") && !path.contains('.');
    if is_plain && is_own {
        wanted
    } else {
        "/console/"
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn head(headers: &[(&str, &[u8])]) -> Parts {
        let request = headers.iter().fold(
            Request::post("/").header("host", "node:8443"),
            |request, (name, value)| request.header(*name, *value),
        );
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn requests_of_other_hosts_and_ports_are_cross_origin() {
        let is_cross = |name, value: &str| {
            let head = head(&[(name, value.as_bytes())]);
            is_cross_origin(&head.uri, &head.headers)
        };
        assert!(
            is_cross("sec-fetch-site", "same-site") && is_cross("sec-fetch-site", "cross-site")
        );
        assert!(is_cross("origin", "https://node:9000") && is_cross("origin", "null"));
        assert!(
            !is_cross("sec-fetch-site", "same-origin") && !is_cross("origin", "https://node:8443")
        );
        assert!(!is_cross("accept", "*/*"));
    }

    #[test]
    fn cookie_is_found_among_those_of_other_ports_and_programs() {
        let head = head(&[(
            "cookie",
            b"a=\xff; __Host-caxton-session-84430=x; __Host-caxton-session-8443=ours",
        )]);
        assert_eq!(
            Cookie::of(&head, "session").read(&head.headers),
            Some("ours")
        );
    }

    #[test]
    fn sign_in_continues_only_inside_the_console() {
        for outside in [
            "//evil.example",
            "https://evil.example/console/",
            "/console/../api",
            "/console/\\evil",
            "/console/a\r\nb",
            "",
        ] {
            assert_eq!(next_page(outside), "/console/", "{outside}");
        }
        assert_eq!(
            next_page("/console/audit?type=agent.stopped"),
            "/console/audit?type=agent.stopped"
        );
    }
}
