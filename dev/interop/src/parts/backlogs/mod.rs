//! Real clients read the same seeded logs to their end. `MILENA_SEED` selects other logs.
//!
//! kafka-go cannot read a log with aborted transactions. That is accepted if it fails on Apache Kafka too.

mod cluster;
mod digest;
mod logs;
pub mod promoted;
mod readers;
mod writer;

use std::process::Command;

use cluster::{Brokers, FOLLOWER_RACK, KAFKA_FOLLOWER, LEADER, MILENA_FOLLOWER};
use digest::Digest;
use logs::{Kind, Shape};
use readers::{Client, Route};
use writer::Writer;

use super::java;
use super::node_dir::NodeDir;
use super::server::{Server, Vendor, milena};

const JAVA: Client = Client::Java(java::KAFKA);

struct Log {
    shape: Shape,
    expected: Digest,
}

pub fn run() -> Result<(), String> {
    let brokers = Brokers::start()?;
    for shape in [logs::SHORT_BACKLOG, logs::ABORTED] {
        let log = write(&brokers, shape)?;
        for client in [JAVA, Client::Librdkafka, Client::Milena] {
            client.check(&route(&brokers), &shape, &log.expected)?;
        }
        println!(
            "  {}: 3 clients read {} records",
            shape.topic,
            log.expected.records()
        );
    }
    Ok(())
}

pub fn run_long() -> Result<(), String> {
    let mut brokers = Brokers::start()?;
    let logs = logs::ALL.map(|shape| write(&brokers, shape));
    let logs = logs.into_iter().collect::<Result<Vec<Log>, String>>()?;
    let find = |shape: Shape| {
        logs.iter()
            .find(|log| log.shape.topic == shape.topic)
            .ok_or("no such log")
    };
    let mut failures = Vec::new();
    for log in &logs {
        failures.extend(
            read_with_all(log, &route(&brokers))
                .into_iter()
                .map(|failure| (log, failure)),
        );
    }
    let mut errors = read_by_other_routes(&mut brokers, find(logs::ONE)?)?;
    errors.extend(read_mirrored(&brokers, find(logs::ABORTED)?)?);
    brokers.launch(KAFKA_FOLLOWER, "")?;
    for log in logs.iter().filter(|log| log.shape.kind != Kind::Tiered) {
        brokers.reassign(&log.shape, &[LEADER, KAFKA_FOLLOWER])?;
        brokers.reassign(&log.shape, &[KAFKA_FOLLOWER])?;
        JAVA.check(&route(&brokers), &log.shape, &log.expected)?;
        println!(
            "  {}: Apache Kafka has copied it, and serves the same records",
            log.shape.topic
        );
    }
    for (log, (client, reason)) in failures {
        let is_known = log.shape.kind == Kind::Transactional && client == Client::Go("kafka-go");
        if is_known
            && client
                .check(&route(&brokers), &log.shape, &log.expected)
                .is_err()
        {
            println!("  it fails on Apache Kafka too: {}", reason.trim_end());
        } else {
            errors.push(reason);
        }
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "{} reads failed:\n{}",
            errors.len(),
            errors.join("\n")
        ))
    }
}

fn route(brokers: &Brokers) -> Route {
    Route {
        bootstrap: brokers.bootstrap(),
        ..Route::default()
    }
}

/// Writes a log, and waits until the broker has compacted or uploaded it.
fn write(brokers: &Brokers, shape: Shape) -> Result<Log, String> {
    let seed = std::env::var("MILENA_SEED").map_or(Ok(1), |seed| seed.parse());
    let seed = seed.map_err(|_| "MILENA_SEED must be a number")?;
    brokers.create(&shape)?;
    let port = brokers
        .bootstrap()
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok());
    let expected = logs::write(shape, seed, &mut Writer::connect(port.ok_or("no port")?)?)?;
    let is_ready = || match shape.kind {
        Kind::Compacted => Client::Milena
            .check(&route(brokers), &shape, &expected)
            .map(Some),
        Kind::Tiered => {
            let arguments = format!("--topic {} --time earliest-local", shape.topic);
            let offsets = brokers.tool("kafka-get-offsets", &arguments)?;
            let uploaded = offsets.lines().filter(|line| !line.ends_with(":0"));
            Ok((uploaded.count() as u64 == shape.partitions).then_some(()))
        }
        _ => Ok(Some(())),
    };
    brokers
        .cluster
        .until(&format!("{} is ready", shape.topic), is_ready)
        .map_err(super::retriable::wrong_result)?;
    Ok(Log { shape, expected })
}

