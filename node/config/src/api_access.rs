//! Settings for access to the management API: rate limits and the issuer of JSON Web Tokens. Their
//! types, and checks between them.

use std::{collections::BTreeSet, path::PathBuf, str::FromStr, time::Duration};

use caxton_jwt::{Algorithm, Issuer, ParseAlgorithmError};
use http::uri::{PathAndQuery, Scheme, Uri};

use super::{
    resolve::Resolver,
    sections::{JwtSettings, LimitSettings, Mode},
    units::{InvalidValue, parse_count, shown},
    values::{Given, count},
};
use crate::identities::Identities;

/// A rate limit as it is configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateMax {
    /// Depends on the mode: development nodes, which are reachable only from their own machine, have no limits.
    Auto,
    /// No limit.
    Unlimited,
    /// This many requests.
    Count(u32),
}

/// `auto`, `none` or a number.
pub(super) fn rate(given: Given<'_>) -> Result<RateMax, InvalidValue> {
    match given.text {
        "auto" => Ok(RateMax::Auto),
        "none" => Ok(RateMax::Unlimited),
        text if parse_count(text).is_err() => Err(InvalidValue::new(
            format!("is not `auto`, `none` or a number: `{}`", shown(text)),
            "write `auto`, `none` or a number, as in `100`",
        )),
        _ => count(1, 1_000_000)(given).map(RateMax::Count),
    }
}

/// Rate limits in force; `None` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiLimits {
    /// Requests per minute with one credential of an operator.
    pub operator_per_minute: Option<u32>,
    /// Emergency actions per minute with one credential, in addition to its other requests.
    pub emergency_per_minute: Option<u32>,
    /// Unauthenticated requests per minute from one address.
    pub unknown_per_minute: Option<u32>,
    /// Unauthenticated requests per minute from all addresses.
    pub unknown_in_all_per_minute: Option<u32>,
    /// Agents created per hour with one credential.
    pub new_agents_per_hour: Option<u32>,
    /// Messages sent per second with one credential. They do not count as requests of an operator.
    pub messages_per_second: Option<u32>,
    /// Requests per minute of one end user.
    pub user_per_minute: Option<u32>,
}

/// The rate limits in force on a node of this mode.
pub(super) fn limits_of(from: &mut Resolver<'_>, mode: Mode, limits: LimitSettings) -> ApiLimits {
    let mut in_force = |name: &str, given: RateMax, production: u32| match given {
        RateMax::Count(count) => Some(count),
        RateMax::Unlimited => None,
        RateMax::Auto => {
            let count = (mode == Mode::Production).then_some(production);
            let text = count.map_or_else(|| "none".to_owned(), |count| count.to_string());
            from.show(&format!("api.limits.{name}"), text);
            count
        }
    };
    let LimitSettings {
        operator_per_minute,
        emergency_per_minute,
        unknown_per_minute,
        unknown_in_all_per_minute,
        new_agents_per_hour,
        messages_per_second,
        user_per_minute,
    } = limits;
    ApiLimits {
        operator_per_minute: in_force("operator_per_minute", operator_per_minute, 100),
        emergency_per_minute: in_force("emergency_per_minute", emergency_per_minute, 30),
        unknown_per_minute: in_force("unknown_per_minute", unknown_per_minute, 10),
        unknown_in_all_per_minute: in_force(
            "unknown_in_all_per_minute",
            unknown_in_all_per_minute,
            1_000,
        ),
        new_agents_per_hour: in_force("new_agents_per_hour", new_agents_per_hour, 1_000),
        messages_per_second: in_force("messages_per_second", messages_per_second, 1_000),
        user_per_minute: in_force("user_per_minute", user_per_minute, 60),
    }
}

/// Names, separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names(pub BTreeSet<String>);

/// A list of names is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write names in visible ASCII characters, separated by commas")]
pub struct ParseNamesError;

impl FromStr for Names {
    type Err = ParseNamesError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let visible = |part: &str| part.bytes().all(|byte| byte.is_ascii_graphic());
        let all = text.split(',').map(str::trim);
        let all = all.map(|part| visible(part).then(|| part.to_owned()));
        all.collect::<Option<_>>().map(Self).ok_or(ParseNamesError)
    }
}

/// Signature algorithms, separated by commas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Algorithms(pub BTreeSet<Algorithm>);

impl FromStr for Algorithms {
    type Err = ParseAlgorithmError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let all = text.split(',').map(|part| part.trim().parse());
        all.collect::<Result<_, _>>().map(Self)
    }
}

/// Where an issuer's key set is fetched from: `https://HOST[:PORT]/PATH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwksUrl {
    /// A name or an IP address, IPv6 without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Path and query.
    pub path: String,
}

impl JwksUrl {
    /// Host and port, as the `Host` field has them.
    #[must_use]
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

impl std::fmt::Display for JwksUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "https://{}{}", self.authority(), self.path)
    }
}

impl FromStr for JwksUrl {
    type Err = String;

