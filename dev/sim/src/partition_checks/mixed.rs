//! Checks the mixed topics of a combined plan, whatever features each of them has.
//!
//! The parent module knows one committed log for each partition, which cannot describe an unclean election. Here,
//! each leader epoch has a *history* of its own. It begins with the part of an earlier history that its leader has,
//! and grows with each append. In-sync replicas are compared with the history of their epoch.
//!
//! Numbers in brackets refer to INVARIANTS.md.

mod content;
mod deletions;
mod history;
mod losses;
mod partition;
mod transactions;

use std::collections::BTreeMap;
use std::ops::Range;

use milena_base::{Epoch, ErrorCode, Offset, TopicIdPartition};
use milena_broker::storage::Hosted;
use milena_disk::read_all;

use super::replica::check_offset_order;
use crate::node::{Live, Node};
use crate::partition_checks::{Check, violation};
use crate::plan::{MixedTopic, SECOND, Setting, Time, is_lossy, is_mixed};
use crate::power_checks::truncation_is_synced;
use content::Content;
use deletions::Deletion;
use history::Written;
pub use losses::{IntactLog, Losses};
use partition::{MixedPartition, Term};
pub use transactions::SentTransaction;

/// How often a replica's whole log is compared, unless it has a new process, epoch or directory.
const COMPARISON_INTERVAL: Time = SECOND;

/// The low bits of the number that describes a record are its key.
pub const KEY_BITS: u32 = 16;
const TOMBSTONE_ONE_IN: u64 = 4;

pub fn key_and_value(record: u64) -> (u64, Option<u64>) {
    let is_tombstone = (record >> KEY_BITS).is_multiple_of(TOMBSTONE_ONE_IN);
    (record % (1 << KEY_BITS), (!is_tombstone).then_some(record))
}

/// Whether a batch consists of the records that these numbers describe.
fn has_records(batch: &Written, records: &[u64]) -> bool {
    let stored = batch.records.iter().map(|it| (it.key, it.value));
    stored.eq(records.iter().copied().map(key_and_value))
}

/// A request in flight.
#[derive(Debug)]
pub struct SentWrite {
    pub id: TopicIdPartition,
    pub node: usize,
    pub sent_at: Time,
    pub records: Vec<u64>,
    pub acks_all: bool,
}

/// What may happen to a topic, given all settings and operations that were ever requested for it.
#[derive(Debug, Default)]
pub struct TopicRules {
    pub allows_unclean: bool,
    pub log_start_max: i64,
    is_lossy: bool,
    is_flushed: bool,
    compacts: bool,
}

impl TopicRules {
    pub fn allow(&mut self, settings: &[Setting]) {
        for (key, value) in settings.iter().copied() {
            match key {
                "cleanup.policy" => self.compacts |= value.contains("compact"),
                "flush.messages" => self.is_flushed = true,
                "retention.ms" | "retention.bytes" if value != "-1" => {
                    self.log_start_max = i64::MAX
                }
                "unclean.leader.election.enable" => self.allows_unclean |= value == "true",
                _ => {}
            }
        }
    }
}

/// The state of a replica when its log was last compared.
#[derive(Debug, Default)]
struct Compared {
    /// The node's incarnation, the leader epoch and the directory.
    place: (u32, i32, usize),
    /// The high watermark and the size.
    extent: (Offset, u64),
    at: Time,
    /// Unlike the others, these are updated after every event.
    incarnation: u32,
    log_end: Offset,
    /// The end of a log that has opened shorter than it was, until its next append. Its checkpoints must fit by then.
    short_end: Option<Offset>,
}

#[derive(Debug, Default)]
pub struct MixedChecks {
    rules: BTreeMap<String, TopicRules>,
    partitions: BTreeMap<TopicIdPartition, MixedPartition>,
    /// The metadata offset of each node, and whether it was serving.
    published: BTreeMap<usize, (Offset, bool)>,
    /// Every replica that has existed, with the name of its topic.
    replicas: BTreeMap<(usize, TopicIdPartition), (String, Compared)>,
    /// The DeleteRecords requests that were sent.
    deletions: Vec<Deletion>,
}

impl MixedChecks {
    pub fn add_topics(&mut self, topics: &[MixedTopic]) {
        for topic in topics {
            let rules = self.rules_of(topic.name);
            rules.is_lossy = is_lossy(topic.name);
            rules.allow(&topic.configs);
        }
    }

