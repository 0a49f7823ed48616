//! DescribeLogDirs (KIP-113). v4: total and usable bytes. v5: whether the directory is cordoned. Milena's tagged fields
//! report the state of tiered storage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{ErrorCode, Instant, TopicIdPartition};
use milena_log::LogReader;
use milena_protocol::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use milena_protocol::{DescribeLogDirsRequest, DescribeLogDirsResponse, Str};

use super::{Api, Broker, Caller, On, Operation, Outbox, Reply, Resource};
use crate::partitions::hosted::Hosted;

type PartitionFilter = Option<BTreeMap<String, BTreeSet<i32>>>;

pub(super) const API: Api = Api {
    on: On::Brokers,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeLogDirsRequest,
    _: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.need(Operation::Describe, Resource::Cluster) {
        return caller.answer(&DescribeLogDirsResponse {
            // The top-level error code exists only since version 3.
            error_code: if caller.version() < 3 { 0 } else { code.code() },
            ..DescribeLogDirsResponse::default()
        });
    }
    let wanted: PartitionFilter = request.topics.map(|topics| {
        let topics = topics.into_iter();
        topics
            .map(|t| (t.topic.to_string(), t.partitions.into_iter().collect()))
            .collect()
    });
    let hosted = broker.partitions.all_hosted();
    let dirs = broker.partitions.dirs.all().iter().enumerate();
    let results = dirs.map(|(index, dir)| {
        let path: Str = dir.log_dir.path().display().to_string().into();
        if dir.is_offline() {
            return DescribeLogDirsResult {
                error_code: ErrorCode::KafkaStorageError.code(),
                log_dir: path,
                ..DescribeLogDirsResult::default()
            };
        }
        let space = broker.partitions.dirs.disk.space(dir.log_dir.path());
        let (total, free) = space.map_or((-1, -1), |s| (s.total as i64, s.free as i64));
        DescribeLogDirsResult {
            log_dir: path,
            topics: topics(broker, &hosted, index, &wanted),
            total_bytes: total,
            usable_bytes: free,
            is_cordoned: dir.is_cordoned(),
            ..DescribeLogDirsResult::default()
        }
    });
    let health = broker.view.counts.tiering.health();
    let age_ms =
        |at: Option<Instant>| at.map_or(-1, |at| caller.now.mono.since(at).as_millis() as i64);
    let (failed_at, error) = health.last_error.clone().unzip();
    caller.answer(&DescribeLogDirsResponse {
        results: results.collect(),
        remote_storage_error: error.map(Str::from),
        remote_storage_error_age_ms: age_ms(failed_at),
        remote_storage_outage_ms: age_ms(health.failing_since(caller.now.mono)),
        ..DescribeLogDirsResponse::default()
    })
}

/// The replicas in one log directory, including future replicas.
fn topics(
    broker: &Broker,
    hosted: &[(TopicIdPartition, Arc<Hosted>)],
    dir: usize,
    wanted: &PartitionFilter,
) -> Vec<DescribeLogDirsTopic> {
    let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for (_, hosted) in hosted {
        let name = &hosted.partition.name;
        let asked = |w: &BTreeMap<String, BTreeSet<i32>>| {
            w.get(&name.topic)
                .is_some_and(|p| p.contains(&name.partition))
        };
        if !wanted.as_ref().is_none_or(asked) {
            continue;
        }
        let current = (hosted.dir() == dir).then(|| current(broker, hosted));
        let future = hosted.future().filter(|future| future.dir == dir);
        let future = future.map(|future| copy(hosted, &future.reader));
        for partition in current.into_iter().chain(future) {
            let partitions = topics.entry(name.topic.clone()).or_default();
            partitions.push(partition);
        }
    }
    let topics = topics.into_iter();
    topics
        .map(|(name, partitions)| DescribeLogDirsTopic {
            name: name.into(),
            partitions,
        })
        .collect()
}

fn current(broker: &Broker, hosted: &Hosted) -> DescribeLogDirsPartition {
    let tiers = broker.view.counts.tiering.partition(hosted.partition.id);
    DescribeLogDirsPartition {
        partition_index: hosted.partition.name.partition,
        partition_size: hosted.partition.reader().size_bytes() as i64,
        remote_size: tiers.map_or(-1, |tiers| tiers.remote.bytes as i64),
        pending_upload_size: tiers.map_or(-1, |tiers| tiers.copy_lag.bytes as i64),
        ..DescribeLogDirsPartition::default()
    }
}

fn copy(hosted: &Hosted, copy: &LogReader) -> DescribeLogDirsPartition {
    DescribeLogDirsPartition {
        partition_index: hosted.partition.name.partition,
        partition_size: copy.size_bytes() as i64,
        offset_lag: hosted.partition.reader().log_end() - copy.log_end(),
        is_future_key: true,
        ..DescribeLogDirsPartition::default()
    }
}
