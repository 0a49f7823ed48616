//! The leaders that wait for the store, and the lookups that end their wait.
//!
//! Empty and shorter logs have a task each. Listing the segments of empty logs can take longer than a shorter log
//! waits.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Epoch, Instant, Now, Offset, Prng, TopicIdPartition};
use milena_metadata::Image;
use milena_node_dirs::recovery::{Generation, Origin};
use milena_tiered::RemoteLog;

use super::lookup::Query;
use super::{Continuations, RemoteLogs};
use crate::counters::tiering::TieringActivity;
use crate::events::controller_call::generation_request;
use crate::events::mailbox::Action;
use crate::events::metadata::MetadataEvent;
use crate::events::reply::Outbox;
use crate::events::task::RemoteTask;
use crate::events::tiering::{EmptyLeader, ResumePoint, TieringEvent};
use crate::partitions::condition::Defect;

/// The longest time that the leader of a shorter log waits for the store.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause after a failed lookup.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of empty logs that are looked up at once.
const LOOKUPS_MAX: usize = 32;
/// The number of shorter logs that are continued before the next event is handled.
const LOGS_PER_STEP_MAX: usize = 256;
/// A crash causes one event for each log, so the queue is not scanned after every event.
const SCAN_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
enum Wait {
    Empty {
        look_up_at: Instant,
    },
    Shorter {
        deadline: Instant,
        /// `None` until a lookup has succeeded.
        backed_up_end: Option<Offset>,
    },
}

/// Where a log ended when its leader epoch began.
#[derive(Clone, Copy, Debug)]
pub(super) struct EpochStart {
    pub epoch: Epoch,
    pub log_end: Offset,
}

impl EpochStart {
    /// The highest end offset of the backups, and of the segments that earlier leaders have uploaded.
    pub fn known_end(self, recorded: &RemoteLog, backed_up_end: Offset) -> Offset {
        let uploads = recorded.entries(self.log_end);
        let uploads = uploads.filter(|it| it.is_finished() && it.last_epoch() < self.epoch);
        uploads.fold(backed_up_end, |end, it| end.max(it.end + 1))
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// A later election replaces the entry of an earlier one.
    waiting: BTreeMap<TopicIdPartition, (EmptyLeader, Wait)>,
    /// The logs that have continued before a lookup succeeded. Their replicas have [`Defect::UncomparedEnd`].
    uncompared: BTreeMap<TopicIdPartition, EpochStart>,
    next_scan_at: Instant,
    is_looking_up_empty_logs: bool,
    is_reading_ends: bool,
    /// When to repeat a failed read of the backed-up ends.
    read_ends_at: Option<Instant>,
}

impl Queue {
    /// The wait of a leader, unless it has ended since its lookup began.
    fn wait_of(&mut self, leader: EmptyLeader) -> Option<&mut Wait> {
        let (waiting, wait) = self.waiting.get_mut(&leader.id)?;
        (*waiting == leader).then_some(wait)
    }

    /// The next timer. Times that have passed belong to logs that wait for an event.
    fn next_timer(&self, now: Instant) -> Instant {
        let times = self.waiting.values().map(|(_, wait)| match wait {
            Wait::Empty { look_up_at } => *look_up_at,
            Wait::Shorter { deadline, .. } => *deadline,
        });
        let times = times.chain(self.read_ends_at).filter(|at| *at > now);
        times.min().unwrap_or(Instant::NEVER)
    }
}

impl Continuations {
    pub fn add_empty_log(&mut self, leader: EmptyLeader) {
        let look_up_at = Instant::ZERO;
        let wait = Wait::Empty { look_up_at };
        self.queue.waiting.insert(leader.id, (leader, wait));
    }

    pub fn add_shorter_log(&mut self, leader: EmptyLeader, now: Instant) {
        let wait = Wait::Shorter {
            deadline: now + WAIT_MAX,
            backed_up_end: None,
        };
        self.queue.waiting.insert(leader.id, (leader, wait));
    }

    fn remove(&mut self, id: TopicIdPartition, now: Instant) {
        self.queue.waiting.remove(&id);
        self.outages
            .clear_failure(TieringActivity::ResumeLog, id, now);
    }

    /// Lets a replica lead.
    fn release(&mut self, leader: EmptyLeader, now: Instant, out: &mut Outbox) {
        self.remove(leader.id, now);
        out.post(MetadataEvent::EmptyLogResumed(leader.id, leader.epoch));
    }

