//! Share groups on partition leaders (KIP-932): sessions, fetches, acknowledgements and dead letters.
//!
//! The members of a share group consume the same partitions, like the workers of a queue. So the partition's leader,
//! and not the consumer, tracks each record. [`milena_share::Deliveries`] is that state machine. This folder connects
//! it with the log, the parked requests and the share coordinator (`events/share_state.rs`).
//!
//! There is no mailbox. A request runs on the thread that handles it, under one lock for each share partition. Timers
//! and the coordinator's responses become [`Deferred`] work, because they may read the log. Start at [`Shares::fetch`]
//! and [`Shares::acknowledge`].
//!
//! # Terms
//!
//! - A *share partition* is the state of one group in one partition. Its *start offset* is the first record that the
//!   group has not finished.
//! - A fetch *acquires* records: the member holds a *lock* on them until it *acknowledges* them or the lock expires. It
//!   can accept a record, *release* it for another delivery, or reject it.
//! - The *share coordinator* stores the share partitions in `__share_group_state`, so that they survive their leader.
//! - A *session* lists the partitions that one member fetches from this broker.
//! - A *dead letter* reports a record that was rejected, or delivered too often, in a topic that the group has chosen.
//!
//! # Rules
//!
//! - At most one member holds a record.
//! - An acknowledgement that changes the stored state succeeds only after the coordinator has stored it. Acquisitions
//!   are not stored, so the next leader delivers those records again.
//! - A share partition is valid only while this broker leads without interruption. Afterwards it is loaded again.
//! - A leader that may have a successor delivers records only while a recent write to the coordinator has succeeded,
//!   because the coordinator rejects the writes of a replaced leader.
//! - When a group's last session on this broker ends, its share partitions are stored and unloaded, because the offsets
//!   of an empty group can be reset.
//!
//! # Example
//!
//! 1. Member A sends the group's first ShareFetch for a partition. It waits while the share partition is loaded, with
//!    the start offset 0, and then acquires the offsets 0 to 9.
//! 2. Member B fetches, and acquires 10 to 19.
//! 3. A accepts 0 to 9. The coordinator stores that, the start offset becomes 10, and A gets its response.
//! 4. B's connection closes, which releases 10 to 19. A's next fetch acquires them.
//!
//! # Files
//!
//! - `leader` loads, stores and closes one share partition, and `initial_state` builds what it has loaded.
//! - `waiting_fetch` acquires records and waits for them, and `batches` finds their batches in the log.
//! - `sessions` has the sessions, and `ack_result` joins the results of several partitions into one response.
//! - `dead_letters/` writes dead letters, `backlog` counts unfinished records, and `group_rules` has the configuration.

pub(crate) mod ack_result;
pub(crate) mod backlog;
mod batches;
mod dead_letters;
pub(crate) mod group_rules;
mod initial_state;
mod leader;
pub(crate) mod sessions;
pub(crate) mod waiting_fetch;

use std::sync::{Arc, Mutex};

use milena_auth::AuditLog;
use milena_base::{ErrorCode, Now, TopicIdPartition, reached};
use milena_config::keys;
use milena_protocol::Str;
use milena_share::{Acknowledgement, SharePartition};

use crate::dir_index::DirIndex;
use crate::events::coordinators::Deferred;
use crate::events::mailbox::Action;
use crate::events::reply::{ConnectionId, Outbox};
use crate::remote_reads::reads::RemoteReads;
use crate::waiting::Waiting;
use ack_result::{AckCallback, AckResult, PartitionErrors};
use group_rules::{GroupRules, GroupRulesCache};
use leader::{ShareLeader, ShareLeaderRegistry};
use sessions::{Member, Sessions};
use waiting_fetch::{FetchCallback, ShareFetchParameters, ShareFetchResult, WaitingFetch};

/// The share partitions that this broker leads and the members that fetch from it. All request threads share it.
pub struct Shares {
    waiting: Arc<Waiting>,
    registry: Arc<ShareLeaderRegistry>,
    pub(crate) sessions: Sessions,
}

