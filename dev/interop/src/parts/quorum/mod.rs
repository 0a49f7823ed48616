//! Tests a mixed quorum of Milena and Apache Kafka. Each follows and leads the other, sends it snapshots and transfers
//! leadership to it. Brokers of each register with the other's controllers, are fenced if their heartbeats stop, and
//! shut down.

pub mod cluster;
mod logs;

use std::fs;
use std::sync::OnceLock;
use std::time::Instant;

use super::server::{End, Vendor};
use cluster::{Cluster, Roles, Voters, tool, tool_with_input};

use Vendor::{Kafka, Milena};

/// Prints a completed step with the elapsed seconds.
macro_rules! step {
    ($text:literal $(, $value:expr)* $(,)?) => {
        println!("    {:>3} s  {}", started_at().elapsed().as_secs(), format!($text $(, $value)*))
    };
}

fn started_at() -> Instant {
    static STARTED_AT: OnceLock<Instant> = OnceLock::new();
    *STARTED_AT.get_or_init(Instant::now)
}

/// Enough topics for the metadata log to span several snapshots.
const TOPICS: usize = 12;

pub fn run() -> Result<(), String> {
    started_at();
    mixed_voters()?;
    a_kafka_broker_under_milena()
}

/// Voters: 1 and 2 are Apache Kafka, 3 is Milena. Brokers: 1 again, and Milena's 4.
fn mixed_voters() -> Result<(), String> {
    let mut cluster = Cluster::new(
        true,
        &[
            (1, Kafka, Roles::Both),
            (2, Kafka, Roles::Controller),
            (3, Milena, Roles::Controller),
            (4, Milena, Roles::Broker),
        ],
    )
    // With the default of two seconds, a JVM that waits for the CPU causes an election.
    .with("controller.quorum.fetch.timeout.ms=8000\n");
    for id in 1..=4 {
        cluster.format(id, Voters::Static)?;
    }
    let result = milena_leads(&mut cluster)
        .and_then(|()| kafka_joins_by_snapshot(&mut cluster))
        .and_then(|()| a_silent_kafka_broker_is_fenced(&cluster))
        .and_then(|()| milena_hands_over(&mut cluster))
        .and_then(|()| milena_comes_back_empty(&mut cluster))
        .and_then(|()| a_milena_broker_leaves(&mut cluster))
        .and_then(|()| the_quorum_becomes_dynamic(&cluster))
        .and_then(|()| the_leader_is_killed(&mut cluster));
    result.map_err(|reason| cluster.report(&reason))?;
    for id in [1, 2, 3, 4] {
        if cluster.is_running(id) {
            cluster.end(id, End::Killed)?;
        }
    }
    let dirs: Vec<_> = (1..=4).map(|id| cluster.metadata(id)).collect();
    let compared = logs::agree(&dirs)?;
    step!("{compared} batches of the metadata log are the same on every node that has them");
    Ok(())
}

fn milena_leads(cluster: &mut Cluster) -> Result<(), String> {
    for id in [3, 2, 4] {
        cluster.launch(id)?;
    }
    elect_milena(cluster)?;
    cluster.wait_caught_up(&[2, 3, 4])?;
    cluster.wait_alive(4, &[4])?;
    for at in 0..TOPICS {
        cluster.create(4, &format!("before-{at}"), "4,4,4,4")?;
    }
    step!("Milena's 3 leads, Apache Kafka's 2 follows; {TOPICS} topics by way of Milena's broker");
    Ok(())
}

/// Either voter can win the first election. A leader that shuts down asks the other to stand at once.
fn elect_milena(cluster: &mut Cluster) -> Result<(), String> {
    for _ in 0..4 {
        let (leader, _) = cluster.until("there is a leader", || cluster.leader().map(Some))?;
        if leader == 3 {
            return Ok(());
        }
        cluster.wait_caught_up(&[2, 3])?;
        cluster.end(leader, End::Clean)?;
        cluster.launch(leader)?;
    }
    Err("Milena's 3 has lost four elections".to_owned())
}