    pub fn rules_of(&mut self, topic: &str) -> &mut TopicRules {
        self.rules.entry(topic.to_owned()).or_default()
    }

    /// Records that a node's disks have lost what was not flushed, or everything.
    pub fn on_disk_loss(&mut self, node: usize, is_total: bool) {
        for ((host, id), (topic, _)) in &self.replicas {
            if *host == node && (is_total || !self.rules[topic].is_flushed) {
                self.partitions
                    .entry(*id)
                    .or_default()
                    .record_damage(node, 0);
            }
        }
    }

    /// Records that a node has lost the records of one partition from this offset on.
    pub fn on_replica_loss(&mut self, node: usize, id: TopicIdPartition, from: i64) {
        if self.replicas.contains_key(&(node, id)) {
            self.partitions
                .entry(id)
                .or_default()
                .record_damage(node, from);
        }
    }

    /// Records damage to a segment with these offsets.
    pub fn on_damaged_file(&mut self, node: usize, id: TopicIdPartition, offsets: Range<i64>) {
        let partition = self.partitions.entry(id).or_default();
        partition.damaged_files.push((node, offsets.start));
        partition.damaged_offsets.extend(offsets);
    }

    /// `from` is the first offset of the segment.
    pub fn on_repaired_file(&mut self, node: usize, id: TopicIdPartition, from: i64) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.damaged_files.retain(|file| *file != (node, from));
        }
    }

    pub fn has_damaged_file(&self, id: TopicIdPartition) -> bool {
        self.partitions
            .get(&id)
            .is_some_and(|it| !it.damaged_files.is_empty())
    }

    /// Whether damage that remains may have taken all of these offsets.
    pub fn are_damaged(&self, id: TopicIdPartition, mut offsets: Range<i64>) -> bool {
        self.has_damaged_file(id)
            && offsets.all(|offset| self.partitions[&id].damaged_offsets.contains(&offset))
    }

    pub fn has_lost_records(&self, id: TopicIdPartition) -> bool {
        self.partitions
            .get(&id)
            .is_some_and(|it| it.has_lost_records)
    }

    pub fn has_permitted_loss(&self, id: TopicIdPartition) -> bool {
        self.partitions
            .get(&id)
            .is_some_and(|it| it.has_permitted_loss)
    }

    pub fn losses(&self, id: TopicIdPartition, topic: &str, logs: &[IntactLog]) -> Losses {
        let partition = self.partitions.get(&id);
        partition.map_or_else(Losses::default, |it| it.losses(logs, &self.rules[topic]))
    }

    /// Takes the leader epochs from a node's metadata, if that has changed.
    pub fn on_published(&mut self, node: &Node, live: &Live) {
        let image = live.broker.view.image();
        let state = (image.provenance.offset, node.serving().is_some());
        if self.published.insert(node.index, state) == Some(state) {
            return;
        }
        for topic in image.topics.iter().filter(|it| is_mixed(&it.name)) {
            for (index, assigned) in &topic.partitions {
                let partition = self
                    .partitions
                    .entry(TopicIdPartition::new(topic.id, *index))
                    .or_default();
                partition.record_elections(assigned);
            }
        }
    }

    /// Checks a replica after an event of its node.
    pub fn check_replica(
        &mut self,
        hosted: &Hosted,
        node: &Node,
        nodes: &[Node],
        now: Time,
    ) -> Check {
        let id = hosted.partition.id;
        let name = &hosted.partition.name;
        let role = hosted.partition.role();
        let offsets = hosted.partition.offsets();
        let rules = &self.rules[name.topic.as_str()];
        let partition = self.partitions.entry(id).or_default();
        let new_replica = || (name.topic.to_string(), Compared::default());
        let (_, compared) = self
            .replicas
            .entry((node.index, id))
            .or_insert_with(new_replica);

        let is_serving = node.serving().is_some() && !role.offline;
        if role.is_leader && is_serving {
            partition.observe_leader(hosted, node, nodes, rules, now)?;
        } else if let Some(term) = partition
            .terms
            .values_mut()
            .rfind(|it| it.node == node.index)
        {
            if role.offline && !term.is_interrupted {
                // The same event may have committed something before the disk failed.
                term.history.committed = term.history.committed.max(offsets.high_watermark.0);
            }
            term.is_interrupted = true;
        }
        if !is_serving {
            return Ok(());
        }

        check_offsets(hosted, node, partition, rules)?;
        check_shortened(hosted, node, partition, compared)?;

        let place = (node.incarnation, role.leader_epoch.0, hosted.dir().0);
        let has_moved = place != compared.place;
        if !has_moved && now < compared.at + COMPARISON_INTERVAL
            || !is_in_sync(hosted, node, nodes, partition)
        {
            return Ok(());
        }
        let extent = (
            offsets.high_watermark,
            hosted.partition.reader().size_bytes(),
        );
        let before = std::mem::replace(
            compared,
            Compared {
                place,
                extent,
                at: now,
                incarnation: node.incarnation,
                log_end: offsets.log_end,
                short_end: compared.short_end,
            },
        );
        if has_moved || before.extent != extent {
            self.compare_if_readable(hosted, node)?;
        }
        Ok(())
    }

    /// A file whose sync has failed cannot be read, even before its directory is offline.
    fn compare_if_readable(&self, hosted: &Hosted, node: &Node) -> Check {
        match self.compare(hosted, node) {
            Err(error) if node.disk_failed && error.details.contains("an earlier sync failed") => {
                Ok(())
            }
            compared => compared,
        }
    }

    /// Compares the whole log of a replica that is in sync.
    pub fn compare(&self, hosted: &Hosted, node: &Node) -> Check {
        let partition = &self.partitions[&hosted.partition.id];
        if partition.may_show_damage(node.index) {
            return Ok(());
        }
        let rules = &self.rules[hosted.partition.name.topic.as_str()];
        let content = Content::read(hosted, node.index, partition)?;
        content.map_or(Ok(()), |content| content.check(rules))
    }

    /// Describes what compaction still has to remove from a replica.
    pub fn uncompacted(&self, hosted: &Hosted, node: &Node) -> Option<String> {
        let name = &hosted.partition.name;
        let partition = self.partitions.get(&hosted.partition.id)?;
        if !hosted.rules().check.compacted {
            return None;
        }
        let record = Content::read(hosted, node.index, partition)
            .ok()??
            .uncompacted()?;
        Some(format!(
            "{name} on {} is not compacted up to {record:?}",
            node.name()
        ))
    }

    /// The terms in which the receiver of a write has appended it, with the batch.
    fn appends<'a>(
        &'a self,
        write: &'a SentWrite,
    ) -> impl Iterator<Item = (&'a Term, &'a Written)> {
        let terms = self
            .partitions
            .get(&write.id)
            .into_iter()
            .flat_map(|it| it.terms.values().rev());
        let batches = terms
            .filter(|term| term.node == write.node)
            .flat_map(|term| {
                term.history
                    .batches
                    .iter()
                    .rev()
                    .map(move |batch| (term, &**batch))
            });
        batches.filter(|(_, batch)| has_records(batch, &write.records))
    }

    /// \[8\]: an acknowledged write is at its offset, and with `acks=all` it is committed.
    pub fn check_acknowledged(&self, write: &SentWrite, base: i64) -> Check {
        let mut appends = self
            .appends(write)
            .filter(|(_, batch)| batch.records[0].offset == base);
        if appends.any(|(term, batch)| !write.acks_all || batch.last < term.history.committed) {
            return Ok(());
        }
        violation("acked-is-committed", format!("{write:?} at {base}"))
    }

    /// \[77\]: a write is not refused after its append while its leader stays the same and the ISR suffices.
    pub fn check_refused(&self, write: &SentWrite, code: ErrorCode) -> Check {
        let is_refusal = matches!(
            code,
            ErrorCode::NotLeaderOrFollower | ErrorCode::NotEnoughReplicasAfterAppend
        );
        // Only a value identifies a write.
        let is_unique = write
            .records
            .iter()
            .any(|it| key_and_value(*it).1.is_some());
        if !is_refusal || !is_unique {
            return Ok(());
        }
        let Some((_, batch)) = self.appends(write).next() else {
            return Ok(());
        };

        let partition = &self.partitions[&write.id];
        let is_steady = |term: &Term| {
            term.node == write.node && !term.is_interrupted && term.short_at < Some(write.sent_at)
        };
        let mut epochs = (batch.epoch.0..=partition.published_epoch).map(Epoch);
        if epochs.all(|epoch| partition.terms.get(&epoch).is_some_and(is_steady)) {
            return violation(
                "steady-leaders-accept",
                format!("{} for {batch:?} of {write:?}", code.name()),
            );
        }
        Ok(())
    }
}

