//! The parts of the coordinator mailbox that are specific to groups: transactional offset commits and topic changes.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{BrokerId, ErrorCode, Now, Prng, Uuid};
use milena_config::GroupSettings;
use milena_config::{BrokerKey, GroupKey, keys};
use milena_coordinator::{Effect, Owner, Producer, Request, RequestContext, Response, owner_of};
use milena_group::{
    ConsumerGroupSettings, GroupConfig, GroupShard, GroupShared, StreamsGroupSettings, TopicNames,
    Topics, TopicsChanged,
};
use milena_metadata::ConfigResource;
use milena_protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_protocol::{DescribeShareGroupOffsetsRequest, Str};
use milena_records::Codec;
use milena_replica::TransactionCheck;

use crate::broker::Broker;
use crate::coordinators::client_requests;
use crate::coordinators::group_states::ShareStateRequests;
use crate::coordinators::mailbox::{Coordinator, CoordinatorHooks, EffectOf, MailboxOptions};
use crate::coordinators::routes::route_groups_event;
use crate::counters::memory::ShardEntries;
use crate::events::coordinators::{
    self, CoordinatorEvent, DispatcherOf, GroupsEvent, GroupsKind, GroupsRequester, RespondTo,
};
use crate::events::lag_sampler::{LagSamplerEvent, SampledGroups};
use crate::events::mailbox::Action;
use crate::events::reply::{Outbox, ReplyTo};
use crate::events::shards::Sharded;
use crate::view::group_cache::MetadataDerivedCache;
use crate::view::{View, configs, topics};
use crate::waiting::Waiting;
use crate::waiting::parked::WatchKey;

/// The number of groups that one step adds to a lag sample.
const STEP_SAMPLED_GROUPS_MAX: usize = 2000;

/// One shard of the groups' mailbox.
pub type Groups = Coordinator<GroupHooks>;

/// The coordinator's view of the topics that exist.
struct ImageTopics {
    view: Arc<View>,
    streams_settings_cache: MetadataDerivedCache<Option<StreamsGroupSettings>>,
}

impl Topics for ImageTopics {
    fn name(&self, id: Uuid) -> Option<Str> {
        self.view.topic_name(id)
    }

    fn id(&self, name: &str) -> Option<Uuid> {
        self.view.topic_id(name)
    }

    fn has_partition(&self, name: &str, partition: i32) -> bool {
        self.view.has_partition(name, partition)
    }

    fn partitions(&self, name: &str) -> Option<i32> {
        let image = self.view.image();
        let topic = image.topics.named(name)?;
        i32::try_from(topic.partitions.len()).ok()
    }

    fn racks(&self, name: &str) -> Option<Vec<Vec<Str>>> {
        let image = self.view.image();
        let topic = image.topics.named(name)?;
        let racks = |replicas: &[BrokerId]| {
            let brokers = replicas.iter().filter_map(|id| image.cluster.broker(*id));
            let mut racks: Vec<Str> = brokers.filter_map(|broker| broker.rack.clone()).collect();
            racks.sort();
            racks
        };
        Some(
            topic
                .partitions
                .values()
                .map(|p| racks(&p.replicas))
                .collect(),
        )
    }

    fn names(&self) -> TopicNames {
        self.view.image().topics.ids_by_name().clone()
    }

    fn version(&self) -> i64 {
        self.view.image().provenance.offset.0
    }

    fn may_have_successor(&self, partition: i32) -> bool {
        let image = self.view.image();
        let topic = image.topics.named(topics::CONSUMER_OFFSETS);
        let assigned = topic.and_then(|it| it.partitions.get(&partition));
        assigned.is_none_or(|it| it.replicas != [self.view.node()])
    }

    fn consumer_groups_enabled(&self) -> bool {
        self.is_enabled("consumer", "group.version")
    }

    fn may_roll_back_migration(&self) -> bool {
        self.view.image().configs.is_migration_unfinished()
    }

    fn consumer_settings(&self, group_id: &str) -> Option<ConsumerGroupSettings> {
        self.timing_settings(&CONSUMER_KEYS, group_id)
    }

    fn share_groups_enabled(&self) -> bool {
        self.view.image().features.level("share.version") > 0
    }

    fn share_settings(&self, group_id: &str) -> Option<ConsumerGroupSettings> {
        self.timing_settings(&SHARE_KEYS, group_id)
    }

    fn streams_groups_enabled(&self) -> bool {
        self.is_enabled("streams", "streams.version")
    }

    fn streams_settings(&self, group_id: &str) -> Option<StreamsGroupSettings> {
        self.streams_settings_cache
            .get_or_compute(&self.view, group_id, || {
                self.resolve_streams_settings(group_id)
            })
    }
}

