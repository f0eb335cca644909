//! The settings for the end users of an application: the issuer of their tokens, and the origins of their pages.

use std::{collections::BTreeSet, str::FromStr};

use caxton_capabilities::Name;
use http::Uri;

use crate::{
    api_access::{Jwt, jwt_of},
    identities::Identities,
    resolve::Resolver,
    sections::{JwtSettings, UserSettings},
};

/// The end users of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Users {
    /// The issuer of their tokens.
    pub jwt: Jwt,
    /// The operator as which each of them sends to the own entity.
    pub operator: Name,
}

/// `operators` is the issuer of operators. The outer `None` means that a problem was reported.
pub(super) fn users_of(
    from: &mut Resolver<'_>,
    users: UserSettings,
    operators: Option<&Jwt>,
) -> Option<Option<Users>> {
    let settings = JwtSettings {
        issuer: users.issuer,
        audiences: users.audiences,
        algorithms: users.algorithms,
        keys_file: users.keys_file,
        jwks_url: users.jwks_url,
        jwks_ca_file: users.jwks_ca_file,
        jwks_refresh: users.jwks_refresh,
        operators: Identities::default(),
    };
    // SECURITY: a user could otherwise choose the name of an operator at the issuer.
    let is_shared = |jwt: &Jwt| {
        operators.is_some_and(|other| {
            other.issuer.name() == jwt.issuer.name()
                && !other.issuer.audiences().is_disjoint(jwt.issuer.audiences())
        })
    };
    let (message, help) = match (
        jwt_of(from, "auth.users", settings)?,
        users.operator.parse(),
    ) {
        (None, _) if users.operator.is_empty() => return Some(None),
        (None, _) => (
            "`auth.users.issuer` is missing",
            "set the issuer and its audiences",
        ),
        (Some(_), Err(_)) => (
            "`auth.users.operator` is not the name of an operator",
            "name the operator as which users send",
        ),
        (Some(jwt), _) if is_shared(&jwt) => (
            "`auth.users` and `auth.jwt` accept the same tokens",
            "give users and operators different audiences",
        ),
        (Some(jwt), Ok(operator)) => return Some(Some(Users { jwt, operator })),
    };
    from.contradiction(
        &[
            "auth.users.issuer",
            "auth.users.audiences",
            "auth.users.operator",
        ],
        message.to_owned(),
        help,
    );
    None
}

/// Origins of web pages, separated by commas, as browsers write them (RFC 6454, section 6.2).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins(pub BTreeSet<String>);

/// A list of origins is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write origins as https://HOST[:PORT], without a path or `*`, separated by commas")]
pub struct ParseOriginsError;

impl FromStr for Origins {
    type Err = ParseOriginsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let all = text.split(',').map(str::trim).filter(|one| !one.is_empty());
        all.map(origin)
            .collect::<Option<_>>()
            .map(Self)
            .ok_or(ParseOriginsError)
    }
}

fn origin(text: &str) -> Option<String> {
    let text = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
    let uri: Uri = text.parse().ok()?;
    let (scheme, host) = (
        uri.scheme_str()?,
        uri.host()
            .filter(|host| !host.is_empty() && !host.contains('*'))?,
    );
    let usual_port = match scheme {
        "https" => 443,
        "http" => 80,
        _ => return None,
    };
    let bare = format!("{scheme}://{host}");
    let whole = uri
        .port_u16()
        .map_or_else(|| bare.clone(), |port| format!("{bare}:{port}"));
    (whole == text).then(|| {
        if uri.port_u16() == Some(usual_port) {
            bare
        } else {
            whole
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_written_as_browsers_send_them() {
        let Origins(all) = "https://Shop.Example:443/, http://localhost:8000,http://[::1]:80"
            .parse()
            .unwrap();
        assert_eq!(
            Vec::from_iter(all),
            [
                "http://[::1]",
                "http://localhost:8000",
                "https://shop.example"
            ]
        );
        for text in [
            "*",
            "null",
            "shop.example",
            "https://*.example",
            "https://a/b",
            "https://a?b",
            "https://u@a",
            "https://a:x",
            "ftp://a",
        ] {
            assert_eq!(text.parse::<Origins>(), Err(ParseOriginsError), "{text}");
        }
    }
}