/// Returns the clients that failed, with their reasons.
fn read_with_all(log: &Log, route: &Route) -> Vec<(Client, String)> {
    let is_able = |client: &Client| {
        client.has_codecs_of(&log.shape) && (route.rack.is_none() || client.has_racks())
    };
    let clients = Vec::from_iter(Client::ALL.into_iter().filter(is_able));
    let failure = |client: &Client| {
        Some((
            *client,
            client.check(route, &log.shape, &log.expected).err()?,
        ))
    };
    let failures = Vec::from_iter(clients.iter().filter_map(failure));
    let (topic, records, passed) = (
        log.shape.topic,
        log.expected.records(),
        clients.len() - failures.len(),
    );
    println!(
        "  {topic}: {passed} of {} clients read {records} records",
        clients.len()
    );
    failures
}

fn reasons(description: &str, log: &Log, route: &Route) -> Vec<String> {
    println!("  {description}:");
    let failures = read_with_all(log, route).into_iter();
    failures
        .map(|(_, reason)| format!("{description}: {reason}"))
        .collect()
}

fn read_by_other_routes(brokers: &mut Brokers, log: &Log) -> Result<Vec<String>, String> {
    let tls = Route {
        bootstrap: brokers.tls_address.clone(),
        ca: Some(brokers.ca()),
        ..Route::default()
    };
    let mut errors = reasons("over TLS", log, &tls);
    // The windows allow 11 MB of the log's 16 MiB at once.
    let quota = "--alter --entity-type clients --entity-name limited --add-config consumer_byte_rate=1000000";
    brokers.tool("kafka-configs", quota)?;
    errors.extend(reasons(
        "with a quota",
        log,
        &Route {
            client_id: Some("limited"),
            ..route(brokers)
        },
    ));
    brokers.launch(MILENA_FOLLOWER, "")?;
    brokers.reassign(&log.shape, &[LEADER, MILENA_FOLLOWER])?;
    errors.extend(reasons(
        "from a follower",
        log,
        &Route {
            rack: Some(FOLLOWER_RACK),
            ..route(brokers)
        },
    ));
    Ok(errors)
}

/// The copy has gaps where the source has markers and aborted records.
fn read_mirrored(source: &Brokers, log: &Log) -> Result<Vec<String>, String> {
    let node_dir = NodeDir::standalone()?;
    node_dir.format(Vendor::Milena)?;
    let file = |name| node_dir.root.path().join(name);
    let _target = Server::start(
        Vendor::Milena,
        &node_dir.properties(),
        node_dir.port,
        &file("target.log"),
    )?;
    let route = Route {
        bootstrap: node_dir.bootstrap(),
        ..Route::default()
    };
    let mut command = Command::new(milena()?);
    command.args([
        "mirror",
        "--from",
        &source.bootstrap(),
        "--to",
        &route.bootstrap,
        "--topics",
        log.shape.topic,
    ]);
    let mirror = Server::launch(Vendor::Milena, command, &file("mirror.log"))?;
    // A reader would create the topic before the mirror does.
    let arguments = [
        "--bootstrap-server",
        &route.bootstrap,
        "--describe",
        "--topic",
        log.shape.topic,
    ];
    let exists = || super::quorum::cluster::tool("kafka-topics", &arguments).map(Some);
    let created = source
        .cluster
        .until("the mirror has created its topic", exists);
    created.map_err(|reason| format!("{reason}\n{}", mirror.log_tail()))?;
    Ok(reasons("mirrored", log, &route))
}
