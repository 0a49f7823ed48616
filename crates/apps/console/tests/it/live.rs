//! The live view of a topic, whose response is streamed for a long time.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::browser::Browser;
use crate::start_sasl_node;

/// Logs in, and returns the session's cookie.
fn log_in(browser: &Browser, address: &str) -> String {
    let origin = format!("Origin: http://{address}\r\nSec-Fetch-Site: same-origin\r\n");
    let response = browser.post("/login", &origin, "user=node&password=node-pw");
    let cookie = response.header("set-cookie");
    cookie.split(';').next().unwrap().to_owned()
}

#[test]
fn a_live_view_shows_no_records_after_logout() {
    let node = start_sasl_node();
    let url = node.console_url();
    let address = url
        .trim_start_matches("http://")
        .replace("localhost", "127.0.0.1");
    let (viewer, producer) = (Browser::new(&url), Browser::new(&url));
    let cookie = log_in(&viewer, &address);
    log_in(&producer, &address);
    producer.submit_with_token("/new-topic", &[("topic", "t")]);
    let produce = |value| producer.submit_with_token("/topics/t/new-record", &[("value", value)]);
    produce("first-value");

    let mut stream = TcpStream::connect(&address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_mins(1)))
        .unwrap();
    let headers = format!("Host: {address}\r\nConnection: close\r\nCookie: {cookie}\r\n");
    write!(
        stream,
        "GET /topics/t/records?from=live HTTP/1.1\r\n{headers}\r\n"
    )
    .unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("<table")));
    produce("second-value");
    assert!(lines.any(|line| line.contains("second-value")));

    viewer.submit_with_token("/logout", &[]);
    produce("third-value");
    assert!(!lines.any(|line| line.contains("third-value")));
}
