//! Writes one broker's share of one backup, which is called a round.
//!
//! The broker backs up each log that it leads, and then writes one object with the offsets of all partitions
//! that it leads. That object comes last, so it proves that the logs were stored up to those offsets, unless its key
//! marks it as partial. Only then are the replaced objects passed to `cleanup.rs`. One broker's round also includes the
//! metadata.
//!
//! Ordinary logs are copied by another task (`stream_pass.rs`). If that takes long, the round writes a partial part and
//! ends. The same offsets are written as a complete part when that task is done.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, Offset, Plant, Timestamp, TopicIdPartition, planted};
use milena_metadata::Image;
use milena_node_dirs::recovery::{Generation, Origin};
use milena_tiered::{RemoteStorage, catalog};

use super::cleanup::Outdated;
use super::logs::Outcome;
use super::stream_copy::StreamCopy;
use super::stream_pass::{self, Goal};
use super::{
    Host, Kinds, LeaderPartition, Progress, Settings, SoleWriter, TICK, Writer, leader_partitions,
};
use crate::blobs::{self, Position, Positions, Stored};
use crate::dating::is_future;
use crate::end_offsets::{BackedUpLogs, RECENT_PARTS};
use crate::layout::{Layout, Part, list};
use crate::positions::StoredPositions;
use crate::proof::{ControlObjectProof, Superseded};
use crate::topic_description::LogKind;
use crate::{Error, GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

const METADATA_BACKUPS_RETAINED: usize = 10;
/// A round waits this long for its ordinary logs, or for an interval if that is shorter.
const STREAMS_WAIT_MAX: Duration = Duration::from_secs(10);
const INTERNAL_TOPICS: [&str; 4] = [
    GROUP_OFFSETS_TOPIC,
    SHARE_STATE_TOPIC,
    TRANSACTIONS_TOPIC,
    catalog::TOPIC,
];

pub(super) struct Round<'a, H> {
    pub writer: &'a Arc<Writer<H>>,
    pub storage: &'a RemoteStorage,
    pub generation: &'a Generation,
    pub layout: &'a Layout,
    pub image: &'a Image,
    pub kinds: Kinds<'a>,
    pub node: BrokerId,
    pub sole_writer: SoleWriter,
    pub settings: Settings,
}

impl<H: Host + 'static> Round<'_, H> {
    pub fn now(&self) -> Timestamp {
        self.storage.runtime().now().wall
    }

    /// The partition, if this broker leads it and this round's generation has not ended.
    pub fn leader_partition(&self, id: TopicIdPartition) -> Option<LeaderPartition> {
        self.writer.leader_in(self.layout, id)
    }

    fn may_delete(&self) -> bool {
        self.settings.may_delete && self.storage.gate().may_delete()
    }

    /// Leaves older objects to the cleanup, unless deletions are disabled.
    fn supersede(&self, newer: &Stored, outdated: Vec<(Outdated, Timestamp)>) {
        if self.may_delete() {
            let proof = Superseded::by(newer, &self.sole_writer, self.layout);
            let now = self.storage.runtime().now();
            self.writer.cleanup.add(proof, outdated, now);
        }
    }

