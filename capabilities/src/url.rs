//! HTTP requests as rights name them, and patterns over them: `GET,POST https://api.example.com/v1/*`.
//!
//! This file does not parse the URLs of requests: the caller passes the parts that its HTTP client will use, so that both cannot
//! disagree.

use percent_encoding::{percent_decode, percent_decode_str};
use std::{
    borrow::Cow,
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
    str::FromStr,
    sync::Arc,
};

/// Longest pattern, in bytes: a token encodes its length in one byte.
pub const URL_PATTERN_BYTES_MAX: usize = 255;

/// The methods that a pattern can name. Each has the bit of its position.
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
/// The bit of all other methods, which only a pattern without methods covers.
const OTHER_METHODS: u8 = 1 << METHODS.len();

/// An invalid pattern of URLs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ParseUrlError {
    /// Neither `https://` nor `http://`.
    #[error(
        "a URL starts with `https://` or `http://`, as in `GET,POST https://api.example.com/v1/*`"
    )]
    Scheme,
    /// Unknown method.
    #[error("unknown method; expected some of {}, separated by commas", METHODS.join(", "))]
    Method,
    /// Invalid host.
    #[error(
        "a host is an ASCII name, `*.` and a name, `*`, an IPv4 address, or an IPv6 address in brackets"
    )]
    Host,
    /// Invalid port.
    #[error("a port is a number from 1 to 65535")]
    Port,
    /// Invalid path.
    #[error(
        "a path is percent-encoded, has no query and no `.` or `..` segment, and `*` only at its end"
    )]
    Path,
    /// Too long.
    #[error("a pattern of URLs has at most {URL_PATTERN_BYTES_MAX} bytes")]
    Long,
}

/// Scheme, host and port of a server (RFC 6454), or a pattern of them whose host starts with `*`.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct WebOrigin {
    is_tls: bool,
    host: Arc<str>,
    port: u16,
}

impl WebOrigin {
    /// The origin of a request.
    ///
    /// # Errors
    /// The host is invalid or a pattern, or the port is 0.
    pub fn try_new(is_tls: bool, host: &str, port: u16) -> Result<Self, ParseUrlError> {
        let host = canonical_host(host).ok_or(ParseUrlError::Host)?.into();
        (port > 0)
            .then_some(Self { is_tls, host, port })
            .ok_or(ParseUrlError::Port)
    }

    /// Whether its scheme is `https`.
    #[must_use]
    pub const fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Whether its host starts with `*`.
    #[must_use]
    pub fn is_pattern(&self) -> bool {
        self.host.starts_with('*')
    }

    /// Whether its host is only `*`.
    #[must_use]
    pub fn is_any_host(&self) -> bool {
        &*self.host == "*"
    }

    /// Whether it matches every origin that `other` matches. `*.example.com` does not match `example.com`.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        let has_host = match self.host.strip_prefix('*') {
            Some(suffix) => other.host.ends_with(suffix),
            None => self.host == other.host,
        };
        has_host && (self.is_tls, self.port) == (other.is_tls, other.port)
    }
}

/// The one spelling of a name or an address.
fn canonical_host(text: &str) -> Option<String> {
    if let Some(address) = text.strip_prefix('[') {
        let address: Ipv6Addr = address.strip_suffix(']')?.parse().ok()?;
        return Some(format!("[{address}]"));
    }
    if text.parse::<Ipv4Addr>().is_ok() {
        return Some(text.to_owned());
    }
    canonical_name(text)
}

fn canonical_name(text: &str) -> Option<String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_plain);
    // SECURITY: URL parsers take `0x7f.1` and `2130706433` for addresses.
    let last = name.rsplit('.').next()?;
    let is_number = last.starts_with("0x") || last.bytes().all(|byte| byte.is_ascii_digit());
    (name.len() <= 253 && name.split('.').all(is_label) && !is_number).then_some(name)
}

impl FromStr for WebOrigin {
    type Err = ParseUrlError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (scheme, authority) = text.split_once("://").ok_or(ParseUrlError::Scheme)?;
        let is_tls = scheme.eq_ignore_ascii_case("https");
        if !is_tls && !scheme.eq_ignore_ascii_case("http") {
            return Err(ParseUrlError::Scheme);
        }
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                let port = port.parse().ok().filter(|port| *port > 0);
                (host, port.ok_or(ParseUrlError::Port)?)
            }
            _ => (authority, default_port(is_tls)),
        };
        let host = match host.strip_prefix("*.") {
            Some(name) => canonical_name(name).map(|name| format!("*.{name}")),
            None if host == "*" => Some(host.to_owned()),
            None => canonical_host(host),
        };
        let host = host.ok_or(ParseUrlError::Host)?.into();
        Ok(Self { is_tls, host, port })
    }
}

