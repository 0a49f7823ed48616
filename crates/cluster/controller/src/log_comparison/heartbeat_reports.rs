//! Receives log ends in heartbeats, so that an election needs no connection from the controller to a broker.
//!
//! A firewall or a missing credential can make every query fail (`queries.rs`), and some waits for a report have no
//! limit. So each heartbeat response also names the logs that the broker has not reported, and its next heartbeat
//! describes them. That is slower than a query, and only Milena's brokers support it.

use milena_base::{BrokerId, Instant, TopicIdPartition};
use milena_protocol::BrokerHeartbeatRequest;
use milena_protocol::broker_heartbeat_request::ReportedLog;
use milena_protocol::broker_heartbeat_response::QueriedLog;

use super::{EpochEnd, LogEnd};
use crate::Controller;

impl Controller {
    /// Records the log ends in a heartbeat, and returns the logs that the next one should have.
    pub(crate) fn exchange_log_ends(
        &mut self,
        request: &BrokerHeartbeatRequest,
        now: Instant,
    ) -> Vec<QueriedLog> {
        let broker = BrokerId(request.broker_id);
        let queried = self.log_comparison.brokers.entry(broker).or_default();
        let lacks_reports = request.log_ends.is_none();
        if std::mem::replace(&mut queried.lacks_heartbeat_reports, lacks_reports) != lacks_reports
            && self.log_comparison.is_needed()
        {
            self.timers.compare_logs_at(now);
        }
        let Some(reported) = &request.log_ends else {
            return Vec::new();
        };

        for log in reported {
            let key = TopicIdPartition::new(log.topic_id, log.partition_index);
            let report = (request.broker_epoch, log_end(log));
            self.log_comparison
                .add_report(key, log.current_leader_epoch, broker, report);
            self.timers.compare_logs_at(now);
        }
        self.queried_logs(broker)
    }

    fn queried_logs(&self, broker: BrokerId) -> Vec<QueriedLog> {
        let partitions = self.log_comparison.partitions.iter();
        let queried = partitions.filter_map(|(key, leaderless)| {
            let partition = self.state.partition(*key)?;
            let mut unreported = self.unreported(partition, leaderless);
            let deletion = leaderless.missed_deletion.filter(|it| it.replica == broker);
            let is_queried = deletion.is_some() || unreported.any(|id| id == broker);
            is_queried.then(|| QueriedLog {
                topic_id: key.topic_id,
                partition_index: key.partition,
                current_leader_epoch: partition.leader_epoch,
                required_start_offset: deletion.map_or(0, |it| it.start_offset),
            })
        });
        queried.collect()
    }
}

fn log_end(log: &ReportedLog) -> LogEnd {
    let uncommitted_ends = log.uncommitted_ends.iter().map(|end| EpochEnd {
        epoch: end.epoch,
        offset: end.end_offset,
    });
    LogEnd {
        epoch: log.last_epoch,
        offset: log.log_end_offset,
        start_offset: log.log_start_offset,
        recorded_start: log.recorded_start_offset,
        high_watermark: log.high_watermark,
        has_lost_records: log.has_lost_records,
        uncommitted_ends: uncommitted_ends.collect(),
    }
}