/// Voter 1 starts late and must catch up from a snapshot.
fn kafka_joins_by_snapshot(cluster: &mut Cluster) -> Result<(), String> {
    let existing = snapshots(cluster, 3)?;
    if existing.is_empty() {
        return Err("Milena took no snapshot of its metadata".to_owned());
    }
    cluster.launch(1)?;
    cluster.wait_caught_up(&[1, 2, 3, 4])?;
    same_snapshot(cluster, 3, 1)?;
    cluster.wait_alive(1, &[1, 4])?;
    cluster.wait_alive(4, &[1, 4])?;
    // Apache Kafka's broker forwards this to Milena's controller.
    cluster.create(1, "both", "1:4,4:1")?;
    cluster.wait_for_leader(4, "both", "", "1,4")?;
    produce_and_consume(cluster, 4, 1, "both", "first", 0)?;
    step!(
        "broker 1, Apache Kafka, registers with Milena's controller; records through both brokers"
    );
    Ok(())
}

fn a_silent_kafka_broker_is_fenced(cluster: &Cluster) -> Result<(), String> {
    cluster.signal(1, "STOP")?;
    cluster.wait_alive(4, &[4])?;
    cluster.wait_for_leader(4, "both", "4", "4")?;
    cluster.signal(1, "CONT")?;
    cluster.wait_alive(4, &[1, 4])?;
    cluster.wait_for_leader(4, "both", "", "1,4")?;
    step!("broker 1 falls silent: fenced, its partitions led by 4; back: unfenced and in sync");
    Ok(())
}

fn milena_hands_over(cluster: &mut Cluster) -> Result<(), String> {
    let (_, epoch) = cluster.leader()?;
    cluster.wait_caught_up(&[1, 2, 3, 4])?;
    cluster.end(3, End::Clean)?;
    let (leader, new_epoch) =
        cluster.until("Apache Kafka leads", || match cluster.leader()? {
            (leader, new_epoch) if leader != 3 && new_epoch > epoch => {
                Ok(Some((leader, new_epoch)))
            }
            other => Err(format!("{other:?}")),
        })?;
    for at in 0..TOPICS {
        cluster.create(4, &format!("between-{at}"), "4,1")?;
    }
    cluster.wait_alive(1, &[1, 4])?;
    step!(
        "Milena's 3 hands over to Apache Kafka's {leader}, epoch {epoch} to {new_epoch}; {TOPICS} topics by way of 4"
    );
    Ok(())
}

/// Voter 3 loses its disk and must catch up from a snapshot.
fn milena_comes_back_empty(cluster: &mut Cluster) -> Result<(), String> {
    cluster.format(3, Voters::Static)?;
    cluster.launch(3)?;
    cluster.wait_caught_up(&[1, 2, 3, 4])?;
    let (leader, _) = cluster.leader()?;
    if cluster.vendor(leader) != Kafka {
        return Err(format!("{leader} leads, not Apache Kafka"));
    }
    same_snapshot(cluster, leader, 3)?;
    Ok(())
}

fn a_milena_broker_leaves(cluster: &mut Cluster) -> Result<(), String> {
    cluster.end(4, End::Clean)?;
    cluster.wait_alive(1, &[1])?;
    cluster.wait_for_leader(1, "both", "1", "1")?;
    cluster.create(1, "while-away", "1")?;
    cluster.launch(4)?;
    cluster.wait_alive(1, &[1, 4])?;
    cluster.wait_for_leader(1, "both", "", "1,4")?;
    cluster.wait_for_leader(4, "while-away", "1", "1")?;
    produce_and_consume(cluster, 1, 4, "both", "second", 20)?;
    step!("broker 4, Milena, leaves an Apache Kafka controller in order and comes back");
    Ok(())
}

/// The Apache Kafka leader must obtain the directory id of Milena's voter.
fn the_quorum_becomes_dynamic(cluster: &Cluster) -> Result<(), String> {
    let bootstrap = cluster.broker(4);
    let args = [
        "--bootstrap-server",
        &bootstrap,
        "upgrade",
        "--feature",
        "kraft.version=1",
    ];
    cluster.until("kraft.version is raised", || {
        tool("kafka-features", &args).map(Some)
    })?;
    cluster.wait_voters(&[1, 2, 3])?;
    cluster.wait_caught_up(&[1, 2, 3, 4])?;
    let (leader, _) = cluster.leader()?;
    let status = cluster.quorum(&["describe", "--status"])?;
    let directory = cluster.directory_id(3)?;
    if !status.contains(&directory) {
        return Err(format!(
            "the voters have no directory {directory}:\n{status}"
        ));
    }
    step!("{leader}, Apache Kafka, raises kraft.version: the voters have directories");
    Ok(())
}

