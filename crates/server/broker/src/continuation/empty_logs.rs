//! Continues a log that its elected leader has lost, after the highest offset that the store knows.
//!
//! A leader with an empty disk would assign offset 0 again, and consumers that are further ahead would miss its
//! records. So the metadata mailbox keeps such a replica from leading (`metadata/publisher/empty_logs.rs`), and passes
//! it here:
//!
//! 1. A task *looks up* the *resume point*: the highest end offset in the backups and among the remote segments.
//! 2. If the current *generation*, which is one series of backups, has records of the log, the controller begins a new
//!    one, and the lookup is repeated. Backups of the emptied log would otherwise replace those records.
//! 3. The log continues at the resume point. A tiered log keeps its remote segments, and any other starts there.
//! 4. The loss is reported, and the metadata mailbox lets the replica lead.
//!
//! The partition has no leader meanwhile, also for as long as the store fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_backup::continuation::{Cause, Loss};
use milena_backup::topic_configs::is_mirror;
use milena_base::{Epoch, Instant, Now, Offset, Prng, TopicIdPartition};
use milena_node_dirs::recovery::{Generation, Origin};

use super::resumption::Resumption;
use super::{Continuations, RemoteLogs};
use crate::counters::tiering::TieringActivity;
use crate::events::controller_call::generation_request;
use crate::events::mailbox::Action;
use crate::events::metadata::MetadataEvent;
use crate::events::reply::Outbox;
use crate::events::task::RemoteTask;
use crate::events::tiering::{EmptyLeader, ResumePoint, TieringEvent};
use crate::partitions::hosted::Hosted;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of logs that are looked up at once.
const LOOKUPS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct EmptyLogs {
    /// Each with the time of its next lookup.
    waiting: BTreeMap<TopicIdPartition, (EmptyLeader, Instant)>,
    is_looking_up: bool,
    /// The generation that was last requested. A repeated request must not begin another one.
    proposal: Option<Generation>,
}

impl EmptyLogs {
    pub fn add(&mut self, leader: EmptyLeader) {
        self.waiting.insert(leader.id, (leader, Instant::ZERO));
    }

    pub fn retry_times(&self) -> impl Iterator<Item = Instant> {
        self.waiting.values().map(|(_, at)| *at)
    }
}

impl Continuations {
    /// Starts one task for the waiting logs that are due, and releases those that need no lookup.
    pub(super) fn look_up_empty_logs(
        &mut self,
        remote: &dyn RemoteLogs,
        now: Instant,
        out: &mut Outbox,
    ) {
        if self.empty_logs.is_looking_up || self.empty_logs.waiting.is_empty() {
            return;
        }

        let image = self.broker.view.image();
        let mut queries = Vec::new();
        for (leader, at) in Vec::from_iter(self.empty_logs.waiting.values().copied()) {
            let id = leader.id;
            let assigned = image.topics.partition(id.topic_id, id.partition);
            let topic = image.topics.get(id.topic_id);
            let is_elected = assigned.is_some_and(|it| it.leader_epoch <= leader.epoch.0);
            let Some(topic) = topic.filter(|_| is_elected) else {
                self.stop_waiting(id, now);
                continue;
            };

            let is_tiered = image.configs.is_tiered(&topic.name);
            let is_loaded = remote.is_loaded_as_leader(id, leader.epoch);
            // A log that was never written to does not depend on the store.
            let is_unused = is_loaded && !leader.is_new_log && !remote.has_recorded_log(id);
            // A read-only copy must not take over what its original has written since.
            if !remote.may_upload() || is_unused && Generation::from_image(&image).is_none() {
                self.stop_waiting(id, now);
                out.post(MetadataEvent::EmptyLogResumed(id, leader.epoch));
            } else if is_unused {
                self.stop_waiting(id, now);
                self.shorter_logs.add(leader, now);
            } else if at <= now && (is_loaded || !is_tiered) && queries.len() < LOOKUPS_MAX {
                queries.push((leader, is_tiered.then(|| remote.recorded_log(id))));
            }
        }

        if queries.is_empty() {
            return;
        }

        self.empty_logs.is_looking_up = true;
        let lookup = self.lookup();
        out.post(Action::Remote(RemoteTask(Box::pin(async move {
            TieringEvent::EmptyLogsLookedUp(lookup.run(queries).await).into()
        }))));
    }

    fn stop_waiting(&mut self, id: TopicIdPartition, now: Instant) {
        self.empty_logs.waiting.remove(&id);
        self.outages
            .clear_failure(TieringActivity::ResumeLog, id, now);
    }

    /// Continues each log at its resume point. One that cannot continue yet is looked up again.
    pub fn on_empty_logs_looked_up(
        &mut self,
        results: Vec<(EmptyLeader, Result<ResumePoint, String>)>,
        prng: &mut Prng,
        now: Now,
        out: &mut Outbox,
    ) {
        self.empty_logs.is_looking_up = false;
        let mut ending_generation = None;
        for (leader, result) in results {
            let waiting = self.empty_logs.waiting.get_mut(&leader.id);
            let Some((_, retry_at)) = waiting.filter(|it| it.0 == leader) else {
                continue;
            };
            *retry_at = now.mono + RETRY_INTERVAL;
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
                self.stop_waiting(leader.id, now.mono);
                out.post(MetadataEvent::EmptyLogResumed(leader.id, leader.epoch));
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
            let proposal = &mut self.empty_logs.proposal;
            proposal.take_if(|it| !it.is_child_of(id));
            let next = proposal.get_or_insert_with(|| {
                Generation::new(prng.next_u64(), Origin::Truncated, Some(id), now.wall)
            });
            self.broker
                .view
                .call_controller(generation_request(next), None, out);
        }
    }

    fn resume_lost_log(
        &mut self,
        hosted: &Arc<Hosted>,
        epoch: Epoch,
        point: ResumePoint,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), String> {
        if point.end == Offset::ZERO {
            return Ok(());
        }
        let loss = Loss {
            cause: Cause::LostLog,
            surviving: point.log_start..point.remote.as_ref().map_or(point.log_start, |it| it.end),
            known_end: point.end,
            is_mirror: is_mirror(&self.broker.view.image(), &hosted.partition.name.topic),
        };
        let remote = point.remote;
        self.resume(
            hosted,
            Resumption {
                epoch,
                loss,
                remote,
            },
            now,
            out,
        )
    }
}