/// A group key, and the broker key that gives its default.
type InheritedKey = (GroupKey<i32>, BrokerKey<i32>);

struct TimingKeys {
    session_timeout_ms: InheritedKey,
    heartbeat_interval_ms: InheritedKey,
    assignment_interval_ms: InheritedKey,
}

const CONSUMER_KEYS: TimingKeys = TimingKeys {
    session_timeout_ms: (
        keys::group::CONSUMER_SESSION_TIMEOUT_MS,
        keys::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
    ),
    heartbeat_interval_ms: (
        keys::group::CONSUMER_HEARTBEAT_INTERVAL_MS,
        keys::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
    ),
    assignment_interval_ms: (
        keys::group::CONSUMER_ASSIGNMENT_INTERVAL_MS,
        keys::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
    ),
};

const SHARE_KEYS: TimingKeys = TimingKeys {
    session_timeout_ms: (
        keys::group::SHARE_SESSION_TIMEOUT_MS,
        keys::GROUP_SHARE_SESSION_TIMEOUT_MS,
    ),
    heartbeat_interval_ms: (
        keys::group::SHARE_HEARTBEAT_INTERVAL_MS,
        keys::GROUP_SHARE_HEARTBEAT_INTERVAL_MS,
    ),
    assignment_interval_ms: (
        keys::group::SHARE_ASSIGNMENT_INTERVAL_MS,
        keys::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS,
    ),
};

impl ImageTopics {
    fn resolve_streams_settings(&self, group_id: &str) -> Option<StreamsGroupSettings> {
        let settings = self.group_settings(group_id)?;
        let tags = settings.get(keys::group::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS);
        let assignor = settings.get(keys::group::STREAMS_ASSIGNOR_NAME);
        Some(StreamsGroupSettings {
            session_timeout_ms: settings.get(keys::group::STREAMS_SESSION_TIMEOUT_MS),
            heartbeat_interval_ms: settings.get(keys::group::STREAMS_HEARTBEAT_INTERVAL_MS),
            assignment_interval_ms: settings.get(keys::group::STREAMS_ASSIGNMENT_INTERVAL_MS),
            initial_rebalance_delay_ms: settings
                .get(keys::group::STREAMS_INITIAL_REBALANCE_DELAY_MS),
            standby_replicas: settings.get(keys::group::STREAMS_NUM_STANDBY_REPLICAS),
            task_offset_interval_ms: settings.get(keys::group::STREAMS_TASK_OFFSET_INTERVAL_MS),
            acceptable_recovery_lag: settings.get(keys::group::STREAMS_ACCEPTABLE_RECOVERY_LAG),
            rack_tags: tags.iter().map(|tag| Str::copy(tag)).collect(),
            assignor: Str::copy(assignor.unwrap_or("sticky")),
        })
    }

    /// Whether a group protocol is enabled both on this broker and by the cluster's feature level.
    fn is_enabled(&self, protocol: &str, feature: &str) -> bool {
        let layers = self.view.layers();
        let protocols = layers
            .current()
            .get(keys::GROUP_COORDINATOR_REBALANCE_PROTOCOLS);
        let level = self.view.image().features.level(feature);
        level > 0 && protocols.iter().any(|name| name == protocol)
    }

    /// Read on every call, because group and broker configs can change.
    fn timing_settings(
        &self,
        timing: &TimingKeys,
        group_id: &str,
    ) -> Option<ConsumerGroupSettings> {
        let overrides = self
            .view
            .image()
            .configs
            .get(&ConfigResource::group(group_id));
        let layers = self.view.layers();
        let broker = layers.current();
        // Resolving all of a group's settings is too expensive for each heartbeat.
        let get = |(group_key, broker_key): InheritedKey| match overrides.get(group_key.name()) {
            Some(text) => GroupSettings::resolve_int(broker, group_key, text),
            None => Some(broker.get(broker_key)),
        };
        Some(ConsumerGroupSettings {
            session_timeout_ms: get(timing.session_timeout_ms)?,
            heartbeat_interval_ms: get(timing.heartbeat_interval_ms)?,
            assignment_interval_ms: get(timing.assignment_interval_ms)?,
        })
    }

    /// Returns `None` if a stored value cannot be parsed.
    fn group_settings(&self, group_id: &str) -> Option<GroupSettings> {
        let overrides = configs::overrides(&self.view.image(), &ConfigResource::group(group_id));
        GroupSettings::resolve(self.view.layers().current(), &overrides).ok()
    }
}

pub struct GroupHooks {
    owner: Owner,
    /// The verification of each producer's next transactional batch in a partition. It is kept until the batch is
    /// appended or its request completes.
    txn_checks: BTreeMap<(i32, i64), (ReplyTo, TransactionCheck)>,
    waiting: Arc<Waiting>,
    share_state_requests: ShareStateRequests,
}

