//! `kafka-replica-verification`: reads all replicas of partitions and compares their records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use milena_base::list_offsets::LATEST;
use milena_base::{BrokerId, Uuid};
use milena_cli::filter::NameFilter;
use milena_cli::options::{HELP, Options, Spec, VERSION, value};
use milena_cli::output::{self, Stop, out};
use milena_cli::{connect, offsets};
use milena_client::consumer::TopicPartition;
use milena_client::{Address, Client, Error, Target};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use milena_protocol::{ApiKey, FetchRequest, FetchResponse, Records, Str};
use milena_records::batches;

const LOGGER: &str = "org.apache.kafka.tools.ReplicaVerificationTool";
/// The replica id of a consumer that can read from any replica, up to the log end offset.
const DEBUGGING_CONSUMER: i32 = -2;
/// The first version of Fetch that has the replica id in another field.
const REPLICA_STATE_VERSION: i16 = 15;

pub const SPEC: Spec = Spec {
    about: "Continuously verifies that the replicas of partitions contain the same data.",
    flags: &[
        HELP,
        VERSION,
        value(
            "broker-list",
            "hostname:port,...,hostname:port",
            "REQUIRED: connect to these brokers.",
        ),
        value(
            "fetch-size",
            "bytes",
            "Fetch at most this many bytes of a partition in one response.",
        )
        .with_default("1048576"),
        value(
            "max-wait-ms",
            "ms",
            "Let a broker wait at most this many milliseconds for new records.",
        )
        .with_default("1000"),
        value(
            "topics-include",
            "Java regex (String)",
            "Compare the topics whose names match this regular expression.",
        )
        .with_default(".*"),
        value(
            "time",
            "timestamp/-1(latest)/-2(earliest)",
            "Start at this timestamp (milliseconds since the epoch), at the latest offset (-1) or at the earliest \
             (-2).",
        )
        .with_default("-1"),
        value("report-interval-ms", "ms", "Print a line after each interval of this many milliseconds.").with_default("30000"),
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    output::log(
        "WARN",
        "This tool is deprecated and may be removed in a future major release.",
        LOGGER,
    );
    output::finish(&SPEC, run(&args))
}

/// The options of each Fetch request.
struct Limits {
    partition_bytes: i32,
    wait_ms: i32,
}

fn check(options: &Options) -> Result<(), Stop> {
    output::help_when_empty(options)?;
    options.require(&["broker-list"]).map_err(Stop::Usage)?;
    let servers = options.value("broker-list")?.unwrap_or_default();
    if servers
        .split(',')
        .all(|part| Address::parse_bootstrap(part).is_some())
    {
        Ok(())
    } else {
        let text = "Please provide valid host:port like host1:9091,host2:9092\n";
        Err(Stop::Usage(text.into()))
    }
}

struct Command {
    filter: NameFilter,
    limits: Limits,
    time: i64,
    interval: Duration,
    properties: connect::Properties,
}

impl Command {
    fn parse(options: &Options) -> Result<Command, Stop> {
        let filter = NameFilter::new(options.value("topics-include")?.unwrap_or_default())?;
        let limits = Limits {
            partition_bytes: options.number("fetch-size")?.unwrap_or_default(),
            wait_ms: options.number("max-wait-ms")?.unwrap_or_default(),
        };
        let time = options.number("time")?.unwrap_or(LATEST);
        let interval =
            Duration::from_millis(options.number("report-interval-ms")?.unwrap_or(30_000));
        let servers = options.value("broker-list")?.unwrap_or_default();
        let properties = BTreeMap::from([("bootstrap.servers".to_owned(), servers.to_owned())]);
        Ok(Command {
            filter,
            limits,
            time,
            interval,
            properties,
        })
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    check(&options)?;
    let command = Command::parse(&options)?;
    let mut client = connect::open(&command.properties)?;
    let failed = |error: Error| Stop::Message(output::with_exception(&error));
    milena_client::run(async {
        let replicas = replicas(&mut client, &command.filter)
            .await
            .map_err(failed)?;
        if replicas.is_empty() {
            let text = "No topics found. [topics-include] if specified, is either filtering out all topics or there is no topic.";
            output::log("ERROR", text, LOGGER);
            return Err(Stop::Status(1));
        }
        let partitions = replicas.keys().cloned().collect();
        let positions = offsets::look_up_all(&mut client, &partitions, command.time).await;
        let mut positions = positions.map_err(failed)?;
        print_line("verification process is started");
        let mut reported_at = Instant::now();
        loop {
            let fetched = fetch_all(&mut client, &replicas, &positions, &command.limits).await;
            let lag = compare(&replicas, &fetched, &mut positions)?;
            if reported_at.elapsed() > command.interval {
                print_line(&format!("{lag} among {} partitions", replicas.len()));
                reported_at = Instant::now();
            }
        }
    })
}

fn print_line(text: &str) {
    out(format_args!(
        "{}: {text}\n",
        output::timestamp(milena_client::now_millis())
    ));
}

/// The brokers with replicas of each selected partition.
async fn replicas(
    client: &mut Client,
    filter: &NameFilter,
) -> Result<BTreeMap<TopicPartition, BTreeSet<BrokerId>>, Error> {
    let response = client.metadata("listTopics", None).await?;
    let mut replicas = BTreeMap::new();
    for topic in &response.topics {
        let Some(name) = topic.name.as_ref().filter(|name| filter.matches(name)) else {
            continue;
        };
        for partition in &topic.partitions {
            let tp = (name.detached(), partition.partition_index);
            let brokers = partition.replica_nodes.iter().copied();
            replicas.insert(tp, brokers.map(BrokerId).collect());
        }
    }
    Ok(replicas)
}

/// The parts of a batch that are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BatchDigest {
    last_offset: i64,
    checksum: u32,
}

/// The response of a replica: its high watermark (−1: none), and the batches from the offset on.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReplicaData {
    high_watermark: i64,
    batches: Vec<BatchDigest>,
}