    /// Backs up the partitions that this broker leads. A log that fails does not prevent the others. Returns the name
    /// of a log that has lost records of the backup, if there is one.
    pub async fn back_up_partitions(
        &self,
        progress: &mut Progress,
        earlier_claims: Vec<String>,
    ) -> Result<Option<String>, Error> {
        let time = self.now();
        let mut result = Ok(None);
        let partitions = leader_partitions(self.image, self.node);
        if let Some(name) = self.find_fallen_end(&partitions, progress).await? {
            return Ok(Some(name));
        }

        let mut positions = self.leaderless_positions().await?;
        let mut is_complete = true;
        let mut goals = Vec::new();
        let obsolete = earlier_claims.into_iter().map(Outdated::Obsolete);
        let mut outdated = Vec::from_iter(obsolete.map(|claim| (claim, time)));

        // A log whose leadership has changed since `find_fallen_end` waits for the next round.
        for (id, topic) in partitions {
            let leader = self.leader_partition(id);
            let compared = progress.compared.get(&id);
            let Some(leader) = leader.filter(|leader| compared == Some(&leader.leader_epoch.0))
            else {
                is_complete &= self.writer.is_deleted(id);
                continue;
            };

            let position = Position {
                log_start: leader.reader.proven_start(),
                high_watermark: leader.high_watermark,
            };
            let kind = self.kinds.of(id.topic_id, &leader);
            if kind == Some(LogKind::Ordinary) {
                progress.logs.remove(&id);
                let offsets = leader.reader.log_start()..leader.high_watermark;
                goals.push(Goal {
                    id,
                    leader_epoch: leader.leader_epoch,
                    offsets,
                });
            } else if kind == Some(LogKind::Compacted) {
                match self.back_up_compacted(id, topic, &leader, progress).await {
                    Ok(Outcome::Current(chains)) => outdated.extend(chains),
                    Ok(Outcome::Truncated) => return Ok(Some(name(topic, id))),
                    // Each further request to a failing store would take its whole timeout.
                    Err(error @ Error::Remote(_)) => return Err(error),
                    Err(_) if self.writer.is_deleted(id) => continue,
                    Err(error) => result = result.and(Err(error)),
                }
            }
            positions.insert(id, position);
        }

        let mut part = Part {
            broker: self.node,
            time,
            is_complete: is_complete && result.is_ok(),
        };
        let pass = self.back_up_streams(goals, part, &positions, progress);
        match pass.await? {
            stream_pass::Outcome::Complete => {}
            stream_pass::Outcome::Truncated(name) => return Ok(Some(name)),
            stream_pass::Outcome::Unfinished => part.is_complete = false,
            stream_pass::Outcome::Failed(error) => {
                part.is_complete = false;
                result = result.and(Err(error));
            }
        }
        self.write_part(part, positions, outdated, progress).await?;
        result
    }

    /// The log may have been ordinary before. Its stream ends only once the other copy is written.
    async fn back_up_compacted(
        &self,
        id: TopicIdPartition,
        topic: &str,
        leader: &LeaderPartition,
        progress: &mut Progress,
    ) -> Result<Outcome, Error> {
        let may_have_stream = !progress.logs.contains_key(&id) && !INTERNAL_TOPICS.contains(&topic);
        let outcome = self.back_up_log(id, leader, progress).await?;
        if may_have_stream && matches!(outcome, Outcome::Current(_)) {
            self.writer.streams.forget(id);
            let copy = StreamCopy {
                storage: self.storage,
                layout: self.layout,
                id,
                reader: &leader.reader,
                throttle: &self.writer.throttle,
            };
            copy.interrupt()
                .await
                .inspect_err(|_| _ = progress.logs.remove(&id))?;
        }
        Ok(outcome)
    }

    /// Starts a pass unless one is running, and waits briefly for it.
    async fn back_up_streams(
        &self,
        goals: Vec<Goal>,
        part: Part,
        positions: &Positions,
        progress: &mut Progress,
    ) -> Result<stream_pass::Outcome, Error> {
        if goals.is_empty() {
            return Ok(stream_pass::Outcome::Complete);
        }
        if !progress.has_streams_marker {
            let marker = self.layout.streams_marker();
            ControlObjectProof::of(self.layout)
                .write(self.storage, &marker, "1\n".into())
                .await?;
            progress.has_streams_marker = true;
        }
        let is_restored = self.generation.origin == Origin::Restored;
        if !stream_pass::start(self.writer, self.layout, is_restored, goals) {
            return Ok(stream_pass::Outcome::Unfinished);
        }

        let runtime = self.storage.runtime();
        let deadline = runtime.now().mono + self.settings.intervals(1).min(STREAMS_WAIT_MAX);
        let mut pause = Duration::from_millis(1);
        while runtime.now().mono < deadline {
            runtime.sleep(pause).await;
            pause = TICK.min(2 * pause);
            if let Some(outcome) = self.writer.streams.take_outcome() {
                return Ok(outcome);
            }
        }
        progress.unfinished_part = part.is_complete.then(|| (part, positions.clone()));
        Ok(stream_pass::Outcome::Unfinished)
    }

