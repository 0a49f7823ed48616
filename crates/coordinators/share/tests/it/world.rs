//! A share coordinator with logs under it, and two topics: `t` with four partitions, `u` with one.

use std::sync::{Arc, Mutex};

use milena_base::{Epoch, Now, Prng, Uuid};
use milena_coordinator::{
    Batch, Effect, Event, FakeLogs, KeyValue, Payload, RequestContext, any_request,
};
use milena_protocol::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, Str,
    WriteShareGroupStateRequest, WriteShareGroupStateResponse,
};
use milena_share::{
    Cluster, Prune, ShareConfig, ShareCoordinator, ShareShard, ShareShared, TopicsRemoved,
};

any_request! { ShareShard: StateRequest StateResponse {
    Initialize InitializeShareGroupStateRequest => InitializeShareGroupStateResponse;
    Read ReadShareGroupStateRequest => ReadShareGroupStateResponse;
    Write WriteShareGroupStateRequest => WriteShareGroupStateResponse;
    Delete DeleteShareGroupStateRequest => DeleteShareGroupStateResponse;
    Summary ReadShareGroupStateSummaryRequest => ReadShareGroupStateSummaryResponse;
} }

/// `max.message.bytes` of the coordinator's topic.
pub const MESSAGE_BYTES_MAX: usize = 4096;
pub const T: Uuid = Uuid([1; 16]);
pub const U: Uuid = Uuid([2; 16]);

#[derive(Default)]
struct Topics(Mutex<Vec<(Uuid, i32)>>);

impl Cluster for Topics {
    fn has_partition(&self, topic_id: Uuid, partition: i32) -> bool {
        let topics = self.0.lock().unwrap();
        topics
            .iter()
            .any(|(id, partitions)| *id == topic_id && (0..*partitions).contains(&partition))
    }

    fn message_bytes_max(&self) -> usize {
        MESSAGE_BYTES_MAX
    }
}

/// What the outside sees.
pub enum Output {
    Appended(KeyValue),
    Prune(Prune),
    Reply(StateResponse),
}

pub struct World {
    coordinator: ShareCoordinator<()>,
    topics: Arc<Topics>,
    pub logs: FakeLogs,
    epoch: i32,
    now_ms: u64,
}

impl World {
    pub fn new(config: ShareConfig) -> World {
        let topics = Arc::new(Topics(Mutex::new(vec![(T, 4), (U, 1)])));
        let shared = ShareShared {
            config: Arc::new(config),
            cluster: topics.clone(),
        };
        World {
            coordinator: ShareCoordinator::new(shared, 1, Prng::new(7)),
            topics,
            logs: FakeLogs::default(),
            epoch: 4,
            now_ms: 1_000_000,
        }
    }

    fn now(&self) -> Now {
        Now::from_millis(self.now_ms, self.now_ms as i64)
    }

    /// Another broker led the partition meanwhile.
    pub fn elect(&mut self) -> Vec<Output> {
        self.epoch += 2;
        let (shard, epoch) = (0, Epoch(self.epoch));
        let resigned = Some(Epoch(self.epoch - 1));
        self.step(Event::Resigned {
            shard,
            epoch: resigned,
        });
        let mut outputs = self.step(Event::Elected { shard, epoch });
        for event in self.logs.load(shard, epoch) {
            outputs.extend(self.step(event));
        }
        outputs
    }

    /// The topic `u` is deleted; the coordinator hears of it where `notify`.
    pub fn delete_topic(&mut self, notify: bool) -> Vec<Output> {
        self.topics.0.lock().unwrap().retain(|(id, _)| *id != U);
        if notify {
            let removed = TopicsRemoved(Arc::new([U].into()));
            self.coordinator.notify_all(&removed, self.now());
        }
        self.run_effects()
    }

    pub fn request(&mut self, request: StateRequest) -> Vec<Output> {
        let context = RequestContext {
            api_version: 1,
            client_id: Str::EMPTY,
            client_host: [127, 0, 0, 1].into(),
            authorizer: None,
        };
        let now = self.now();
        request.dispatch(&mut self.coordinator, (), context, now);
        self.run_effects()
    }

    /// Lets time pass, from deadline to deadline.
    pub fn advance(&mut self, millis: u64) -> Vec<Output> {
        let end = self.now_ms + millis;
        let mut outputs = Vec::new();
        while let Some(at) = self.coordinator.next_deadline().map(|at| at.as_millis())
            && at <= end
        {
            self.now_ms = at.max(self.now_ms);
            outputs.extend(self.step(Event::Tick));
        }
        self.now_ms = end;
        outputs
    }

    fn step(&mut self, event: Event) -> Vec<Output> {
        let now = self.now();
        self.coordinator.step(event, now);
        self.run_effects()
    }

    fn run_effects(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                Effect::Task(prune) => outputs.push(Output::Prune(prune)),
                Effect::Respond {
                    response: result, ..
                } => outputs.push(Output::Reply(result.into())),
                Effect::Load { .. } => {}
                Effect::Append {
                    shard,
                    batch: Batch::Records(records),
                    ..
                } => {
                    outputs.extend(records.iter().cloned().map(Output::Appended));
                    let payloads = records.into_iter().map(Payload::Data).collect();
                    for event in self.logs.append(shard, -1, payloads) {
                        let now = self.now();
                        self.coordinator.step(event, now);
                    }
                }
                other => unreachable!("{other:?}"),
            }
        }
        outputs
    }
}