    /// Releases the leaders that need not wait any longer, and looks up the others. Returns when to call this again,
    /// unless there is an event before.
    pub(super) fn scan_if_due(
        &mut self,
        remote: &dyn RemoteLogs,
        now: Now,
        out: &mut Outbox,
    ) -> Instant {
        if self.queue.waiting.is_empty() && self.queue.read_ends_at.is_none() {
            return Instant::NEVER;
        }
        if now.mono < self.queue.next_scan_at {
            return self.queue.next_scan_at;
        }
        self.queue.next_scan_at = now.mono + SCAN_INTERVAL;

        let image = self.broker.view.image();
        let mut queries = Vec::new();
        let mut continued_count = 0;
        for (leader, wait) in Vec::from_iter(self.queue.waiting.values().copied()) {
            match wait {
                // A read-only copy must not take over what its original has written since.
                _ if !remote.may_upload() => self.release(leader, now.mono, out),
                Wait::Empty { look_up_at } => {
                    let is_ready = self.check_empty_log(leader, &image, remote, now.mono, out);
                    let has_room =
                        !self.queue.is_looking_up_empty_logs && queries.len() < LOOKUPS_MAX;
                    if is_ready && has_room && look_up_at <= now.mono {
                        let is_tiered = is_tiered(&image, leader.id);
                        queries.push((leader, is_tiered.then(|| remote.recorded_log(leader.id))));
                    }
                }
                Wait::Shorter {
                    deadline,
                    backed_up_end,
                } => {
                    let is_known = backed_up_end.is_some() && !remote.is_loading(leader.id);
                    if (is_known || deadline <= now.mono) && continued_count < LOGS_PER_STEP_MAX {
                        continued_count += 1;
                        self.continue_shorter_log(leader, backed_up_end, remote, now, out);
                    }
                }
            }
        }
        self.look_up_empty_logs(queries, out);
        self.read_backed_up_ends(now.mono, out);

        if continued_count == LOGS_PER_STEP_MAX {
            self.queue.next_scan_at
        } else {
            self.queue.next_timer(now.mono)
        }
    }

    /// Ends the wait of an empty log that needs no lookup. Returns whether it needs one, and is ready for it.
    fn check_empty_log(
        &mut self,
        leader: EmptyLeader,
        image: &Image,
        remote: &dyn RemoteLogs,
        now: Instant,
        out: &mut Outbox,
    ) -> bool {
        let id = leader.id;
        let assigned = image.topics.partition(id.topic_id, id.partition);
        if assigned.is_none_or(|it| it.leader_epoch > leader.epoch.0) {
            self.remove(id, now);
            return false;
        }

        let is_loaded = remote.is_loaded_as_leader(id, leader.epoch);
        // A log that was never written to does not depend on the store.
        let is_unused = is_loaded && !leader.is_new_log && !remote.has_recorded_log(id);
        if !is_unused {
            return is_loaded || !is_tiered(image, id);
        }
        if Generation::from_image(image).is_some() {
            self.add_shorter_log(leader, now);
        } else {
            self.release(leader, now, out);
        }
        false
    }

    fn look_up_empty_logs(&mut self, queries: Vec<Query>, out: &mut Outbox) {
        if queries.is_empty() {
            return;
        }
        self.queue.is_looking_up_empty_logs = true;
        let lookup = self.lookup();
        out.post(Action::Remote(RemoteTask(Box::pin(async move {
            TieringEvent::EmptyLogsLookedUp(lookup.run(queries).await).into()
        }))));
    }

    /// Continues each log at its resume point. One that cannot continue yet is looked up again.
    pub fn on_empty_logs_looked_up(
        &mut self,
        results: Vec<(EmptyLeader, Result<ResumePoint, String>)>,
        prng: &mut Prng,
        now: Now,
        out: &mut Outbox,
    ) {
        self.queue.is_looking_up_empty_logs = false;
        let mut ending_generation = None;
        for (leader, result) in results {
            let Some(Wait::Empty { look_up_at }) = self.queue.wait_of(leader) else {
                continue;
            };
            *look_up_at = now.mono + RETRY_INTERVAL;
            let Some(hosted) = self.hosted(leader.id) else {
                continue;
            };

            let result = result.and_then(|point| match &point.ending_generation {
                Some(id) => {
                    ending_generation = Some(id.clone());
                    Err(format!("the controller has not ended generation {id} yet, which keeps its lost records"))
                }
                None => self.resume_lost_log(&hosted, leader.epoch, point, now, out),
            });

            if let Err(reason) = result {
                let error = format!("{} stays offline, because {reason}", hosted.partition.name);
                let activity = TieringActivity::ResumeLog;
                let id = Some(leader.id);
                self.outages
                    .record_partition_failure(activity, id, &error, now.mono);
            } else {
                self.release(leader, now.mono, out);
            }
        }

        if let Some(id) = ending_generation {
            self.end_generation(&id, prng, now, out);
        }
    }