fn the_leader_is_killed(cluster: &mut Cluster) -> Result<(), String> {
    let (leader, epoch) = cluster.leader()?;
    cluster.end(leader, End::Killed)?;
    let (next, new_epoch) = cluster.until("another leads", || match cluster.leader()? {
        (next, new_epoch) if next != leader && new_epoch > epoch => Ok(Some((next, new_epoch))),
        other => Err(format!("{other:?}")),
    })?;
    cluster.create(4, "after", "4,4")?;
    cluster.wait_for_leader(4, "before-0", "4", "4")?;
    let vendor = cluster.vendor(next);
    step!(
        "{leader} is killed: {next}, {vendor:?}, leads in epoch {new_epoch}; a topic by way of 4"
    );
    Ok(())
}

/// One controller, Milena; brokers 5, Apache Kafka, and 6, Milena. Then 7, an Apache Kafka controller, joins.
fn a_kafka_broker_under_milena() -> Result<(), String> {
    let mut cluster = Cluster::new(
        false,
        &[
            (1, Milena, Roles::Controller),
            (5, Kafka, Roles::Broker),
            (6, Milena, Roles::Broker),
            (7, Kafka, Roles::Controller),
        ],
    );
    cluster.format(1, Voters::Standalone)?;
    cluster.format(5, Voters::Discovered)?;
    cluster.format(6, Voters::Discovered)?;
    cluster.format(7, Voters::Discovered)?;
    let result = a_kafka_broker_joins(&mut cluster)
        .and_then(|()| a_kafka_broker_is_killed(&mut cluster))
        .and_then(|()| a_kafka_broker_leaves(&mut cluster))
        .and_then(|()| voters_are_added_and_removed(&mut cluster));
    result.map_err(|reason| cluster.report(&reason))
}

fn a_kafka_broker_joins(cluster: &mut Cluster) -> Result<(), String> {
    cluster.launch(1)?;
    cluster.launch(6)?;
    cluster.wait_alive(6, &[6])?;
    for at in 0..TOPICS {
        cluster.create(6, &format!("before-{at}"), "6,6,6,6")?;
    }
    cluster.launch(5)?;
    cluster.wait_alive(6, &[5, 6])?;
    cluster.wait_caught_up(&[1, 5, 6])?;
    same_snapshot(cluster, 1, 5)?;
    cluster.create(5, "both", "5:6,6:5")?;
    cluster.wait_for_leader(5, "both", "", "5,6")?;
    produce_and_consume(cluster, 5, 6, "both", "first", 0)?;
    step!("broker 5, Apache Kafka, joins a quorum that is Milena's alone");
    Ok(())
}

/// The broker is killed without notice and returns with a new broker epoch.
fn a_kafka_broker_is_killed(cluster: &mut Cluster) -> Result<(), String> {
    cluster.end(5, End::Killed)?;
    cluster.wait_alive(6, &[6])?;
    cluster.wait_for_leader(6, "both", "6", "6")?;
    cluster.launch(5)?;
    cluster.wait_alive(6, &[5, 6])?;
    cluster.wait_for_leader(6, "both", "", "5,6")?;
    produce_and_consume(cluster, 6, 5, "both", "second", 20)?;
    step!("broker 5 is killed: fenced; back: unfenced and in sync");
    Ok(())
}

fn a_kafka_broker_leaves(cluster: &mut Cluster) -> Result<(), String> {
    cluster.end(5, End::Clean)?;
    cluster.wait_alive(6, &[6])?;
    cluster.wait_for_leader(6, "both", "6", "6")?;
    let bootstrap = cluster.broker(6);
    let args = ["unregister", "--bootstrap-server", &bootstrap, "--id", "5"];
    tool("kafka-cluster", &args)?;
    step!("broker 5 leaves in order: its partitions are led by 6 before it is gone");
    Ok(())
}

