//! Compares Milena's `/metrics` with the JMX exporter's output for Apache Kafka after the same load. Names, labels and
//! time-independent values must match.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::java;
use super::node_dir::NodeDir;
use super::quorum::cluster::tool;
use super::server::{End, Server, Vendor, command, with_options};

const EXPORTER: &str = "io.prometheus.jmx:jmx_prometheus_javaagent";
const RECORDS: &str = "500";
const TIMEOUT: Duration = Duration::from_secs(30);

/// The metrics that this part covers. Other parts cover groups, the quorum and the controller.
const PREFIXES: &[&str] = &[
    "kafka_network_",
    "kafka_cluster_partition_",
    "kafka_log_",
    "kafka_server_brokertopicmetrics_",
    "kafka_server_delayed",
    "kafka_server_fetchsessioncache_",
    "kafka_server_kafkarequesthandlerpool_",
    "kafka_server_kafkaserver_",
    "kafka_server_replicamanager_",
    "kafka_server_socket_server_metrics_",
];

/// Metrics that only Apache Kafka has. A star matches any suffix.
const ABSENT: &[&str] = &[
    // Milena converts no messages and has no acceptor threads.
    "kafka_network_acceptor_*",
    "kafka_network_requestmetrics_messageconversionstimems*",
    "kafka_network_requestmetrics_temporarymemorybytes*",
    "kafka_server_brokertopicmetrics_fetchmessageconversions_total",
    "kafka_server_brokertopicmetrics_producemessageconversions_total",
    "kafka_server_delayedremote*",
    "kafka_server_kafkaserver_yammer_metrics_count",
    // Not implemented yet.
    "kafka_server_kafkaserver_linux_disk_cancelled_write_bytes",
    "kafka_server_kafkaserver_linux_disk_*char",
    "kafka_server_kafkaserver_linux_disk_sys*",
    "kafka_log_logcleaner_deadthreadcount",
    "kafka_log_logcleaner_max_buffer_utilization_percent",
    "kafka_log_logcleaner_max_compaction_delay_secs",
    "kafka_log_logcleanermanager_uncleanable_bytes",
    "kafka_log_logflushstats_*",
    "kafka_network_socketserver_expiredconnectionskilledcount",
    "kafka_server_brokertopicmetrics_failedshare*",
    "kafka_server_brokertopicmetrics_invalid*",
    "kafka_server_brokertopicmetrics_nokeycompactedtopicrecords_total",
    "kafka_server_brokertopicmetrics_reassignment*",
    "kafka_server_brokertopicmetrics_totalshare*",
    "kafka_server_delayedsharefetchmetrics_expires_total",
    "kafka_server_kafkarequesthandlerpool_controllerrequesthandler*",
    "kafka_server_kafkarequesthandlerpool_*_count",
    "kafka_server_replicamanager_partitionswithlatetransactionscount",
    // Averages and rates that can be derived from counters.
    "kafka_server_socket_server_metrics_*",
];

/// Metrics that Apache Kafka registers on first use.
const LAZY: &[&str] = &["kafka_server_delayedfetchmetrics_expires_total"];

/// Apache Kafka has a total without labels, and a series for each network thread. Milena has only the total.
const TOTAL_ONLY: &str = "kafka_network_requestchannel_responsequeuesize";

/// Families whose per-topic and per-node series must have equal values.
const EQUAL: &[&str] = &[
    "kafka_cluster_partition_",
    "kafka_log_log_",
    "kafka_server_brokertopicmetrics_bytesin_total",
    "kafka_server_brokertopicmetrics_bytesout_total",
    "kafka_server_brokertopicmetrics_messagesin_total",
    "kafka_server_brokertopicmetrics_totalproducerequests_total",
    "kafka_server_replicamanager_",
];

pub fn run() -> Result<(), String> {
    let kafka = scrape(Vendor::Kafka)?;
    let milena = scrape(Vendor::Milena)?;
    let (kafka_families, milena_families) = (families(&kafka), families(&milena));
    let mut differences = Vec::new();
    for (name, labels) in &kafka_families {
        let has_only_total = name == TOTAL_ONLY && kafka.contains_key(name);
        match milena_families.get(name) {
            None if !is_absent(name) => differences.push(format!("{name} is missing")),
            Some(actual) if actual != labels && !(has_only_total && actual.is_empty()) => {
                differences.push(format!(
                    "{name} has the labels {actual:?} and not {labels:?}"
                ));
            }
            _ => {}
        }
    }
    let milena_only = milena_families
        .keys()
        .filter(|name| !kafka_families.contains_key(*name) && !LAZY.contains(&name.as_str()));
    differences.extend(milena_only.map(|name| format!("{name} is unknown to Apache Kafka")));
    let is_same = |series: &str| {
        let is_test_topic = !series.contains("topic=") || series.contains("topic=\"t\"");
        is_test_topic && EQUAL.iter().any(|prefix| series.starts_with(prefix))
    };
    let mut same = 0;
    for (series, value) in kafka.iter().filter(|(series, _)| is_same(series)) {
        match milena.get(series) {
            Some(actual) if actual == value => same += 1,
            actual if !is_absent(name_of(series)) => {
                differences.push(format!("{series} is {actual:?} and not {value}"));
            }
            _ => {}
        }
    }
    if !differences.is_empty() {
        return Err(format!(
            "{} differences:\n{}",
            differences.len(),
            differences.join("\n")
        ));
    }
    println!(
        "  {} names and {same} numbers are the same",
        milena_families.len()
    );
    Ok(())
}

