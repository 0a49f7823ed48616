//! Parses metrics in the Prometheus text format.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A series by its name and labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    pub name: String,
    pub labels: BTreeMap<String, String>,
}

pub type Page = BTreeMap<Series, f64>;

/// Fetches `/metrics` from a local port.
pub fn get(port: u16) -> Result<Page, String> {
    let failed = |error: std::io::Error| format!("/metrics on port {port}: {error}");
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT).map_err(failed)?;
    stream.set_read_timeout(Some(TIMEOUT)).map_err(failed)?;
    let request = format!("GET /metrics HTTP/1.0\r\nHost: localhost:{port}\r\n\r\n");
    stream.write_all(request.as_bytes()).map_err(failed)?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map_err(failed)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let status = head.lines().next().unwrap_or_default();
    if status.contains(" 200 ") {
        parse(body)
    } else {
        Err(format!("/metrics on port {port}: {status}"))
    }
}

pub fn parse(text: &str) -> Result<Page, String> {
    let lines = text.lines().filter(|line| !line.is_empty());
    let series = lines.filter(|line| !line.starts_with('#'));
    series
        .map(|line| series_of(line).ok_or(format!("no series: {line}")))
        .collect()
}

fn series_of(line: &str) -> Option<(Series, f64)> {
    let (series, value) = line.rsplit_once(' ')?;
    let (name, labels) = match series.strip_suffix('}') {
        Some(series) => series.split_once('{')?,
        None => (series, ""),
    };
    // No label value in these tests contains a quote followed by a comma.
    let labels = labels.trim_end_matches('"').split("\",");
    let labels = labels.filter(|label| !label.is_empty()).map(|label| {
        let (name, value) = label.split_once("=\"")?;
        Some((name.to_owned(), value.to_owned()))
    });
    let series = Series {
        name: name.to_owned(),
        labels: labels.collect::<Option<_>>()?,
    };
    Some((series, value.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_series() {
        let page = parse("# HELP a b\na{x=\"1\",y=\"b c\"} 2.5\nup 1\n").unwrap();
        let actual: Vec<String> = page.iter().map(|entry| format!("{entry:?}")).collect();
        let expected = [
            r#"(Series { name: "a", labels: {"x": "1", "y": "b c"} }, 2.5)"#,
            r#"(Series { name: "up", labels: {} }, 1.0)"#,
        ];
        assert_eq!(actual, expected);
    }
}