const fn default_port(is_tls: bool) -> u16 {
    if is_tls { 443 } else { 80 }
}

impl fmt::Display for WebOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.host)?;
        if self.port != default_port(self.is_tls) {
            write!(f, ":{}", self.port)?;
        }
        Ok(())
    }
}

impl serde::Serialize for WebOrigin {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for WebOrigin {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// An HTTP request, without its query.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct HttpTarget {
    /// In upper case.
    pub method: String,
    /// The server.
    pub origin: WebOrigin,
    /// The path as it is sent.
    pub path: String,
}

impl fmt::Display for HttpTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.method, self.origin, self.path)
    }
}

/// A pattern of HTTP requests.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct UrlPattern {
    methods: u8,
    origin: WebOrigin,
    path: Arc<str>,
    is_prefix: bool,
}

impl UrlPattern {
    /// Its servers.
    #[must_use]
    pub const fn origin(&self) -> &WebOrigin {
        &self.origin
    }

    /// Whether it matches the request.
    #[must_use]
    pub fn covers(&self, target: &HttpTarget) -> bool {
        // SECURITY: a server that decodes `/v1/..%2Fadmin` before it routes would leave the prefix.
        let may_leave = &*self.path != "/" && has_dot_segment(&target.path);
        self.methods & bit_of(&target.method).unwrap_or(OTHER_METHODS) != 0
            && self.origin.includes(&target.origin)
            && self.has_path(&target.path)
            && !may_leave
    }

    /// Whether it matches every request that `other` matches.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        other.methods & !self.methods == 0
            && self.origin.includes(&other.origin)
            && self.has_path(&other.path)
            && (self.is_prefix || !other.is_prefix)
    }

    fn has_path(&self, path: &str) -> bool {
        path.strip_prefix(&*self.path)
            .is_some_and(|rest| self.is_prefix || rest.is_empty())
    }
}

fn bit_of(method: &str) -> Option<u8> {
    let position = METHODS.iter().position(|known| *known == method)?;
    Some(1 << position)
}

/// Whether some server could read `.` or `..` as a segment of the path, after decoding it up to twice.
fn has_dot_segment(path: &str) -> bool {
    let once: Cow<'_, [u8]> = percent_decode_str(path).into();
    let twice: Cow<'_, [u8]> = percent_decode(&once).into();
    twice
        .split(|byte| b"/\\;".contains(byte))
        .any(|segment| matches!(segment, b"." | b".."))
}

impl FromStr for UrlPattern {
    type Err = ParseUrlError;

    /// A pattern without a path covers all paths.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (methods, url) = match text.rsplit_once(' ') {
            Some((methods, url)) if !methods.contains("://") => {
                let bits = methods
                    .split(',')
                    .map(|method| bit_of(&method.trim().to_ascii_uppercase()));
                let all = bits.into_iter().try_fold(0, |all, bit| Some(all | bit?));
                (all.ok_or(ParseUrlError::Method)?, url)
            }
            _ => (u8::MAX, text),
        };
        let start = url.find("://").ok_or(ParseUrlError::Scheme)? + "://".len();
        let slash = url
            .match_indices('/')
            .map(|(at, _)| at)
            .find(|at| *at >= start);
        let (origin, path) = slash.map_or((url, "/*"), |at| url.split_at(at));
        let prefix = path.strip_suffix('*');
        let (is_prefix, path) = (prefix.is_some(), prefix.unwrap_or(path));
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"*?#\\\"<>`{}".contains(&byte);
        let origin = origin.parse()?;
        if !path.bytes().all(is_plain) || has_dot_segment(path) {
            return Err(ParseUrlError::Path);
        }
        let pattern = Self {
            methods,
            origin,
            path: path.into(),
            is_prefix,
        };
        if pattern.to_string().len() > URL_PATTERN_BYTES_MAX {
            return Err(ParseUrlError::Long);
        }
        Ok(pattern)
    }
}

impl fmt::Display for UrlPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.methods != u8::MAX {
            let is_named =
                |method: &&str| bit_of(method).is_some_and(|bit| self.methods & bit != 0);
            let named: Vec<&str> = METHODS.into_iter().filter(is_named).collect();
            write!(f, "{} ", named.join(","))?;
        }
        let star = if self.is_prefix { "*" } else { "" };
        write!(f, "{}{}{star}", self.origin, self.path)
    }
}

#[cfg(test)]
mod tests;
