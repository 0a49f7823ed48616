//! Tests the node's own telemetry. The interop parts `librdkafka` and `telemetry` test that of its clients.

use std::assert_matches;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use serde_json::Value;

use crate::metrics::{address, produce};
use crate::node::{NodeDir, TIMEOUT};

/// Settings that a user would bring from a Java deployment.
#[test]
fn java_only_settings_get_one_warning_each_in_a_json_log() {
    const REPORTER: &str =
        "com.linkedin.kafka.cruisecontrol.metricsreporter.CruiseControlMetricsReporter";
    let node_dir = NodeDir::new()
        .with("metric.reporters", REPORTER)
        .with_variable("JMX_PORT", "9999")
        .with_variable("MILENA_LOG_FORMAT", "json");
    node_dir.start().stop();
    let log = node_dir.log();
    let lines: Vec<Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect();
    for text in ["JMX_PORT=9999 opens no port", REPORTER] {
        let mentions = |line: &&Value| line["message"].as_str().unwrap_or_default().contains(text);
        let found: Vec<&Value> = lines.iter().filter(mentions).collect();
        assert_matches!(found[..], [line] if line["level"] == "WARN", "{text}: {log}");
    }
}

/// A request to the collector: its lowercased first line and headers.
type Request = String;

/// Starts a collector that returns these responses in order and then repeats the last one.
fn collector(responses: &'static [&'static str]) -> (String, Receiver<Request>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (sender, receiver) = channel();
    thread::spawn(move || {
        for (at, stream) in listener.incoming().enumerate() {
            let response = responses[at.min(responses.len() - 1)];
            if stream.is_ok_and(|stream| handle_request(stream, response, &sender).is_err()) {
                return;
            }
        }
    });
    (address, receiver)
}

fn handle_request(stream: TcpStream, response: &str, sender: &Sender<Request>) -> Result<(), ()> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let count = reader.read_line(&mut head).expect("a line");
        assert!(count > 0, "the request has no end: {head}");
    }
    let head = head.to_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.expect("a length").parse().expect("a number")];
    reader.read_exact(&mut body).expect("a body");
    let response = format!("HTTP/1.1 {response}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    reader
        .into_inner()
        .write_all(response.as_bytes())
        .expect("it is written");
    sender.send(head).map_err(drop)
}

#[test]
fn a_failing_or_redirecting_collector_is_logged_once() {
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    other.set_nonblocking(true).expect("it does not wait");
    let redirect = format!(
        "307 Elsewhere\r\nLocation: http://{}/",
        other.local_addr().expect("an address")
    );
    let responses: &'static [&'static str] = vec![&*redirect.leak(), "400 No"].leak();
    let (address, requests) = collector(responses);
    let endpoint = format!("http://{address}/in");
    let node_dir = NodeDir::new()
        .with_variable("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", &endpoint)
        .with_variable("OTEL_METRIC_EXPORT_INTERVAL", "100");
    let node = node_dir.start();
    for _ in 0..4 {
        let head = requests.recv_timeout(TIMEOUT).expect("a request");
        assert!(head.starts_with("post /in http/1.1\r\n"), "{head}");
    }
    assert!(other.accept().is_err(), "the redirect was followed");
    node.stop();
    assert_eq!(
        node_dir.log().matches("metrics can't be sent").count(),
        1,
        "{}",
        node_dir.log()
    );
}

#[test]
fn kafka_jmx_prints_the_numbers_under_their_old_names() {
    const BEAN: &str = "kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec";
    let node_dir = NodeDir::new()
        .with("metrics.listener", "127.0.0.1:0")
        .with("metrics.password", "open sesame");
    let node = node_dir.start();
    produce(&node, "100");
    let url = format!(
        "service:jmx:rmi:///jndi/rmi://{}/jmxrmi",
        address(&node_dir)
    );
    let run = |password: &str, flags: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(["kafka-jmx", "--jmx-url", &url, "--one-time"])
            .args(["--jmx-auth-prop", &format!("admin={password}")])
            .args(flags)
            .output()
            .expect("the tool runs");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        (
            output.status.code(),
            text(output.stdout),
            text(output.stderr),
        )
    };
    let (status, output, stderr) = run("open sesame", &["--object-name", BEAN]);
    assert_eq!(stderr, format!("Trying to connect to JMX url: {url}\n"));
    let lines: Vec<&str> = output.lines().collect();
    let [titles, values] = lines[..] else {
        panic!("a line of titles and one of values: {output}");
    };
    assert_eq!(
        (status, titles),
        (Some(0), &*format!("\"time\",\"{BEAN}:Count\""))
    );
    assert!(values.ends_with(",100"), "{values}");

    let topics = [
        "--object-name",
        "kafka.server:*,topic=orders",
        "--report-format",
        "tsv",
    ];
    let (_, output, _) = run("open sesame", &topics);
    assert!(
        output.contains(&format!("{BEAN},topic=orders:Count\t100\n")),
        "{output}"
    );
    let (status, _, stderr) = run("wrong", &[]);
    assert_eq!(status, Some(1));
    assert!(
        stderr.contains("--jmx-auth-prop username=password"),
        "{stderr}"
    );
}
