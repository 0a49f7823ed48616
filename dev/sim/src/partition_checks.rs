//! Checks the log and replication invariants across all nodes and incarnations, after every event of a node. It is
//! independent of the faults and the plan.
//!
//! Numbers in brackets refer to INVARIANTS.md.

mod copies;
mod dead_letter;
pub(crate) mod mixed;
mod replica;
mod stored_batches;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_base::{Digest, Epoch, Offset, TopicIdPartition, Uuid};
use milena_broker::Broker;
use milena_broker::storage::Hosted;
use milena_records::{Batch, Limits};
use milena_replica::Offsets;

use self::replica::{
    check_copy_ends_with_batch, check_log_start, check_monotonic, check_offset_order,
    check_single_copy, check_survives_restart, is_being_added,
};
use crate::bucket::Bucket;
use crate::node::{Corruption, Node};
use crate::plan::{
    COMPARED_TOPICS, COPY_PREFIX, KEYED_TOPIC, SOLE_TOPIC, Time, UNCLEAN_TOPIC, is_mixed,
};
use crate::producers;
use crate::table::{RetainedRecords, Table, retained_records};
use crate::tier_checks::TierChecks;
use copies::VisibleRecords;
pub use copies::{FIRST_OWN_VALUE, result_value};
use dead_letter::DeadLetter;
use mixed::MixedChecks;
pub use stored_batches::{walk, walk_intact};

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// A short name. A shrunk plan must violate the same invariant.
    pub invariant: &'static str,
    pub details: String,
}

pub type Check = Result<(), Violation>;

pub fn violation<T>(invariant: &'static str, details: impl Into<String>) -> Result<T, Violation> {
    Err(Violation {
        invariant,
        details: details.into(),
    })
}

/// A batch that was below a high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Committed {
    last: i64,
    epoch: i32,
    digest: u64,
}

/// The committed state of a partition.
#[derive(Debug, Default)]
pub struct CommittedPartition {
    pub name: String,
    batches: BTreeMap<i64, Committed>,
    /// Values of the records, by offset.
    pub values: BTreeMap<i64, u64>,
    visible: VisibleRecords,
    /// The dead letters in it.
    pub dead_letters: Vec<DeadLetter>,
    /// The largest high watermark that any replica has shown.
    pub exposed: i64,
    /// The largest high watermark that the leader of each epoch has shown.
    exposed_in: BTreeMap<i32, i64>,
    leaders: BTreeMap<i32, usize>,
    /// Set for a compacted partition, whose durable units are records rather than batches.
    pub table: Option<Table>,
}

impl CommittedPartition {
    fn new(hosted: &Hosted, compacts: bool) -> CommittedPartition {
        CommittedPartition {
            name: hosted.partition.name.to_string(),
            table: (compacts && may_have_gaps(hosted)).then(Table::default),
            ..CommittedPartition::default()
        }
    }

    /// Records the high watermark that a replica has shown.
    fn expose(&mut self, replica: &Replica) {
        self.exposed = self.exposed.max(replica.high_watermark.0);
        if replica.is_leader {
            self.exposed_in
                .insert(replica.epoch.0, replica.high_watermark.0);
        }
    }

    /// Whether it is one of these topics' partitions.
    pub fn belongs_to(&self, topics: &[String]) -> bool {
        let topic = self.name.rsplit_once('-').map(|(topic, _)| topic);
        topic.is_some_and(|topic| topics.iter().any(|name| name == topic))
    }

    /// The leader epoch of the committed batch with this offset. It is unknown if the partition is being compacted.
    pub fn epoch_at(&self, offset: i64) -> Option<Epoch> {
        let (_, batch) = self.batches.range(..=offset).next_back()?;
        (offset <= batch.last).then_some(Epoch(batch.epoch))
    }

    /// The offset up to which a leader of this epoch must have all records.
    fn exposed_before(&self, epoch: Epoch) -> i64 {
        let before = self.exposed_in.range(..epoch.0);
        before.map(|(_, exposed)| *exposed).max().unwrap_or(0)
    }
}

/// One replica in one incarnation of its node.
#[derive(Clone, Copy, Debug)]
struct Replica {
    incarnation: u32,
    epoch: Epoch,
    is_leader: bool,
    high_watermark: Offset,
    log_start: Offset,
    /// The log has been verified up to this offset.
    verified: Offset,
    /// Whether it is a follower whose next record another replica has already removed from its disk.
    is_outrun: bool,
}

