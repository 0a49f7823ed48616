//! DescribeLogDirs (KIP-113). v4: total and usable bytes. v5: whether the directory is cordoned. Milena's tagged fields
//! report the state of tiered storage, damage, stuck threads, waits for memory, and settings that do not apply.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{ErrorCode, Instant, Now, TopicIdPartition};
use milena_config::{Layers, keys};
use milena_log::LogReader;
use milena_protocol::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic, IgnoredConfig, LostLog,
};
use milena_protocol::{DescribeLogDirsRequest, DescribeLogDirsResponse, Str};
use milena_tiered::store::StoreStatus;

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::dir_index::DirIndex;
use crate::partitions::condition::Activity;
use crate::partitions::dirs::absolute;
use crate::partitions::hosted::Hosted;

type PartitionFilter = Option<BTreeMap<String, BTreeSet<i32>>>;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeLogDirsRequest,
    _: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::Describe, Resource::Cluster) {
        return caller.respond(&DescribeLogDirsResponse {
            // The top-level error code exists only since version 3.
            error_code: if caller.version() < 3 { 0 } else { code.code() },
            ..DescribeLogDirsResponse::default()
        });
    }
    let filter: PartitionFilter = request.topics.map(|topics| {
        // A topic can have several entries.
        let mut requested: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
        for topic in topics {
            let indexes = requested.entry(topic.topic.to_string()).or_default();
            indexes.extend(topic.partitions);
        }
        requested
    });
    let hosted = requested_replicas(broker, &filter);
    let dirs = broker.partitions.dirs.indexed();
    let results = dirs.map(|(index, _)| describe_dir(broker, index, &filter, &hosted, caller.now));
    let refusals = &broker.peers.links.refusals;
    let backup = broker.view.counts.backup.get();
    let remote_segments = broker.view.counts.tiering.lock().remote_segments;
    let memory_wait = broker.view.counts.memory_wait_seconds.max(caller.now.mono);
    let layers = broker.view.layers();
    let config = layers.current();
    caller.respond(&DescribeLogDirsResponse {
        results: results.collect(),
        segment_repair_enabled: config.get(keys::LOG_SEGMENT_REPAIR_ENABLE).into(),
        segment_repairs: broker.damage.describe_segment_repairs(),
        stuck_threads: stuck_threads(broker, caller.now),
        awaits_peers: broker.view.status.read(|it| it.awaits_peers()),
        refusing_brokers: refusals.refusing_brokers(caller.now.mono),
        audit_log_error: audit_log_error(broker, caller.now),
        exporter_problems: broker.view.counts.exporter_problems.all(),
        ignored_configs: ignored_configs(&layers, caller),
        lost_logs: lost_logs(broker, caller.now),
        remote_segments: remote_segments as i64,
        client_problems: broker.view.counts.client_problems.describe(caller.now.mono),
        memory: super::memory_use::describe(&broker.view),
        refusing_pools: broker.view.counts.refusing_pools.describe(caller.now.mono),
        memory_wait_ms: memory_wait.map_or(0, |seconds| (seconds * 1000.0) as i64),
        backup_age_ms: backup.as_ref().map_or(-1, |it| it.age_ms(caller.now.mono)),
        backup_backlog: backup.as_ref().map_or(0, |it| it.backlog),
        second_writer: backup.and_then(|it| it.second_writer).map(Str::from),
        ..remote_status(broker, caller.now)
    })
}

