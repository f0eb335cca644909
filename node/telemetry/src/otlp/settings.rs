//! The variables of OpenTelemetry, as its specification defines them. Pure.
//!
//! An invalid number or sampler is replaced by the default, with a warning. A signal whose endpoint, protocol or headers are
//! invalid is not exported. No warning repeats a header or an endpoint, which may contain credentials.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use caxton_config::OtelVariables;
use caxton_egress::Destination;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;

/// A kind of telemetry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    Traces,
    Metrics,
    Logs,
}

impl Signal {
    pub(super) const ALL: [Self; 3] = [Self::Traces, Self::Metrics, Self::Logs];

    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Traces => "traces",
            Self::Metrics => "metrics",
            Self::Logs => "logs",
        }
    }

    /// The variable with the time between two exports, and its default in milliseconds. That of spans is a fifth of the
    /// specification's, because the ring of hops is their only queue.
    const fn interval(self) -> (&'static str, u64) {
        match self {
            Self::Traces => ("OTEL_BSP_SCHEDULE_DELAY", 1_000),
            Self::Metrics => ("OTEL_METRIC_EXPORT_INTERVAL", 60_000),
            Self::Logs => ("OTEL_BLRP_SCHEDULE_DELAY", 1_000),
        }
    }
}

/// The files for TLS with a collector.
#[derive(Debug)]
pub struct TlsFiles {
    /// A CA besides the usual ones.
    pub ca: Option<PathBuf>,
    /// The node's certificate, and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// Where and how one signal is exported.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) signal: Signal,
    pub(super) to: Destination,
    pub(super) headers: HeaderMap,
    pub(super) tls: TlsFiles,
    pub(super) is_compressed: bool,
    pub(super) timeout: Duration,
    pub(super) interval: Duration,
}

/// The whole export.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) targets: Vec<Target>,
    pub(super) resource: BTreeMap<String, String>,
    /// The share of traces that are exported, 0 to 1.
    pub(super) ratio: f64,
    pub(super) warnings: Vec<String>,
}