impl Replica {
    fn has_offsets(&self, offsets: &Offsets) -> bool {
        self.high_watermark == offsets.high_watermark && self.log_start == offsets.log_start
    }
}

/// The state of the partition invariant checks.
#[derive(Debug, Default)]
pub struct PartitionChecks {
    pub partitions: BTreeMap<TopicIdPartition, CommittedPartition>,
    replicas: BTreeMap<(usize, TopicIdPartition), Replica>,
    /// The records of each replica of a keyed topic after its last cleaning, with the node's incarnation.
    cleaned: BTreeMap<(usize, TopicIdPartition), (u32, RetainedRecords)>,
    /// Replicas that a reassignment removes. If the node gets the partition again, its log starts empty.
    moved_away: BTreeSet<(usize, TopicIdPartition)>,
    /// The highest local start offset of each partition's replicas.
    local_starts: BTreeMap<TopicIdPartition, Offset>,
    /// The highest purge offset of each partition's replicas.
    purge_offsets: BTreeMap<TopicIdPartition, Offset>,
    /// Where each value was committed.
    locations: BTreeMap<u64, (TopicIdPartition, i64)>,
    pub leader_epochs: u64,
    pub(crate) tiers: TierChecks,
    pub(crate) mixed: MixedChecks,
    /// Whether log compaction is enabled.
    compacts: bool,
    /// Topics that an administrator deletes, to which no guarantees apply.
    deleted: BTreeSet<Uuid>,
    /// Topics whose oldest records were deleted, each with the highest deletion offset.
    trimmed: BTreeMap<Uuid, i64>,
}

impl PartitionChecks {
    pub fn new(compacts: bool) -> PartitionChecks {
        PartitionChecks {
            compacts,
            ..PartitionChecks::default()
        }
    }

    pub fn delete(&mut self, topic: Uuid) {
        self.deleted.insert(topic);
    }

    pub fn move_away(&mut self, node: usize, id: TopicIdPartition) {
        self.moved_away.insert((node, id));
    }

    /// Forgets a replica that was moved away and has started again, so that its new log is verified from the start.
    fn reset_if_recreated(&mut self, key: (usize, TopicIdPartition), hosted: &Hosted) {
        if self.moved_away.contains(&key) && hosted.partition.offsets().log_end == Offset::ZERO {
            self.forget_replica(key.0, key.1);
        }
    }

    /// \[75\]: forgets a follower that has dropped its records, if it was below a purge offset. The hold prevents that,
    /// unless the replica is new or its disk has lost records.
    fn reset_if_copied_again(&mut self, node: &Node, nodes: &[Node], hosted: &Hosted) {
        let id = hosted.partition.id;
        let reader = hosted.partition.reader();
        let purge_offset = self.purge_offsets.entry(id).or_default();
        *purge_offset = reader.purge_offset().max(*purge_offset);

        let last = self.replicas.get(&(node.index, id));
        let has_dropped = last.is_some_and(|it| {
            reader.log_end() < it.high_watermark && it.high_watermark < *purge_offset
        });
        let is_unheld = || node.intact_since > 0 || is_being_added(node, nodes, id);
        if has_dropped && hosted.has_lost_records() && is_unheld() {
            self.forget_replica(node.index, id);
        }
    }

    /// Allows a replica's offsets to fall, and verifies its log from the start.
    pub fn forget_replica(&mut self, node: usize, id: TopicIdPartition) {
        self.replicas.remove(&(node, id));
        self.cleaned.remove(&(node, id));
    }

    pub fn is_deleted(&self, topic: Uuid) -> bool {
        self.deleted.contains(&topic)
    }

    /// The last epoch in which a partition was led, and by which node.
    pub fn leader(&self, id: TopicIdPartition) -> Option<(i32, usize)> {
        let (epoch, node) = self.partitions.get(&id)?.leaders.last_key_value()?;
        Some((*epoch, *node))
    }

    /// Allows a topic's records before this offset to be missing.
    pub fn trim(&mut self, topic: Uuid, before: i64) {
        let known = self.trimmed.entry(topic).or_default();
        *known = before.max(*known);
    }

