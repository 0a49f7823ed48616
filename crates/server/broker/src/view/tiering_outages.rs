//! Records the failures of tiered storage for metrics and DescribeLogDirs, and logs its outages at a bounded rate. Each
//! activity must be reported through only one reporter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, TopicIdPartition};
use tracing::{error, info, warn};

use super::View;
use crate::counters::tiering::{Outage, TieringActivity};

const LOG_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct OutageReporter {
    view: Arc<View>,
    logged_at: BTreeMap<TieringActivity, Instant>,
    /// The outages that were logged, whose end is therefore logged too.
    logged_outages: BTreeSet<TieringActivity>,
    /// The partitions for which each activity fails. `None` stands for the whole store.
    failing: BTreeSet<(TieringActivity, Option<TopicIdPartition>)>,
}

impl OutageReporter {
    pub fn new(view: Arc<View>) -> OutageReporter {
        OutageReporter {
            view,
            logged_at: BTreeMap::new(),
            logged_outages: BTreeSet::new(),
            failing: BTreeSet::new(),
        }
    }

    /// Reports the failure of one partition, or of the whole store. The success of another one does not end it.
    pub fn record_partition_failure(
        &mut self,
        activity: TieringActivity,
        partition: Option<TopicIdPartition>,
        error: &str,
        now: Instant,
    ) {
        self.failing.insert((activity, partition));
        self.record_failure(activity, error, now);
    }

    /// Ends such a failure, and the outage if it was the last one.
    pub fn record_partition_success(
        &mut self,
        activity: TieringActivity,
        partition: Option<TopicIdPartition>,
        now: Instant,
    ) {
        self.failing.remove(&(activity, partition));
        let mut failing = self.failing.range((activity, None)..);
        if failing.next().is_none_or(|(other, _)| *other != activity) {
            self.record_success(activity, now);
        }
    }

    /// Ends the failures of a partition that this broker no longer works on.
    pub fn remove_partition(&mut self, partition: TopicIdPartition, now: Instant) {
        for activity in [
            TieringActivity::Upload,
            TieringActivity::Delete,
            TieringActivity::FindSegments,
            TieringActivity::Decrypt,
        ] {
            self.clear_failure(activity, partition, now);
        }
    }

    /// Ends the failure of an activity that the partition no longer needs.
    pub fn clear_failure(
        &mut self,
        activity: TieringActivity,
        partition: TopicIdPartition,
        now: Instant,
    ) {
        if self.failing.contains(&(activity, Some(partition))) {
            self.record_partition_success(activity, Some(partition), now);
        }
    }

    /// Reports lost records. No success ends that outage, so it lasts until it is idle.
    pub fn record_loss(&mut self, message: &str, now: Instant) {
        error!("{message}. See docs/operations/backup.md.");
        self.record_outage(TieringActivity::RecoverRecords, message, now);
    }

    /// Returns when the outage began.
    fn record_outage(&mut self, activity: TieringActivity, message: &str, now: Instant) -> Instant {
        let mut counts = self.view.counts.tiering.lock();
        let since = counts
            .outages
            .outage(activity, now)
            .map_or(now, |o| o.since);
        let outage = Outage {
            since,
            last_failure: now,
        };
        counts.outages.by_activity.insert(activity, outage);
        counts.outages.last_error = Some((now, message.to_owned()));
        counts
            .outages
            .errors
            .insert(activity, (now, message.to_owned()));
        since
    }

    pub fn record_failure(&mut self, activity: TieringActivity, error: &str, now: Instant) {
        let message = format!(
            "Tiered storage cannot {}: {error}",
            describe_activity(activity)
        );
        let since = self.record_outage(activity, &message, now);
        let logged_at = self.logged_at.get(&activity);
        if logged_at.is_none_or(|at| now.since(*at) >= LOG_INTERVAL) {
            self.logged_at.insert(activity, now);
            self.logged_outages.insert(activity);
            let failing_seconds = now.since(since).as_secs();
            warn!(
                failing_seconds,
                "{message}. The broker retries, and keeps all segments that are not uploaded."
            );
        }
    }

    pub fn record_success(&mut self, activity: TieringActivity, now: Instant) {
        let mut counts = self.view.counts.tiering.lock();
        let outages = &mut counts.outages;
        let outage = outages.by_activity.remove(&activity);
        if outages.errors.remove(&activity).is_some()
            && let Some(remaining) = outages.errors.values().max()
        {
            outages.last_error = Some(remaining.clone());
        }
        drop(counts);
        if let Some(outage) = outage
            && self.logged_outages.remove(&activity)
        {
            let outage_seconds = now.since(outage.since).as_secs();
            info!(
                outage_seconds,
                "Tiered storage can {} again.",
                describe_activity(activity)
            );
        }
    }
}

fn describe_activity(activity: TieringActivity) -> &'static str {
    match activity {
        TieringActivity::Upload => "upload segments",
        TieringActivity::FinalUpload => "upload the rest of a deleted topic",
        TieringActivity::Backup => "write a backup",
        TieringActivity::CleanBackups => "delete outdated backups",
        TieringActivity::VerifyBackup => "verify the backup",
        TieringActivity::Decrypt => "decrypt remote records",
        TieringActivity::ResumeLog => "continue an empty log",
        TieringActivity::CompareLogs => "compare logs with their backup",
        TieringActivity::RecoverRecords => "recover lost records",
        TieringActivity::ListLosses => "list all lost records",
        TieringActivity::Delete => "delete remote segments",
        TieringActivity::VerifyStore => "verify its store",
        TieringActivity::FindSegments => "find remote records",
        TieringActivity::ReadMetadata => "read __remote_log_metadata",
        TieringActivity::WriteMetadata => "write to __remote_log_metadata",
    }
}