/// [3] and [58]: the offsets are in order, and only retention and DeleteRecords raise the first one.
fn check_offsets(
    hosted: &Hosted,
    node: &Node,
    partition: &MixedPartition,
    rules: &TopicRules,
) -> Check {
    let name = &hosted.partition.name;
    let offsets = hosted.partition.offsets();
    let replica_name = || format!("{name} on {}", node.name());
    check_offset_order(&offsets, replica_name)?;
    // A leader with an empty log continues after the offsets in the bucket [61].
    let may_skip = || {
        hosted.partition.reader().is_tiered()
            && offsets.log_start.0 <= partition.committed_before_loss(rules)
    };
    if offsets.log_start.0 > rules.log_start_max && !may_skip() {
        return violation(
            "nothing-goes-unasked",
            format!("{}: {offsets:?}", replica_name()),
        );
    }
    Ok(())
}

/// Whether the replica has reached its leader's commits, and that leader counts it as in sync.
fn is_in_sync(hosted: &Hosted, node: &Node, nodes: &[Node], partition: &MixedPartition) -> bool {
    let epoch = hosted.partition.role().leader_epoch;
    let term = partition.terms.get(&epoch);
    let term = term.filter(|it| it.history.committed <= hosted.partition.reader().log_end().0);
    let leader = term.and_then(|it| {
        nodes[it.node]
            .serving()?
            .broker
            .partitions
            .hosted(hosted.partition.id)
    });
    leader.is_some_and(|it| {
        it.partition.role().leader_epoch == epoch && it.partition.is_in_sync(node.id())
    })
}

