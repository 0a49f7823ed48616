//! A coordinator with an in-memory log. The high watermark follows appends unless it is held back.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use milena_base::{Epoch, ErrorCode, Now, Prng, Uuid};
use milena_coordinator::{FakeLogs, any_request};
use milena_group::{
    Batch, ConsumerGroupSettings, DeletedTopic, Effect, Event, GroupConfig, GroupCoordinator,
    GroupShard, GroupShared, KeyValue, Marker, Payload, RequestContext, StateTask,
    StateTaskResults, StreamsGroupSettings, StreamsHeartbeatResult, Topics, TopicsChanged,
    TopicsDeleted,
};
use milena_protocol::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    DeleteGroupsRequest, DeleteGroupsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, Str, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse, SyncGroupRequest, SyncGroupResponse,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

any_request! { GroupShard: GroupRequest GroupResponse {
    JoinGroup JoinGroupRequest => JoinGroupResponse;
    SyncGroup SyncGroupRequest => SyncGroupResponse;
    Heartbeat HeartbeatRequest => HeartbeatResponse;
    LeaveGroup LeaveGroupRequest => LeaveGroupResponse;
    OffsetCommit OffsetCommitRequest => OffsetCommitResponse;
    OffsetFetch OffsetFetchRequest => OffsetFetchResponse;
    OffsetDelete OffsetDeleteRequest => OffsetDeleteResponse;
    ListGroups ListGroupsRequest => ListGroupsResponse;
    DescribeGroups DescribeGroupsRequest => DescribeGroupsResponse;
    DeleteGroups DeleteGroupsRequest => DeleteGroupsResponse;
    ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse;
    TxnOffsetCommit TxnOffsetCommitRequest => TxnOffsetCommitResponse;
    ShareGroupHeartbeat ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse;
    ShareGroupDescribe ShareGroupDescribeRequest => ShareGroupDescribeResponse;
    DescribeShareGroupOffsets DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse;
    AlterShareGroupOffsets AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse;
    DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse;
    StreamsGroupHeartbeat StreamsGroupHeartbeatRequest => StreamsHeartbeatResult;
    StreamsGroupDescribe StreamsGroupDescribeRequest => StreamsGroupDescribeResponse;
    StreamsGroupTopologyDescriptionUpdate StreamsGroupTopologyDescriptionUpdateRequest =>
        StreamsGroupTopologyDescriptionUpdateResponse;
} }

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// The existing topics (name, id, partitions), the group config overrides, and the number of topic changes.
#[derive(Default)]
pub struct FakeTopics(
    Mutex<BTreeMap<String, (Uuid, i32)>>,
    Mutex<BTreeMap<String, ConsumerGroupSettings>>,
    AtomicI64,
    /// Whether the consumer protocol is disabled.
    pub AtomicBool,
    /// The config overrides of streams groups.
    pub Mutex<Option<StreamsGroupSettings>>,
    /// The number of partition counts that were looked up.
    pub AtomicI64,
    /// Whether `__consumer_offsets` has several replicas.
    pub AtomicBool,
);

impl FakeTopics {
    pub fn create(&self, name: &str, id: u64, partitions: i32) {
        let id = Uuid::from_parts(0, id);
        self.2.fetch_add(1, Ordering::Relaxed);
        self.0
            .lock()
            .unwrap()
            .insert(name.to_string(), (id, partitions));
    }

    pub fn configure(&self, group: &str, settings: ConsumerGroupSettings) {
        self.1.lock().unwrap().insert(group.to_string(), settings);
    }

    pub fn delete(&self, name: &str) -> Uuid {
        self.2.fetch_add(1, Ordering::Relaxed);
        self.0.lock().unwrap().remove(name).expect("it exists").0
    }
}

impl Topics for FakeTopics {
    fn name(&self, id: Uuid) -> Option<Str> {
        let topics = self.0.lock().unwrap();
        let found = topics.iter().find(|(_, (topic_id, _))| *topic_id == id);
        found.map(|(name, _)| Str::copy(name))
    }

    fn id(&self, name: &str) -> Option<Uuid> {
        self.0.lock().unwrap().get(name).map(|(id, _)| *id)
    }

    fn has_partition(&self, name: &str, partition: i32) -> bool {
        let topics = self.0.lock().unwrap();
        let found = topics.get(name);
        found.is_some_and(|(_, partitions)| (0..*partitions).contains(&partition))
    }