impl Settings {
    pub(super) fn read(variables: &OtelVariables) -> Self {
        let mut settings = Self::default();
        if variables
            .get("OTEL_SDK_DISABLED")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return settings;
        }
        for signal in Signal::ALL {
            match settings.target(variables, signal) {
                Ok(target) => settings.targets.extend(target),
                Err(why) => settings
                    .warnings
                    .push(format!("{} are not exported: {why}", signal.word())),
            }
        }
        if settings.targets.is_empty() {
            return settings;
        }
        match pairs(
            variables
                .get("OTEL_RESOURCE_ATTRIBUTES")
                .unwrap_or_default(),
        ) {
            Some(pairs) => settings.resource.extend(pairs),
            None => settings
                .warnings
                .push("OTEL_RESOURCE_ATTRIBUTES is ignored: expected KEY=VALUE,…".to_owned()),
        }
        if let Some(name) = variables.get("OTEL_SERVICE_NAME") {
            settings
                .resource
                .insert("service.name".to_owned(), name.to_owned());
        }
        settings.ratio = ratio(variables).unwrap_or_else(|| {
            let expected = "always_on, always_off, or traceidratio with an argument from 0 to 1";
            settings.warnings.push(format!(
                "OTEL_TRACES_SAMPLER is ignored: expected {expected}"
            ));
            1.0
        });
        settings
    }

    fn target(
        &mut self,
        variables: &OtelVariables,
        signal: Signal,
    ) -> Result<Option<Target>, String> {
        let (word, upper) = (signal.word(), signal.word().to_uppercase());
        let own = |name: &str| variables.get(&format!("OTEL_EXPORTER_OTLP_{upper}_{name}"));
        let common = |name: &str| variables.get(&format!("OTEL_EXPORTER_OTLP_{name}"));
        let either = |name: &str| own(name).or_else(|| common(name));
        let variable = format!("OTEL_{upper}_EXPORTER");
        let exporters = variables.get(&variable);
        let is_chosen = exporters.map(|all| self.has_otlp(&variable, all));
        if !is_chosen.unwrap_or_else(|| either("ENDPOINT").is_some()) {
            return Ok(None);
        }
        if either("PROTOCOL")
            .is_some_and(|protocol| !protocol.eq_ignore_ascii_case("http/protobuf"))
        {
            return Err("set OTEL_EXPORTER_OTLP_PROTOCOL to http/protobuf, which collectors serve on port 4318".to_owned());
        }
        let base = common("ENDPOINT")
            .unwrap_or("http://localhost:4318")
            .trim_end_matches('/');
        let url = own("ENDPOINT").map_or_else(|| format!("{base}/v1/{word}"), str::to_owned);
        let to = Destination::parse(&url).map_err(|error| {
            format!(
                "OTEL_EXPORTER_OTLP_ENDPOINT must be a URL such as http://collector:4318: {error}"
            )
        })?;
        let headers = headers(either("HEADERS").unwrap_or_default());
        let identity = match (either("CLIENT_CERTIFICATE"), either("CLIENT_KEY")) {
            (None, None) => None,
            _ if to.url().scheme() != "https" => {
                self.warnings.push(format!("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE is ignored for {word}: the endpoint has no TLS"));
                None
            }
            (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
            _ => return Err("set OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY together".to_owned()),
        };
        let (interval, interval_ms) = signal.interval();
        Ok(Some(Target {
            signal,
            to,
            headers: headers.ok_or("OTEL_EXPORTER_OTLP_HEADERS: expected NAME=VALUE,…")?,
            tls: TlsFiles {
                ca: either("CERTIFICATE").map(PathBuf::from),
                identity,
            },
            is_compressed: either("COMPRESSION")
                .is_some_and(|word| word.eq_ignore_ascii_case("gzip")),
            timeout: self.duration("OTEL_EXPORTER_OTLP_TIMEOUT", either("TIMEOUT"), 10_000),
            interval: self.duration(interval, variables.get(interval), interval_ms),
        }))
    }

    /// Whether a list of exporters contains `otlp`. An unknown exporter is named in a warning, unless it may be a misplaced
    /// endpoint or header.
    fn has_otlp(&mut self, variable: &str, exporters: &str) -> bool {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_/".contains(letter);
        let mut has_otlp = false;
        for exporter in exporters.split(',').map(str::trim) {
            if exporter.eq_ignore_ascii_case("otlp") {
                has_otlp = true;
            } else if !exporter.is_empty() && !exporter.eq_ignore_ascii_case("none") {
                let shown = if exporter.chars().all(is_plain) {
                    exporter
                } else {
                    "…"
                };
                self.warnings.push(format!(
                    "{variable}: unknown exporter `{shown}` exports nothing; expected otlp or none"
                ));
            }
        }
        has_otlp
    }

    fn duration(&mut self, name: &str, text: Option<&str>, default_ms: u64) -> Duration {
        let parsed = text.map(|text| {
            text.parse()
                .ok()
                .filter(|ms| (10..=86_400_000).contains(ms))
        });
        if parsed == Some(None) {
            self.warnings.push(format!(
                "{name} is ignored: expected 10 to 86400000 milliseconds"
            ));
        }
        Duration::from_millis(parsed.flatten().unwrap_or(default_ms))
    }
}

/// A hop does not record whether its client has sampled the trace, so a sampler that asks the parent decides as for a root.
fn ratio(variables: &OtelVariables) -> Option<f64> {
    let sampler = variables
        .get("OTEL_TRACES_SAMPLER")
        .unwrap_or("always_on")
        .to_ascii_lowercase();
    match sampler.trim_start_matches("parentbased_") {
        "always_on" => Some(1.0),
        "always_off" => Some(0.0),
        "traceidratio" => {
            let ratio = variables
                .get("OTEL_TRACES_SAMPLER_ARG")
                .unwrap_or("1")
                .parse()
                .ok();
            ratio.filter(|ratio| (0.0..=1.0).contains(ratio))
        }
        _ => None,
    }
}

fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let pair = |part: &str| {
        let (key, value) = part.split_once('=')?;
        let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
        Some((key.trim().to_owned(), value.into_owned()))
    };
    text.split(',')
        .filter(|part| !part.trim().is_empty())
        .map(pair)
        .collect()
}

fn headers(text: &str) -> Option<HeaderMap> {
    let header = |(name, value): (String, String)| {
        let mut value = HeaderValue::try_from(value).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name).ok()?, value))
    };
    pairs(text)?.into_iter().map(header).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDPOINT: (&str, &str) = (
        "OTEL_EXPORTER_OTLP_ENDPOINT",
        "https://collector.example/base/",
    );

    fn read(pairs: &[(&str, &str)]) -> Settings {
        let find = |name: &str| {
            pairs
                .iter()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned())
        };
        Settings::read(&OtelVariables::read(&find))
    }

    fn urls(pairs: &[(&str, &str)]) -> Vec<String> {
        read(pairs)
            .targets
            .iter()
            .map(|target| target.to.url().to_string())
            .collect()
    }

    #[test]
    fn signals_are_exported_only_with_an_endpoint_or_an_exporter() {
        assert!(urls(&[("OTEL_SERVICE_NAME", "other")]).is_empty());
        assert!(urls(&[ENDPOINT, ("OTEL_SDK_DISABLED", "TRUE")]).is_empty());
        assert_eq!(
            urls(&[("OTEL_LOGS_EXPORTER", "otlp")]),
            ["http://localhost:4318/v1/logs"]
        );
        let own = (
            "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
            "http://traces.example/in",
        );
        assert_eq!(
            urls(&[ENDPOINT, own, ("OTEL_METRICS_EXPORTER", "none")]),
            [
                "http://traces.example/in",
                "https://collector.example/base/v1/logs"
            ]
        );
    }

    #[test]
    fn invalid_variables_warn_without_repeating_credentials() {
        for invalid in [
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "Bearer hunter2"),
            (
                "OTEL_EXPORTER_OTLP_ENDPOINT",
                "https://me:hunter2@collector.example",
            ),
        ] {
            let settings = read(&[invalid, ENDPOINT]);
            assert!(
                settings.targets.is_empty() && settings.warnings.len() == 3,
                "{settings:?}"
            );
            assert!(!format!("{settings:?}").contains("hunter2"));
        }
        let header = (
            "OTEL_EXPORTER_OTLP_HEADERS",
            "Authorization=Bearer%20hunter2",
        );
        let settings = read(&[ENDPOINT, header, ("OTEL_BSP_SCHEDULE_DELAY", "5s")]);
        assert_eq!(
            settings.targets[0].headers["authorization"],
            "Bearer hunter2"
        );
        assert_eq!(
            (
                settings.targets[0].interval.as_secs(),
                settings.warnings.len()
            ),
            (1, 1)
        );
        assert!(!format!("{settings:?}").contains("hunter2"));
    }

    #[test]
    fn unknown_exporter_is_named_in_a_warning() {
        for (value, signals, shown) in [
            ("None", 2, None),
            ("OTLP,", 3, None),
            ("zipkin", 2, Some("zipkin")),
            ("otlp, console", 3, Some("console")),
            ("https://me:hunter2@collector.example", 2, Some("…")),
        ] {
            let settings = read(&[ENDPOINT, ("OTEL_TRACES_EXPORTER", value)]);
            let warning = shown.map(|shown| {
                format!("OTEL_TRACES_EXPORTER: unknown exporter `{shown}` exports nothing; expected otlp or none")
            });
            assert_eq!(settings.targets.len(), signals, "{value}");
            assert_eq!(settings.warnings, Vec::from_iter(warning), "{value}");
        }
    }
}
