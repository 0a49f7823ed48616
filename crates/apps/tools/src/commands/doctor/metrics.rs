//! Reads a Milena node's metrics and clock from its `metrics.listener`. Apache Kafka has no such endpoint.

use std::time::{Duration, Instant, UNIX_EPOCH};

use milena_admin::configs::Configs;
use milena_base::address::{is_loopback, split_host_port};
use milena_cli::connect::Properties;
use milena_client::{Address, PageAccess, read_page};

use super::cluster::Probed;

pub const OPEN_FILES: &str = "process_open_fds";
pub const OPEN_FILES_MAX: &str = "process_max_fds";
pub const REPLICAS: &str = "kafka_server_replicamanager_partitioncount";
pub const DAYS_LEFT: &str = "kafka_log_directory_full_in_days";
pub const REBALANCES: &str = "kafka_consumergroup_rebalances_last_hour";
pub const BEYOND_END: &str = "kafka_consumergroup_offsets_beyond_end";
const REQUESTED: [&str; 6] = [
    REPLICAS,
    OPEN_FILES,
    OPEN_FILES_MAX,
    DAYS_LEFT,
    REBALANCES,
    BEYOND_END,
];

/// A client property with the same name as the server's key.
const PASSWORD: &str = "metrics.password";
const GROUPS_PAUSE: Duration = Duration::from_millis(300);

#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// How far the node's clock is ahead of the local clock.
    pub ahead_ms: Option<i64>,
    series: Vec<Series>,
}

#[derive(Clone, Debug, PartialEq)]
struct Series {
    name: String,
    /// The value of its only label; empty if it has none.
    label: String,
    value: f64,
}

impl Metrics {
    /// Fetches the metrics of the broker that advertises `address`.
    pub async fn fetch(
        configs: &Configs,
        address: &Address,
        client: &Properties,
        timeout: Duration,
    ) -> Probed<Metrics> {
        let listener = configs.value("metrics.listener").unwrap_or_default().trim();
        if listener.is_empty() {
            return Err("metrics.listener is not set".into());
        }
        let (has_tls, target) = match listener.strip_prefix("https://") {
            Some(target) => (true, target),
            None => (false, listener.trim_start_matches("http://")),
        };
        let target = endpoint(target, address).ok_or("metrics.listener is invalid")?;
        if is_loopback(&target.host) && !is_loopback(&address.host) {
            return Err("metrics.listener is bound to a loopback address".into());
        }
        let tls = if has_tls {
            Some(milena_client::client_tls(client)?)
        } else {
            None
        };
        let names = REQUESTED.map(|name| format!("name[]={name}")).join("&");
        let path = format!("/metrics?{names}");
        let access = PageAccess {
            tls: tls.as_ref(),
            password: client.get(PASSWORD).map(String::as_str),
        };
        let deadline = Instant::now() + timeout;
        let fetch = async || {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let page = read_page(&target, &path, access, remaining).await;
            page.map_err(|reason| format!("the metrics at {target}: {reason}"))
        };
        let mut page = fetch().await?;
        if page.status == 200 && !page.text.contains(REBALANCES) {
            // A node starts to sample its groups at the first request.
            tokio::time::sleep(GROUPS_PAUSE).await;
            page = fetch().await.unwrap_or(page);
        }
        match page.status {
            200 => Ok(Metrics {
                ahead_ms: page.date.as_deref().and_then(ahead_ms),
                series: page.text.lines().filter_map(parse_series).collect(),
            }),
            401 => Err(format!(
                "the metrics at {target} require a password: set {PASSWORD} in the --command-config file"
            )),
            status => Err(format!("the metrics at {target}: status {status}")),
        }
    }

    pub fn value(&self, name: &str) -> Option<f64> {
        self.series_of(name).next().map(|(_, value)| value)
    }

    /// The label and value of each series of a metric.
    pub fn series_of(&self, name: &str) -> impl Iterator<Item = (&str, f64)> {
        let series = self.series.iter().filter(move |series| series.name == name);
        series.map(|series| (series.label.trim_matches('"'), series.value))
    }
}

/// The address of a broker's metrics endpoint. A wildcard host is replaced with the broker's host.
fn endpoint(listener: &str, address: &Address) -> Option<Address> {
    let (host, port) = split_host_port(listener)?;
    let host = match host {
        "" | "0.0.0.0" | "::" => &address.host,
        host => host,
    };
    Some(Address::new(host, port))
}

/// The `Date` header is rounded down to whole seconds.
fn ahead_ms(date: &str) -> Option<i64> {
    let date = httpdate::parse_http_date(date).ok()?;
    let date = date.duration_since(UNIX_EPOCH).ok()?;
    Some(date.as_millis() as i64 + 500 - milena_client::now_millis())
}

/// Parses a line such as `name{label="value"} 1.5`.
fn parse_series(line: &str) -> Option<Series> {
    let (head, value) = line.rsplit_once(' ')?;
    let (name, labels) = head.split_once('{').unwrap_or((head, ""));
    let label = labels.split_once("=\"").map_or("", |(_, label)| label);
    Some(Series {
        name: name.to_owned(),
        label: unescape(label),
        value: value.parse().ok()?,
    })
}

/// Unescapes a label value up to its closing quote.
fn unescape(text: &str) -> String {
    let mut plain = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => break,
            '\\' => plain.extend(
                chars
                    .next()
                    .map(|next| if next == 'n' { '\n' } else { next }),
            ),
            _ => plain.push(c),
        }
    }
    plain
}

#[cfg(test)]
impl Metrics {
    pub fn healthy(lines: &str) -> Metrics {
        Metrics {
            ahead_ms: Some(0),
            series: lines.lines().filter_map(parse_series).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prometheus_text_format_is_parsed() {
        let page = "# HELP a b\nprocess_open_fds 12\nkafka_x{group=\"a \\\"b\\\" {c}\"} +Inf\nkafka_x{group=\"d\"} 1e3\n";
        let metrics = Metrics::healthy(page);
        assert_eq!(metrics.value(OPEN_FILES), Some(12.0));
        let all: Vec<_> = metrics.series_of("kafka_x").collect();
        assert_eq!(all, [("a \"b\" {c}", f64::INFINITY), ("d", 1000.0)]);
    }

    #[test]
    fn a_wildcard_listener_is_reached_at_the_brokers_host() {
        let address = Address::new("kafka1", 9092);
        let target = |listener| endpoint(listener, &address).map(|target| target.to_string());
        assert_eq!(target("0.0.0.0:9404").as_deref(), Some("kafka1:9404"));
        assert_eq!(target("[::1]:9404").as_deref(), Some("[::1]:9404"));
        assert_eq!(target("9404"), None);
    }
}
