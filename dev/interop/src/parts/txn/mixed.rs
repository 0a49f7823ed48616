//! Tests transactions in a mixed cluster, with the coordinator on one implementation and the partitions on the other.

use super::Clients;
use super::dirs::eventually;
use crate::parts::node_dir;
use crate::parts::quorum::cluster::{Cluster, Roles, Voters};
use crate::parts::server::{End, Vendor};

/// Ids enough for each broker to coordinate some.
const IDS: usize = 8;
const PROPERTIES: &str = "\
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=8
group.initial.rebalance.delay.ms=0
";

pub fn run() -> Result<(), String> {
    let nodes = [
        (1, Vendor::Milena, Roles::Both),
        (2, Vendor::Kafka, Roles::Broker),
    ];
    let mut cluster = Cluster::new(true, &nodes);
    for (id, ..) in nodes {
        cluster.format(id, Voters::Static)?;
        node_dir::append(&cluster.properties(id), PROPERTIES)?;
        cluster.launch(id)?;
    }
    cluster.wait_alive(1, &[1, 2])?;
    // Each broker hosts one of the topics.
    cluster.create(1, "milenas", "1")?;
    cluster.create(1, "kafkas", "2")?;
    let result = transactions(&cluster).map_err(|reason| cluster.report(&reason));
    let counts = result?;
    println!(
        "  Milena and Apache Kafka in one cluster: {} transactions coordinated by Milena and {} by Apache Kafka, in partitions of both",
        3 * counts[0],
        3 * counts[1],
    );
    cluster.end(2, End::Clean)?;
    cluster.end(1, End::Clean)
}

/// How many of the ids each broker coordinates.
fn transactions(cluster: &Cluster) -> Result<[usize; 2], String> {
    let mut clients = Clients::start(&cluster.broker(1))?;
    let mut counts = [0; 2];
    let mut committed = Vec::new();
    for at in 0..IDS {
        let id = format!("t{at}");
        clients.expect(&format!("start {id} {id} 60000"), "ok")?;
        for (ending_command, value) in [("commit", "a"), ("abort", "b"), ("commit", "c")] {
            let value = format!("{id}{value}");
            let offset = 10 * at + usize::from(value.ends_with('c'));
            for command in [
                format!("begin {id}"),
                format!("send {id} milenas {value}"),
                format!("send {id} kafkas {value}"),
                format!("offset {id} group milenas {offset}"),
                format!("{ending_command} {id}"),
            ] {
                clients.expect(&command, "ok")?;
            }
            if ending_command == "commit" {
                committed.push(value);
            }
        }
        match clients.request(&format!("coordinator {id}"))?.as_str() {
            "1" => counts[0] += 1,
            "2" => counts[1] += 1,
            other => return Err(format!("{id} is coordinated by {other}")),
        }
    }
    let all = committed.join(" ");
    for topic in ["milenas", "kafkas"] {
        eventually(&mut clients, &format!("read read_committed {topic}"), &all)?;
    }
    let last = 10 * (IDS - 1) + 1;
    eventually(&mut clients, "offsets group milenas", &last.to_string())?;
    if counts.contains(&0) {
        Err(format!("one broker coordinates everything: {counts:?}"))
    } else {
        Ok(counts)
    }
}
