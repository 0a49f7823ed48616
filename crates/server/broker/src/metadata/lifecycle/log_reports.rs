//! Describes the logs that the controller has queried in a heartbeat response, for the next heartbeat.
//!
//! The controller compares them to elect a leader (`log_comparison.rs` in `controller`). The offsets and epochs are in
//! memory and need no lock, so a disk that hangs does not delay the heartbeat.

use milena_base::{Epoch, Offset, TopicIdPartition};
use milena_controller::{EpochEnd, LogEnd};
use milena_protocol::broker_heartbeat_request::{ReportedLog, UncommittedEnd};
use milena_protocol::broker_heartbeat_response::QueriedLog;
use milena_replica::Partition;

use crate::broker::Broker;
use crate::events::maintenance::HousekeepingTask;
use crate::events::reply::Outbox;
use crate::partitions::epoch_search::{Probe, describe_local_log};

pub(super) struct LogReports {
    broker: Broker,
    /// The logs that the last response has named.
    queried: Vec<QueriedLog>,
}

impl LogReports {
    pub fn new(broker: Broker) -> LogReports {
        LogReports {
            broker,
            queried: Vec::new(),
        }
    }

    pub fn on_queried(&mut self, logs: &[QueriedLog], out: &mut Outbox) {
        for log in logs.iter().filter(|it| it.required_start_offset > 0) {
            out.post(HousekeepingTask::ApplyMissedDeletion {
                partition: TopicIdPartition::new(log.topic_id, log.partition_index),
                leader_epoch: Epoch(log.current_leader_epoch),
                before: Offset(log.required_start_offset),
            });
        }
        self.queried = logs.to_vec();
    }

    /// The controller queries again for a log that this omits.
    pub fn take(&mut self) -> Vec<ReportedLog> {
        let queried = std::mem::take(&mut self.queried);
        queried.iter().filter_map(|it| self.report(it)).collect()
    }

    fn report(&self, queried: &QueriedLog) -> Option<ReportedLog> {
        let id = TopicIdPartition::new(queried.topic_id, queried.partition_index);
        let hosted = self.broker.partitions.hosted_if_open(id)?;
        // In an earlier leader epoch, the replica may still append records.
        let leader_epoch = queried.current_leader_epoch;
        hosted.partition.replica_for(leader_epoch).ok()?;
        if hosted.partition.reader().stored_start() < Offset(queried.required_start_offset) {
            return None;
        }

        let log = describe(&hosted.partition, leader_epoch);
        let uncommitted_ends = log.uncommitted_ends.iter().map(|end| UncommittedEnd {
            epoch: end.epoch,
            end_offset: end.offset,
        });
        Some(ReportedLog {
            topic_id: id.topic_id,
            partition_index: id.partition,
            current_leader_epoch: leader_epoch,
            last_epoch: log.epoch,
            log_start_offset: log.start_offset,
            recorded_start_offset: hosted.partition.reader().recorded_start().0,
            log_end_offset: log.offset,
            high_watermark: log.high_watermark,
            has_lost_records: hosted.has_lost_records(),
            uncommitted_ends: uncommitted_ends.collect(),
        })
    }
}

fn describe(partition: &Partition, leader_epoch: i32) -> LogEnd {
    let offsets = partition.offsets();
    let probe = |epoch| {
        let (epoch, offset) = partition.reader().end_offset_for_epoch(Epoch(epoch))?;
        Some(Probe {
            end: EpochEnd {
                epoch: epoch.0,
                offset: offset.0,
            },
            high_watermark: offsets.high_watermark.0,
        })
    };
    describe_local_log(offsets.log_start.0, offsets.log_end.0, leader_epoch, probe)
}