type FetchedReplicas = BTreeMap<TopicPartition, BTreeMap<BrokerId, ReplicaData>>;

/// Fetches from all brokers concurrently. A broker that does not respond has no batches.
async fn fetch_all(
    client: &mut Client,
    replicas: &BTreeMap<TopicPartition, BTreeSet<BrokerId>>,
    positions: &BTreeMap<TopicPartition, i64>,
    limits: &Limits,
) -> FetchedReplicas {
    let brokers: BTreeSet<BrokerId> = replicas.values().flatten().copied().collect();
    let mut pending = Vec::new();
    for broker in brokers {
        let hosted = replicas
            .iter()
            .filter(|(_, brokers)| brokers.contains(&broker));
        let partitions: Vec<&TopicPartition> = hosted.map(|(tp, _)| tp).collect();
        let sent = match client.connection(Target::Node(broker)).await {
            Ok(connection) => {
                let version = connection.version(ApiKey::Fetch).unwrap_or(0);
                connection.send(&request(client, &partitions, positions, limits, version))
            }
            Err(error) => Err(error),
        };
        match sent {
            Ok(sent) => pending.push((broker, sent)),
            Err(error) => connect::warn(&error),
        }
    }
    let mut fetched = FetchedReplicas::new();
    for (broker, sent) in pending {
        match sent.response().await {
            Ok(response) => add_response(client, broker, response, &mut fetched),
            Err(error) => connect::warn(&error),
        }
    }
    if fetched.is_empty() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    fetched
}

fn request(
    client: &Client,
    topic_partitions: &[&TopicPartition],
    positions: &BTreeMap<TopicPartition, i64>,
    limits: &Limits,
    version: i16,
) -> FetchRequest {
    let mut topics: BTreeMap<&Str, FetchTopic> = BTreeMap::new();
    for tp in topic_partitions {
        let topic = topics.entry(&tp.0).or_insert_with(|| FetchTopic {
            topic: tp.0.clone(),
            topic_id: client.topic(&tp.0).map_or(Uuid::ZERO, |topic| topic.id),
            partitions: Vec::new(),
        });
        topic.partitions.push(FetchPartition {
            partition: tp.1,
            fetch_offset: positions[*tp].max(0),
            partition_max_bytes: limits.partition_bytes,
            ..Default::default()
        });
    }
    let mut request = FetchRequest {
        max_wait_ms: limits.wait_ms,
        min_bytes: 1,
        topics: topics.into_values().collect(),
        ..Default::default()
    };
    if version >= REPLICA_STATE_VERSION {
        request.replica_state = ReplicaState {
            replica_id: DEBUGGING_CONSUMER,
            ..Default::default()
        }
    } else {
        request.replica_id = DEBUGGING_CONSUMER;
    }
    request
}

fn add_response(
    client: &Client,
    broker: BrokerId,
    response: FetchResponse,
    fetched: &mut FetchedReplicas,
) {
    for topic in response.responses {
        let name = if topic.topic.is_empty() {
            client.name_of_topic(topic.topic_id).cloned()
        } else {
            Some(topic.topic.detached())
        };
        let Some(name) = name else { continue };
        for partition in topic.partitions {
            let records = match partition.records {
                Some(Records::Bytes(records)) => records,
                _ => bytes::Bytes::new(),
            };
            // A trailing partial batch is fetched again in the next round.
            let complete = batches(records).map_while(Result::ok);
            let digests = complete.map(|batch| BatchDigest {
                last_offset: batch.header().last_offset().0,
                checksum: batch.header().crc(),
            });
            let response = ReplicaData {
                high_watermark: partition.high_watermark,
                batches: digests.collect(),
            };
            let tp = (name.clone(), partition.partition_index);
            fetched.entry(tp).or_default().insert(broker, response);
        }
    }
}

