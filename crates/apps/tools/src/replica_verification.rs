//! `kafka-replica-verification`: reads all replicas of partitions and compares their records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use milena_base::Uuid;
use milena_client::consumer::TopicPartition;
use milena_client::{Address, Client, Error, Target};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use milena_protocol::{ApiKey, FetchRequest, FetchResponse, Records, Str};
use milena_records::batches;

use crate::filter::NameFilter;
use crate::options::{HELP, Options, Spec, VERSION, value};
use crate::output::{self, Stop, out};
use crate::{connect, offsets};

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
        .or("1048576"),
        value(
            "max-wait-ms",
            "ms",
            "Let a broker wait at most this many milliseconds for new records.",
        )
        .or("1000"),
        value(
            "topics-include",
            "Java regex (String)",
            "Compare the topics whose names match this regular expression.",
        )
        .or(".*"),
        value(
            "time",
            "timestamp/-1(latest)/-2(earliest)",
            "Start at this timestamp (milliseconds since the epoch), at the latest offset (-1) or at the earliest \
             (-2).",
        )
        .or("-1"),
        value("report-interval-ms", "ms", "Print a line after each interval of this many milliseconds.").or("30000"),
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
        .all(|part| Address::parse(part).is_some())
    {
        Ok(())
    } else {
        let text = "Please provide valid host:port like host1:9091,host2:9092\n";
        Err(Stop::Usage(text.into()))
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    check(&options)?;
    let filter = NameFilter::new(options.value("topics-include")?.unwrap_or_default())?;
    let limits = Limits {
        partition_bytes: options.number("fetch-size")?.unwrap_or_default(),
        wait_ms: options.number("max-wait-ms")?.unwrap_or_default(),
    };
    let time = options.number("time")?.unwrap_or(offsets::LATEST);
    let interval = Duration::from_millis(options.number("report-interval-ms")?.unwrap_or(30_000));
    let servers = options.value("broker-list")?.unwrap_or_default();
    let properties = BTreeMap::from([("bootstrap.servers".to_owned(), servers.to_owned())]);
    let mut client = connect::open(&properties)?;
    let failed = |error: Error| Stop::Message(output::with_exception(&error));
    milena_client::run(async {
        let replicas = replicas(&mut client, &filter).await.map_err(failed)?;
        if replicas.is_empty() {
            let text = "No topics found. [topics-include] if specified, is either filtering out all topics or there is no topic.";
            output::log("ERROR", text, LOGGER);
            return Err(Stop::Status(1));
        }
        let requested = replicas.keys().map(|tp| (tp.clone(), time));
        let requested = requested.collect();
        let found = offsets::look_up(&mut client, &requested)
            .await
            .map_err(failed)?;
        let mut at: BTreeMap<TopicPartition, i64> = BTreeMap::new();
        for (tp, offset) in found {
            at.insert(tp, offset.map_err(failed)?);
        }
        print_line("verification process is started");
        let mut reported = Instant::now();
        loop {
            let read = read(&mut client, &replicas, &at, &limits).await;
            let lag = compare(&replicas, &read, &mut at)?;
            if reported.elapsed() > interval {
                print_line(&format!("{lag} among {} partitions", replicas.len()));
                reported = Instant::now();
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
) -> Result<BTreeMap<TopicPartition, BTreeSet<i32>>, Error> {
    let response = client.metadata("listTopics", None).await?;
    let mut replicas = BTreeMap::new();
    for topic in &response.topics {
        let Some(name) = topic.name.as_ref().filter(|name| filter.takes(name)) else {
            continue;
        };
        for partition in &topic.partitions {
            let tp = (name.detached(), partition.partition_index);
            replicas.insert(tp, partition.replica_nodes.iter().copied().collect());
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

type FetchedReplicas = BTreeMap<TopicPartition, BTreeMap<i32, ReplicaData>>;

/// Fetches from all brokers concurrently. A broker that does not respond has no batches.
async fn read(
    client: &mut Client,
    replicas: &BTreeMap<TopicPartition, BTreeSet<i32>>,
    at: &BTreeMap<TopicPartition, i64>,
    limits: &Limits,
) -> FetchedReplicas {
    let brokers: BTreeSet<i32> = replicas.values().flatten().copied().collect();
    let mut pending = Vec::new();
    for broker in brokers {
        let has = replicas
            .iter()
            .filter(|(_, brokers)| brokers.contains(&broker));
        let partitions: Vec<&TopicPartition> = has.map(|(tp, _)| tp).collect();
        let sent = match client.connection(Target::Node(broker)).await {
            Ok(connection) => {
                let version = connection.version(ApiKey::Fetch).unwrap_or(0);
                connection.send(&request(client, &partitions, at, limits, version))
            }
            Err(error) => Err(error),
        };
        match sent {
            Ok(sent) => pending.push((broker, sent)),
            Err(error) => connect::warn(&error),
        }
    }
    let mut read = FetchedReplicas::new();
    for (broker, sent) in pending {
        match sent.response().await {
            Ok(response) => take(client, broker, response, &mut read),
            Err(error) => connect::warn(&error),
        }
    }
    if read.is_empty() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    read
}

fn request(
    client: &Client,
    topic_partitions: &[&TopicPartition],
    at: &BTreeMap<TopicPartition, i64>,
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
            fetch_offset: at[*tp].max(0),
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

fn take(client: &Client, broker: i32, response: FetchResponse, read: &mut FetchedReplicas) {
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
            let whole = batches(records).map_while(Result::ok);
            let held = whole.map(|batch| BatchDigest {
                last_offset: batch.header().last_offset().0,
                checksum: batch.header().crc(),
            });
            let response = ReplicaData {
                high_watermark: partition.high_watermark,
                batches: held.collect(),
            };
            let tp = (name.clone(), partition.partition_index);
            read.entry(tp).or_default().insert(broker, response);
        }
    }
}

/// Compares the batches up to the high watermark, and sets the next offsets in `at`. Returns the
/// largest lag as a phrase. It is an error if replicas have different offsets.
fn compare(
    replicas: &BTreeMap<TopicPartition, BTreeSet<i32>>,
    read: &FetchedReplicas,
    at: &mut BTreeMap<TopicPartition, i64>,
) -> Result<String, Stop> {
    let mut largest = (-1, String::new());
    for (tp, brokers) in replicas {
        let none = BTreeMap::new();
        let by_replica = read.get(tp).unwrap_or(&none);
        let offset = at.get_mut(tp).expect("each partition has an offset");
        if brokers.iter().all(|broker| by_replica.contains_key(broker)) {
            let (next, complaints) = agree(by_replica);
            *offset = next.unwrap_or(*offset);
            for complaint in &complaints {
                print_line(&format!("partition {}-{}{}", tp.0, tp.1, complaint.text()));
            }
            if complaints
                .iter()
                .any(|one| matches!(one, Mismatch::Offset(..)))
            {
                return Err(Stop::Status(1));
            }
        }
        let end = by_replica.values().map(|data| data.high_watermark).max();
        let lag = end.unwrap_or(-1) - *offset;
        if lag > largest.0 {
            let text = format!(
                "max lag is {lag} for partition {}-{} at offset {offset}",
                tp.0, tp.1
            );
            largest = (lag, text);
        }
    }
    Ok(largest.1)
}

/// A difference between two replicas.
#[derive(Debug, PartialEq, Eq)]
enum Mismatch {
    Offset((i32, i64), (i32, i64)),
    Checksum(i64, (i32, u32), (i32, u32)),
}

impl Mismatch {
    fn text(&self) -> String {
        match self {
            Mismatch::Offset((one, offset), (other, theirs)) => format!(
                ": replica {one}'s offset {offset} doesn't match replica {other}'s offset {theirs}"
            ),
            Mismatch::Checksum(offset, (one, sum), (other, theirs)) => format!(
                " has unmatched checksum at offset {offset}; replica {one}'s checksum {sum}; replica {other}'s checksum {theirs}"
            ),
        }
    }
}

/// The offset after the last batch that all replicas have below their high watermark, and the differences up to it.
fn agree(by_replica: &BTreeMap<i32, ReplicaData>) -> (Option<i64>, Vec<Mismatch>) {
    let (mut next, mut complaints) = (None, Vec::new());
    for index in 0.. {
        let at = |(broker, data): (&i32, &ReplicaData)| {
            let batch = data.batches.get(index)?;
            (batch.last_offset < data.high_watermark).then_some((*broker, *batch))
        };
        let Some(held) = by_replica.iter().map(at).collect::<Option<Vec<_>>>() else {
            break;
        };
        let Some(((first, ours), others)) = held.split_first() else {
            break;
        };
        for (other, theirs) in others {
            if ours.last_offset != theirs.last_offset {
                let (one, other) = ((*first, ours.last_offset), (*other, theirs.last_offset));
                complaints.push(Mismatch::Offset(one, other));
                return (next, complaints);
            }
            if ours.checksum != theirs.checksum {
                let (one, other) = ((*first, ours.checksum), (*other, theirs.checksum));
                complaints.push(Mismatch::Checksum(ours.last_offset, one, other));
            }
        }
        next = Some(ours.last_offset + 1);
    }
    (next, complaints)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica_data(high_watermark: i64, batches: &[(i64, u32)]) -> ReplicaData {
        let held = |&(last_offset, checksum): &(i64, u32)| BatchDigest {
            last_offset,
            checksum,
        };
        ReplicaData {
            high_watermark,
            batches: batches.iter().map(held).collect(),
        }
    }

    #[test]
    fn replicas_are_compared_up_to_their_common_offset() {
        let one = replica_data(10, &[(3, 7), (6, 8), (9, 9)]);
        let behind = replica_data(7, &[(3, 7), (6, 8), (9, 9)]);
        let both = BTreeMap::from([(1, one.clone()), (2, behind)]);
        assert_eq!(agree(&both), (Some(7), vec![]));
        let empty = BTreeMap::from([(1, one), (2, replica_data(10, &[]))]);
        assert_eq!(agree(&empty), (None, vec![]));
    }

    #[test]
    fn differences_are_reported() {
        let one = replica_data(10, &[(3, 7), (6, 8)]);
        let changed = BTreeMap::from([(1, one.clone()), (2, replica_data(10, &[(3, 1), (6, 8)]))]);
        let (next, complaints) = agree(&changed);
        assert_eq!(next, Some(7));
        assert_eq!(
            complaints[0].text(),
            " has unmatched checksum at offset 3; replica 1's checksum 7; replica 2's checksum 1"
        );
        let moved = BTreeMap::from([(1, one), (2, replica_data(10, &[(3, 7), (5, 8)]))]);
        let (next, complaints) = agree(&moved);
        assert_eq!(next, Some(4));
        assert_eq!(
            complaints[0].text(),
            ": replica 1's offset 6 doesn't match replica 2's offset 5"
        );
    }
}
