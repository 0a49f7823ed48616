//! Checks that Java share consumers of two releases (`dev/interop/java/ShareFacts.java`) behave identically on Apache
//! Kafka and Milena, and that accepted records are not redelivered after the node is killed.

use std::fs;
use std::io::Write;
use std::thread;

use super::java;
use super::place::NodeDir;
use super::server::{End, Vendor, Server, milena};

const RECORDS: &str = "200";
const OLDER_CLIENTS: &str = "4.3.1";

pub fn run() -> Result<(), String> {
    let nodes = [
        (Vendor::Kafka, java::KAFKA),
        (Vendor::Milena, java::KAFKA),
        (Vendor::Milena, OLDER_CLIENTS),
    ];
    milena()?;
    let all = nodes.map(|(maker, release)| thread::spawn(move || facts(maker, release)));
    let mut output = all.map(|one| one.join().unwrap_or_else(|_| Err("a panic".to_owned())));
    let kafka = std::mem::replace(&mut output[0], Ok(String::new()))?;
    for ((_, release), milena) in nodes.iter().zip(output).skip(1) {
        let milena = milena?;
        if milena != kafka {
            return Err(format!(
                "clients {release}:\nApache Kafka:\n{kafka}\nMilena:\n{milena}"
            ));
        }
    }
    println!("  {} facts are alike", kafka.lines().count());
    killed()
}

fn place() -> Result<NodeDir, String> {
    let place = NodeDir::standalone()?;
    let properties = fs::File::options().append(true).open(place.properties());
    let more = "share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
                share.coordinator.state.topic.num.partitions=4\ntransaction.state.log.replication.factor=1\n\
                transaction.state.log.min.isr=1\ngroup.share.min.record.lock.duration.ms=1000\n";
    let written = properties.and_then(|mut file| file.write_all(more.as_bytes()));
    written.map_err(|e| e.to_string()).map(|()| place)
}

fn begin(maker: Vendor) -> Result<(NodeDir, Server), String> {
    let place = place()?;
    place.format(maker)?;
    let server = start(maker, &place)?;
    Ok((place, server))
}

fn start(maker: Vendor, place: &NodeDir) -> Result<Server, String> {
    let log = place.root.path().join("server.log");
    Server::start(maker, &place.properties(), place.port, &log)
}

/// Runs the consumers and returns their output.
fn consumers(place: &NodeDir, release: &str, words: &[&str]) -> Result<String, String> {
    let bootstrap = place.bootstrap();
    let words = [&[bootstrap.as_str()], words].concat();
    let child = java::start_piped("ShareFacts", release, &words)?;
    let output = child.wait_with_output().map_err(|e| e.to_string())?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(stdout)
    } else {
        Err(format!("ShareFacts {}: {stdout}", words.join(" ")))
    }
}

fn facts(maker: Vendor, release: &str) -> Result<String, String> {
    let (place, server) = begin(maker)?;
    let output = consumers(&place, release, &["all"]);
    let output = output.map_err(|reason| format!("{maker:?}: {reason}\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    Ok(output)
}

fn killed() -> Result<(), String> {
    let (place, server) = begin(Vendor::Milena)?;
    consumers(&place, java::KAFKA, &["fill", "g", "t", RECORDS])?;
    server.end(End::Killed)?;
    let server = start(Vendor::Milena, &place)?;
    let output = consumers(&place, java::KAFKA, &["drain", "g", "t", "100"])?;
    let expected = "drained: 100 0";
    if output.trim() != expected {
        return Err(format!(
            "after a kill: {output}, not {expected}\n{}",
            server.log_tail()
        ));
    }
    println!("  after a kill the accepted half of {RECORDS} records stays away");
    server.end(End::Clean)
}