/// A member's acknowledgements for one partition.
pub(crate) struct PartitionAcks<'a> {
    pub id: TopicIdPartition,
    pub acks: Vec<Acknowledgement<'a>>,
}

impl Shares {
    pub(crate) fn new(
        waiting: Arc<Waiting>,
        remote: Arc<RemoteReads>,
        audit_log: Option<Arc<AuditLog>>,
    ) -> Shares {
        let layers = waiting.partitions.view.layers();
        let sessions_max = layers.current().get(keys::GROUP_SHARE_MAX_SHARE_SESSIONS);
        let pool = waiting.partitions.view.pools.share_sessions.clone();
        Shares {
            registry: Arc::new(ShareLeaderRegistry {
                leaders: Mutex::default(),
                remote,
                audit_log,
                rules: GroupRulesCache::new(waiting.partitions.view.clone()),
            }),
            waiting,
            sessions: Sessions::new(sessions_max.max(0) as usize, pool),
        }
    }

    pub(crate) fn rules(&self, group: &Str) -> Arc<GroupRules> {
        self.registry.rules.get(group)
    }

    /// Returns the share partition if this broker leads its partition. The first request after an election loads it.
    fn get_or_load_leader(
        &self,
        group: &Str,
        id: TopicIdPartition,
        now: Now,
        out: &mut Outbox,
    ) -> Result<Arc<ShareLeader>, ErrorCode> {
        let (hosted, epoch) = self.waiting.partitions.find_leader(id)?;
        let share_partition = SharePartition::new(group, id.topic_id, id.partition);

        let mut leaders = self.registry.leaders();
        let existing = leaders.get(&share_partition);
        if let Some(existing) = existing.filter(|l| l.epoch() >= epoch && l.admit_fetch()) {
            return Ok(existing.clone());
        }

        // There is none, or it is from an earlier leadership or is closing. Its successor begins by loading the state.
        let first = leaders.range(SharePartition::first_of(group)..).next();
        let share_partition = share_partition.to_stored(first.map(|(first, _)| first));
        let context = (self.waiting.clone(), self.registry.clone());
        let created = ShareLeader::start(share_partition.clone(), epoch, hosted, context, now, out);
        let replaced = leaders.insert(share_partition, created.clone());
        drop(leaders);
        if let Some(replaced) = replaced {
            replaced.close(ErrorCode::NotLeaderOrFollower, now, out);
        }
        Ok(created)
    }

    /// Acquires records for a member, waiting for some if necessary.
    pub(crate) fn fetch(
        &self,
        group: &Str,
        ids: &[TopicIdPartition],
        parameters: ShareFetchParameters,
        callback: FetchCallback,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut leaders = Vec::new();
        let mut errors = Vec::new();
        for id in ids {
            match self.get_or_load_leader(group, *id, now, out) {
                Ok(leader) => leaders.push(leader),
                Err(code) => errors.push((*id, code)),
            }
        }
        let fetch = WaitingFetch::new(parameters, leaders, errors, callback, self.waiting.clone());
        fetch.run(now, out);
    }

    /// Applies a member's acknowledgements, and calls `callback` once all of them are stored or have failed.
    pub(crate) fn acknowledge(
        &self,
        member: &Member,
        acks: Vec<PartitionAcks<'_>>,
        mut errors: PartitionErrors,
        callback: AckCallback,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut targets = Vec::new();
        for partition in acks {
            match self.loaded_leader(&member.group, partition.id) {
                Ok(leader) => targets.push((leader, partition)),
                Err(code) => errors.push((partition.id, code)),
            }
        }

        if targets.is_empty() {
            return callback(errors, now, out);
        }

        // The response is complete once each partition has its result.
        let ids: Vec<_> = targets.iter().map(|(_, partition)| partition.id).collect();
        let results = AckResult::for_partitions(&ids, errors, callback);
        for ((leader, partition), result) in targets.iter().zip(results) {
            leader.acknowledge(result, &member.id, &partition.acks, now, out);
        }

        // Start the writes. Released records and freed locks may also satisfy waiting fetches.
        for (leader, _) in &targets {
            leader.apply_changes(now, out);
            leader.serve_waiting_fetches(now, out);
        }
    }

