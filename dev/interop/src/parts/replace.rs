//! Replaces three Apache Kafka nodes with Milena one at a time, on the same directories and properties files, and then
//! reverts. The nodes hold data and groups and are under load from Apache Kafka's clients. No acknowledged record may
//! be lost or duplicated, and no client may stall.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout};
use std::time::{Duration, Instant};

use super::java;
use super::quorum::cluster::{Cluster, Roles, Voters};
use super::server::{End, Vendor};

use Vendor::{Kafka, Milena};

pub(super) const NODES: [u16; 3] = [1, 2, 3];
const ALL: &str = "1,2,3";
pub(super) const PLAIN: &str = "plain";
pub(super) const TRANSACTIONAL: &str = "moved";
/// Topics with three replicas, which must be in sync before the next node is replaced.
const TOPICS: [&str; 4] = [
    PLAIN,
    TRANSACTIONAL,
    "__consumer_offsets",
    "__transaction_state",
];
/// Three replicas of everything, and two for an acknowledgement.
pub(super) const PROPERTIES: &str = "\
offsets.topic.num.partitions=3
offsets.topic.replication.factor=3
transaction.state.log.num.partitions=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
min.insync.replicas=2
group.initial.rebalance.delay.ms=0
";
/// The timeout for the clients to make progress.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The number of records by which each client must advance.
pub(super) const PROGRESS_RECORDS: u64 = 50;

/// The size of the load and the Kafka release.
pub(super) struct Load {
    kafka: String,
    records_per_second: u64,
    /// The number of records by which all clients must advance between replacements.
    between: u64,
}

impl Load {
    pub(super) fn small() -> Load {
        Load {
            kafka: java::KAFKA.to_owned(),
            records_per_second: 100,
            between: PROGRESS_RECORDS,
        }
    }
}

pub fn run() -> Result<(), String> {
    replace(&Load::small())
}

/// `cargo xtask replace`: runs this part with a configurable load and release.
pub fn command(arguments: &[String]) -> Result<(), String> {
    java::check_prerequisites()?;
    let mut load = Load::small();
    for pair in arguments.chunks(2) {
        let [flag, value] = pair else {
            return Err(format!("{}: its value is missing", pair[0]));
        };
        let number = || value.parse().map_err(|_| format!("{flag}: no number"));
        match flag.as_str() {
            "--kafka" => value.clone_into(&mut load.kafka),
            "--rate" => load.records_per_second = number()?,
            "--between" => load.between = number()?,
            _ => return Err(format!("{flag}: it takes --kafka, --rate and --between")),
        }
    }
    println!("replace: Apache Kafka {} by Milena, and back", load.kafka);
    super::crashes::apply(replace(&load))
}

/// The clients' process.
pub(super) struct Workload {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

/// Records sent by the idempotent producer, committed by the transactional one, and read and committed by the group.
type Progress = [u64; 4];

impl Workload {
    pub(super) fn start(
        cluster: &Cluster,
        brokers: &[u16],
        load: &Load,
    ) -> Result<Workload, String> {
        let bootstrap: Vec<String> = brokers.iter().map(|id| cluster.broker(*id)).collect();
        Workload::connect(&bootstrap.join(","), None, load)
    }

    /// `config` is the path of further properties for all clients.
    pub(super) fn connect(
        bootstrap: &str,
        config: Option<&str>,
        load: &Load,
    ) -> Result<Workload, String> {
        let rate = load.records_per_second.to_string();
        let mut args = vec![bootstrap, PLAIN, TRANSACTIONAL, &rate];
        args.extend(config);
        let mut child = java::start_piped("Workload", java::KAFKA, &args)?;
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
        let (stdin, stdout) = stdin.zip(stdout).ok_or("no pipes")?;
        Ok(Workload {
            child,
            stdin,
            stdout: BufReader::new(stdout),
        })
    }