    fn partitions(&self, name: &str) -> Option<i32> {
        self.5.fetch_add(1, Ordering::Relaxed);
        let topics = self.0.lock().unwrap();
        topics.get(name).map(|(_, partitions)| *partitions)
    }

    fn racks(&self, name: &str) -> Option<Vec<Vec<Str>>> {
        let partitions = self.partitions(name)?;
        Some(
            (0..partitions)
                .map(|p| vec![Str::from(format!("r{}", p % 3))])
                .collect(),
        )
    }

    fn names(&self) -> milena_group::TopicNames {
        let topics = self.0.lock().unwrap();
        topics
            .iter()
            .map(|(name, (id, _))| (Str::copy(name), *id))
            .collect()
    }

    fn version(&self) -> i64 {
        self.2.load(Ordering::Relaxed)
    }

    fn consumer_groups_enabled(&self) -> bool {
        !self.3.load(Ordering::Relaxed)
    }

    fn may_have_successor(&self, _: i32) -> bool {
        self.6.load(Ordering::Relaxed)
    }

    fn consumer_settings(&self, group_id: &str) -> Option<ConsumerGroupSettings> {
        self.1.lock().unwrap().get(group_id).copied()
    }

    fn streams_settings(&self, _: &str) -> Option<StreamsGroupSettings> {
        self.4.lock().unwrap().clone()
    }
}

pub enum Output {
    Appended(KeyValue),
    /// Appended within this producer's transaction.
    AppendedInTransaction(i64, KeyValue),
    /// The end of this producer's transaction: whether committed.
    Marker(i64, bool),
    Rejected(KeyValue),
    Loading(i32),
    Reply(RequestId, GroupResponse),
    /// A request to the share coordinator.
    Task(StateTask),
    /// The result of writing a transaction marker.
    TransactionEnded(RequestId, ErrorCode),
}

pub struct World {
    pub coordinator: GroupCoordinator<RequestId>,
    pub topics: Arc<FakeTopics>,
    pub logs: FakeLogs,
    pub now_ms: u64,
    pub epoch: i32,
    last_request_id: u64,
}

/// Wall-clock time at the beginning, in milliseconds.
pub const WALL_CLOCK_START_MS: i64 = 1_000_000;

impl World {
    pub fn new(config: GroupConfig, partitions: i32, seed: u64) -> World {
        let topics = Arc::new(FakeTopics::default());
        let prng = Prng::new(seed);
        let shared = GroupShared {
            config: Arc::new(config),
            topics: topics.clone(),
        };
        World {
            coordinator: GroupCoordinator::new(shared, partitions, prng),
            topics,
            logs: FakeLogs::default(),
            now_ms: 0,
            epoch: 0,
            last_request_id: 0,
        }
    }

    pub fn now(&self) -> Now {
        Now::from_millis(self.now_ms, WALL_CLOCK_START_MS + self.now_ms as i64)
    }

    pub fn elect(&mut self, shard: i32) -> Vec<Output> {
        self.epoch += 1;
        let epoch = Epoch(self.epoch);
        let mut outputs = self.step(Event::Elected { shard, epoch });
        outputs.extend(self.finish_load(shard));
        outputs
    }

    pub fn finish_load(&mut self, shard: i32) -> Vec<Output> {
        let events = self.logs.load(shard, Epoch(self.epoch));
        self.step_all(events)
    }

    pub fn resign(&mut self, shard: i32) -> Vec<Output> {
        let epoch = None;
        self.step(Event::Resigned { shard, epoch })
    }

    pub fn request(
        &mut self,
        version: i16,
        client: &str,
        request: impl Into<GroupRequest>,
    ) -> (RequestId, Vec<Output>) {
        self.last_request_id += 1;
        let request_id = RequestId(self.last_request_id);
        let context = RequestContext {
            api_version: version,
            client_id: Str::copy(client),
            client_host: [127, 0, 0, 1].into(),
            authorizer: None,
        };
        let now = self.now();
        request
            .into()
            .dispatch(&mut self.coordinator, request_id, context, now);
        (request_id, self.run_effects())
    }

    pub fn step(&mut self, event: Event) -> Vec<Output> {
        self.coordinator.step(event, self.now());
        self.run_effects()
    }

