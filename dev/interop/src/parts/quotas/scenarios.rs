//! Scenarios in which clients exceed their quotas.

use std::thread;
use std::time::{Duration, Instant};

use milena_protocol::alter_client_quotas_request::{EntityData, EntryData, OpData};
use milena_protocol::create_partitions_request::CreatePartitionsTopic;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{
    AlterClientQuotasRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    FetchRequest, MetadataRequest, ProduceRequest, Records, Str,
};
use milena_records::{BatchBuilder, Codec, NewRecord};

use super::Measurement;
use super::wire::Wire;

const TOPIC: &str = "t";
/// The time that a broker needs to apply a quota after the response.
const APPLY_DELAY: Duration = Duration::from_millis(300);
/// Two throttling cycles of a client that uses its full quota.
const ROUNDS: Duration = Duration::from_secs(24);
const TIMEOUT_MS: i32 = 5000;

/// The parts of a quota's entity: a type, and a name or the default.
type Entity = [(&'static str, Option<&'static str>)];
type Scenario = fn(Scenarios) -> Result<Vec<Measurement>, String>;

#[derive(Clone, Copy)]
pub struct Scenarios {
    pub port: u16,
}

fn measured(description: &'static str, codes: Vec<i16>, amounts: Vec<i64>) -> Measurement {
    Measurement {
        description,
        codes,
        amounts,
        shift_max: 0,
    }
}

fn running_total(description: &'static str, by_second: Vec<i64>) -> Measurement {
    Measurement {
        shift_max: 1,
        ..measured(description, vec![], by_second)
    }
}

impl Scenarios {
    pub fn all(self) -> Result<Vec<Measurement>, String> {
        const QUOTAS: [(&str, &str, f64); 5] = [
            ("writer", "producer_byte_rate", 100_000.0),
            ("steady", "producer_byte_rate", 100_000.0),
            ("reader", "consumer_byte_rate", 100_000.0),
            ("maker", "controller_mutation_rate", 1.0),
            // This allows 10 µs in the ten-second window, which a single request exceeds on any machine.
            ("busy", "request_percentage", 0.0001),
        ];
        let mut setup = self.connect("setup")?;
        create(&mut setup, TOPIC, 1, 7)?;
        thread::sleep(APPLY_DELAY);
        for _ in 0..4 {
            produce(&mut setup, 900_000)?;
        }
        for (client_id, key, value) in QUOTAS {
            set(
                &mut setup,
                &[("client-id", Some(client_id))],
                key,
                Some(value),
            )?;
        }
        thread::sleep(APPLY_DELAY);
        let scenarios: [Scenario; 5] = [
            Scenarios::writer,
            Scenarios::steady,
            Scenarios::reader,
            Scenarios::mutator,
            Scenarios::busy,
        ];
        let threads = scenarios.map(|scenario| thread::spawn(move || scenario(self)));
        let mut all = Vec::new();
        for thread in threads {
            all.extend(thread.join().map_err(|_| "a panic".to_owned())??);
        }
        all.push(self.levels(&mut setup)?);
        all.push(self.connections(&mut setup)?);
        Ok(all)
    }

    fn connect(self, client_id: &str) -> Result<Wire, String> {
        Wire::connect(self.port, client_id)
    }

    fn writer(self) -> Result<Vec<Measurement>, String> {
        let mut wire = self.connect("writer")?;
        let (mut throttle_times, mut durations) = (Vec::new(), Vec::new());
        for _ in 0..7 {
            let started_at = Instant::now();
            throttle_times.push(produce(&mut wire, 250_000)?);
            durations.push(started_at.elapsed().as_millis() as i64);
        }
        Ok(vec![
            measured("throttle times of a produce", vec![], throttle_times),
            measured("how long these took", vec![], durations),
        ])
    }

    fn steady(self) -> Result<Vec<Measurement>, String> {
        const KILOBYTES: i64 = 20;
        let mut wire = self.connect("steady")?;
        let by_second = by_second(|| {
            produce(&mut wire, KILOBYTES as usize * 1000)?;
            Ok(KILOBYTES)
        });
        Ok(vec![running_total("KB written", by_second?)])
    }

