//! A coordinator with in-memory logs. The high watermark follows appends unless it is held back, and the test controls
//! when markers are written.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI16, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use milena_base::{Epoch, Now, Prng, TopicPartition};
use milena_coordinator::Shard;
use milena_coordinator::{FakeLogs, any_request};
use milena_protocol::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
    ListTransactionsRequest, ListTransactionsResponse, Str,
};
use milena_txn::{
    Batch, Cluster, Effect, Event, KeyValue, Markers, MarkersWritten, Payload, ProducerIds,
    RequestContext, TxnConfig, TxnCoordinator, TxnShard, TxnShared,
};

any_request! { TxnShard: TxnRequest TxnResponse {
    InitProducerId InitProducerIdRequest => InitProducerIdResponse;
    AddPartitionsToTxn AddPartitionsToTxnRequest => AddPartitionsToTxnResponse;
    AddOffsetsToTxn AddOffsetsToTxnRequest => AddOffsetsToTxnResponse;
    EndTxn EndTxnRequest => EndTxnResponse;
    ListTransactions ListTransactionsRequest => ListTransactionsResponse;
    DescribeTransactions DescribeTransactionsRequest => DescribeTransactionsResponse;
} }

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

pub struct FakeCluster {
    pub version: AtomicI16,
    pub topics: Mutex<BTreeMap<String, i32>>,
    next_id: AtomicI64,
    id_block_end: AtomicI64,
}

impl FakeCluster {
    pub fn grant_ids(&self, count: i64) {
        self.id_block_end.fetch_add(count, Ordering::Relaxed);
    }

    pub fn exhaust_ids(&self) {
        let next = self.next_id.load(Ordering::Relaxed);
        self.id_block_end.store(next, Ordering::Relaxed);
    }
}

impl ProducerIds for FakeCluster {
    fn next_id(&self) -> Option<i64> {
        let next = self.next_id.load(Ordering::Relaxed);
        if next >= self.id_block_end.load(Ordering::Relaxed) {
            return None;
        }
        self.next_id.store(next + 1, Ordering::Relaxed);
        Some(next)
    }
}

impl Cluster for FakeCluster {
    fn has_partition(&self, topic: &str, partition: i32) -> bool {
        let topics = self.topics.lock().unwrap();
        let count = topics.get(topic).copied().unwrap_or(0);
        (0..count).contains(&partition)
    }

    fn offsets_partition(&self, _group: &str) -> TopicPartition {
        TopicPartition::new("__consumer_offsets", 3)
    }

    fn transaction_version(&self) -> i16 {
        self.version.load(Ordering::Relaxed)
    }
}

pub enum Output {
    Appended(KeyValue),
    Rejected(KeyValue),
    Loading(i32),
    Markers(Markers),
    Reply(RequestId, Box<TxnResponse>),
}

pub struct World {
    pub coordinator: TxnCoordinator<RequestId>,
    pub cluster: Arc<FakeCluster>,
    pub logs: FakeLogs,
    pub pending_markers: Vec<Markers>,
    pub epoch: i32,
    now_ms: u64,
    last_request_id: u64,
}

impl World {
    pub fn new(config: TxnConfig, partitions: i32) -> World {
        let cluster = Arc::new(FakeCluster {
            version: AtomicI16::new(2),
            topics: Mutex::new(BTreeMap::from([("t".to_string(), 4), ("u".to_string(), 2)])),
            next_id: AtomicI64::new(1000),
            id_block_end: AtomicI64::new(2000),
        });
        let prng = Prng::new(7);
        let shared = TxnShared {
            config: Arc::new(config),
            producer_ids: cluster.clone(),
            cluster: cluster.clone(),
        };
        World {
            coordinator: TxnCoordinator::new(shared, partitions, prng),
            cluster,
            logs: FakeLogs::default(),
            pending_markers: Vec::new(),
            epoch: 4,
            now_ms: 1_000_000,
            last_request_id: 0,
        }
    }

    fn now(&self) -> Now {
        Now::from_millis(self.now_ms, self.now_ms as i64)
    }

    pub fn elect(&mut self, shard: i32) -> Vec<Output> {
        self.epoch += 1;
        let epoch = Epoch(self.epoch);
        let mut outputs = self.step(Event::Elected { shard, epoch });
        let events = self.logs.load(shard, epoch);
        outputs.extend(self.step_all(events));
        outputs
    }

