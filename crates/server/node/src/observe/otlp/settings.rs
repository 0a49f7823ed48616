//! The OpenTelemetry environment variables. They are read once at startup and cannot be changed remotely.

use std::time::Duration;

use milena_auth::Secret;
use milena_base::percent;
use milena_http_client::{Tls, Url};
use milena_telemetry::Resource;

const DEFAULT_INTERVAL_MS: u64 = 60_000;
const INTERVAL_MS_MIN: u64 = 100;
const DEFAULT_TIMEOUT_MS: u64 = 10_000;
/// Appended to a general endpoint that is not specific to metrics.
const METRICS_PATH: &str = "v1/metrics";

pub struct Settings {
    pub url: Url,
    pub tls: Tls,
    pub headers: Vec<(String, Secret)>,
    pub interval: Duration,
    pub timeout: Duration,
    pub resource: Resource,
}

type EnvLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Settings {
    /// Returns `None` if there is no endpoint or exporting is disabled. `node_id` identifies this node.
    pub fn read(env_var: EnvLookup<'_>, node_id: &str) -> Result<Option<Settings>, String> {
        let env_var = |name: &str| env_var(name).filter(|value| !value.trim().is_empty());
        // A metrics-specific variable takes precedence over the general one.
        let metrics_variable = |name: &str| {
            let specific = env_var(&format!("OTEL_EXPORTER_OTLP_METRICS_{name}"));
            specific.or_else(|| env_var(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        let equals = |name: &str, expected: &str| {
            env_var(name).is_some_and(|value| value.trim().eq_ignore_ascii_case(expected))
        };
        if equals("OTEL_SDK_DISABLED", "true") || equals("OTEL_METRICS_EXPORTER", "none") {
            return Ok(None);
        }
        let specific = env_var("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT");
        let general =
            || env_var("OTEL_EXPORTER_OTLP_ENDPOINT").map(|base| with_metrics_path(&base));
        let Some(endpoint) = specific.or_else(general) else {
            return Ok(None);
        };
        let url = Url::parse(endpoint.trim())
            .map_err(|reason| format!("the endpoint of OTEL_EXPORTER_OTLP_… {reason}"))?;
        if let Some(protocol) = metrics_variable("PROTOCOL").filter(|name| name != "http/protobuf")
        {
            return Err(format!(
                "OTEL_EXPORTER_OTLP_PROTOCOL={protocol}: only http/protobuf is supported"
            ));
        }
        let headers = metrics_variable("HEADERS").unwrap_or_default();
        let millis = |name: &str, value: Option<String>, default: u64| match value {
            None => Ok(default),
            Some(text) => { text.trim().parse() }
                .map_err(|_| format!("{name}={text} is not a number of milliseconds")),
        };
        let interval = "OTEL_METRIC_EXPORT_INTERVAL";
        let interval = millis(interval, env_var(interval), DEFAULT_INTERVAL_MS)?;
        let timeout = millis(
            "OTEL_EXPORTER_OTLP_TIMEOUT",
            metrics_variable("TIMEOUT"),
            DEFAULT_TIMEOUT_MS,
        )?;
        Ok(Some(Settings {
            url,
            tls: tls(metrics_variable("CERTIFICATE")),
            headers: parse_headers(&headers)?,
            interval: Duration::from_millis(interval.max(INTERVAL_MS_MIN)),
            timeout: Duration::from_millis(timeout.max(1)),
            resource: resource(&env_var, node_id)?,
        }))
    }
}

fn with_metrics_path(base: &str) -> String {
    format!("{}/{METRICS_PATH}", base.trim().trim_end_matches('/'))
}

fn tls(certificate: Option<String>) -> Tls {
    let system = milena_http_client::system_properties();
    Tls::from_keys(move |key| {
        let configured = |key: &str| {
            certificate
                .clone()
                .filter(|_| key == "ssl.truststore.location")
        };
        system.tls_value(&configured, key)
    })
}

/// Parses comma-separated `name=value` pairs with percent-encoded values. Errors do not quote the input, which may be a
/// secret.
fn parse_pairs(name: &str, text: &str) -> Result<Vec<(String, String)>, String> {
    let pairs = text.split(',').filter(|pair| !pair.trim().is_empty());
    let pairs = pairs.map(|pair| {
        let (key, value) = pair.split_once('=')?;
        Some((percent::decode(key.trim())?, percent::decode(value.trim())?))
    });
    let pairs: Option<_> = pairs.collect();
    pairs.ok_or_else(|| format!("{name} is not of the form name=value,name=value"))
}

fn parse_headers(headers: &str) -> Result<Vec<(String, Secret)>, String> {
    const VARIABLE_NAME: &str = "OTEL_EXPORTER_OTLP_HEADERS";
    let mut parsed = Vec::new();
    for (name, value) in parse_pairs(VARIABLE_NAME, headers)? {
        let is_valid_name = !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_valid_name || value.contains(|c: char| c.is_control()) {
            return Err(format!(
                "{VARIABLE_NAME} has an invalid header name or value"
            ));
        }
        parsed.push((name, value.into()));
    }
    Ok(parsed)
}

fn resource(env_var: EnvLookup<'_>, node_id: &str) -> Result<Resource, String> {
    const VARIABLE_NAME: &str = "OTEL_RESOURCE_ATTRIBUTES";
    let mut attributes = parse_pairs(VARIABLE_NAME, &env_var(VARIABLE_NAME).unwrap_or_default())?;
    if let Some(name) = env_var("OTEL_SERVICE_NAME") {
        attributes.retain(|(key, _)| key != "service.name");
        attributes.push(("service.name".into(), name));
    }
    let defaults = [
        ("service.name", "milena"),
        ("service.instance.id", node_id),
        ("service.version", env!("CARGO_PKG_VERSION")),
    ];
    for (key, value) in defaults {
        if !attributes.iter().any(|(existing, _)| existing == key) {
            attributes.push((key.into(), value.into()));
        }
    }
    let all = attributes.iter();
    Ok(Resource::new(
        all.map(|(key, value)| (key.as_str(), value.as_str())),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Option<Settings>, String> {
        let find = |name: &str| {
            let found = variables.iter().find(|(existing, _)| *existing == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        Settings::read(&find, "1")
    }

    #[test]
    fn nothing_is_sent_unless_an_endpoint_is_set() {
        assert!(
            read(&[("OTEL_METRIC_EXPORT_INTERVAL", "1000")])
                .unwrap()
                .is_none()
        );
        let base = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://a:4318/x/");
        let general = read(&[base]).unwrap().unwrap();
        assert_eq!(general.url.as_str(), "http://a:4318/x/v1/metrics");
        let specific = ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "https://b/in");
        assert_eq!(
            read(&[base, specific]).unwrap().unwrap().url.as_str(),
            "https://b/in"
        );
        assert!(
            read(&[base, ("OTEL_SDK_DISABLED", "TRUE")])
                .unwrap()
                .is_none()
        );
    }

    #[test]
    fn headers_are_decoded_and_never_shown() {
        let base = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://a");
        let headers = |text| read(&[base, ("OTEL_EXPORTER_OTLP_HEADERS", text)]);
        let good = headers("Authorization=Bearer%20x=, api-key = k")
            .unwrap()
            .unwrap();
        let good: Vec<_> = good
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.reveal()))
            .collect();
        assert_eq!(good, [("Authorization", "Bearer x="), ("api-key", "k")]);
        for bad in ["hidden", "a=hidden%0d%0aX: y", "a b=hidden", "a=hidden%"] {
            let reason = headers(bad).err().expect(bad);
            assert!(!reason.contains("hidden"), "{reason}");
        }
    }
}