    /// The highest valid log start offset of a partition.
    fn log_start_max(&self, id: TopicIdPartition, hosted: &Hosted) -> i64 {
        if prunes_itself(hosted) {
            i64::MAX
        } else {
            let trimmed = self.trimmed.get(&id.topic_id).copied().unwrap_or(0);
            trimmed.max(self.tiers.retained_from(id).map_or(0, |offset| offset.0))
        }
    }

    /// The highest start offset of a partition's logs, which a consumer gets from its leader.
    pub fn log_start(&self, id: TopicIdPartition) -> i64 {
        let replicas = self
            .replicas
            .iter()
            .filter(|((_, replica_id), _)| *replica_id == id);
        let starts = replicas.map(|(_, replica)| replica.log_start.0);
        starts.max().unwrap_or(0)
    }

    /// The partitions that must converge, with their committed state.
    pub fn live_partitions(
        &self,
    ) -> impl Iterator<Item = (&TopicIdPartition, &CommittedPartition)> {
        let all = self.partitions.iter();
        all.filter(|(id, _)| !self.is_deleted(id.topic_id))
    }

    /// Checks every partition of a node.
    pub fn check_node(&mut self, node: &Node, nodes: &[Node], now: Time) -> Check {
        let Some(live) = &node.live else {
            return Ok(());
        };
        self.mixed.on_published(node, live);
        for (id, hosted) in live.broker.partitions.all_open() {
            if [UNCLEAN_TOPIC, SOLE_TOPIC].contains(&hosted.partition.name.topic.as_str()) {
                continue; // they may lose committed records, so only `tiers` checks them
            }
            if is_mixed(&hosted.partition.name.topic) {
                self.mixed.check_replica(&hosted, node, nodes, now)?;
                continue;
            }
            self.reset_if_recreated((node.index, id), &hosted);
            self.reset_if_copied_again(node, nodes, &hosted);
            let role = hosted.partition.role();
            let is_leader = if role.offline {
                // The same event may have committed something before the disk failed.
                let before = self.replicas.get(&(node.index, id));
                let Some(before) = before.filter(|replica| replica.incarnation == node.incarnation)
                else {
                    continue;
                };
                before.is_leader
            } else {
                // No client can reach the broker before it is unfenced, so its leadership until then is ignored.
                role.is_leader && live.unfenced
            };
            if let Some((_, retained)) = self.cleaned.get_mut(&(node.index, id)) {
                // A follower's truncation is not caused by its cleaner, and its leader may have dropped tombstones
                // since.
                drop(retained.split_off(&hosted.partition.offsets().log_end.0));
            }
            self.check_replica(node, nodes, &live.broker, id, &hosted, is_leader)?;
        }
        Ok(())
    }

    /// Checks the tiered partitions of a node.
    pub(crate) fn check_tiers(&mut self, node: &Node, nodes: &[Node], bucket: &Bucket) -> Check {
        self.tiers
            .check_node(node, nodes, bucket, &self.deleted, &self.mixed)
    }

    /// Returns the highest local start offset that any replica of the partition has had.
    fn record_local_start(&mut self, id: TopicIdPartition, hosted: &Hosted) -> Offset {
        let start = hosted.partition.reader().local_start();
        let highest = self.local_starts.entry(id).or_default();
        *highest = start.max(*highest);
        *highest
    }