impl Groups {
    /// `load_buffer_bytes` is the read size for loading a partition (`offsets.load.buffer.size`). `codec` compresses written
    /// batches (`offsets.topic.compression.codec`).
    pub fn sharded(
        broker: &Broker,
        config: GroupConfig,
        load_buffer_bytes: u32,
        codec: Codec,
        prng: Prng,
    ) -> Sharded<Groups> {
        let settings = &broker.view.settings;
        let layers = broker.view.layers();
        let initialize_timeout = keys::GROUP_SHARE_INITIALIZE_RETRY_INTERVAL_MS;
        let initialize_timeout = layers.current().millis(initialize_timeout);
        let config = Arc::new(config);
        let options = MailboxOptions {
            threads: settings.threads.groups,
            partitions: settings.offsets_topic_partitions,
            load_buffer_bytes,
            codec,
        };
        Groups::with_hooks(broker, &options, prng, route_groups_event, |owner| {
            let shared = GroupShared {
                config: config.clone(),
                topics: Arc::new(ImageTopics {
                    view: broker.view.clone(),
                    streams_settings_cache: MetadataDerivedCache::default(),
                }),
            };
            let hooks = GroupHooks {
                owner,
                txn_checks: BTreeMap::new(),
                waiting: broker.waiting.clone(),
                share_state_requests: ShareStateRequests::new(
                    broker.clone(),
                    owner,
                    initialize_timeout,
                ),
            };
            (hooks, shared)
        })
    }
}

impl GroupHooks {
    /// Adds some groups of this mailbox to a sample, and passes it on. The last mailbox reports it.
    fn sample_groups(
        &self,
        mut sampled: Box<SampledGroups>,
        include_shares: bool,
        after: Option<(i32, Str)>,
        dispatcher: &mut DispatcherOf<GroupsKind>,
        now: Now,
        out: &mut Outbox,
    ) {
        let after = add_groups(dispatcher, &mut sampled, after, now);
        let mailbox = self.owner.index + usize::from(after.is_none());
        if mailbox < self.owner.count {
            out.post(GroupsEvent::SampleLag {
                include_shares,
                mailbox,
                after,
                sampled,
            });
        } else {
            report_sampled_groups(dispatcher, sampled, include_shares, now, out);
        }
    }
}

impl CoordinatorHooks for GroupHooks {
    type Kind = GroupsKind;
    const ACTION: fn(CoordinatorEvent<GroupsKind>) -> Action = Action::Groups;
    const TOPIC: &'static str = topics::CONSUMER_OFFSETS;
    const CONTENT_DESCRIPTION: &'static str = "groups and offsets";

    fn count_entries(shard: &GroupShard) -> ShardEntries {
        ShardEntries {
            groups: shard.groups().len() as i64,
            offsets: shard.offsets().len() as i64,
            ..ShardEntries::default()
        }
    }

    fn on_event(
        &mut self,
        event: GroupsEvent,
        dispatcher: &mut DispatcherOf<GroupsKind>,
        now: Now,
        out: &mut Outbox,
    ) {
        match event {
            GroupsEvent::TxnOffsetCommit { commit, txn_check } => {
                let to = commit.caller.to;
                let request = &commit.request;
                let producer = (dispatcher.shard_of(&request.group_id), request.producer_id);
                if owner_of(producer.0, self.owner.count) != self.owner.index {
                    // It was routed before the number of partitions was known. A handoff would lose its verification.
                    return out.post(GroupsEvent::TxnOffsetCommit { commit, txn_check });
                }
                self.txn_checks.insert(producer, (to, txn_check));
                let to =
                    |filters| RespondTo::Other(GroupsRequester::Producer(to, filters, producer));
                client_requests::dispatch_request::<GroupsKind, _>(*commit, to, dispatcher, now);
            }
            GroupsEvent::EndTransaction {
                shard,
                marker,
                requester,
            } => {
                let to = RespondTo::Other(GroupsRequester::Marker(requester));
                dispatcher.end_transaction(to, shard, marker, now);
            }
            GroupsEvent::TopicsDeleted(deleted) => dispatcher.notify_all(&deleted, now),
            GroupsEvent::ShareStateResult {
                collector_id,
                partition,
                result,
            } => {
                let requests = &mut self.share_state_requests;
                let complete = requests.on_state_result(collector_id, partition, result, now, out);
                if let Some((shard, results)) = complete {
                    dispatcher.notify(shard, results, now);
                }
            }
            GroupsEvent::EndOffsetResult(response) => {
                if let Some((shard, results)) = self.share_state_requests.on_end_offset(response) {
                    dispatcher.notify(shard, results, now);
                }
            }
            GroupsEvent::SampleLag {
                include_shares,
                after,
                sampled,
                ..
            } => self.sample_groups(sampled, include_shares, after, dispatcher, now, out),
            GroupsEvent::TopicsChanged {
                names,
                has_new_topics,
            } => {
                let changed = TopicsChanged {
                    names: names.into(),
                    has_new_topics,
                };
                dispatcher.notify_all(&changed, now);
                // This follows the elections, so that a waiting client finds an active coordinator.
                self.waiting.notify(WatchKey::InternalTopic, out);
            }
        }
    }