    /// Writes the offsets, and passes what is outdated now to the cleanup.
    async fn write_part(
        &self,
        part: Part,
        mut positions: Positions,
        mut outdated: Vec<(Outdated, Timestamp)>,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        self.writer.streams.remove_skipped(&mut positions);

        // Forget the logs that this broker no longer leads.
        progress.logs.retain(|id, _| positions.contains_key(id));
        progress.compared.retain(|id, _| positions.contains_key(id));
        self.writer
            .damaged
            .lock()
            .retain(|id, _| progress.logs.contains_key(id));

        let key = self.layout.positions(part);
        let stored = blobs::write_positions(self.storage, &key, part.time, &positions).await?;
        progress.is_broken &= !part.is_complete;

        if self.may_delete() {
            let replaced = self.writer.streams.take_replaced().into_iter();
            outdated.extend(replaced.map(|key| (Outdated::Obsolete(key), part.time)));
            outdated.extend(self.older_parts(part).await?);
            outdated.extend(self.sweep(&positions, progress).await?);
        }
        self.supersede(&stored, outdated);
        Ok(())
    }

    /// Compares each log that has a new leader epoch with its backed-up offsets, and names one that ends below them.
    async fn find_fallen_end(
        &self,
        partitions: &[(TopicIdPartition, &str)],
        progress: &mut Progress,
    ) -> Result<Option<String>, Error> {
        let mut stored = None;
        let mut inherited = None;
        for (id, topic) in partitions {
            let Some(leader) = self.leader_partition(*id) else {
                continue;
            };
            if progress.compared.get(id) == Some(&leader.leader_epoch.0) {
                continue;
            }
            if stored.is_none() {
                // A part that began after this metadata may be that of a later leader, whose log is longer.
                let earlier = self.layout.as_of(Some(self.image.provenance.timestamp));
                stored =
                    Some(StoredPositions::read_recent(self.storage, &earlier, RECENT_PARTS).await?);
            }

            let position = stored.as_ref().and_then(|stored| stored.latest.get(id));
            let end = position.map_or(Offset::ZERO, |(_, position)| position.high_watermark);
            if end > leader.reader.log_end()
                && !planted(Plant::UnnoticedSecondWriter)
                && !self
                    .precedes_recovery(*id, topic, end, &mut inherited)
                    .await?
            {
                return Ok(Some(name(topic, *id)));
            }
            progress.compared.insert(*id, leader.leader_epoch.0);
        }
        Ok(None)
    }

    /// Whether an internal log had reached its backed-up `end` before the quorum recovery that began this generation.
    /// `inherited` caches the offsets of the earlier generations.
    ///
    /// A round that runs before the first elections repeats those offsets in this generation. If the surviving disks are
    /// older, the logs of users' topics continue after them, but internal logs do not. Their lost records are in the
    /// earlier generations, so ending this one would protect nothing, and would leave it without a complete backup. If
    /// such a log loses records that this generation holds, `back_up_log` detects that.
    async fn precedes_recovery(
        &self,
        id: TopicIdPartition,
        topic: &str,
        end: Offset,
        inherited: &mut Option<BTreeMap<TopicIdPartition, Offset>>,
    ) -> Result<bool, Error> {
        if self.generation.origin != Origin::Recovered || !INTERNAL_TOPICS.contains(&topic) {
            return Ok(false);
        }

        if inherited.is_none() {
            let cluster_id = &self.writer.identity.cluster_id;
            let read =
                BackedUpLogs::inherited_high_watermarks(self.storage, cluster_id, self.generation);
            *inherited = Some(read.await?);
        }
        let earlier_end = inherited.as_ref().and_then(|offsets| offsets.get(&id));
        Ok(earlier_end.is_some_and(|earlier_end| end <= *earlier_end))
    }