/// Compares the batches up to the high watermark, and sets the next offsets in `positions`. Returns the
/// largest lag as a phrase. It is an error if replicas have different offsets.
fn compare(
    replicas: &BTreeMap<TopicPartition, BTreeSet<BrokerId>>,
    fetched: &FetchedReplicas,
    positions: &mut BTreeMap<TopicPartition, i64>,
) -> Result<String, Stop> {
    let mut lag_max = -1;
    let mut summary = String::new();
    for (tp, brokers) in replicas {
        let none = BTreeMap::new();
        let by_replica = fetched.get(tp).unwrap_or(&none);
        let offset = positions.get_mut(tp).expect("each partition has an offset");
        if brokers.iter().all(|broker| by_replica.contains_key(broker)) {
            let (next, mismatches) = compare_batches(by_replica);
            *offset = next.unwrap_or(*offset);
            for mismatch in &mismatches {
                print_line(&format!("partition {}-{}{}", tp.0, tp.1, mismatch.text()));
            }
            if mismatches
                .iter()
                .any(|mismatch| matches!(mismatch, Mismatch::Offset(..)))
            {
                return Err(Stop::Status(1));
            }
        }
        let end = by_replica.values().map(|data| data.high_watermark).max();
        let lag = end.unwrap_or(-1) - *offset;
        if lag > lag_max {
            lag_max = lag;
            summary = format!(
                "max lag is {lag} for partition {}-{} at offset {offset}",
                tp.0, tp.1
            );
        }
    }
    Ok(summary)
}

/// A difference between two replicas.
#[derive(Debug, PartialEq, Eq)]
enum Mismatch {
    Offset((BrokerId, i64), (BrokerId, i64)),
    Checksum(i64, (BrokerId, u32), (BrokerId, u32)),
}

impl Mismatch {
    fn text(&self) -> String {
        match self {
            Mismatch::Offset((replica, offset), (other, other_value)) => format!(
                ": replica {replica}'s offset {offset} doesn't match replica {other}'s offset {other_value}"
            ),
            Mismatch::Checksum(offset, (replica, checksum), (other, other_value)) => format!(
                " has unmatched checksum at offset {offset}; replica {replica}'s checksum {checksum}; replica {other}'s checksum {other_value}"
            ),
        }
    }
}

/// The offset after the last batch that all replicas have below their high watermark, and the differences up to it.
fn compare_batches(by_replica: &BTreeMap<BrokerId, ReplicaData>) -> (Option<i64>, Vec<Mismatch>) {
    let mut next = None;
    let mut mismatches = Vec::new();
    for index in 0.. {
        let batch_at = |(broker, data): (&BrokerId, &ReplicaData)| {
            let batch = data.batches.get(index)?;
            (batch.last_offset < data.high_watermark).then_some((*broker, *batch))
        };
        let Some(digests) = by_replica.iter().map(batch_at).collect::<Option<Vec<_>>>() else {
            break;
        };
        let Some(((first, reference), others)) = digests.split_first() else {
            break;
        };
        for (other, candidate) in others {
            if reference.last_offset != candidate.last_offset {
                let left = (*first, reference.last_offset);
                let other = (*other, candidate.last_offset);
                mismatches.push(Mismatch::Offset(left, other));
                return (next, mismatches);
            }
            if reference.checksum != candidate.checksum {
                let left = (*first, reference.checksum);
                let other = (*other, candidate.checksum);
                mismatches.push(Mismatch::Checksum(reference.last_offset, left, other));
            }
        }
        next = Some(reference.last_offset + 1);
    }
    (next, mismatches)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica_data(high_watermark: i64, batches: &[(i64, u32)]) -> ReplicaData {
        let digest = |&(last_offset, checksum): &(i64, u32)| BatchDigest {
            last_offset,
            checksum,
        };
        ReplicaData {
            high_watermark,
            batches: batches.iter().map(digest).collect(),
        }
    }

    fn two_replicas(first: ReplicaData, second: ReplicaData) -> BTreeMap<BrokerId, ReplicaData> {
        BTreeMap::from([(BrokerId(1), first), (BrokerId(2), second)])
    }

    #[test]
    fn replicas_are_compared_up_to_their_common_offset() {
        let replica = replica_data(10, &[(3, 7), (6, 8), (9, 9)]);
        let behind = replica_data(7, &[(3, 7), (6, 8), (9, 9)]);
        let replicas = two_replicas(replica.clone(), behind);
        assert_eq!(compare_batches(&replicas), (Some(7), vec![]));
        let empty = two_replicas(replica, replica_data(10, &[]));
        assert_eq!(compare_batches(&empty), (None, vec![]));
    }

    #[test]
    fn differences_are_reported() {
        let replica = replica_data(10, &[(3, 7), (6, 8)]);
        let changed = two_replicas(replica.clone(), replica_data(10, &[(3, 1), (6, 8)]));
        let (next, mismatches) = compare_batches(&changed);
        assert_eq!(next, Some(7));
        assert_eq!(
            mismatches[0].text(),
            " has unmatched checksum at offset 3; replica 1's checksum 7; replica 2's checksum 1"
        );
        let moved = two_replicas(replica, replica_data(10, &[(3, 7), (5, 8)]));
        let (next, mismatches) = compare_batches(&moved);
        assert_eq!(next, Some(4));
        assert_eq!(
            mismatches[0].text(),
            ": replica 1's offset 6 doesn't match replica 2's offset 5"
        );
    }
}
