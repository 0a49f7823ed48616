//! Drives one group in Milena's coordinator, on a log that accepts every write.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use milena_base::{Epoch, Now, Offset, Prng, Uuid};
use milena_group::assignor::Assignor;
use milena_group::{
    Batch, ConsumerGroupConfig, ConsumerGroupSettings, Effect, Event, GroupConfig,
    GroupCoordinator, GroupShared, KeyValue, LogEnd, Request, RequestContext, Topics,
    TopicsChanged,
};
use milena_protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupCoordinatorKey,
    GroupCoordinatorValue, Str,
};

pub const GROUP: &str = "g";

/// Topics that exist: id and number of partitions.
#[derive(Default)]
pub struct KnownTopics(Mutex<BTreeMap<String, (Uuid, i32)>>);

impl KnownTopics {
    pub fn insert(&self, name: &str, id: Uuid, partitions: i32) {
        let mut topics = self.0.lock().expect("no panic");
        topics.insert(name.to_string(), (id, partitions));
    }

    fn get(&self, name: &str) -> Option<(Uuid, i32)> {
        self.0.lock().expect("no panic").get(name).copied()
    }
}

impl Topics for KnownTopics {
    fn name(&self, id: Uuid) -> Option<Str> {
        let topics = self.0.lock().expect("no panic");
        let found = topics.iter().find(|(_, topic)| topic.0 == id);
        found.map(|(name, _)| Str::copy(name))
    }

    fn id(&self, name: &str) -> Option<Uuid> {
        Some(self.get(name)?.0)
    }

    fn has_partition(&self, name: &str, partition: i32) -> bool {
        let topic = self.get(name);
        topic.is_some_and(|(_, partitions)| (0..partitions).contains(&partition))
    }

    fn partitions(&self, name: &str) -> Option<i32> {
        Some(self.get(name)?.1)
    }

    fn racks(&self, name: &str) -> Option<Vec<Vec<Str>>> {
        let partitions = usize::try_from(self.get(name)?.1).ok()?;
        Some(vec![Vec::new(); partitions])
    }

    fn names(&self) -> milena_group::TopicNames {
        let topics = self.0.lock().expect("no panic");
        topics
            .iter()
            .map(|(name, (id, _))| (Str::copy(name), *id))
            .collect()
    }

    fn version(&self) -> i64 {
        1
    }

    fn consumer_settings(&self, _: &str) -> Option<ConsumerGroupSettings> {
        None
    }
}

/// A member's new target assignment from its record, as `topic:partition,…`.
pub type Target = (String, Vec<String>);

pub struct Driver {
    coordinator: GroupCoordinator<()>,
    pub topics: Arc<KnownTopics>,
    now_ms: u64,
    end: i64,
    /// The target assignments recorded since the last check, in order.
    pub recorded: Vec<Target>,
    /// The members for which records were written since the last check, with one entry per record, because Kafka's
    /// member map may grow with every record.
    pub written: Vec<String>,
    /// The number of computed target assignments.
    pub computed: usize,
}

impl Driver {
    pub fn new(first: Assignor, seed: u64) -> Driver {
        let second = match first {
            Assignor::Uniform => Assignor::Range,
            Assignor::Range => Assignor::Uniform,
        };
        let mut consumer = ConsumerGroupConfig {
            assignors: vec![first, second],
            ..Default::default()
        };
        consumer.defaults.assignment_interval_ms = 0;
        let config = GroupConfig {
            consumer,
            ..Default::default()
        };
        let topics = Arc::new(KnownTopics::default());
        let shared = GroupShared {
            config: Arc::new(config),
            topics: topics.clone(),
        };
        let mut driver = Driver {
            coordinator: GroupCoordinator::new(shared, 1, Prng::new(seed)),
            topics,
            now_ms: 0,
            end: 0,
            recorded: Vec::new(),
            written: Vec::new(),
            computed: 0,
        };
        let epoch = Epoch(1);
        driver.step(Event::Elected { shard: 0, epoch });
        let result = Ok(LogEnd {
            log_end: Offset::ZERO,
            high_watermark: Offset::ZERO,
        });
        driver.step(Event::Loaded {
            shard: 0,
            epoch,
            result,
        });
        driver
    }

    /// Reports that a topic was created or gained partitions.
    pub fn topic_changed(&mut self, name: &str) {
        let changed = TopicsChanged {
            names: [Str::copy(name)].into(),
            has_new_topics: true,
        };
        self.coordinator.notify_all(&changed, self.now());
        self.execute_effects();
    }

    /// Sends a heartbeat and returns the response.
    pub fn heartbeat(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        self.now_ms += 1;
        let context = RequestContext {
            api_version: 1,
            client_id: "c".into(),
            client_host: [127, 0, 0, 1].into(),
            authorizer: None,
        };
        let now = self.now();
        request.dispatch(&mut self.coordinator, (), context, now);
        self.execute_effects()
            .expect("a heartbeat is answered at once")
    }

    fn now(&self) -> Now {
        Now::from_millis(self.now_ms, 1_000_000 + self.now_ms as i64)
    }

    fn step(&mut self, event: Event) {
        self.coordinator.step(event, self.now());
    }

    /// Executes the pending effects and returns the last response.
    fn execute_effects(&mut self) -> Option<ConsumerGroupHeartbeatResponse> {
        let mut last = None;
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                Effect::Respond { response, .. } => {
                    let response: Box<dyn Any> = response;
                    last = response.downcast().ok().map(|response| *response);
                }
                Effect::Load { .. } | Effect::DeferredResponse { .. } => {}
                Effect::Append {
                    shard,
                    batch: Batch::Records(records),
                    ..
                } => {
                    let base = self.end;
                    self.end += records.len() as i64;
                    records.iter().for_each(|record| self.observe(record));
                    let result = Ok(Offset(base));
                    self.step(Event::Appended { shard, result });
                    let offset = Offset(self.end);
                    self.step(Event::HighWatermark { shard, offset });
                }
                Effect::Append { .. } | Effect::TransactionEnded { .. } => {
                    panic!("the driver uses no transactions")
                }
                // These tests have no share groups.
                Effect::Task(_) => {}
            }
        }
        last
    }

    fn observe(&mut self, record: &KeyValue) {
        use GroupCoordinatorKey as Key;
        let key = Key::decode(&record.key).expect("a key of ours");
        let Some(value) = &record.value else {
            return;
        };
        let member_id = match &key {
            Key::ConsumerGroupMemberMetadata(key_fields) => {
                return self.written.push(key_fields.member_id.to_string());
            }
            Key::ConsumerGroupCurrentMemberAssignment(key_fields) => {
                return self.written.push(key_fields.member_id.to_string());
            }
            Key::ConsumerGroupTargetAssignmentMetadata(_) => return self.computed += 1,
            Key::ConsumerGroupTargetAssignmentMember(key_fields) => {
                key_fields.member_id.to_string()
            }
            _ => return,
        };
        let value = GroupCoordinatorValue::decode(key.type_id(), value).expect("a value of ours");
        let (GroupCoordinatorValue::ConsumerGroupTargetAssignmentMember(value), _) = value else {
            panic!("the value of another key");
        };
        let topics = value.topic_partitions.iter().map(|topic| {
            let name = self.topics.name(topic.topic_id).expect("topics stay");
            let partitions: Vec<String> = topic.partitions.iter().map(i32::to_string).collect();
            format!("{name}:{}", partitions.join(","))
        });
        let topics = topics.collect();
        self.recorded.push((member_id, topics));
    }
}
