//! Tests group coordinator moves: after a broker failure, and back while both brokers are alive.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use milena_protocol::elect_leaders_request::TopicPartitions;
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::{ElectLeadersRequest, FindCoordinatorRequest, OffsetFetchRequest, Str};
use rustix::process::{Pid, Signal, kill_process};

use super::Workload;
use super::cluster::{CLIENT_TIMEOUT, Client, Cluster};
use crate::cluster::until;
use crate::node::TIMEOUT;
use crate::wire::Wire;

const TOPIC: &str = "read";
const GROUP: &str = "readers";
const OFFSETS: &str = "__consumer_offsets";
const NOT_COORDINATOR: i16 = 16;
/// Records that a consumer has to read between one move and the next.
const BETWEEN_MOVES: usize = 500;
/// Writers pause so that the reader, which waits for each commit, keeps up.
const PAUSE: Duration = Duration::from_millis(25);

/// The offsets and numbers read from each partition, in order.
pub type Read = BTreeMap<i32, Vec<(i64, i64)>>;

/// A consumer process that commits after each batch, unless `extra_args` overrides that.
pub struct Reader {
    group: &'static str,
    child: Child,
    read: Arc<Mutex<Read>>,
    lines: Option<thread::JoinHandle<()>>,
}

impl Reader {
    pub fn start(
        cluster: &Cluster,
        topic: &str,
        group: &'static str,
        extra_args: &[&str],
    ) -> Reader {
        let addresses = [1, 2, 3].map(|id| cluster.node(id).address.as_str());
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        command.args(["kafka-verifiable-consumer", "--verbose"]);
        command.args(["--bootstrap-server", &addresses.join(",")]);
        command.args(["--topic", topic, "--group-id", group]);
        command.args(extra_args);
        command.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().expect("it is started");
        let stdout = BufReader::new(child.stdout.take().expect("it is piped"));
        let read = Arc::new(Mutex::new(Read::new()));
        let consumed = read.clone();
        let lines = Some(thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if let Some((partition, offset, number)) = record(&line) {
                    let mut consumed = consumed.lock().unwrap();
                    consumed
                        .entry(partition)
                        .or_default()
                        .push((offset, number));
                }
            }
        }));
        Reader {
            group,
            child,
            read,
            lines,
        }
    }

    fn count(&self) -> usize {
        self.read.lock().unwrap().values().map(Vec::len).sum()
    }

    fn wait_for_progress(&self, description: &str) {
        let before = self.count();
        until(description, || {
            (self.count() >= before + BETWEEN_MOVES).then_some(())
        });
    }

    /// Waits until it has read and committed all these records, and checks that none is missing.
    pub fn assert_reads_all(&self, client: &Client, acked: &[i64], time_limit: Duration) {
        let end_offsets: BTreeMap<i32, i64> = (0..).zip(acked.iter().copied()).collect();
        let deadline = Instant::now() + time_limit;
        loop {
            let (_, at) = coordinator(client, self.group);
            let committed = committed(&at, self.group);
            if committed == Some((0, end_offsets.clone())) {
                break;
            }
            let late = Instant::now() > deadline;
            assert!(!late, "of {end_offsets:?} are committed {committed:?}");
            thread::sleep(Duration::from_millis(100));
        }
        let read = self.read.lock().unwrap();
        for (partition, acked) in end_offsets {
            let mut numbers = read.get(&partition).cloned().unwrap_or_default();
            numbers.sort_unstable();
            numbers.dedup();
            let all: Vec<(i64, i64)> = (0..acked).map(|number| (number, number)).collect();
            assert!(numbers == all, "partition {partition} was not read");
        }
    }

    /// Sends SIGTERM and returns the consumed records.
    pub fn stop(mut self) -> Read {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("the consumer exists");
        assert!(self.child.wait().expect("it ends").success());
        let lines = self.lines.take().map(thread::JoinHandle::join);
        assert!(lines.is_some_and(|read| read.is_ok()), "all lines are read");
        std::mem::take(&mut self.read.lock().unwrap())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Parses the partition, offset and number from a record's output line.
fn record(line: &str) -> Option<(i32, i64, i64)> {
    let after = |name: &str| {
        let (_, rest) = line.split_once(&format!("\"{name}\":"))?;
        let rest = rest.trim_start_matches('"');
        let end = rest.find(|c: char| c != '-' && !c.is_ascii_digit())?;
        rest[..end].parse::<i64>().ok()
    };
    let is_record = line.contains("\"record_data\"");
    is_record.then_some(())?;
    Some((
        after("partition")? as i32,
        after("offset")?,
        after("value")?,
    ))
}

/// Node and address of the group's coordinator, once it is known.
fn coordinator(client: &Client, group: &str) -> (i32, String) {
    until("a coordinator", || {
        let request = FindCoordinatorRequest {
            coordinator_keys: vec![Str::copy(group)],
            ..FindCoordinatorRequest::default()
        };
        let response = client.call(&request, 4)?;
        let found = &response.coordinators[0];
        let address = format!("{}:{}", found.host, found.port);
        (found.error_code == 0).then_some((found.node_id, address))
    })
}

/// The error code and the committed offsets by partition, according to a broker.
fn committed(address: &str, group: &str) -> Option<(i16, BTreeMap<i32, i64>)> {
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            group_id: Str::copy(group),
            member_id: None,
            member_epoch: -1,
            topics: None,
        }],
        require_stable: true,
        ..OffsetFetchRequest::default()
    };
    let wire = Wire::try_connect(address)?.with_timeout(CLIENT_TIMEOUT);
    let mut response = { wire }.try_call(&request, 9)?;
    let group = response.groups.remove(0);
    let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
    let offsets = partitions.map(|p| (p.partition_index, p.committed_offset));
    Some((group.error_code, offsets.collect()))
}