fn is_absent(name: &str) -> bool {
    ABSENT.iter().any(|mask| match mask.split_once('*') {
        Some((head, tail)) => name.starts_with(head) && name.ends_with(tail),
        None => *mask == name,
    })
}

fn name_of(series: &str) -> &str {
    series.split('{').next().unwrap_or_default()
}

type Page = BTreeMap<String, f64>;

/// Returns the labels of each covered family.
fn families(page: &Page) -> BTreeMap<String, BTreeSet<String>> {
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for series in page.keys() {
        let name = name_of(series);
        if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            let labels = labels_of(series).into_iter().map(|(key, _)| key);
            all.entry(name.to_owned()).or_default().extend(labels);
        }
    }
    all
}

fn labels_of(series: &str) -> Vec<(String, String)> {
    let Some((_, labels)) = series.trim_end_matches('}').split_once('{') else {
        return Vec::new();
    };
    let pairs = labels.trim_end_matches(',').split("\",");
    let pairs = pairs.filter_map(|pair| pair.trim_end_matches('"').split_once("=\""));
    pairs
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Starts a node, applies the load, and scrapes its metrics.
fn scrape(vendor: Vendor) -> Result<Page, String> {
    let node_dir = NodeDir::standalone()?;
    node_dir.format(vendor)?;
    let [port, _] = milena_testkit::free_ports();
    let log = node_dir.root.path().join("log");
    let mut started = command(vendor, &node_dir.properties())?;
    match vendor {
        Vendor::Kafka => {
            let (agent, rules) = (exporter("1.0.1", node_dir.root.path())?, rules());
            let options = format!("-javaagent:{}={port}:{}", agent.display(), rules.display());
            started = with_options(started, &options);
        }
        Vendor::Milena => {
            started.arg("--override");
            started.arg(format!("metrics.listener=127.0.0.1:{port}"));
        }
    }
    let server = Server::spawn(vendor, started, node_dir.port, &log)?;
    let page = load(&node_dir.bootstrap()).and_then(|()| read(port));
    let page =
        page.map_err(|reason| format!("{reason}\n-- the broker said:\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    Ok(page)
}

fn rules() -> PathBuf {
    java::root().join("dev/interop/jmx-exporter.yml")
}

/// Downloads the exporter, which Maven then caches.
pub(super) fn exporter(version: &str, to: &Path) -> Result<PathBuf, String> {
    let copied = Command::new("mvn")
        .args(["-q", "-B", "dependency:copy"])
        .arg(format!("-Dartifact={EXPORTER}:{version}"))
        .arg(format!("-DoutputDirectory={}", to.display()))
        .current_dir(to)
        .status();
    if !copied.is_ok_and(|status| status.success()) {
        return Err(format!("mvn does not get {EXPORTER}:{version}"));
    }
    Ok(to.join(format!("jmx_prometheus_javaagent-{version}.jar")))
}

/// Creates a single-partition topic, produces single-record batches, and consumes them all.
pub(super) fn load(bootstrap: &str) -> Result<(), String> {
    let server = format!("bootstrap.servers={bootstrap}");
    let at = ["--bootstrap-server", bootstrap];
    tool(
        "kafka-topics",
        &[&at[..], &["--create", "--topic", "t", "--partitions", "1"]].concat(),
    )?;
    let produce = [
        "--topic",
        "t",
        "--num-records",
        RECORDS,
        "--record-size",
        "100",
        "--throughput",
        "-1",
        "--producer-props",
        &server,
        "batch.size=1",
        "linger.ms=0",
    ];
    tool("kafka-producer-perf-test", &produce)?;
    let consume = [
        "--topic",
        "t",
        // The group's records count as incoming bytes, so neither its name nor the number of commits may vary.
        "--group=metrics",
        "--consumer-property=auto.commit.interval.ms=600000",
        "--from-beginning",
        "--max-messages",
        RECORDS,
    ];
    tool("kafka-console-consumer", &[&at[..], &consume].concat()).map(drop)
}

fn read(port: u16) -> Result<Page, String> {
    let read = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok::<_, std::io::Error>(text)
    };
    let text = read().map_err(|error| format!("/metrics: {error}"))?;
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    if !head.contains(" 200 ") {
        return Err(format!("/metrics answers {head}"));
    }
    let lines = body.lines().filter(|line| !line.starts_with('#'));
    let numbers = lines.filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        Some((sort_labels(series), value.parse().ok()?))
    });
    Ok(numbers.collect())
}

/// Sorts the labels of a series by name.
fn sort_labels(series: &str) -> String {
    let mut labels = labels_of(series);
    labels.sort();
    let labels = labels
        .iter()
        .map(|(key, value)| format!("{key}=\"{value}\""));
    let labels = labels.collect::<Vec<_>>().join(",");
    if labels.is_empty() {
        name_of(series).to_owned()
    } else {
        format!("{}{{{labels}}}", name_of(series))
    }
}