    fn on_response(
        &mut self,
        to: GroupsRequester,
        response: Box<dyn Response>,
        _: Now,
        out: &mut Outbox,
    ) {
        match to {
            GroupsRequester::Producer(to, filters, producer) => {
                let is_same_request = |(reply_to, _): &(ReplyTo, TransactionCheck)| *reply_to == to;
                if self.txn_checks.get(&producer).is_some_and(is_same_request) {
                    self.txn_checks.remove(&producer);
                }
                coordinators::respond(to, filters, response, out);
            }
            GroupsRequester::Marker(_) => {
                unreachable!("a marker's only response is that it was written")
            }
            GroupsRequester::LagSampler => {
                let response: Box<dyn Any> = response;
                out.actions.extend(
                    response
                        .downcast()
                        .ok()
                        .map(|offsets| LagSamplerEvent::ShareOffsets(offsets).into()),
                );
            }
        }
    }

    fn execute(
        &mut self,
        effect: EffectOf<GroupsKind>,
        _: &mut DispatcherOf<GroupsKind>,
        now: Now,
        out: &mut Outbox,
    ) {
        match effect {
            Effect::TransactionEnded {
                reply_to: RespondTo::Other(GroupsRequester::Marker(requester)),
                error,
            } => requester.on_result(to_leader_error(error), out),
            Effect::Task(task) => self.share_state_requests.start_task(task, now, out),
            _ => {}
        }
    }

    fn txn_check(&mut self, shard: i32, producer: Producer) -> TransactionCheck {
        let entry = self.txn_checks.remove(&(shard, producer.id));
        entry.map_or(TransactionCheck::AlreadyOpen, |(_, txn_check)| txn_check)
    }

    fn is_quick(event: &GroupsEvent) -> bool {
        matches!(
            event,
            GroupsEvent::TxnOffsetCommit { .. } | GroupsEvent::EndTransaction { .. }
        )
    }
}

/// Adds the committed state of this mailbox's next groups to a sample. Returns the last one, unless all are added.
fn add_groups(
    dispatcher: &DispatcherOf<GroupsKind>,
    sampled: &mut SampledGroups,
    after: Option<(i32, Str)>,
    now: Now,
) -> Option<(i32, Str)> {
    let runtime = dispatcher.runtime();
    let (first_index, last_group) = after.unzip();
    let length_max = sampled.groups.len() + STEP_SAMPLED_GROUPS_MAX;
    for index in runtime
        .active_shards()
        .filter(|index| Some(*index) >= first_index)
    {
        let Some((shard, committed)) = runtime.loaded_shard(index) else {
            continue;
        };
        let after = last_group.clone().filter(|_| Some(index) == first_index);
        let summaries = shard.summaries(&committed, after, now.mono);
        let remaining = length_max - sampled.groups.len();
        sampled.groups.extend(summaries.take(remaining));
        if let Some(last) = sampled.groups.get(length_max - 1) {
            return Some((index, last.id.clone()));
        }
        sampled.offsets.push(committed.offsets);
    }
    None
}

/// Reports the groups of all mailboxes. If `include_shares` is true, share group progress follows.
fn report_sampled_groups(
    dispatcher: &mut DispatcherOf<GroupsKind>,
    mut sampled: Box<SampledGroups>,
    include_shares: bool,
    now: Now,
    out: &mut Outbox,
) {
    let share_groups = sampled.groups.iter().filter(|group| group.kind == "share");
    let groups = share_groups.map(|group| DescribeShareGroupOffsetsRequestGroup {
        group_id: group.id.clone(),
        topics: None,
    });
    let groups: Vec<_> = groups.filter(|_| include_shares).collect();
    sampled.awaits_share_offsets = !groups.is_empty();
    out.post(LagSamplerEvent::Groups(sampled));
    if !groups.is_empty() {
        let context = RequestContext::internal(1);
        let request = DescribeShareGroupOffsetsRequest { groups };
        request.dispatch(
            dispatcher,
            RespondTo::Other(GroupsRequester::LagSampler),
            context,
            now,
        );
    }
}

/// Maps a coordinator error to the error of a partition leader, as Kafka does when the coordinator has moved.
fn to_leader_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator => ErrorCode::NotLeaderOrFollower,
        other => other,
    }
}