    fn check_replica(
        &mut self,
        node: &Node,
        nodes: &[Node],
        broker: &Broker,
        id: TopicIdPartition,
        hosted: &Hosted,
        is_leader: bool,
    ) -> Check {
        let partition = &hosted.partition;
        let (role, offsets) = (partition.role(), partition.offsets());
        let replica_name = || format!("{} on n{}", partition.name, node.id());
        check_offset_order(&offsets, replica_name)?;
        if partition.name.topic.starts_with(COPY_PREFIX) && !role.offline {
            check_copy_ends_with_batch(hosted, replica_name)?;
        }
        let last = self.replicas.get(&(node.index, id)).copied();
        let before = last.filter(|replica| replica.incarnation == node.incarnation);
        // A closed replica has no epoch, so its high watermark counts for its last one.
        let closed = before.filter(|_| role.leader_epoch == Epoch::NONE);
        let epoch = closed.map_or(role.leader_epoch, |before| before.epoch);
        let is_outrun = self.record_local_start(id, hosted) > offsets.log_end && !is_leader;
        if let Some(before) = before {
            check_monotonic(&before, &offsets, replica_name)?;
            let same = before.has_offsets(&offsets)
                && (before.epoch, before.is_leader) == (epoch, is_leader);
            if same && before.is_outrun == is_outrun {
                return Ok(());
            }
        } else if let Some(last) = last.filter(|last| last.incarnation >= node.intact_since) {
            check_survives_restart(&last, &offsets, replica_name)?;
        } else if offsets.log_end == Offset::ZERO && !is_being_added(node, nodes, id) {
            check_single_copy(node, id, hosted)?;
        }
        check_log_start(&offsets, self.log_start_max(id, hosted), replica_name)?;
        let replica = Replica {
            incarnation: node.incarnation,
            epoch,
            is_leader,
            high_watermark: offsets.high_watermark,
            log_start: offsets.log_start,
            verified: offsets.high_watermark,
            is_outrun,
        };
        let is_new_leader = is_leader
            && !role.offline
            && before.is_none_or(|b| !b.is_leader || b.epoch != role.leader_epoch);
        let known = self.partitions.entry(id);
        let known = known.or_insert_with(|| CommittedPartition::new(hosted, self.compacts));
        if is_new_leader {
            self.leader_epochs += 1;
            check_new_leader(known, node, broker, id, hosted)?;
        }
        let (from, upto) = if is_new_leader {
            let exposed = Offset(known.exposed_before(role.leader_epoch));
            (offsets.log_start, exposed.max(offsets.high_watermark))
        } else {
            let verified = before.map_or(offsets.log_start, |before| before.verified);
            (verified.max(offsets.log_start), offsets.high_watermark)
        };
        let log = (hosted, node.corruption == Corruption::Corrupt);
        let (locations, name) = (&mut self.locations, replica_name());
        compare(known, locations, id, log, from, upto, &name)?;
        if is_leader && !role.offline && offsets.high_watermark.0 > known.exposed {
            check_isr_has_records(hosted, node, nodes, id, offsets.high_watermark)?;
        }
        known.expose(&replica);
        self.replicas.insert((node.index, id), replica);
        Ok(())
    }

    /// Checks the result of a node's cleaner.
    pub fn check_cleaned(&mut self, node: &Node) -> Check {
        let known = self.partitions.iter();
        for (id, table) in known.filter_map(|(id, known)| Some((*id, known.table.as_ref()?))) {
            let hosted = node
                .live
                .as_ref()
                .and_then(|live| live.broker.partitions.hosted(id));
            let Some(hosted) = hosted.filter(|hosted| is_keyed(hosted)) else {
                continue;
            };
            let after = retained_records(&hosted)?;
            if let Some((incarnation, before)) = self.cleaned.get(&(node.index, id))
                && *incarnation == node.incarnation
            {
                let replica_name = format!("{} on n{}", hosted.partition.name, node.id());
                table.check_cleaned(before, &after, &replica_name)?;
            }
            self.cleaned
                .insert((node.index, id), (node.incarnation, after));
        }
        Ok(())
    }

    /// Checks a produce acknowledgement for these values, starting at offset `base`.
    pub fn check_acknowledged(&self, id: TopicIdPartition, base: i64, values: &[u64]) -> Check {
        let Some(known) = self.partitions.get(&id) else {
            return violation("acked-is-committed", "an unknown partition");
        };
        if let Some(table) = &known.table {
            let mut lost = (base..).zip(values).filter(|(at, n)| !table.has(*at, **n));
            return match lost.next() {
                None => Ok(()),
                Some(lost) => violation("acked-is-committed", format!("{}: {lost:?}", known.name)),
            };
        }
        for (offset, value) in (base..).zip(values) {
            let found = known.values.get(&offset);
            if found != Some(value) {
                return violation(
                    "acked-is-committed",
                    format!(
                        "{}: {value} was acked at {offset}, where {found:?} is committed",
                        known.name
                    ),
                );
            }
        }
        Ok(())
    }

    /// Checks a value that a consumer read.
    pub fn check_read(&self, id: TopicIdPartition, offset: i64, value: u64) -> Check {
        let known = self.partitions.get(&id);
        let found = known.and_then(|known| known.values.get(&offset));
        if found == Some(&value) {
            Ok(())
        } else {
            violation(
                "reads-agree",
                format!("{value} was read at {offset}, where {found:?} is committed"),
            )
        }
    }

    /// Where a value was committed.
    pub fn location(&self, value: u64) -> Option<(TopicIdPartition, i64)> {
        self.locations.get(&value).copied()
    }