/// KIP-853, each way: 7 adds itself to Milena's quorum; Milena's 1 is removed, and added again under 7.
fn voters_are_added_and_removed(cluster: &mut Cluster) -> Result<(), String> {
    cluster.launch(7)?;
    cluster.wait_voters(&[1, 7])?;
    cluster.wait_caught_up(&[1, 6, 7])?;
    let (leader, epoch) = cluster.leader()?;
    step!("7, Apache Kafka, adds itself to the voters; {leader} leads in epoch {epoch}");
    let directory = cluster.directory_id(1)?;
    let args = [
        "remove-controller",
        "--controller-id",
        "1",
        "--controller-directory-id",
        &directory,
    ];
    cluster.quorum(&args)?;
    cluster.wait_voters(&[7])?;
    cluster.wait_caught_up(&[1, 6, 7])?;
    let (leader, epoch) = cluster.leader()?;
    cluster.create(6, "under-seven", "6,6")?;
    step!("1, Milena, is removed: {leader} leads in epoch {epoch}; a topic by way of 6");
    let properties = cluster.properties(1).display().to_string();
    let args = ["add-controller"];
    cluster.quorum_with(&["--command-config", &properties], &args)?;
    cluster.wait_voters(&[1, 7])?;
    cluster.end(7, End::Clean)?;
    let (leader, epoch) = cluster.until("1 leads", || match cluster.leader()? {
        (1, epoch) => Ok(Some((1, epoch))),
        other => Err(format!("{other:?}")),
    })?;
    step!("1 is added again, and 7 hands over to it: {leader} leads in epoch {epoch}");
    Ok(())
}

/// Produces with acks=all through one broker and consumes through another, after the `before` existing records.
fn produce_and_consume(
    cluster: &Cluster,
    producer_broker: u16,
    source_broker: u16,
    topic: &str,
    word: &str,
    before: usize,
) -> Result<(), String> {
    const RECORDS: usize = 20;
    let total = before + RECORDS;
    let lines: String = (0..RECORDS).map(|at| format!("{word}-{at}\n")).collect();
    let (to, at) = (
        cluster.broker(producer_broker),
        cluster.broker(source_broker),
    );
    let args = [
        "--bootstrap-server",
        &to,
        "--topic",
        topic,
        "--producer-property",
        "acks=all",
    ];
    tool_with_input("kafka-console-producer", &args, &lines)?;
    let args = [
        "--bootstrap-server",
        &at,
        "--topic",
        topic,
        "--from-beginning",
        "--timeout-ms",
        "20000",
        "--max-messages",
        &total.to_string(),
    ];
    let out = tool("kafka-console-consumer", &args)?;
    let found = out.lines().filter(|line| line.starts_with(word)).count();
    if found == RECORDS {
        Ok(())
    } else {
        Err(format!(
            "{RECORDS} records written to {topic}, {found} read:\n{out}"
        ))
    }
}

/// Returns the names of the node's snapshots, except the bootstrap snapshot.
fn snapshots(cluster: &Cluster, id: u16) -> Result<Vec<String>, String> {
    let dir = cluster.metadata(id);
    let mut names = Vec::new();
    for entry in fs::read_dir(&dir).map_err(|e| format!("{}: {e}", dir.display()))? {
        let name = entry.map_err(|e| e.to_string())?.file_name();
        let name = name.to_string_lossy().into_owned();
        let bootstrap = name.starts_with("00000000000000000000-0000000000");
        if name.ends_with(".checkpoint") && !bootstrap {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Checks that the fetched snapshot is byte-identical to its source.
fn same_snapshot(cluster: &Cluster, source_broker: u16, to: u16) -> Result<(), String> {
    let fetched = snapshots(cluster, to)?;
    let first = fetched
        .first()
        .ok_or(format!("node {to} has no snapshot: it fetched none"))?;
    let read = |id: u16| {
        let path = cluster.metadata(id).join(first);
        fs::read(&path).map_err(|e| format!("{}: {e}", path.display()))
    };
    let (sent, received) = (read(source_broker)?, read(to)?);
    let (vendor, other) = (cluster.vendor(source_broker), cluster.vendor(to));
    if sent != received {
        return Err(format!(
            "snapshot {first} of {source_broker} is another at {to}"
        ));
    }
    step!(
        "node {to}, {other:?}, fetched the snapshot {first} of {vendor:?}'s {source_broker}: {} bytes",
        sent.len()
    );
    Ok(())
}
