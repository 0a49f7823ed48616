//! Writes to a compacted topic and checks that each key keeps its last value across cleanings.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use milena_base::Timestamp;
use milena_protocol::Records;
use milena_records::{BatchBuilder, Codec, NewRecord, batches};

use super::workloads;
use crate::replication::cluster::Client;
use crate::transactional::{eventually, fetch_request, now_ms};
use crate::wire::{Wire, produce};

pub const TOPIC: &str = "table";
const KEYS: u64 = 200;
const PAUSE: Duration = Duration::from_millis(50);

/// The last acknowledged value of each key, or `None` if the key was deleted.
#[derive(Debug, Default)]
pub struct Table(BTreeMap<String, Option<String>>);

pub fn create(client: &Client, replicas: u64) {
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "10000"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", "10000"),
    ];
    workloads::create(client, TOPIC, replicas, &configs).expect("the table is made");
}

impl Table {
    /// Writes keys in turn, retrying each until it is acknowledged, and occasionally deletes one.
    pub fn write(&mut self, client: &Client, is_stopped: &AtomicBool) {
        for number in 0u64.. {
            if is_stopped.load(Ordering::Relaxed) {
                return;
            }
            let key = format!("{}", number * 7919 % KEYS);
            let value = (number % 4 > 0).then(|| format!("{number}"));
            let batch = keyed_batch(&key, value.as_deref());
            eventually("an acknowledged record", || {
                let (_, leader) = client.leader(TOPIC, 0)?;
                let request = produce(TOPIC, batch.clone(), -1);
                let response = Wire::try_connect(&leader)?.try_call(&request, 9)?;
                let code = response.responses[0].partition_responses[0].error_code;
                (code == 0).then_some(())
            });
            self.0.insert(key, value);
            thread::sleep(PAUSE);
        }
    }

    pub fn check(&self, client: &Client) {
        let found = read(client);
        for (key, value) in &self.0 {
            let actual = found.get(key).cloned().flatten();
            assert_eq!(actual, *value, "key {key} has not its last value");
        }
        println!("soak: {} keys have their last values", self.0.len());
    }
}

fn keyed_batch(key: &str, value: Option<&str>) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(now_ms()),
        key: Some(key.as_bytes()),
        value: value.map(str::as_bytes),
        headers: &[],
    };
    builder.append(record).expect("it fits");
    builder.build().to_bytes()
}

/// Reads the whole topic and returns the final values.
fn read(client: &Client) -> BTreeMap<String, Option<String>> {
    let (_, leader) = eventually("a leader", || client.leader(TOPIC, 0));
    let mut wire = Wire::connect(&leader);
    let (mut found, mut next) = (BTreeMap::new(), 0);
    while next < wire.log_end(TOPIC) {
        let request = fetch_request(&mut wire, TOPIC, next, 0);
        let response = wire.call(&request, 17);
        let data = &response.responses[0].partitions[0];
        let Some(Records::Bytes(bytes)) = &data.records else {
            panic!("no records at {next}: error {}", data.error_code);
        };
        for batch in batches(bytes.clone()).map_while(Result::ok) {
            next = batch.header().next_offset().0;
            for record in batch.records(Default::default()) {
                let record = record.expect("a record");
                let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).expect("text");
                let key = text(record.key.expect("a key"));
                found.insert(key, record.value.map(text));
            }
        }
    }
    found
}
