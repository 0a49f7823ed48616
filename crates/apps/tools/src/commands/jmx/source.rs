//! Reads metrics from a node's `/metrics` page, in the format that uses MBean names.

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_auth::Secret;
use milena_base::address::split_port;
use milena_base::percent;
use milena_cli::options::Options;
use milena_cli::settings;
use milena_http_client::{self as http, Client, Request, Tls, Url};
use serde_json::Value;

use super::Sample;

pub const DEFAULT: &str = "localhost:9404";
/// Large enough for all metrics of a node with 40,000 partitions.
const PAGE_BYTES_MAX: u64 = 512 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Source {
    /// The address as given on the command line.
    pub name: String,
    url: Url,
    client: Client,
    /// The value of the `Authorization` header.
    authorization: Option<Secret>,
}

/// Why the metrics could not be read.
pub struct Failure {
    pub reason: String,
    /// Whether a retry is pointless.
    pub is_final: bool,
}

impl Source {
    pub fn from_options(options: &Options, queries: &[String]) -> Result<Source, String> {
        let name = options.value("jmx-url")?.unwrap_or(DEFAULT);
        let use_tls = options.value("jmx-ssl-enable")? == Some("true");
        let address =
            address(name).ok_or_else(|| format!("{name} does not contain a host and port"))?;
        let scheme = if use_tls || name.starts_with("https://") {
            "https"
        } else {
            "http"
        };
        let mut path = String::new();
        for query in queries {
            let separator = if path.is_empty() { '?' } else { '&' };
            path += &format!("{separator}mbean[]={}", percent::encode(query));
        }
        let url = Url::parse(&format!("{scheme}://{address}/metrics{path}"))
            .map_err(|reason| format!("{name} {reason}"))?;
        let login = options.value("jmx-auth-prop")?.map(|login| {
            let (user, password) = login.split_once('=').unwrap_or((login, ""));
            let login = BASE64_STANDARD.encode(format!("{user}:{password}"));
            format!("Basic {login}").into()
        });
        Ok(Source {
            name: name.to_owned(),
            url,
            client: Client::new(http::Options {
                tls: tls(options.value("command-config")?)?,
                ..http::Options::default()
            }),
            authorization: login,
        })
    }

    pub async fn fetch(&self) -> Result<Sample, Failure> {
        let mut request = Request::get(self.url.clone())
            .header("Accept", "application/json")
            .timeout(TIMEOUT)
            .response_bytes_max(PAGE_BYTES_MAX);
        if let Some(login) = &self.authorization {
            request = request.secret_header("Authorization", login.reveal());
        }
        let retriable = |error: http::Error| Failure {
            reason: error.to_string(),
            is_final: false,
        };
        let response = self.client.send(request).await.map_err(retriable)?;
        let failed = |reason: &str| Failure {
            reason: format!("{} {reason}", self.name),
            is_final: true,
        };
        match response.status().as_u16() {
            200 => {}
            401 | 403 => {
                return Err(failed(
                    "requires authentication: use --jmx-auth-prop username=password",
                ));
            }
            503 => {
                let reason = "is busy".into();
                return Err(Failure {
                    reason,
                    is_final: false,
                });
            }
            status => return Err(failed(&format!("responded with status {status}"))),
        }
        let body = response.bytes().await.map_err(retriable)?;
        let page = String::from_utf8_lossy(&body);
        let sample: Option<Sample> = page.lines().map(parse_line).collect();
        sample.ok_or_else(|| {
            failed("is not the metrics.listener of a Milena node. To read Apache Kafka's JMX port, use Kafka's own tool")
        })
    }
}

fn parse_line(line: &str) -> Option<(String, String)> {
    let series: Value = serde_json::from_str(line).ok()?;
    let bean = series["bean"].as_str()?;
    let attribute = series["attribute"].as_str()?;
    let value = match &series["value"] {
        Value::String(text) => text.clone(),
        value => value.to_string(),
    };
    Some((format!("{bean}:{attribute}"), value))
}

/// Extracts host and port, also from `service:jmx:rmi:///jndi/rmi://host:port/jmxrmi`. An empty host means localhost.
fn address(name: &str) -> Option<String> {
    let rest = name.rsplit_once("://").map_or(name, |(_, rest)| rest);
    let address = rest.split('/').next()?;
    let (host, port) = split_port(address)?;
    let host = if host.is_empty() { "localhost" } else { host };
    Some(format!("{host}:{port}"))
}

fn tls(file: Option<&str>) -> Result<Tls, String> {
    let properties = file
        .map(|file| settings::load(Path::new(file)))
        .transpose()?
        .unwrap_or_default();
    let system = settings::system_properties();
    Ok(Tls::from_keys(move |key| {
        system.tls_value(&|key| properties.get(key).map(str::to_owned), key)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_port_are_parsed_from_every_address_form() {
        for (name, expected) in [
            (
                "service:jmx:rmi:///jndi/rmi://10.0.0.1:9999/jmxrmi",
                Some("10.0.0.1:9999"),
            ),
            (
                "service:jmx:rmi:///jndi/rmi://:9999/jmxrmi",
                Some("localhost:9999"),
            ),
            ("https://[::1]:9404/metrics", Some("[::1]:9404")),
            ("broker:9404", Some("broker:9404")),
            ("broker", None),
        ] {
            assert_eq!(address(name).as_deref(), expected, "{name}");
        }
    }
}