/// Elects the preferred leader of every partition of the offsets topic.
fn elect_preferred(client: &Client) {
    let request = ElectLeadersRequest {
        topic_partitions: Some(vec![TopicPartitions {
            topic: OFFSETS.into(),
            partitions: vec![0, 1, 2],
        }]),
        timeout_ms: 10_000,
        ..ElectLeadersRequest::default()
    };
    let response = client.call(&request, 2).expect("a node responds");
    assert_eq!(response.error_code, 0);
}

#[test]
fn a_group_continues_when_its_coordinator_moves() {
    // Use Kafka's default session timeout, since a dead broker is detected sooner.
    let mut cluster = Cluster::start_each(|node_dir| {
        node_dir
            .with("broker.session.timeout.ms", "9000")
            .with("broker.heartbeat.interval.ms", "2000")
    });
    let client = cluster.client();
    client.create_topic(TOPIC, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], 2);
    let mut workload = Workload::start(&client, TOPIC, PAUSE);
    let reader = Reader::start(&cluster, TOPIC, GROUP, &[]);
    reader.wait_for_progress("records before the first move");
    // Kill the coordinator. The new leader loads the group from its replica, and the member continues.
    let (first, _) = coordinator(&client, GROUP);
    cluster.kill(first);
    let (second, address) = until("another coordinator", || {
        Some(coordinator(&client, GROUP)).filter(|found| found.0 != first)
    });
    let noticed = cluster
        .node_dirs
        .iter()
        .any(|node_dir| node_dir.log().contains("listener refuses connections"));
    assert!(noticed, "the dead broker's session ran out");
    reader.wait_for_progress("records without the first broker");
    cluster.restart(first);
    until("offsets in sync", || client.all_in_sync(OFFSETS));
    // The coordinator moves back while both brokers are alive, and the old one reports that.
    elect_preferred(&client);
    until("the coordinator is back", || {
        Some(coordinator(&client, GROUP)).filter(|found| found.0 == first)
    });
    until("the second has let go", || {
        committed(&address, GROUP).filter(|result| result.0 == NOT_COORDINATOR)
    });
    reader.wait_for_progress("records with the coordinator back at its broker");
    workload.stop();
    let acked = workload.counts();
    reader.assert_reads_all(&client, &acked, TIMEOUT);
    let count: usize = reader.stop().values().map(Vec::len).sum();
    let total: i64 = acked.iter().sum();
    println!(
        "{total} records acknowledged and read, {} of them again; the coordinator was at {first}, {second}, {first}",
        count as i64 - total
    );
}
