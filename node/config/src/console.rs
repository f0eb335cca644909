//! The settings of the public URL, of the console's identity provider, of alerts, and of OpenTelemetry.

use std::{collections::BTreeMap, path::PathBuf};

use http::Uri;

use super::{
    Config,
    api_access::JwksUrl,
    problem::is_user_and_password,
    resolve::Resolver,
    sections::{Alerts, Oidc},
    units::InvalidValue,
    values::{Given, path},
};

/// The variables of OpenTelemetry that a node reads, without `OTEL_`.
const GENERAL: [&str; 11] = [
    "SDK_DISABLED",
    "SERVICE_NAME",
    "RESOURCE_ATTRIBUTES",
    "TRACES_EXPORTER",
    "METRICS_EXPORTER",
    "LOGS_EXPORTER",
    "TRACES_SAMPLER",
    "TRACES_SAMPLER_ARG",
    "BSP_SCHEDULE_DELAY",
    "BLRP_SCHEDULE_DELAY",
    "METRIC_EXPORT_INTERVAL",
];
/// The same after `OTEL_EXPORTER_OTLP_`, each also for one signal.
const OF_EXPORTER: [&str; 8] = [
    "ENDPOINT",
    "PROTOCOL",
    "HEADERS",
    "TIMEOUT",
    "COMPRESSION",
    "CERTIFICATE",
    "CLIENT_CERTIFICATE",
    "CLIENT_KEY",
];

/// The variables of OpenTelemetry that are set. They are not checked here: other programs of the machine may share them,
/// so an unsupported value must not keep a node from starting.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct OtelVariables(BTreeMap<String, String>);

impl OtelVariables {
    /// Reads them. An empty one is not set.
    #[must_use]
    pub fn read(environment: &dyn Fn(&str) -> Option<String>) -> Self {
        let of_signal =
            |signal| OF_EXPORTER.map(|name| format!("OTEL_EXPORTER_OTLP_{signal}{name}"));
        let names = ["", "TRACES_", "METRICS_", "LOGS_"]
            .into_iter()
            .flat_map(of_signal);
        let names = names.chain(GENERAL.map(|name| format!("OTEL_{name}")));
        let all =
            names.filter_map(|name| Some((name.clone(), environment(&name)?.trim().to_owned())));
        Self(all.filter(|(_, value)| !value.is_empty()).collect())
    }

    /// The value of a variable.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

/// Shows only the names: headers contain credentials.
impl std::fmt::Debug for OtelVariables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// The error does not repeat the text, which may contain a password.
fn url(text: &str, schemes: &[&str]) -> Result<Option<String>, InvalidValue> {
    if text.is_empty() {
        return Ok(None);
    }
    let is_valid = text.parse::<Uri>().is_ok_and(|uri| {
        let has_host = uri
            .authority()
            .is_some_and(|one| !one.host().is_empty() && !one.as_str().contains('@'));
        has_host
            && uri
                .scheme_str()
                .is_some_and(|scheme| schemes.contains(&scheme))
    });
    if is_valid && !text.contains('#') {
        return Ok(Some(text.to_owned()));
    }
    Err(InvalidValue::new(
        format!("is not an {} URL", schemes.join(" or ")),
        "the form is https://HOST[:PORT]/PATH, without a user or a password",
    ))
}

pub(super) fn https_url(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    url(given.text, &["https"])
}

/// A path is refused, because the links of the console start at the root.
pub(super) fn public_url(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    if given.text.is_empty() {
        return Ok(None);
    }
    if given
        .text
        .parse::<JwksUrl>()
        .is_ok_and(|url| url.path == "/")
    {
        return Ok(Some(given.text.trim_end_matches('/').to_owned()));
    }
    Err(InvalidValue::new(
        "is not the https URL of a host",
        "the form is https://HOST[:PORT], without a user, a path or a query",
    ))
}

impl Config {
    /// Where the identity provider sends a browser: `auth.oidc.redirect_url`, or else the callback at `api.public_url`.
    /// `None`: the address by which the browser has reached the node.
    #[must_use]
    pub fn redirect_url(&self) -> Option<String> {
        self.oidc.redirect_url.clone().or_else(|| {
            let url = self.api.public_url.as_ref()?;
            Some(format!("{url}/console/sign-in/callback"))
        })
    }
}

pub(super) fn proxy_url(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    url(given.text, &["http"]).map_err(|_form| {
        InvalidValue::new("is not an http URL", "the form is http://HOST:PORT; a user and a password belong in `egress.proxy_credentials_file`")
    })
}

/// Errors and `config show` print paths, so the credentials themselves are refused.
pub(super) fn credentials_file(given: Given<'_>) -> Result<Option<PathBuf>, InvalidValue> {
    if is_user_and_password(given.text) {
        return Err(InvalidValue::new(
            "is not a path",
            "write the user and the password into a file, and give its path here",
        ));
    }
    path(given)
}

pub(super) fn webhook_url(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    url(given.text, &["https", "http"])
}

pub(super) fn check_oidc(from: &mut Resolver<'_>, oidc: &Oidc) {
    let keys = [
        "auth.oidc.issuer",
        "auth.oidc.client_id",
        "auth.oidc.client_secret_file",
        "auth.oidc.redirect_url",
    ];
    let given = [
        oidc.issuer.is_some(),
        !oidc.client_id.is_empty(),
        oidc.client_secret_file.is_some(),
        oidc.redirect_url.is_some(),
    ];
    let missing = keys
        .iter()
        .zip(given)
        .take(2)
        .find(|(_, is_given)| !is_given);
    if let Some((key, _)) = missing.filter(|_| given.contains(&true)) {
        from.contradiction(
            &keys,
            format!("`{key}` is missing"),
            "set the issuer and the client's id together",
        );
    }
}

pub(super) fn check_alerts(from: &mut Resolver<'_>, alerts: &Alerts) {
    if alerts.webhook_secret_file.is_some() && alerts.webhook_url.is_none() {
        from.contradiction(
            &["alerts.webhook_secret_file"],
            "`alerts.webhook_url` is missing",
            "set the receiver's URL, or remove the secret",
        );
    }
}