    /// SECURITY: only `https`, because without TLS anyone on the network path could replace the keys and impersonate
    /// any user. A URL with a user name is rejected.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || "write a URL of the form `https://HOST[:PORT]/PATH`".to_owned();
        let uri: Uri = text.parse().map_err(|_opaque| wrong())?;
        let authority = uri.authority().filter(|one| !one.as_str().contains('@'));
        let authority = authority.ok_or_else(wrong)?;
        let is_https = uri.scheme() == Some(&Scheme::HTTPS);
        let port = if authority.as_str().len() == authority.host().len() {
            Some(443)
        } else {
            authority.port_u16().filter(|port| *port > 0)
        };
        let host = authority.host().trim_matches(['[', ']']);
        let port = port.filter(|_| is_https && !host.is_empty() && !text.contains('#'));
        Ok(Self {
            host: host.to_owned(),
            port: port.ok_or_else(wrong)?,
            path: uri
                .path_and_query()
                .map_or("/", PathAndQuery::as_str)
                .to_owned(),
        })
    }
}

/// Where the keys of an issuer come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JwtKeys {
    /// A file, read again when it changes.
    File(PathBuf),
    /// A URL, fetched periodically.
    Url {
        /// The URL.
        url: JwksUrl,
        /// Whether it is that of the issuer's configuration, which names the key set (OpenID Connect Discovery 1.0).
        is_discovery: bool,
        /// PEM file with the CAs that may issue the certificate of that host; none: those of the system.
        ca: Option<PathBuf>,
        /// How often it is fetched.
        refresh: Duration,
    },
}

impl std::fmt::Display for JwtKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(file) => write!(f, "{}", file.display()),
            Self::Url { url, .. } => write!(f, "{url}"),
        }
    }
}

/// The trusted issuer of JSON Web Tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jwt {
    /// The issuer, with its audiences and algorithms.
    pub issuer: Issuer,
    /// Its key set.
    pub keys: JwtKeys,
    /// The operators of its subjects, where `sub` is not an operator's name.
    pub operators: Identities,
}

/// The issuer in this `section`, which must be set together with its audiences. The outer `None` means that a problem was reported.
pub(super) fn jwt_of(
    from: &mut Resolver<'_>,
    section: &str,
    jwt: JwtSettings,
) -> Option<Option<Jwt>> {
    let names =
        ["issuer", "audiences", "keys_file", "jwks_url"].map(|name| format!("{section}.{name}"));
    let [issuer, audiences, keys_file, jwks_url] = names.each_ref().map(String::as_str);
    let wanted = [
        (issuer, !jwt.issuer.is_empty()),
        (audiences, !jwt.audiences.0.is_empty()),
    ];
    let has_keys = jwt.keys_file.is_some() || !jwt.jwks_url.is_empty();
    let is_bare = !has_keys && jwt.jwks_ca_file.is_none() && jwt.operators.is_empty();
    if is_bare && wanted.iter().all(|(_, is_given)| !is_given) {
        return Some(None);
    }
    if let Some((missing, _)) = wanted.iter().find(|(_, is_given)| !is_given) {
        from.contradiction(
            &[issuer, audiences, keys_file, jwks_url],
            format!("`{missing}` is missing"),
            "set the issuer and its audiences",
        );
        return None;
    }
    let keys = keys_of(from, section, &jwt)?;
    match Issuer::try_new(jwt.issuer, jwt.audiences.0, jwt.algorithms.0) {
        Ok(issuer) => Some(Some(Jwt {
            issuer,
            keys,
            operators: jwt.operators,
        })),
        Err(error) => {
            let message = format!("invalid issuer in `{section}`: {error}");
            from.contradiction(&[issuer, audiences], message, "see docs/operating/jwt.md");
            None
        }
    }
}

/// The single source of the keys.
fn keys_of(from: &mut Resolver<'_>, section: &str, jwt: &JwtSettings) -> Option<JwtKeys> {
    let names =
        ["issuer", "keys_file", "jwks_url", "jwks_ca_file"].map(|name| format!("{section}.{name}"));
    let all @ [issuer_key, keys_file, jwks_url, jwks_ca_file] =
        names.each_ref().map(String::as_str);
    let remedy =
        "set `keys_file` or `jwks_url`, or neither for an issuer that publishes its configuration";
    let mut wrong = |message: String| {
        from.contradiction(&all, message, remedy);
        None
    };
    match (&jwt.keys_file, jwt.jwks_url.as_str(), &jwt.jwks_ca_file) {
        (Some(file), "", None) => Some(JwtKeys::File(file.clone())),
        (None, url, ca) => {
            let (is_discovery, issuer) = (url.is_empty(), jwt.issuer.trim_end_matches('/'));
            let configuration = format!("{issuer}/.well-known/openid-configuration");
            match (if is_discovery { &configuration } else { url }).parse() {
                Ok(url) => Some(JwtKeys::Url {
                    url,
                    is_discovery,
                    ca: ca.clone(),
                    refresh: jwt.jwks_refresh,
                }),
                Err(_) if is_discovery => wrong(format!(
                    "`{keys_file}` is missing, and `{issuer_key}` is no `https` URL at which keys can be discovered"
                )),
                Err(why) => wrong(format!("`{jwks_url}` is invalid: {why}")),
            }
        }
        (Some(_), ..) => wrong(format!(
            "`{keys_file}` cannot be combined with `{jwks_url}` or `{jwks_ca_file}`"
        )),
    }
}