    /// \[13\]: after convergence all replicas are byte-identical, as is their derived state. Compacted replicas must
    /// agree on the records that compaction may not remove.
    pub fn check_replicas_equal(
        &mut self,
        nodes: &[Node],
        damaged: &[(usize, TopicIdPartition)],
    ) -> Check {
        for (id, known) in &mut self.partitions {
            let mut first: Option<(usize, u64)> = None;
            for node in nodes
                .iter()
                .filter(|it| !damaged.contains(&(it.index, *id)))
            {
                let Some(hosted) = node
                    .live
                    .as_ref()
                    .and_then(|live| live.broker.partitions.hosted(*id))
                else {
                    continue;
                };
                let replica_name = format!("{} on n{}", known.name, node.id());
                if let Some(table) = &mut known.table {
                    table.check_replica(&hosted, &replica_name)?;
                    continue;
                }
                if self.trimmed.contains_key(&id.topic_id) || prunes_itself(&hosted) {
                    continue; // each starts at its last recorded start offset
                }
                let tiered = self.tiers.logs.get(id);
                producers::check(&hosted, tiered, &replica_name)?;
                if tiered.is_some() {
                    continue; // each has another local part, which `compare` has checked
                }
                let reader = hosted.partition.reader();
                let mut digest = Digest::default();
                walk(&hosted, reader.log_start(), reader.log_end(), |batch| {
                    digest.bytes(batch.bytes());
                    Ok(())
                })?;
                match first {
                    None => first = Some((node.index, digest.value())),
                    Some((_, value)) if value == digest.value() => {}
                    Some((other, _)) => {
                        return violation(
                            "replicas-are-equal",
                            format!("{} on n{} and n{}", known.name, other + 1, node.id()),
                        );
                    }
                }
            }
        }
        Ok(())
    }
}

/// [10] and [11]: a new leader is named by committed metadata, is unique in its epoch, and has all exposed records.
fn check_new_leader(
    known: &mut CommittedPartition,
    node: &Node,
    broker: &Broker,
    id: TopicIdPartition,
    hosted: &Hosted,
) -> Check {
    let role = hosted.partition.role();
    let epoch = role.leader_epoch.0;
    let name = &hosted.partition.name;
    if let Some(other) = known.leaders.insert(epoch, node.index)
        && other != node.index
    {
        return violation(
            "one-leader-an-epoch",
            format!("{name}: n{} and n{} in epoch {epoch}", other + 1, node.id()),
        );
    }
    let image = broker.view.image();
    if let Some(partition) = image.topics.partition(id.topic_id, id.partition)
        && (partition.leader_epoch < epoch
            || partition.leader_epoch == epoch && partition.leader != node.id())
    {
        return violation(
            "leads-by-metadata",
            format!("{name}: n{} leads epoch {epoch}, {partition:?}", node.id()),
        );
    }
    let end = hosted.partition.reader().log_end();
    let exposed = known.exposed_before(role.leader_epoch);
    if end.0 < exposed {
        return violation(
            "leader-is-complete",
            format!(
                "{name}: n{} leads epoch {epoch} and ends at {end}, {} was exposed",
                node.id(),
                exposed
            ),
        );
    }
    Ok(())
}

/// [1], [2] and [13]: data below a high watermark is identical on every replica and never changes, except by disk
/// corruption.
fn compare(
    known: &mut CommittedPartition,
    locations: &mut BTreeMap<u64, (TopicIdPartition, i64)>,
    id: TopicIdPartition,
    (hosted, is_corrupt): (&Hosted, bool),
    from: Offset,
    upto: Offset,
    replica_name: &str,
) -> Check {
    let mut epoch = i32::MIN;
    let from = from.max(hosted.partition.reader().local_start());
    let compared = walk(hosted, from, upto, |batch| {
        let header = batch.header();
        let (base, last) = (header.base_offset().0, header.last_offset().0);
        if is_corrupt && batch.check_crc().is_err() {
            return Ok(());
        }
        if batch.check_crc().is_err() || header.leader_epoch().0 < epoch {
            return violation(
                "batches-are-valid",
                format!("{replica_name}: the batch at {base}"),
            );
        }
        epoch = header.leader_epoch().0;
        if let Some(table) = &mut known.table {
            return table.add_batch(batch, replica_name);
        }
        let mut digest = Digest::default();
        digest.bytes(batch.bytes());
        let found = Committed {
            last,
            epoch,
            digest: digest.value(),
        };
        match known.batches.get(&base) {
            Some(committed) if *committed == found => return Ok(()),
            Some(committed) => {
                return violation(
                    "committed-is-for-good",
                    format!(
                        "{replica_name}: {found:?} at {base}, where {committed:?} was committed"
                    ),
                );
            }
            None => {}
        }
        let end = known
            .batches
            .last_key_value()
            .map(|(_, batch)| batch.last + 1);
        if end.is_some_and(|end| end > base || end < base && !known.is_copy()) {
            return violation(
                "committed-is-for-good",
                format!("{replica_name}: a batch at {base}, where {end:?} was the end"),
            );
        }
        known.batches.insert(base, found);
        known.visible.add_batch(batch);
        record_values(known, locations, id, batch)
    });
    match compared {
        // A batch's length may also be corrupted.
        Err(error) if is_corrupt && error.invariant == "log-is-readable" => Ok(()),
        compared => compared,
    }
}

