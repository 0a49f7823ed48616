//! An idempotent producer at a fixed rate, with a consumer behind it. They keep their connection while the topic's
//! segments roll and are deleted by size. Record N must be acknowledged and read at offset N.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use milena_base::Timestamp;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::{FetchRequest, InitProducerIdResponse, Str};
use milena_records::{BatchBuilder, Codec, NewRecord};

use super::workloads;
use crate::cluster::until;
use crate::replication::cluster::Client;
use crate::transactional::{now_ms, values};
use crate::wire::{Wire, produce};

pub const TOPIC: &str = "stream";
const VALUE_BYTES: usize = 1024;
/// The timeout for a paused leader.
const TIMEOUT: Duration = Duration::from_secs(3);

pub fn create(client: &Client, replicas: u64) {
    let configs = [
        ("segment.bytes", "4194304"),
        ("retention.bytes", "16777216"),
    ];
    workloads::create(client, TOPIC, replicas, &configs).expect("the stream is created");
}

#[derive(Default)]
pub struct Stream {
    delivered: AtomicU64,
    /// From the first attempt to send each record until it is read.
    latencies: Mutex<Vec<Duration>>,
}

impl Stream {
    /// One record is in flight at a time, so a slow node lowers the rate.
    pub fn run(&self, client: &Client, topic: &str, per_second: u32, is_stopped: &AtomicBool) {
        let producer = client.producer_id();
        let interval = Duration::from_secs(1) / per_second;
        let mut connection = None;
        for number in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
            let started_at = Instant::now();
            let value = value(number);
            let batch = batch(&producer, number, &value);
            connection = Some(until("a delivered record", || {
                let mut wire = connection.take().or_else(|| connect(client, topic))?;
                assert_eq!(
                    write(&mut wire, topic, &batch)?,
                    number,
                    "a record is lost or duplicated"
                );
                assert_eq!(read(&mut wire, topic, number)?, value);
                Some(wire)
            }));
            let latency = started_at.elapsed();
            self.latencies
                .lock()
                .expect("no panic while locked")
                .push(latency);
            self.delivered.fetch_add(1, Ordering::Relaxed);
            thread::sleep(interval.saturating_sub(latency));
        }
    }

    pub fn delivered(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }

    pub fn await_records(&self, count: u64) {
        let target = self.delivered() + count;
        until("the stream continues", || {
            (self.delivered() >= target).then_some(())
        });
    }

    /// The 99.9th percentile of the latencies since the previous call.
    pub fn take_p999(&self) -> Duration {
        self.await_records(1);
        let mut latencies =
            std::mem::take(&mut *self.latencies.lock().expect("no panic while locked"));
        latencies.sort_unstable();
        latencies[latencies.len() * 999 / 1000]
    }
}

pub fn value(number: i64) -> String {
    format!("{number:0VALUE_BYTES$}")
}

pub fn connect(client: &Client, topic: &str) -> Option<Wire> {
    let (_, address) = client.leader(topic, 0)?;
    Some(Wire::try_connect(&address)?.with_timeout(TIMEOUT))
}

fn batch(producer: &InitProducerIdResponse, number: i64, value: &str) -> Bytes {
    let sequence = number as i32 & i32::MAX;
    let mut builder = BatchBuilder::new(Codec::NONE).producer(
        producer.producer_id,
        producer.producer_epoch,
        sequence,
    );
    let record = NewRecord {
        timestamp: Timestamp(now_ms()),
        value: Some(value.as_bytes()),
        ..Default::default()
    };
    builder.append(record).expect("it fits");
    builder.build().to_bytes()
}

fn write(wire: &mut Wire, topic: &str, batch: &Bytes) -> Option<i64> {
    let response = wire.try_call(&produce(topic, batch.clone(), -1), 9)?;
    let partition = &response.responses[0].partition_responses[0];
    (partition.error_code == 0).then_some(partition.base_offset)
}

pub fn read(wire: &mut Wire, topic: &str, offset: i64) -> Option<String> {
    let partition = FetchPartition {
        fetch_offset: offset,
        partition_max_bytes: 1,
        ..Default::default()
    };
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic: Str::copy(topic),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = wire.try_call(&request, 12)?;
    values(&response.responses.first()?.partitions[0]).pop()
}
