//! The settings of the API, its authentication and the console.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use super::{KIB, MIB, hours, mins, ms, secs};
use crate::{
    api_access::{Algorithms, Names, RateMax, rate},
    console,
    identities::Identities,
    network::Networks,
    units::InvalidValue,
    users::Origins,
    values::{Given, bytes, count, duration, parsed, path, socket_address, visible, word},
};

section! {
    /// The section `api` without `api.tls`, before it is checked.
    pub(crate) struct ApiSettings in "api." {
        listen: SocketAddr = "127.0.0.1:8443", socket_address;
        allow_from: Networks = "", parsed;
        deny_from: Networks = "", parsed;
        connections_max: usize = "1024", count(1, 65_536);
        body_bytes_max: usize = "16MiB", bytes(KIB, 256 * MIB);
        program_bytes_max: usize = "128MiB", bytes(64 * KIB, 256 * MIB);
        header_timeout: Duration = "10s", duration(ms(100), mins(5));
        request_timeout: Duration = "30s", duration(ms(100), mins(10));
        keep_alive: Duration = "60s", duration(secs(1), hours(1));
        public_url: Option<String> = "", console::public_url;
        trusted_proxies: Networks = "", parsed;
        allowed_origins: Origins = "", parsed;
        classical_certificates: bool = "true", word;
    }
}

section! {
    /// The section `api.limits`, before it is checked.
    pub(crate) struct LimitSettings in "api.limits." {
        operator_per_minute: RateMax = "auto", rate;
        emergency_per_minute: RateMax = "auto", rate;
        unknown_per_minute: RateMax = "auto", rate;
        unknown_in_all_per_minute: RateMax = "auto", rate;
        new_agents_per_hour: RateMax = "auto", rate;
        messages_per_second: RateMax = "auto", rate;
        user_per_minute: RateMax = "auto", rate;
    }
}

section! {
    /// The section `auth.jwt`, before it is checked.
    pub(crate) struct JwtSettings in "auth.jwt." {
        issuer: String = "", visible;
        audiences: Names = "", parsed;
        algorithms: Algorithms = "ES256, EdDSA, Ed25519, RS256, PS256", parsed;
        keys_file: Option<PathBuf> = "", path;
        jwks_url: String = "", visible;
        jwks_ca_file: Option<PathBuf> = "", path;
        jwks_refresh: Duration = "10m", duration(mins(1), hours(24));
        operators: Identities = "", parsed;
    }
}

section! {
    /// The section `auth.users`, before it is checked.
    pub(crate) struct UserSettings in "auth.users." {
        issuer: String = "", visible;
        audiences: Names = "", parsed;
        operator: String = "", visible;
        algorithms: Algorithms = "ES256, EdDSA, Ed25519, RS256, PS256", parsed;
        keys_file: Option<PathBuf> = "", path;
        jwks_url: String = "", visible;
        jwks_ca_file: Option<PathBuf> = "", path;
        jwks_refresh: Duration = "10m", duration(mins(1), hours(24));
    }
}

section! {
    /// The provider of OpenID Connect with which operators sign in to the console.
    pub struct Oidc in "auth.oidc." {
        /// The provider's URL, exactly as in `iss`. `None`: no provider.
        issuer: Option<String> = "", console::https_url;
        /// The id of the console at the provider.
        client_id: String = "", visible;
        /// The file with the client's secret. `None`: a public client.
        client_secret_file: Option<PathBuf> = "", path;
        /// The requested scopes.
        scopes: Names = "openid", parsed;
        /// Where the provider sends the browser. `None`: see [`Config::redirect_url`](crate::Config::redirect_url).
        redirect_url: Option<String> = "", console::https_url;
    }
}

section! {
    /// The web console.
    pub struct Console in "console." {
        /// Whether the node serves it.
        enabled: bool = "true", word;
        /// A session ends after this time without a request of its operator.
        idle_timeout: Duration = "30m", duration(secs(1), hours(24));
        /// A session ends this long after its start.
        session_max: Duration = "12h", duration(mins(1), hours(24));
        /// Failed attempts in a row that lock a password.
        lockout_attempts: u32 = "5", count(1, 100);
        /// How long it is locked.
        lockout_duration: Duration = "30m", duration(secs(1), hours(24));
        /// Characters of a new password.
        password_length_min: usize = "12", count(12, 64);
        /// How many of lower case, upper case, digits and other characters a new password must have.
        password_classes_min: usize = "1", count(1, 4);
        /// How many of an operator's last passwords a new one must differ from.
        password_history: usize = "0", count(0, 12);
        /// The age at which a password must be changed.
        password_age_max: Option<Duration> = "none", age;
    }
}

/// `none` or a duration.
fn age(given: Given<'_>) -> Result<Option<Duration>, InvalidValue> {
    if given.text.parse::<u64>().is_ok() {
        let fix = format!("write `{}d` for days, or `none`", given.text);
        let fix = if given.text == "0" {
            "write `none`".to_owned()
        } else {
            fix
        };
        return Err(InvalidValue::new("has no unit", fix));
    }
    let age = || duration(secs(1), hours(24 * 3_650))(given);
    (given.text != "none").then(age).transpose()
}

section! {
    /// The section `api.tls`, before it is checked.
    pub(crate) struct TlsSettings in "api.tls." {
        certificate: Option<PathBuf> = "", path;
        key: Option<PathBuf> = "", path;
        ca: Option<PathBuf> = "", path;
    }
}
