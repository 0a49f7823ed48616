//! A page in Prometheus' text format.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use regex_lite::Regex;

const TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    pub name: String,
    /// The values keep their escapes.
    pub labels: BTreeMap<String, String>,
    /// The `TYPE` comment that precedes the series.
    pub type_line: String,
}

pub type Page = BTreeMap<Series, f64>;

/// Returns the status line and the body of `/metrics`.
pub fn get(port: u16, headers: &str) -> Result<(String, String), String> {
    let get = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        write!(
            stream,
            "GET /metrics HTTP/1.0\r\nHost: localhost\r\n{headers}\r\n"
        )?;
        let mut text = String::new();
        stream.read_to_string(&mut text).map(|_| text)
    };
    let text = get().map_err(|error| format!("/metrics: {error}"))?;
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    Ok((
        head.lines().next().unwrap_or_default().to_owned(),
        body.to_owned(),
    ))
}

pub fn parse(text: &str) -> Result<Page, String> {
    let label = Regex::new(r#"(\w+)="((?:[^"\\]|\\.)*)""#).expect("it is valid");
    let mut page = Page::new();
    let mut type_line = "";
    for line in text.lines() {
        if line.starts_with('#') {
            type_line = line;
            continue;
        }
        let invalid = || format!("invalid line: {line}");
        let (series, value) = line.rsplit_once(' ').ok_or_else(invalid)?;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let labels = label
            .captures_iter(labels)
            .map(|it| (it[1].to_owned(), it[2].to_owned()));
        let series = Series {
            name: name.to_owned(),
            labels: labels.collect(),
            type_line: type_line.to_owned(),
        };
        if page
            .insert(series, value.parse().map_err(|_| invalid())?)
            .is_some()
        {
            return Err(format!("repeated series: {line}"));
        }
    }
    Ok(page)
}