    pub(super) fn request(&mut self, word: &str) -> Result<String, String> {
        writeln!(self.stdin, "{word}").map_err(|e| format!("the clients are gone: {e}"))?;
        let mut line = String::new();
        let read = self.stdout.read_line(&mut line);
        match read {
            Ok(1..) => Ok(line.trim().to_owned()),
            Ok(0) => Err("the clients' process has ended".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    fn progress(&mut self) -> Result<Progress, String> {
        let line = self.request("progress")?;
        let number = |name: &str| number(&line, name);
        Ok([
            number("sent")?,
            number("committed")?,
            number("read")?,
            number("consumed")?,
        ])
    }

    /// Lets the transactional producer restart after a fatal error, which Apache Kafka's coordinator can return when it
    /// is replaced. The rejected transaction must still be invisible.
    pub(super) fn expect_kafka_nodes(&mut self) -> Result<(), String> {
        self.request("mixed").map(drop)
    }

    /// Stops the clients and returns their summary, or fails if a record was lost or duplicated.
    pub(super) fn end(&mut self) -> Result<String, String> {
        let line = self.request("end")?;
        for bad in ["failed", "lost", "twice", "unreal", "unread"] {
            if number(&line, bad)? > 0 {
                return Err(line);
            }
        }
        Ok(line)
    }

    /// Waits until all clients have made progress.
    pub(super) fn wait_for_progress(&mut self, count: u64) -> Result<(), String> {
        let before = self.progress()?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let now = self.progress()?;
            if now
                .iter()
                .zip(before)
                .all(|(now, earlier)| *now >= earlier + count)
            {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("the clients are stuck: {before:?}, later {now:?}"));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Parses the number that follows `name`.
fn number(line: &str, name: &str) -> Result<u64, String> {
    let mut words = line.split_whitespace().skip_while(|word| *word != name);
    let found = words.nth(1).and_then(|text| text.parse().ok());
    found.ok_or_else(|| format!("no {name} in {line:?}"))
}

fn replace(load: &Load) -> Result<(), String> {
    let started_at = Instant::now();
    let all = NODES.map(|id| (id, Kafka, Roles::Both));
    let cluster = Cluster::new(true, &all);
    let mut cluster = cluster.with(PROPERTIES).with_release(&load.kafka);
    let mut workload = start(&mut cluster, load)?;
    let result = replace_under_load(&mut cluster, &mut workload, load, started_at);
    result.map_err(|reason| cluster.report(&reason))
}

/// Formats and starts the nodes, creates the topics, and starts the clients.
pub(super) fn start(cluster: &mut Cluster, load: &Load) -> Result<Workload, String> {
    for id in NODES {
        cluster.format(id, Voters::Static)?;
    }
    for id in NODES {
        cluster.launch(id)?;
    }
    cluster.wait_alive(1, &NODES)?;
    cluster.create(1, PLAIN, "1:2:3,2:3:1,3:1:2")?;
    cluster.create(1, TRANSACTIONAL, "3:2:1,1:3:2")?;
    Workload::start(cluster, &NODES, load)
}

fn replace_under_load(
    cluster: &mut Cluster,
    workload: &mut Workload,
    load: &Load,
    started_at: Instant,
) -> Result<(), String> {
    workload.expect_kafka_nodes()?;
    workload.wait_for_progress(load.between)?;
    for vendor in [Milena, Kafka] {
        for id in NODES {
            cluster.set_vendor(id, vendor);
            restart(cluster, id, End::Clean)?;
            workload.wait_for_progress(load.between)?;
            let at = started_at.elapsed().as_secs();
            let line = workload.request("progress")?;
            println!("    {at:>3} s  node {id} is {vendor:?} now: {line}");
        }
    }
    let line = workload.end()?;
    println!("    {:>3} s  {line}", started_at.elapsed().as_secs());
    for topic in TOPICS {
        cluster.wait_for_leader(1, topic, "", ALL)?;
    }
    for id in NODES {
        cluster.end(id, End::Killed)?;
    }
    Ok(())
}

/// Stops the node once all replicas are in sync, starts it on the same directories, and waits until it has caught up.
pub(super) fn restart(cluster: &mut Cluster, id: u16, end: End) -> Result<(), String> {
    let other = id % 3 + 1;
    for topic in TOPICS {
        cluster.wait_for_leader(other, topic, "", ALL)?;
    }
    cluster.end(id, end)?;
    cluster.launch(id)?;
    // Just after a kill, the other nodes still list this one as alive and in sync.
    cluster.wait_alive(id, &NODES)?;
    for topic in TOPICS {
        cluster.wait_for_leader(id, topic, "", ALL)?;
    }
    // Restore preferred leaders, so that every node leads under both implementations.
    cluster.elect_preferred(id)
}