/// `hosted` has the requested replicas of all directories.
fn describe_dir(
    broker: &Broker,
    index: DirIndex,
    filter: &PartitionFilter,
    hosted: &[(TopicIdPartition, Arc<Hosted>)],
    now: Now,
) -> DescribeLogDirsResult {
    let dir = broker.partitions.dirs.get(index);
    let path: Str = absolute(dir.log_dir.path()).display().to_string().into();
    if dir.is_offline() {
        return DescribeLogDirsResult {
            error_code: ErrorCode::KafkaStorageError.code(),
            log_dir: path,
            ..DescribeLogDirsResult::default()
        };
    }

    // A device that hangs must not hide the other directories.
    let is_responsive = !dir.health.is_stalled();
    let space = is_responsive.then(|| broker.partitions.dirs.disk.space(dir.log_dir.path()));
    let (total, free) = space
        .and_then(Result::ok)
        .map_or((-1, -1), |s| (s.total as i64, s.free as i64));

    // A request for a few partitions must not cost a pass over all.
    let damage = match filter {
        None => broker.damage.describe_dir(index, hosted, now),
        Some(_) => DescribeLogDirsResult::default(),
    };
    // At an older version, the controller ignores the cordon and still assigns replicas to the broker.
    let supports_cordons = broker
        .view
        .image()
        .metadata_version()
        .supports_cordoned_log_dirs();
    DescribeLogDirsResult {
        log_dir: path,
        topics: topics_in_dir(broker, hosted, index),
        total_bytes: total,
        usable_bytes: free,
        is_cordoned: supports_cordons && dir.is_cordoned(),
        stray_directories: match filter {
            None if is_responsive => count_stray_directories(broker, index),
            _ => 0,
        },
        ..damage
    }
}

fn ignored_configs(layers: &Layers, caller: &Caller) -> Vec<IgnoredConfig> {
    let may_see_values = || caller.may(Operation::DescribeConfigs, Resource::Cluster);
    let configs = layers.ignored_values().iter().map(|it| IgnoredConfig {
        name: Str::copy(&it.name),
        is_per_broker: it.per_broker,
        suspends_deletion: it.suspends_deletion,
        reason: may_see_values().then(|| Str::copy(&it.reason)),
    });
    configs.collect()
}

/// The loss of a deleted topic is listed only while it explains an outage.
fn lost_logs(broker: &Broker, now: Now) -> Vec<LostLog> {
    let image = broker.view.image();
    let counts = broker.view.counts.tiering.lock();
    let listed = counts
        .losses
        .iter()
        .filter(|loss| loss.is_recent(now) || image.topics.get(loss.id.topic_id).is_some());
    let lost_logs = listed.map(|loss| LostLog {
        topic: Str::copy(&loss.topic),
        partition_index: loss.id.partition,
        first_offset: loss.offsets.start.0,
        end_offset: loss.offsets.end.0,
        is_recent: loss.is_recent(now),
    });
    lost_logs.collect()
}

fn audit_log_error(broker: &Broker, now: Now) -> Option<Str> {
    broker
        .security
        .audit_log()?
        .failure(now.mono)
        .map(Str::from)
}

fn stuck_threads(broker: &Broker, now: Now) -> Option<Str> {
    let stuck = broker.view.counts.activities.stuck(now.mono);
    let descriptions: Vec<String> = stuck.iter().map(ToString::to_string).collect();
    (!stuck.is_empty()).then(|| descriptions.join("; ").into())
}

/// An operator can remove these at any time, so the directory is listed.
fn count_stray_directories(broker: &Broker, dir: DirIndex) -> i32 {
    let strays = broker.partitions.dirs.get(dir).log_dir.count_strays();
    strays.unwrap_or(0) as i32
}

