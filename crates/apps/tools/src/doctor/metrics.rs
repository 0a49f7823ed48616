//! Numbers that a Milena node shows at `metrics.listener`, and its clock. Apache Kafka has no such page.

use std::time::{Duration, Instant, UNIX_EPOCH};

use milena_client::{Address, PageAccess, read_page};

use super::broker::Configs;
use super::cluster::Seen;
use super::looks::addresses::is_loopback;
use crate::connect::Properties;

pub const OPEN_FILES: &str = "process_open_fds";
pub const OPEN_FILES_MAX: &str = "process_max_fds";
pub const DAYS_LEFT: &str = "kafka_log_directory_full_in_days";
pub const REBALANCES: &str = "kafka_consumergroup_rebalances_last_hour";
const WANTED: [&str; 4] = [OPEN_FILES, OPEN_FILES_MAX, DAYS_LEFT, REBALANCES];

/// Among the client's properties; the server's key has the same name.
const PASSWORD: &str = "metrics.password";
const GROUPS_PAUSE: Duration = Duration::from_millis(300);

/// What a node shows.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// How far its clock is ahead of the one here.
    pub ahead_ms: Option<i64>,
    numbers: Vec<Number>,
}

#[derive(Clone, Debug, PartialEq)]
struct Number {
    name: String,
    /// The value of its only label, or nothing.
    of: String,
    value: f64,
}

impl Metrics {
    /// Asks a broker for them. Clients find it at `address`.
    pub async fn of(
        configs: &Configs,
        address: &Address,
        client: &Properties,
        within: Duration,
    ) -> Seen<Metrics> {
        let listener = configs.value("metrics.listener").unwrap_or_default().trim();
        if listener.is_empty() {
            return Err("it has no metrics.listener".into());
        }
        let (has_tls, at) = match listener.strip_prefix("https://") {
            Some(at) => (true, at),
            None => (false, listener.trim_start_matches("http://")),
        };
        let at = place(at, address).ok_or("its metrics.listener can't be read")?;
        if is_loopback(&at.host) && !is_loopback(&address.host) {
            return Err("its metrics.listener is for its own machine alone".into());
        }
        let tls = match has_tls {
            true => Some(milena_client::client_tls(client)?),
            false => None,
        };
        let names = WANTED.map(|name| format!("name[]={name}")).join("&");
        let path = format!("/metrics?{names}");
        let access = PageAccess {
            tls: tls.as_ref(),
            password: client.get(PASSWORD).map(String::as_str),
        };
        let end = Instant::now() + within;
        let ask = async || {
            let left = end.saturating_duration_since(Instant::now());
            let page = read_page(&at, &path, access, left).await;
            page.map_err(|why| format!("its metrics at {at}: {why}"))
        };
        let mut page = ask().await?;
        if page.status == 200 && !page.text.contains(REBALANCES) {
            // A node looks at its groups once somebody wants to know.
            tokio::time::sleep(GROUPS_PAUSE).await;
            page = ask().await.unwrap_or(page);
        }
        match page.status {
            200 => Ok(Metrics {
                ahead_ms: page.date.as_deref().and_then(ahead_ms),
                numbers: page.text.lines().filter_map(number).collect(),
            }),
            401 => Err(format!(
                "its metrics at {at} want a password: give {PASSWORD} in the file of --command-config"
            )),
            status => Err(format!("its metrics at {at}: status {status}")),
        }
    }

    pub fn value(&self, name: &str) -> Option<f64> {
        self.each(name).next().map(|(_, value)| value)
    }

    /// What a number is about, and its value.
    pub fn each(&self, name: &str) -> impl Iterator<Item = (&str, f64)> {
        let numbers = self
            .numbers
            .iter()
            .filter(move |number| number.name == name);
        numbers.map(|number| (number.of.trim_matches('"'), number.value))
    }
}

/// Where the page of a broker is, seen from here.
fn place(listener: &str, address: &Address) -> Option<Address> {
    let (host, port) = listener.rsplit_once(':')?;
    let host = match host.trim_start_matches('[').trim_end_matches(']') {
        "" | "0.0.0.0" | "::" => &address.host,
        host => host,
    };
    Some(Address::new(host, port.parse().ok()?))
}

/// A server tells its clock in whole seconds.
fn ahead_ms(date: &str) -> Option<i64> {
    let date = httpdate::parse_http_date(date).ok()?;
    let date = date.duration_since(UNIX_EPOCH).ok()?;
    Some(date.as_millis() as i64 + 500 - milena_client::now_millis())
}

/// A line of the page: `name{label="value"} 1.5`.
fn number(line: &str) -> Option<Number> {
    let (head, value) = line.rsplit_once(' ')?;
    let (name, labels) = head.split_once('{').unwrap_or((head, ""));
    let of = labels.split_once("=\"").map_or("", |(_, of)| of);
    Some(Number {
        name: name.to_owned(),
        of: unescaped(of),
        value: value.parse().ok()?,
    })
}

/// Up to the quote that ends it.
fn unescaped(text: &str) -> String {
    let (mut plain, mut letters) = (String::new(), text.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '"' => break,
            '\\' => plain.extend(
                letters
                    .next()
                    .map(|next| if next == 'n' { '\n' } else { next }),
            ),
            _ => plain.push(letter),
        }
    }
    plain
}

#[cfg(test)]
impl Metrics {
    pub fn healthy(lines: &str) -> Metrics {
        Metrics {
            ahead_ms: Some(0),
            numbers: lines.lines().filter_map(number).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_read_as_prometheus_reads_it() {
        let page = "# HELP a b\nprocess_open_fds 12\nkafka_x{group=\"a \\\"b\\\" {c}\"} +Inf\nkafka_x{group=\"d\"} 1e3\n";
        let metrics = Metrics::healthy(page);
        assert_eq!(metrics.value(OPEN_FILES), Some(12.0));
        let all: Vec<_> = metrics.each("kafka_x").collect();
        assert_eq!(all, [("a \"b\" {c}", f64::INFINITY), ("d", 1000.0)]);
    }

    #[test]
    fn a_page_for_everybody_is_where_the_broker_is() {
        let address = Address::new("kafka1", 9092);
        let at = |listener| place(listener, &address).map(|at| at.to_string());
        assert_eq!(at("0.0.0.0:9404").as_deref(), Some("kafka1:9404"));
        assert_eq!(at("[::1]:9404").as_deref(), Some("[::1]:9404"));
        assert_eq!(at("9404"), None);
    }
}
