//! The URL of a database. Pure.

use std::{fmt, str::FromStr};

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use url::{Host, Url};

const URL_BYTES_MAX: usize = 1_024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    Postgres,
    Redis,
}

impl Engine {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Redis => "redis",
        }
    }
}

/// `postgres://USER@HOST/DATABASE`, or `rediss://[USER@]HOST[/NUMBER]`. It never has a password.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Location {
    text: String,
    pub engine: Engine,
    pub is_tls: bool,
    /// Whether the login must prove that it has the same TLS connection as the server (`channel_binding=require`).
    pub(crate) is_bound: bool,
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Both may be empty.
    pub(crate) user: String,
    pub(crate) database: String,
}

impl Location {
    /// The server and the way to it, as the binding of a secret names them.
    #[must_use]
    pub fn server(&self) -> String {
        let Self { host, port, .. } = self;
        match (self.engine, self.is_tls) {
            (Engine::Postgres, true) => format!("postgres://{host}:{port}"),
            (Engine::Postgres, false) => format!("postgres://{host}:{port}?sslmode=disable"),
            (Engine::Redis, true) => format!("rediss://{host}:{port}"),
            (Engine::Redis, false) => format!("redis://{host}:{port}"),
        }
    }

    /// Whether a [`Self::server`] is reached with TLS.
    #[must_use]
    pub fn has_tls(server: &str) -> bool {
        server.parse().is_ok_and(|location: Self| location.is_tls)
    }

    /// # Errors
    /// It names only a server, and a login needs more.
    pub fn check_login(&self) -> Result<(), String> {
        if self.engine == Engine::Postgres && self.user.is_empty() {
            return Err("the URL has no user: expected `postgres://USER@HOST/DATABASE`".to_owned());
        }
        Ok(())
    }
}

/// Whether the URL asks for TLS, and whether for channel binding.
///
/// SECURITY: there is no mode that skips the check of the certificate, or that falls back to plain text.
fn security(url: &Url, engine: Engine) -> Result<(bool, bool), &'static str> {
    let (mut is_tls, mut is_bound) = (url.scheme() != "redis", false);
    for (name, value) in url.query_pairs() {
        match (&*name, &*value) {
            _ if engine == Engine::Redis => return Err("the URL of Redis has no parameters"),
            ("sslmode", "disable") => is_tls = false,
            ("sslmode", "require" | "verify-ca" | "verify-full") => is_tls = true,
            ("sslmode", _) => return Err("`sslmode` is `verify-full` or `disable`"),
            ("channel_binding", "require" | "prefer" | "disable") => is_bound = value == "require",
            ("channel_binding", _) => {
                return Err("`channel_binding` is `require`, `prefer` or `disable`");
            }
            ("sslrootcert", "system") => {}
            ("sslrootcert", _) => {
                return Err(
                    "omit `sslrootcert`, and give that file in the setting `egress.ca_file`",
                );
            }
            ("connect_timeout", _) => return Err("omit `connect_timeout`, and use --timeout"),
            ("options", _) => {
                return Err("omit `options`, and set them on the server with `ALTER ROLE … SET`");
            }
            _ => {
                return Err(
                    "the URL takes only the parameters `sslmode` and `channel_binding`: omit the others",
                );
            }
        }
    }
    if is_bound && !is_tls {
        return Err("`channel_binding=require` needs TLS");
    }
    Ok((is_tls, is_bound))
}

fn decoded(text: &str) -> Result<String, String> {
    let text = percent_decode_str(text).decode_utf8().ok();
    let text = text.filter(|text| !text.contains(char::is_control));
    text.map(String::from).ok_or_else(|| {
        "the user and the database must be UTF-8 without control characters".to_owned()
    })
}

impl FromStr for Location {
    /// It does not repeat the text, which may have a password.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || {
            "expected `postgres://USER@HOST/DATABASE`, `rediss://HOST` or `redis://HOST`".to_owned()
        };
        if text.len() > URL_BYTES_MAX {
            return Err(format!("the URL has more than {URL_BYTES_MAX} bytes"));
        }
        let url = Url::parse(text.trim()).map_err(|_error| expected())?;
        let (engine, port) = match url.scheme() {
            "postgres" | "postgresql" => (Engine::Postgres, 5_432),
            "redis" | "rediss" => (Engine::Redis, 6_379),
            _ => return Err(expected()),
        };
        if url.password().is_some() {
            return Err("the URL must not have a password: that belongs in a secret".to_owned());
        }
        // The schemes are not special to `url`, so it has not normalized the host.
        let host = Host::parse(url.host_str().ok_or_else(expected)?)
            .ok()
            .map(|host| host.to_string());
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_[]:".contains(&byte);
        let host = host
            .filter(|host| host.bytes().all(is_plain) && url.fragment().is_none())
            .ok_or_else(expected)?;
        let database = decoded(url.path().trim_start_matches('/'))?;
        if engine == Engine::Redis && !database.is_empty() && database.parse::<u16>().is_err() {
            return Err("the path of a URL of Redis is the number of its database".to_owned());
        }
        let (is_tls, is_bound) = security(&url, engine)?;
        Ok(Self {
            engine,
            is_tls,
            is_bound,
            host,
            port: url.port().unwrap_or(port),
            user: decoded(url.username())?,
            database,
            text: url.into(),
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl TryFrom<String> for Location {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Location> for String {
    fn from(location: Location) -> Self {
        location.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_has_one_spelling() {
        for (url, server) in [
            (
                "postgresql://app@DB.Example.com/orders?sslmode=require",
                "postgres://db.example.com:5432",
            ),
            (
                " postgres://app@[::1]:6432/a%20b?sslmode=disable\n",
                "postgres://[::1]:6432?sslmode=disable",
            ),
            ("rediss://cache/2", "rediss://cache:6379"),
            ("redis://app@10.0.0.1:7000", "redis://10.0.0.1:7000"),
        ] {
            assert_eq!(url.parse::<Location>().unwrap().server(), server);
            assert_eq!(server.parse::<Location>().unwrap().server(), server);
        }
    }

    #[test]
    fn refusal_does_not_repeat_a_password() {
        for url in [
            "postgres://app:hunter22@db/orders",
            "postgres://app@db/orders?password=hunter22",
            "postgres://app:hunter22#@db/orders",
            "postgres://app@db/orders#hunter22",
            "postgres://app@db/orders?sslmode=prefer",
            "postgres://app@db/orders?sslmode=disable&channel_binding=require",
            "postgres://app%00hunter22@db/orders",
            "postgres://app@a,b/orders",
            "postgres:///orders",
            "redis://:hunter22@cache",
            "redis://cache/hunter22",
            "host=db password=hunter22",
            "mysql://db",
        ] {
            assert!(
                !url.parse::<Location>().unwrap_err().contains("hunter22"),
                "{url}"
            );
        }
    }
}