/// A workload's value: eight bytes. `None` for records of coordinators and for markers.
pub fn value_of(bytes: Option<&Bytes>) -> Option<u64> {
    Some(u64::from_be_bytes(bytes?.as_ref().try_into().ok()?))
}

fn record_values(
    known: &mut CommittedPartition,
    locations: &mut BTreeMap<u64, (TopicIdPartition, i64)>,
    id: TopicIdPartition,
    batch: &Batch,
) -> Check {
    if batch.header().is_control() || known.name.starts_with("__") || known.is_copy() {
        return Ok(());
    }
    for record in batch.records(Limits::default()) {
        let Ok(record) = record else {
            return violation(
                "batches-are-valid",
                format!("{}: a record can't be read", known.name),
            );
        };
        if let Some(letter) = DeadLetter::from_record(&record) {
            known.dead_letters.push(letter);
            continue;
        }
        let Some(value) = value_of(record.value.as_ref()) else {
            continue;
        };
        known.values.insert(record.offset.0, value);
        if let Some(other) = locations.insert(value, (id, record.offset.0)) {
            return violation(
                "no-duplicates",
                format!(
                    "{}: {value} at {} and at {}",
                    known.name, other.1, record.offset
                ),
            );
        }
    }
    Ok(())
}

/// [8] and [9]: a high watermark is exposed only if enough replicas are in sync and have its records. Data lost to a
/// power failure is exempt.
fn check_isr_has_records(
    hosted: &Hosted,
    leader: &Node,
    nodes: &[Node],
    id: TopicIdPartition,
    high_watermark: Offset,
) -> Check {
    let name = &hosted.partition.name;
    let in_sync = |node: &&Node| hosted.partition.is_in_sync(node.id());
    let members: Vec<&Node> = nodes.iter().filter(in_sync).collect();
    let compared = COMPARED_TOPICS.iter().find(|it| it.name == name.topic);
    let min_in_sync = compared.map_or(MIN_IN_SYNC, |it| it.min_isr.parse().expect("a number"));
    if members.len() < min_in_sync {
        return violation(
            "enough-in-sync",
            format!(
                "{name}: {high_watermark} was exposed by n{} with {} in sync",
                leader.id(),
                members.len()
            ),
        );
    }
    for member in members {
        let Some(replica) = member
            .live
            .as_ref()
            .and_then(|live| live.broker.partitions.hosted_if_open(id))
        else {
            continue;
        };
        let end = replica.partition.reader().log_end();
        if end < high_watermark && !member.unrecovered && !replica.partition.role().offline {
            return violation(
                "held-by-in-sync",
                format!(
                    "{name}: {high_watermark} was exposed by n{}, n{} ends at {end}",
                    leader.id(),
                    member.id()
                ),
            );
        }
    }
    Ok(())
}

/// The share coordinator deletes records that it needs no more.
fn prunes_itself(hosted: &Hosted) -> bool {
    hosted.partition.name.topic == "__share_group_state"
}

fn is_keyed(hosted: &Hosted) -> bool {
    hosted.partition.name.topic == KEYED_TOPIC
}

/// Whether its log is compacted, or was once.
fn may_have_gaps(hosted: &Hosted) -> bool {
    hosted.rules().check.compacted || is_keyed(hosted) || is_mixed(&hosted.partition.name.topic)
}

/// The least `min.insync.replicas` of any topic.
pub const MIN_IN_SYNC: usize = 2;