    fn reader(self) -> Result<Vec<Measurement>, String> {
        let mut wire = self.connect("reader")?;
        let mut throttle_times = Vec::new();
        let by_second = by_second(|| {
            let (throttle, bytes) = fetch(&mut wire)?;
            throttle_times.push(throttle);
            Ok(bytes / 1000)
        });
        let read = running_total("KB read", by_second?);
        // How many more fetches fit into the time depends on the machine's load.
        throttle_times.truncate(3);
        Ok(vec![
            read,
            measured("throttle times", vec![], throttle_times),
        ])
    }

    fn mutator(self) -> Result<Vec<Measurement>, String> {
        let (mut codes, mut times) = (Vec::new(), Vec::new());
        let mut record = |(code, throttle): (i16, i32)| {
            codes.push(code);
            times.push(i64::from(throttle));
        };
        // Each request needs a new connection, because the previous one is muted.
        for (topic, partitions, version) in [("a", 30, 7), ("b", 1, 7), ("c", 1, 5)] {
            record(create(
                &mut self.connect("maker")?,
                topic,
                partitions,
                version,
            )?);
        }
        for version in [3, 2] {
            record(grow(&mut self.connect("maker")?, "a", 31, version)?);
        }
        for version in [5, 4] {
            record(delete(&mut self.connect("maker")?, "a", version)?);
        }
        let description = "codes and throttle times of changes";
        Ok(vec![measured(description, codes, times)])
    }

    fn busy(self) -> Result<Vec<Measurement>, String> {
        let mut wire = self.connect("busy")?;
        let mut throttle_times = Vec::new();
        for _ in 0..6 {
            let response = wire.call(8, &MetadataRequest::default())?;
            throttle_times.push(i64::from(response.throttle_time_ms));
        }
        // Milena's throttle time covers only earlier requests, whereas Apache Kafka's includes the current one.
        throttle_times.remove(0);
        let description = "throttle times for the time of requests";
        Ok(vec![measured(description, vec![], throttle_times)])
    }

    /// Sets quotas at all levels, then repeatedly removes the most specific one.
    fn levels(self, setup: &mut Wire) -> Result<Measurement, String> {
        const KEY: &str = "producer_byte_rate";
        const USER: Option<&str> = Some("ANONYMOUS");
        const CLIENT: Option<&str> = Some("it");
        const LEVELS: [&Entity; 8] = [
            &[("user", USER), ("client-id", CLIENT)],
            &[("user", USER), ("client-id", None)],
            &[("user", USER)],
            &[("user", None), ("client-id", CLIENT)],
            &[("user", None), ("client-id", None)],
            &[("user", None)],
            &[("client-id", CLIENT)],
            &[("client-id", None)],
        ];
        for (level, bytes) in LEVELS.iter().zip((10_000..).step_by(1000)) {
            set(setup, level, KEY, Some(f64::from(bytes)))?;
        }
        let mut throttle_times = Vec::new();
        for level in LEVELS {
            thread::sleep(APPLY_DELAY);
            throttle_times.push(produce(&mut self.connect("it")?, 250_000)?);
            set(setup, level, KEY, None)?;
        }
        Ok(measured("throttle times by level", vec![], throttle_times))
    }

    fn connections(self, setup: &mut Wire) -> Result<Measurement, String> {
        let address = &[("ip", Some("127.0.0.1"))];
        set(setup, address, "connection_creation_rate", Some(1.0))?;
        thread::sleep(APPLY_DELAY);
        let closed_after = |_| {
            let started_at = Instant::now();
            let response = self.connect("setup")?.call(8, &MetadataRequest::default());
            Ok(response.map_or(started_at.elapsed().as_millis() as i64, |_| 0))
        };
        let closed_after: Result<Vec<i64>, String> = (0..14).map(closed_after).collect();
        Ok(measured("when connections end", vec![], closed_after?))
    }
}

/// Repeats an operation for two cycles and returns the running total after each second.
fn by_second(mut operation: impl FnMut() -> Result<i64, String>) -> Result<Vec<i64>, String> {
    let started_at = Instant::now();
    let mut sums = vec![0; ROUNDS.as_secs() as usize];
    while started_at.elapsed() < ROUNDS {
        let amount = operation()?;
        let second = started_at.elapsed().as_secs() as usize;
        sums.iter_mut().skip(second).for_each(|sum| *sum += amount);
    }
    Ok(sums)
}