    /// The backed-up offsets of this broker's partitions that have no leader. They are repeated, because the next
    /// leader may have an empty disk.
    async fn leaderless_positions(&self) -> Result<Positions, Error> {
        let mut ids = Vec::new();
        for topic in self.image.topics.iter() {
            let partitions = topic.partitions.iter();
            let leaderless =
                partitions.filter(|(_, it)| !it.has_leader() && it.replicas.contains(&self.node));
            ids.extend(leaderless.map(|(index, _)| TopicIdPartition::new(topic.id, *index)));
        }
        if ids.is_empty() {
            return Ok(Positions::new());
        }
        let cluster_id = &self.writer.identity.cluster_id;
        let logs = BackedUpLogs::read(self.storage, cluster_id, self.generation).await?;
        Ok(ids
            .into_iter()
            .filter_map(|id| Some((id, logs.position(id)?)))
            .collect())
    }

    /// This broker's parts that a newer one replaces. The last complete part stays until there is another.
    async fn older_parts(&self, new: Part) -> Result<Vec<(Outdated, Timestamp)>, Error> {
        let mut next = new.time;
        let mut next_complete = new.is_complete.then_some(new.time);
        let mut outdated = Vec::new();
        for object in list(self.storage, &self.layout.positions_of(new.broker))
            .await?
            .into_iter()
            .rev()
        {
            let old = self.layout.parse_positions(&object.key);
            let Some(old) = old.filter(|old| old.time != new.time) else {
                continue;
            };
            let replaced_at = if old.is_complete {
                next_complete
            } else {
                Some(next)
            };
            if old.time > new.time {
                // The clock was set back.
                outdated.extend(replaced_at.map(|time| (Outdated::Obsolete(object.key), time)));
                continue;
            }
            outdated.extend(replaced_at.map(|time| (Outdated::Positions(object.key), time)));
            next = old.time;
            next_complete = old.is_complete.then_some(old.time).or(next_complete);
        }
        Ok(outdated)
    }

    pub async fn back_up_metadata(&self) -> Result<(), Error> {
        let time = self.now();
        let offset = self.image.provenance.offset;
        let key = self.layout.metadata(offset, time);
        let mut older = Vec::new();
        let mut outdated = Vec::new();
        for object in list(self.storage, &self.layout.metadata_dir()).await? {
            match self.layout.parse_metadata(&object.key) {
                Some((_, time)) if object.key < key => older.push((object.key, time)),
                // The clock was set back. That object has the same contents, and would hide the newer ones.
                Some((same, later)) if same == offset && later > time => {
                    outdated.push((Outdated::Obsolete(object.key), time));
                }
                _ => {}
            }
        }
        let stored = blobs::write_metadata(self.storage, &key, self.image, time).await?;

        // A backup that is dated in the future was written before the next one.
        let mut next_time = time;
        for (_, written_at) in older.iter_mut().rev() {
            if is_future(*written_at, time) {
                *written_at = next_time;
            }
            next_time = *written_at;
        }

        let count = older.len().saturating_sub(METADATA_BACKUPS_RETAINED - 1);
        outdated.extend(older.windows(2).take(count).map(|pair| {
            let (key, _) = pair[0].clone();
            let (next, replaced_at) = pair[1].clone();
            (Outdated::Metadata { key, next }, replaced_at)
        }));
        self.supersede(&stored, outdated);
        Ok(())
    }
}

fn name(topic: &str, id: TopicIdPartition) -> String {
    format!("{topic}-{}", id.partition)
}
