//! Continues a log that may have lost its end after the offsets that the backups and the remote segments know.
//!
//! This follows every unclean election and every crash of a partition's last replica, and usually nothing is lost. So a
//! store that fails does not keep the partition offline. The log is then compared when the store responds again, and
//! its lost offsets are reported as assigned again.
//!
//! For example, a replica with the offsets 0 to 79 is elected, and the last backup has a high watermark of 100. If the
//! store responds within 5 seconds, the log continues at 100, and 80 to 99 are reported as lost. Otherwise it continues
//! at 80 and is *uncompared*: it is left out of the backups, which would replace the 100, until a lookup succeeds.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_backup::continuation::{Cause, Loss};
use milena_backup::topic_configs::is_mirror;
use milena_base::{Epoch, Instant, Now, Offset, TopicIdPartition};
use milena_tiered::RemoteLog;
use tracing::warn;

use super::resumption::Resumption;
use super::{Continuations, RemoteLogs};
use crate::counters::tiering::{LostRecords, TieringActivity};
use crate::events::mailbox::Action;
use crate::events::metadata::MetadataEvent;
use crate::events::reply::Outbox;
use crate::events::task::RemoteTask;
use crate::events::tiering::{EmptyLeader, TieringEvent};
use crate::partitions::condition::Defect;

/// The longest time that a leader waits for the store.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause after a failed lookup.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of logs that are continued before the next event is handled.
const LOGS_PER_STEP_MAX: usize = 256;
/// A crash causes one event for each log, so the waiting logs are not scanned after every event.
const SCAN_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug)]
struct Waiting {
    leader: EmptyLeader,
    deadline: Instant,
    /// `None` until a lookup has succeeded.
    backed_up_end: Option<Offset>,
}

/// Where a log ended when its leader epoch began.
#[derive(Clone, Copy, Debug)]
struct UncomparedLog {
    epoch: Epoch,
    log_end: Offset,
}

impl UncomparedLog {
    /// The highest end offset of the backups, and of the segments that earlier leaders have uploaded.
    fn known_end(self, recorded: &RemoteLog, backed_up_end: Offset) -> Offset {
        let uploads = recorded.entries(self.log_end);
        let uploads = uploads.filter(|it| it.is_finished() && it.last_epoch() < self.epoch);
        uploads.fold(backed_up_end, |end, it| end.max(it.end + 1))
    }
}

#[derive(Debug, Default)]
pub(super) struct ShorterLogs {
    waiting: BTreeMap<TopicIdPartition, Waiting>,
    /// The logs that have continued before a lookup succeeded. Their replicas have [`Defect::UncomparedEnd`].
    uncompared: BTreeMap<TopicIdPartition, UncomparedLog>,
    is_looking_up: bool,
    next_scan_at: Instant,
    /// When to repeat a failed lookup.
    retry_at: Option<Instant>,
}

impl ShorterLogs {
    pub fn add(&mut self, leader: EmptyLeader, now: Instant) {
        let waiting = Waiting {
            leader,
            deadline: now + WAIT_MAX,
            backed_up_end: None,
        };
        self.waiting.insert(leader.id, waiting);
    }

    pub fn deadline(&self) -> Option<Instant> {
        let scan_at = (!self.waiting.is_empty()).then_some(self.next_scan_at);
        scan_at.into_iter().chain(self.retry_at).min()
    }
}

impl Continuations {
    /// Releases the leaders whose end is known or whose wait has expired, and looks up the others.
    pub(super) fn continue_shorter_logs(
        &mut self,
        remote: &dyn RemoteLogs,
        now: Now,
        out: &mut Outbox,
    ) {
        if self.shorter_logs.deadline().is_none_or(|at| now.mono < at) {
            return;
        }

        self.shorter_logs.next_scan_at = now.mono + SCAN_INTERVAL;
        self.shorter_logs.retry_at.take_if(|at| *at <= now.mono);

        let is_due = |it: &&Waiting| {
            let is_known = it.backed_up_end.is_some() && !remote.is_loading(it.leader.id);
            is_known || it.deadline <= now.mono || !remote.may_upload()
        };

        let due = self.shorter_logs.waiting.values().filter(is_due);
        let due = Vec::from_iter(due.map(|it| it.leader.id).take(LOGS_PER_STEP_MAX));
        for id in due {
            if let Some(waiting) = self.shorter_logs.waiting.remove(&id) {
                self.continue_shorter_log(&waiting, remote, now, out);
                out.post(MetadataEvent::EmptyLogResumed(id, waiting.leader.epoch));
            }
        }

        self.look_up_backed_up_ends(now.mono, out);
    }

    /// Starts a task that reads the end offsets of all logs from the backups, if any log needs them.
    fn look_up_backed_up_ends(&mut self, now: Instant, out: &mut Outbox) {
        if self.shorter_logs.is_looking_up || self.shorter_logs.retry_at.is_some() {
            return;
        }

        let unknown = self
            .shorter_logs
            .waiting
            .values()
            .filter(|it| it.backed_up_end.is_none());
        let leaders = Vec::from_iter(unknown.map(|it| it.leader));
        if leaders.is_empty() && self.shorter_logs.uncompared.is_empty() {
            // No log needs a lookup that has failed earlier.
            self.outages
                .record_success(TieringActivity::CompareLogs, now);
            return;
        }

        self.shorter_logs.is_looking_up = true;
        let lookup = self.lookup();
        out.post(Action::Remote(RemoteTask(Box::pin(async move {
            let backups = lookup
                .read_backups()
                .await
                .map_err(|error| error.to_string());
            let end_offsets =
                backups.map(|it| it.map(|logs| logs.high_watermarks()).unwrap_or_default());
            TieringEvent::BackedUpEnds(leaders, end_offsets).into()
        }))));
    }