    fn step_all(&mut self, events: Vec<Event>) -> Vec<Output> {
        events
            .into_iter()
            .flat_map(|event| self.step(event))
            .collect()
    }

    /// Creates or expands a topic.
    pub fn topic_changed(&mut self, name: &str, id: u64, partitions: i32) -> Vec<Output> {
        let created = self.topics.id(name).is_none();
        self.topics.create(name, id, partitions);
        self.notify_topics_changed(name, created)
    }

    fn notify_topics_changed(&mut self, name: &str, has_new_topics: bool) -> Vec<Output> {
        let names = [Str::copy(name)].into();
        let changed = TopicsChanged {
            names,
            has_new_topics,
        };
        self.coordinator.notify_all(&changed, self.now());
        self.run_effects()
    }

    /// Delivers the share coordinator's results.
    pub fn deliver_results(&mut self, results: StateTaskResults) -> Vec<Output> {
        self.coordinator.notify(0, results, self.now());
        self.run_effects()
    }

    /// Makes all appends fail with the error of this name, or succeed again with `NONE`.
    pub fn set_append_error(&mut self, name: &str) {
        let error = milena_base::ErrorCode::ALL
            .iter()
            .find(|e| e.name() == name);
        self.logs.append_error = error.copied().filter(|e| !e.is_none());
    }

    pub fn topic_deleted(&mut self, name: &str) -> Vec<Output> {
        let id = self.topics.delete(name);
        let mut outputs = self.notify_topics_changed(name, false);
        let name = Str::copy(name);
        let deleted = TopicsDeleted([DeletedTopic { name, id }].into());
        self.coordinator.notify_all(&deleted, self.now());
        outputs.extend(self.run_effects());
        outputs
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
        let to_payloads = |records: Vec<KeyValue>| records.into_iter().map(Payload::Data).collect();
        for effect in effects {
            match effect {
                Effect::Respond { reply_to, response } => {
                    outputs.push(Output::Reply(reply_to, response.into()))
                }
                Effect::DeferredResponse { reply_to, response } => {
                    outputs.push(Output::Reply(reply_to, response.build().into()));
                }
                Effect::TransactionEnded { reply_to, error } => {
                    outputs.push(Output::TransactionEnded(reply_to, error));
                }
                Effect::Load { shard, .. } => outputs.push(Output::Loading(shard)),
                Effect::Append { shard, batch, .. } => outputs.extend(match batch {
                    Batch::Records(records) => self.append(shard, -1, to_payloads(records)),
                    Batch::Transactional(producer, records) => {
                        self.append(shard, producer.id, to_payloads(records))
                    }
                    Batch::Marker(marker) => {
                        let committed = marker.committed;
                        let end = Payload::EndTransaction { committed };
                        self.append(shard, marker.producer.id, vec![end])
                    }
                }),
                Effect::Task(task) => outputs.push(Output::Task(task)),
            }
        }
        outputs
    }

    fn append(&mut self, shard: i32, producer_id: i64, payloads: Vec<Payload>) -> Vec<Output> {
        let to_output = |payload: &Payload| match payload {
            Payload::Data(record) if producer_id == -1 => Output::Appended(record.clone()),
            Payload::Data(record) => Output::AppendedInTransaction(producer_id, record.clone()),
            Payload::EndTransaction { committed } => Output::Marker(producer_id, *committed),
        };
        let to_rejected = |payload: &Payload| match payload {
            Payload::Data(record) => Some(Output::Rejected(record.clone())),
            Payload::EndTransaction { .. } => None,
        };
        let mut outputs: Vec<Output> = match self.logs.append_error {
            None => payloads.iter().map(to_output).collect(),
            Some(_) => payloads.iter().filter_map(to_rejected).collect(),
        };
        let events = self.logs.append(shard, producer_id, payloads);
        outputs.extend(self.step_all(events));
        outputs
    }

    /// Writes a transaction marker to a partition.
    pub fn end_transaction(&mut self, shard: i32, marker: Marker) -> (RequestId, Vec<Output>) {
        self.last_request_id += 1;
        let request_id = RequestId(self.last_request_id);
        let now = self.now();
        self.coordinator
            .end_transaction(request_id, shard, marker, now);
        (request_id, self.run_effects())
    }
}