    /// Asks the controller to begin a successor of the generation `id`, unless it has done so already.
    fn end_generation(&mut self, id: &str, prng: &mut Prng, now: Now, out: &mut Outbox) {
        let current = Generation::from_image(&self.broker.view.image());
        if current.is_some_and(|current| current.id == id) {
            let proposal = &mut self.proposal;
            proposal.take_if(|it| !it.is_child_of(id));
            let next = proposal.get_or_insert_with(|| {
                Generation::new(prng.next_u64(), Origin::Truncated, Some(id), now.wall)
            });
            self.broker
                .view
                .call_controller(generation_request(next), None, out);
        }
    }

    /// Starts a task that reads the end offsets of all logs from the backups, if any shorter log needs them.
    fn read_backed_up_ends(&mut self, now: Instant, out: &mut Outbox) {
        let queue = &mut self.queue;
        queue.read_ends_at.take_if(|at| *at <= now);
        if queue.is_reading_ends || queue.read_ends_at.is_some() {
            return;
        }

        let unknown = queue.waiting.values().filter_map(|(leader, wait)| {
            matches!(
                wait,
                Wait::Shorter {
                    backed_up_end: None,
                    ..
                }
            )
            .then_some(*leader)
        });
        let leaders = Vec::from_iter(unknown);
        if leaders.is_empty() && queue.uncompared.is_empty() {
            // No log needs a lookup that has failed earlier.
            self.outages
                .record_success(TieringActivity::CompareLogs, now);
            return;
        }

        queue.is_reading_ends = true;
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
        self.queue.is_reading_ends = false;

        let end_offsets = match end_offsets {
            Ok(end_offsets) => end_offsets,
            Err(reason) => {
                self.queue.read_ends_at = Some(now.mono + RETRY_INTERVAL);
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
            if let Some(Wait::Shorter { backed_up_end, .. }) = self.queue.wait_of(*leader) {
                *backed_up_end = Some(end_of(&leader.id));
            }
        }

        // The logs that have continued meanwhile can now be compared, and then be backed up again.
        let uncompared = std::mem::take(&mut self.queue.uncompared);
        for (id, start) in uncompared {
            let circumstance = "continued while the store failed";
            let known_end = start.known_end(&remote.recorded_log(id), end_of(&id));
            self.report_reused_offsets(id, start, known_end, circumstance, now);
            if let Some(hosted) = self.broker.partitions.hosted_if_open(id) {
                hosted.condition.set(Defect::UncomparedEnd, false);
            }
        }
    }

    /// Releases a shorter log. Without `backed_up_end`, it is compared later.
    fn continue_shorter_log(
        &mut self,
        leader: EmptyLeader,
        backed_up_end: Option<Offset>,
        remote: &dyn RemoteLogs,
        now: Now,
        out: &mut Outbox,
    ) {
        if let Some(hosted) = self.hosted(leader.id) {
            let mut start = EpochStart {
                epoch: leader.epoch,
                log_end: hosted.partition.reader().log_end(),
            };
            let recorded = remote.recorded_log(leader.id);
            let known_end = start.known_end(&recorded, backed_up_end.unwrap_or(Offset::ZERO));
            if known_end > start.log_end {
                self.resume_shorter_log(&hosted, start, known_end, now, out);
                start.log_end = known_end;
            }
            if backed_up_end.is_none() {
                hosted.condition.set(Defect::UncomparedEnd, true);
                self.queue.uncompared.insert(leader.id, start);
            }
        }
        self.release(leader, now.mono, out);
    }
}

fn is_tiered(image: &Image, id: TopicIdPartition) -> bool {
    let topic = image.topics.get(id.topic_id);
    topic.is_some_and(|topic| image.configs.is_tiered(&topic.name))
}