/// Checks a replica whose log has become shorter since its last event.
fn check_shortened(
    hosted: &Hosted,
    node: &Node,
    partition: &MixedPartition,
    compared: &mut Compared,
) -> Check {
    let end = hosted.partition.offsets().log_end;
    let previous_end = std::mem::replace(&mut compared.log_end, end);
    let incarnation = std::mem::replace(&mut compared.incarnation, node.incarnation);
    // An empty log may be a new replica.
    let is_checked = !node.disk_failed && end > Offset::ZERO;
    let offsets = hosted.partition.offsets();
    let has_appended = |short_end: &mut Offset| end > offsets.log_start.max(*short_end);
    if let Some(short_end) = compared
        .short_end
        .take_if(|it| !is_checked || has_appended(it))
        && is_checked
    {
        // A flush or a cleaning may have followed the append.
        let flushed = hosted.partition.reader().recovery_point().max(short_end);
        let cleaned = offsets.high_watermark.max(short_end);
        checkpoints_fit(hosted, node, [flushed, cleaned])?;
    }
    if previous_end > end {
        if is_checked {
            if incarnation != node.incarnation || compared.short_end.is_some() {
                compared.short_end = Some(end);
            } else {
                checkpoints_fit(hosted, node, [end, end])?;
            }
            truncation_is_synced(hosted, node)?;
        }
        if incarnation == node.incarnation {
            partition.check_emptied(hosted, node, previous_end)?;
        }
    }
    Ok(())
}

/// [82]: after a truncation, no checkpoint declares the future records flushed or clean. `limits` are the highest valid
/// recovery point and cleaner offset. A disk that cannot be written is exempt (`docs/reference/known-limits.md`).
fn checkpoints_fit(hosted: &Hosted, node: &Node, limits: [Offset; 2]) -> Check {
    let name = &hosted.partition.name;
    let prefix = format!("{} {} ", name.topic, name.partition);
    let files = [
        "recovery-point-offset-checkpoint",
        "cleaner-offset-checkpoint",
    ];
    for (file, Offset(limit)) in files.into_iter().zip(limits) {
        let path = node.config.log_dirs()[hosted.dir()].join(file);
        let bytes = read_all(&node.disk, &path, u64::MAX)
            .ok()
            .flatten()
            .unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let stored = text
            .lines()
            .find_map(|line| line.strip_prefix(&prefix)?.parse::<i64>().ok());
        if stored > Some(limit) {
            return violation(
                "checkpoints-fit",
                format!(
                    "{name} on {} permits at most {limit}, and {file} has {stored:?}",
                    node.name()
                ),
            );
        }
    }
    Ok(())
}