    /// The share partition, without loading it. Records can only have been acquired from one that is loaded.
    fn loaded_leader(
        &self,
        group: &Str,
        id: TopicIdPartition,
    ) -> Result<Arc<ShareLeader>, ErrorCode> {
        self.waiting.partitions.find_leader(id)?;
        let share_partition = SharePartition::new(group, id.topic_id, id.partition);
        let leader = self.registry.leaders().get(&share_partition).cloned();
        leader.ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    /// Ends a member's session and releases its records. If the group has no other members on this broker, its share
    /// partitions are unloaded, because its offsets may now be reset.
    pub(crate) fn remove_member(&self, member: &Member, now: Now, out: &mut Outbox) {
        let Some(has_other_members) = self.sessions.end_session(member) else {
            return;
        };

        for leader in self.group_leaders(&member.group) {
            leader.with_deliveries(|deliveries, rules| {
                deliveries.release_all_of(&member.id, &rules.deliveries, now);
            });
            leader.apply_changes(now, out);
            if has_other_members {
                leader.serve_waiting_fetches(now, out);
            } else {
                leader.close_when_saved(now, out);
            }
        }
    }

    /// If a member disconnected during its fetch, releases the acquired records without waiting for their locks to
    /// expire.
    pub(crate) fn release_if_disconnected(
        &self,
        member: &Member,
        connection: ConnectionId,
        fetch_result: &ShareFetchResult,
        now: Now,
        out: &mut Outbox,
    ) {
        if fetch_result.slices.is_empty() || self.sessions.is_connected(member, connection) {
            return;
        }

        reached("a member hung up while records were found for it");
        for fetched in &fetch_result.slices {
            let Ok(leader) = self.loaded_leader(&member.group, fetched.id) else {
                continue;
            };
            leader.with_deliveries(|deliveries, rules| {
                for range in fetched
                    .acquired
                    .iter()
                    .map(|fetched| (fetched.first, fetched.last))
                {
                    deliveries.release_range(&member.id, range, &rules.deliveries, now);
                }
            });
            leader.apply_changes(now, out);
            leader.serve_waiting_fetches(now, out);
        }
    }

    fn group_leaders(&self, group: &Str) -> Vec<Arc<ShareLeader>> {
        let first = SharePartition::first_of(group);
        let leaders = self.registry.leaders();
        let entries = leaders.range(first..);
        entries
            .take_while(|(share_partition, _)| share_partition.group == *group)
            .map(|(_, leader)| leader.clone())
            .collect()
    }
}

/// Ends the sessions of a closed connection.
struct CloseSessionsTask {
    shares: Arc<Shares>,
    connection: ConnectionId,
}

impl std::fmt::Debug for CloseSessionsTask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the end of {:?}", self.connection)
    }
}

impl Deferred for CloseSessionsTask {
    fn dir(&self) -> Option<DirIndex> {
        Some(DirIndex::FIRST)
    }

    fn execute(self: Box<Self>, now: Now, out: &mut Outbox) {
        for member in self.shares.sessions.members_of(self.connection) {
            self.shares.remove_member(&member, now, out);
        }
    }
}

impl Shares {
    /// Handles a closed connection. If it had share sessions, the caller must run the returned task.
    pub fn on_disconnect(self: &Arc<Self>, connection: ConnectionId) -> Option<Action> {
        self.sessions.on_disconnect(connection).then(|| {
            Action::Deferred(Box::new(CloseSessionsTask {
                shares: self.clone(),
                connection,
            }))
        })
    }
}