/// A response with only the status of tiered storage.
fn remote_status(broker: &Broker, now: Now) -> DescribeLogDirsResponse {
    let outages = broker.view.counts.tiering.outages();
    let age_ms = |at: Instant| now.mono.since(at).as_millis() as i64;
    let mut outage_ms = outages.failing_since(now.mono).map(age_ms);
    let mut last_error = outages.last_error.map(|(at, error)| (age_ms(at), error));
    // Reads and the check at startup fail without involving an upload or a deletion.
    let store = broker
        .remote
        .storage
        .as_ref()
        .map(|storage| storage.status());
    if let Some(failure) = store.as_ref().and_then(StoreStatus::failure)
        && outage_ms.is_none()
    {
        let age_ms = (now.wall.0 - failure.since.0).max(0);
        let error = format!("The object store failed: {}", failure.last_error);
        outage_ms = Some(age_ms);
        last_error = Some((age_ms, error));
    }
    let (age_ms, error) = last_error.unzip();
    DescribeLogDirsResponse {
        remote_storage_error: error.map(Str::from),
        remote_storage_error_age_ms: age_ms.unwrap_or(-1),
        remote_storage_outage_ms: outage_ms.unwrap_or(-1),
        ..DescribeLogDirsResponse::default()
    }
}

/// The requested partitions that this broker hosts. Those of a topic are adjacent.
fn requested_replicas(
    broker: &Broker,
    filter: &PartitionFilter,
) -> Vec<(TopicIdPartition, Arc<Hosted>)> {
    let Some(topics) = filter else {
        return broker.partitions.all_hosted();
    };

    let mut replicas = Vec::new();
    for (topic, indexes) in topics {
        let Some(topic_id) = broker.view.topic_id(topic) else {
            continue;
        };
        let ids = indexes
            .iter()
            .map(|index| TopicIdPartition::new(topic_id, *index));
        replicas.extend(ids.filter_map(|id| Some((id, broker.partitions.hosted(id)?))));
    }
    replicas
}

/// The replicas in one log directory, including future replicas.
fn topics_in_dir(
    broker: &Broker,
    hosted: &[(TopicIdPartition, Arc<Hosted>)],
    dir: DirIndex,
) -> Vec<DescribeLogDirsTopic> {
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for replicas in hosted.chunk_by(|(left, _), (right, _)| left.topic_id == right.topic_id) {
        let (_, first) = &replicas[0];
        let partitions = topics.entry(&first.partition.name.topic).or_default();
        for (_, hosted) in replicas {
            if hosted.dir() == dir {
                partitions.push(current_replica(broker, hosted));
            }
            let future = hosted.future_replica().filter(|future| future.dir == dir);
            partitions.extend(future.map(|future| future_replica(hosted, &future.reader)));
        }
    }

    topics
        .into_iter()
        .filter(|(_, partitions)| !partitions.is_empty())
        .map(|(name, partitions)| DescribeLogDirsTopic {
            name: Str::copy(name),
            partitions,
        })
        .collect()
}

fn current_replica(broker: &Broker, hosted: &Hosted) -> DescribeLogDirsPartition {
    let tier_stats = broker.view.counts.tiering.partition(hosted.partition.id);
    let (load_error, load_remedy) = broker.partitions.explain_load_failure(hosted).unzip();
    let epoch_fall = hosted.partition.reader().epoch_fall();
    DescribeLogDirsPartition {
        partition_index: hosted.partition.name.partition,
        partition_size: hosted.partition.reader().size_bytes() as i64,
        load_error: load_error.map(Str::from),
        load_remedy: load_remedy.map(Str::from),
        remote_size: tier_stats.map_or(-1, |tier_stats| tier_stats.remote.bytes as i64),
        pending_upload_size: tier_stats.map_or(-1, |tier_stats| tier_stats.copy_lag.bytes as i64),
        held_tombstones: hosted.held_tombstones().count() as i64,
        is_uncleanable: hosted.is_compacted() && !hosted.may(Activity::Compact),
        epoch_fall_offset: epoch_fall.map_or(-1, |offset| offset.0),
        ..DescribeLogDirsPartition::default()
    }
}

fn future_replica(hosted: &Hosted, future: &LogReader) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition {
        partition_index: hosted.partition.name.partition,
        partition_size: future.size_bytes() as i64,
        offset_lag: hosted.partition.reader().log_end() - future.log_end(),
        is_future_key: true,
        ..DescribeLogDirsPartition::default()
    }
}