    /// Rewrites the last record of shard 0, and loads the shard again.
    pub fn set_last_producer_epoch(&mut self, epoch: i16) {
        self.resign(0);
        let last = self.logs.records.get_mut(&0).unwrap().last_mut().unwrap();
        let Payload::Data(stored) = &mut last.payload else {
            panic!("the coordinator writes no marker to its own log");
        };
        let mut record = TxnShard::decode(stored.clone()).unwrap().unwrap();
        record.transaction.as_mut().unwrap().producer_epoch = epoch;
        *stored = TxnShard::encode(&record).unwrap();
        self.elect(0);
    }

    pub fn resign(&mut self, shard: i32) -> Vec<Output> {
        self.step(Event::Resigned { shard, epoch: None })
    }

    pub fn request(&mut self, version: i16, request: TxnRequest) -> (RequestId, Vec<Output>) {
        self.last_request_id += 1;
        let request_id = RequestId(self.last_request_id);
        let context = RequestContext {
            api_version: version,
            client_id: Str::EMPTY,
            client_host: [127, 0, 0, 1].into(),
            authorizer: None,
        };
        let now = self.now();
        request.dispatch(&mut self.coordinator, request_id, context, now);
        (request_id, self.run_effects())
    }

    /// Writes all pending markers.
    pub fn write_markers(&mut self) -> Vec<Output> {
        self.write_markers_with_ahead(0)
    }

    /// The same, if so many partitions of each transaction have a later producer epoch.
    pub fn write_markers_with_ahead(&mut self, count: usize) -> Vec<Output> {
        let mut outputs = Vec::new();
        for markers in std::mem::take(&mut self.pending_markers) {
            let ahead = markers.partitions.iter().take(count).cloned();
            let written = MarkersWritten::from(&markers).with_partitions_ahead(ahead.collect());
            let now = self.now();
            self.coordinator.notify(markers.shard, written, now);
            outputs.extend(self.run_effects());
        }
        outputs
    }

    pub fn step(&mut self, event: Event) -> Vec<Output> {
        let now = self.now();
        self.coordinator.step(event, now);
        self.run_effects()
    }

    fn step_all(&mut self, events: Vec<Event>) -> Vec<Output> {
        events
            .into_iter()
            .flat_map(|event| self.step(event))
            .collect()
    }

    /// Advances the clock, stopping at each deadline.
    pub fn advance_clock(&mut self, millis: u64) -> Vec<Output> {
        let end = self.now_ms + millis;
        let mut outputs = Vec::new();
        loop {
            let deadline = self.coordinator.next_deadline().map(|at| at.as_millis());
            match deadline.filter(|at| *at <= end) {
                Some(at) => self.now_ms = at.max(self.now_ms),
                None => break,
            }
            outputs.extend(self.step(Event::Tick));
        }
        self.now_ms = end;
        outputs
    }

    /// Advances the high watermark to the end of each log.
    pub fn release_high_watermarks(&mut self) -> Vec<Output> {
        let events = self.logs.release_high_watermarks();
        self.step_all(events)
    }

    fn run_effects(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        let effects: Vec<_> = std::iter::from_fn(|| self.coordinator.poll()).collect();
        for effect in effects {
            match effect {
                Effect::Task(markers) => {
                    self.pending_markers.push(markers.clone());
                    outputs.push(Output::Markers(markers));
                }
                Effect::Respond { reply_to, response } => {
                    outputs.push(Output::Reply(reply_to, Box::new(response.into())));
                }
                Effect::DeferredResponse { reply_to, response } => {
                    outputs.push(Output::Reply(reply_to, Box::new(response.build().into())));
                }
                Effect::Load { shard, .. } => outputs.push(Output::Loading(shard)),
                Effect::Append {
                    shard,
                    batch: Batch::Records(records),
                    ..
                } => outputs.extend(self.append(shard, records)),
                Effect::Append { .. } | Effect::TransactionEnded { .. } => {
                    unreachable!("the coordinator's own records are in no transaction")
                }
            }
        }
        outputs
    }

    fn append(&mut self, shard: i32, records: Vec<KeyValue>) -> Vec<Output> {
        let to_output = match self.logs.append_error {
            None => Output::Appended,
            Some(_) => Output::Rejected,
        };
        let mut outputs: Vec<Output> = records.iter().cloned().map(to_output).collect();
        let payloads = records.into_iter().map(Payload::Data).collect();
        let events = self.logs.append(shard, -1, payloads);
        outputs.extend(self.step_all(events));
        outputs
    }
}
