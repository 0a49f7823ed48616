//! The OpenTelemetry environment variables. They are read once at startup and cannot be changed remotely.

use std::time::Duration;

use milena_auth::Secret;
use milena_base::percent;
use milena_http_client::{Tls, Url};
use milena_telemetry::Resource;

const INTERVAL_MS: u64 = 60_000;
const INTERVAL_MS_MIN: u64 = 100;
const TIMEOUT_MS: u64 = 10_000;
/// Appended to a general endpoint that is not specific to metrics.
const PATH: &str = "v1/metrics";

/// The exporter's settings.
pub struct Settings {
    pub url: Url,
    pub tls: Tls,
    pub headers: Vec<(String, Secret)>,
    pub interval: Duration,
    /// The request timeout.
    pub time_limit: Duration,
    pub resource: Resource,
}

type Variable<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Settings {
    /// Returns `None` if there is no endpoint or exporting is disabled. `node` identifies this node.
    pub fn read(variable: Variable<'_>, node: &str) -> Result<Option<Settings>, String> {
        let variable = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
        // A metrics-specific variable takes precedence over the general one.
        let of_metrics = |name: &str| {
            let own = variable(&format!("OTEL_EXPORTER_OTLP_METRICS_{name}"));
            own.or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        let is = |name: &str, word: &str| {
            variable(name).is_some_and(|value| value.trim().eq_ignore_ascii_case(word))
        };
        if is("OTEL_SDK_DISABLED", "true") || is("OTEL_METRICS_EXPORTER", "none") {
            return Ok(None);
        }
        let own = variable("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT");
        let of_all = || variable("OTEL_EXPORTER_OTLP_ENDPOINT").map(|base| below(&base));
        let Some(endpoint) = own.or_else(of_all) else {
            return Ok(None);
        };
        let url = Url::parse(endpoint.trim())
            .map_err(|reason| format!("the endpoint of OTEL_EXPORTER_OTLP_… {reason}"))?;
        if let Some(protocol) = of_metrics("PROTOCOL").filter(|name| name != "http/protobuf") {
            return Err(format!(
                "OTEL_EXPORTER_OTLP_PROTOCOL={protocol}: only http/protobuf is supported"
            ));
        }
        let headers = of_metrics("HEADERS").unwrap_or_default();
        let millis = |name: &str, value: Option<String>, default: u64| match value {
            None => Ok(default),
            Some(text) => { text.trim().parse() }
                .map_err(|_| format!("{name}={text} is not a number of milliseconds")),
        };
        let interval = "OTEL_METRIC_EXPORT_INTERVAL";
        let interval = millis(interval, variable(interval), INTERVAL_MS)?;
        let time_limit = millis(
            "OTEL_EXPORTER_OTLP_TIMEOUT",
            of_metrics("TIMEOUT"),
            TIMEOUT_MS,
        )?;
        Ok(Some(Settings {
            url,
            tls: tls(of_metrics("CERTIFICATE")),
            headers: parse_headers(&headers)?,
            interval: Duration::from_millis(interval.max(INTERVAL_MS_MIN)),
            time_limit: Duration::from_millis(time_limit.max(1)),
            resource: resource(&variable, node)?,
        }))
    }
}

fn below(base: &str) -> String {
    format!("{}/{PATH}", base.trim().trim_end_matches('/'))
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
fn pairs(name: &str, text: &str) -> Result<Vec<(String, String)>, String> {
    let pairs = text.split(',').filter(|pair| !pair.trim().is_empty());
    let pairs = pairs.map(|pair| {
        let (key, value) = pair.split_once('=')?;
        Some((percent::decode(key.trim())?, percent::decode(value.trim())?))
    });
    let pairs: Option<_> = pairs.collect();
    pairs.ok_or_else(|| format!("{name} is not of the form name=value,name=value"))
}

fn parse_headers(headers: &str) -> Result<Vec<(String, Secret)>, String> {
    const NAME: &str = "OTEL_EXPORTER_OTLP_HEADERS";
    let mut parsed = Vec::new();
    for (name, value) in pairs(NAME, headers)? {
        let is_name = !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_name || value.contains(|c: char| c.is_control()) {
            return Err(format!("{NAME} has an invalid header name or value"));
        }
        parsed.push((name, value.into()));
    }
    Ok(parsed)
}

fn resource(variable: Variable<'_>, node: &str) -> Result<Resource, String> {
    const NAME: &str = "OTEL_RESOURCE_ATTRIBUTES";
    let mut attributes = pairs(NAME, &variable(NAME).unwrap_or_default())?;
    if let Some(name) = variable("OTEL_SERVICE_NAME") {
        attributes.retain(|(key, _)| key != "service.name");
        attributes.push(("service.name".into(), name));
    }
    let defaults = [
        ("service.name", "milena"),
        ("service.instance.id", node),
        ("service.version", env!("CARGO_PKG_VERSION")),
    ];
    for (key, value) in defaults {
        if !attributes.iter().any(|(known, _)| known == key) {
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
            let found = variables.iter().find(|(known, _)| *known == name);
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
        let of_all = read(&[base]).unwrap().unwrap();
        assert_eq!(of_all.url.as_str(), "http://a:4318/x/v1/metrics");
        let own = ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "https://b/in");
        assert_eq!(
            read(&[base, own]).unwrap().unwrap().url.as_str(),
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