    pub fn on_backed_up_ends(
        &mut self,
        leaders: &[EmptyLeader],
        end_offsets: Result<BTreeMap<TopicIdPartition, Offset>, String>,
        remote: &dyn RemoteLogs,
        now: Now,
    ) {
        self.shorter_logs.is_looking_up = false;

        let end_offsets = match end_offsets {
            Ok(end_offsets) => end_offsets,
            Err(reason) => {
                self.shorter_logs.retry_at = Some(now.mono + RETRY_INTERVAL);
                let error = format!(
                    "{reason}. If a log has lost its end, those offsets are assigned again"
                );
                self.outages
                    .record_failure(TieringActivity::CompareLogs, &error, now.mono);
                return;
            }
        };

        self.outages
            .record_success(TieringActivity::CompareLogs, now.mono);
        let end_of = |id: &TopicIdPartition| end_offsets.get(id).copied().unwrap_or(Offset::ZERO);
        for leader in leaders {
            let waiting = self.shorter_logs.waiting.get_mut(&leader.id);
            if let Some(waiting) = waiting.filter(|it| it.leader == *leader) {
                waiting.backed_up_end = Some(end_of(&leader.id));
            }
        }

        // The logs that have continued meanwhile can now be compared, and then be backed up again.
        let uncompared = std::mem::take(&mut self.shorter_logs.uncompared);
        for (id, log) in uncompared {
            let circumstance = "continued while the store failed";
            let known_end = log.known_end(&remote.recorded_log(id), end_of(&id));
            self.report_reused_offsets(id, log, known_end, circumstance, now);
            if let Some(hosted) = self.broker.partitions.hosted_if_open(id) {
                hosted.condition.set(Defect::UncomparedEnd, false);
            }
        }
    }

    /// Moves the log's end to the highest known offset, if that is higher.
    fn continue_shorter_log(
        &mut self,
        waiting: &Waiting,
        remote: &dyn RemoteLogs,
        now: Now,
        out: &mut Outbox,
    ) {
        let leader = waiting.leader;
        // A read-only copy must not take over what its original has written since.
        let Some(hosted) = self.hosted(leader.id).filter(|_| remote.may_upload()) else {
            return;
        };

        let offsets = hosted.partition.offsets();
        let mut log = UncomparedLog {
            epoch: leader.epoch,
            log_end: offsets.log_end,
        };

        let name = &hosted.partition.name;
        let backed_up_end = waiting.backed_up_end.unwrap_or(Offset::ZERO);
        let known_end = log.known_end(&remote.recorded_log(leader.id), backed_up_end);
        let loss = Loss {
            cause: Cause::UncleanLeader,
            surviving: offsets.log_start..offsets.log_end,
            known_end,
            is_mirror: is_mirror(&self.broker.view.image(), &name.topic),
        };

        if known_end > offsets.log_end {
            let resumption = Resumption {
                epoch: leader.epoch,
                loss,
                remote: None,
            };
            if let Err(reason) = self.resume(&hosted, resumption, now, out) {
                warn!(
                    "{name} cannot continue after its lost offsets, so they may be assigned again: {reason}"
                );
                let circumstance = "could not continue after it";
                self.report_reused_offsets(leader.id, log, known_end, circumstance, now);
            }
            log.log_end = known_end;
        }

        if waiting.backed_up_end.is_none() {
            hosted.condition.set(Defect::UncomparedEnd, true);
            self.shorter_logs.uncompared.insert(leader.id, log);
        }
    }

    /// Compares a log that has continued at its own end, and lists the offsets that it lacks.
    fn report_reused_offsets(
        &mut self,
        id: TopicIdPartition,
        log: UncomparedLog,
        known_end: Offset,
        circumstance: &str,
        now: Now,
    ) {
        let image = self.broker.view.image();
        let assigned = image.topics.partition(id.topic_id, id.partition);
        // The backup may have the offsets of a later leader.
        let is_same_leader = assigned.is_some_and(|it| it.leader_epoch == log.epoch.0);
        let Some(topic) = image.topics.get(id.topic_id).filter(|_| is_same_leader) else {
            return;
        };

        let offsets = log.log_end..known_end;
        if offsets.is_empty() {
            return;
        }

        let message = format!(
            "The leader of {}-{} had a shorter log than its predecessor, and {circumstance}. The offsets {} to {} are \
             lost, and are assigned again",
            topic.name,
            id.partition,
            offsets.start,
            offsets.end - 1
        );
        let lost = LostRecords {
            topic: topic.name.to_string(),
            id,
            offsets,
            found_at: now.wall,
        };
        self.add_loss(lost, &message, now.mono);
    }
}
