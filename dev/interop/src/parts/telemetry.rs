//! Tests client metrics (KIP-714): compares the responses with Apache Kafka's, and checks what the Java producer and
//! consumer push to Milena.

use std::io::Write;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use super::dashboards::page::{self, Page};
use super::node_dir::NodeDir;
use super::server::{End, Vendor, milena};
use super::{java, responses};

const TIMEOUT: Duration = Duration::from_mins(1);
/// A client's final push is retained for three intervals, which must last until the other client has exited.
const INTERVAL_MS: &str = "20000";
const RECORDS: usize = 100;
const PAUSE: Duration = Duration::from_millis(30);

pub fn run() -> Result<(), String> {
    responses::compare(&["telemetry"])?;
    let node_dir = NodeDir::standalone()?;
    let [port] = milena_testkit::free_ports();
    node_dir.add_properties(&format!("metrics.listener=localhost:{port}\n"))?;
    let server = node_dir.format_and_start(Vendor::Milena)?;
    let bootstrap = node_dir.bootstrap();
    subscribe(&bootstrap)?;
    run_client("kafka-console-producer", &bootstrap, &[])?;
    let count = RECORDS.to_string();
    let read = ["--from-beginning", "--max-messages", &count];
    run_client("kafka-console-consumer", &bootstrap, &read)?;
    let series_count = wait_for(port, |page| {
        let sent = value(page, "kafka_client_producer_record_send_total");
        let read = value(
            page,
            "kafka_client_consumer_fetch_manager_records_consumed_total",
        );
        sent == RECORDS as f64 && read == RECORDS as f64
    })?;
    server.end(End::Clean)?;
    println!("  Java's clients have pushed {series_count} series");
    Ok(())
}

fn subscribe(bootstrap: &str) -> Result<(), String> {
    let mut tool = Command::new(milena()?);
    tool.args(["kafka-client-metrics", "--bootstrap-server", bootstrap]);
    tool.args([
        "--alter",
        "--name",
        "all",
        "--metrics",
        "*",
        "--interval",
        INTERVAL_MS,
    ]);
    finish(tool.stdout(Stdio::null()).status())
}

fn finish(status: std::io::Result<std::process::ExitStatus>) -> Result<(), String> {
    match status.map_err(|error| error.to_string())? {
        status if status.success() => Ok(()),
        status => Err(format!("a tool ended with {status}")),
    }
}

/// Runs a Kafka tool and periodically writes a line to its input.
fn run_client(name: &str, bootstrap: &str, flags: &[&str]) -> Result<(), String> {
    let mut tool = java::tool(name, java::KAFKA)?;
    tool.args(["--bootstrap-server", bootstrap, "--topic", "orders"]);
    tool.args(flags).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = tool.spawn().map_err(|error| error.to_string())?;
    let mut input = child.stdin.take().ok_or("no pipe to java")?;
    for number in 0..RECORDS {
        // The consumer does not read its input and may have exited.
        if writeln!(input, "{number}").is_err() {
            break;
        }
        thread::sleep(PAUSE);
    }
    drop(input);
    finish(child.wait())
}

/// Returns the sum over all clients, which already includes their per-topic values.
fn value(page: &Page, name: &str) -> f64 {
    let is_selected =
        |series: &page::Series| series.name == name && !series.labels.contains_key("topic");
    let series = page.iter().filter(|(series, _)| is_selected(series));
    series.map(|(_, value)| value).sum()
}

/// Waits until `condition` accepts the page, and returns the number of client series.
fn wait_for(port: u16, condition: impl Fn(&Page) -> bool) -> Result<usize, String> {
    let end = Instant::now() + TIMEOUT;
    loop {
        let page = page::get(port)?;
        let client_series = page.keys().filter(|s| s.name.starts_with("kafka_client_"));
        if condition(&page) {
            return Ok(client_series.count());
        }
        if Instant::now() > end {
            let names: Vec<&str> = client_series.map(|series| series.name.as_str()).collect();
            return Err(format!("other metrics than expected: {}", names.join(" ")));
        }
        thread::sleep(PAUSE);
    }
}