fn set(
    setup: &mut Wire,
    entity: &Entity,
    key: &'static str,
    value: Option<f64>,
) -> Result<(), String> {
    let part = |(kind, name): &(&'static str, Option<&'static str>)| EntityData {
        entity_type: (*kind).into(),
        entity_name: name.map(Str::from),
    };
    let op = OpData {
        key: key.into(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
    };
    let entry = EntryData {
        entity: entity.iter().map(part).collect(),
        ops: vec![op],
    };
    let request = AlterClientQuotasRequest {
        entries: vec![entry],
        validate_only: false,
    };
    let response = setup.call(1, &request)?;
    match response.entries[0].error_code {
        0 => Ok(()),
        _ => Err(format!("{response:?}")),
    }
}

/// Produces and returns the throttle time.
fn produce(wire: &mut Wire, bytes: usize) -> Result<i64, String> {
    let mut batch = BatchBuilder::new(Codec::NONE);
    let value = vec![b'x'; bytes];
    let record = NewRecord {
        value: Some(&value),
        ..NewRecord::default()
    };
    batch
        .append(record)
        .map_err(|reason| format!("{reason:?}"))?;
    let data = PartitionProduceData {
        index: 0,
        records: Some(Records::Bytes(batch.build().to_bytes())),
    };
    let topic = TopicProduceData {
        name: TOPIC.into(),
        partition_data: vec![data],
        ..TopicProduceData::default()
    };
    let request = ProduceRequest {
        acks: 1,
        timeout_ms: TIMEOUT_MS,
        topic_data: vec![topic],
        ..ProduceRequest::default()
    };
    let response = wire.call(9, &request)?;
    match response.responses[0].partition_responses[0].error_code {
        0 => Ok(i64::from(response.throttle_time_ms)),
        _ => Err(format!("{response:?}")),
    }
}

/// Fetches one batch and returns the throttle time and the number of bytes.
fn fetch(wire: &mut Wire) -> Result<(i64, i64), String> {
    const BYTES_MAX: i32 = 100_000;
    let partition = FetchPartition {
        partition_max_bytes: BYTES_MAX,
        ..FetchPartition::default()
    };
    let topic = FetchTopic {
        topic: TOPIC.into(),
        partitions: vec![partition],
        ..FetchTopic::default()
    };
    let request = FetchRequest {
        replica_id: -1,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: BYTES_MAX,
        session_epoch: -1,
        topics: vec![topic],
        ..FetchRequest::default()
    };
    let response = wire.call(11, &request)?;
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let records = partitions.filter_map(|partition| partition.records.as_ref());
    let bytes = records.map(|records| records.len() as i64).sum();
    Ok((i64::from(response.throttle_time_ms), bytes))
}

/// These functions return the error code and the throttle time.
fn create(
    wire: &mut Wire,
    name: &'static str,
    partitions: i32,
    version: i16,
) -> Result<(i16, i32), String> {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        ..CreateTopicsRequest::default()
    };
    let response = wire.call(version, &request)?;
    Ok((response.topics[0].error_code, response.throttle_time_ms))
}

fn grow(
    wire: &mut Wire,
    name: &'static str,
    count: i32,
    version: i16,
) -> Result<(i16, i32), String> {
    let topic = CreatePartitionsTopic {
        name: name.into(),
        count,
        assignments: None,
    };
    let request = CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        validate_only: false,
    };
    let response = wire.call(version, &request)?;
    Ok((response.results[0].error_code, response.throttle_time_ms))
}

fn delete(wire: &mut Wire, name: &'static str, version: i16) -> Result<(i16, i32), String> {
    let request = DeleteTopicsRequest {
        topic_names: vec![name.into()],
        timeout_ms: TIMEOUT_MS,
        ..DeleteTopicsRequest::default()
    };
    let response = wire.call(version, &request)?;
    Ok((response.responses[0].error_code, response.throttle_time_ms))
}
