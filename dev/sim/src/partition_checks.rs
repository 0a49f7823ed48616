//! Checks the log and replication invariants across all nodes and incarnations, after every event of a node. It is
//! independent of the faults and the plan.
//!
//! Numbers in brackets refer to INVARIANTS.md.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_base::{Digest, Epoch, Offset, TopicIdPartition, Uuid};
use milena_broker::{Broker, Hosted};
use milena_records::{Batch, Limits, batches};
use milena_replica::Offsets;

use crate::bucket::Bucket;
use crate::clients::jobs::DeadLetter;
use crate::node::{Node, Corruption};
use crate::plan::{KEYED_TOPIC, UNCLEAN_TOPIC};
use crate::producers;
use crate::table::{RetainedRecords, Table, kept};
use crate::tier_checks::TierChecks;

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// A short name. A shrunk plan must violate the same invariant.
    pub promise: &'static str,
    pub how: String,
}

pub type Check = Result<(), Violation>;

pub fn broken<T>(promise: &'static str, how: impl Into<String>) -> Result<T, Violation> {
    Err(Violation {
        promise,
        how: how.into(),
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
    /// Whether it is one of these topics' partitions.
    pub fn is_of(&self, topics: &[String]) -> bool {
        let topic = self.name.rsplit_once('-').map(|(topic, _)| topic);
        topic.is_some_and(|topic| topics.iter().any(|of| of == topic))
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
    life: u32,
    epoch: Epoch,
    leads: bool,
    high_watermark: Offset,
    log_start: Offset,
    /// The log has been verified up to this offset.
    verified: Offset,
    /// Whether it is a follower whose next record another replica has already removed from its disk.
    is_outrun: bool,
}

impl Replica {
    fn has_offsets(&self, at: &Offsets) -> bool {
        self.high_watermark == at.high_watermark && self.log_start == at.log_start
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
    /// Where each value was committed.
    places: BTreeMap<u64, (TopicIdPartition, i64)>,
    pub leader_epochs: u64,
    pub(crate) tiers: TierChecks,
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
    fn forget_if_recreated(&mut self, key: (usize, TopicIdPartition), hosted: &Hosted) {
        if self.moved_away.contains(&key) && hosted.partition.offsets().log_end == Offset::ZERO {
            self.replicas.remove(&key);
            self.cleaned.remove(&key);
        }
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
    fn may_begin_at(&self, id: TopicIdPartition, hosted: &Hosted) -> i64 {
        if prunes_itself(hosted) {
            i64::MAX
        } else {
            let trimmed = self.trimmed.get(&id.topic_id).copied().unwrap_or(0);
            trimmed.max(self.tiers.retained_from(id).map_or(0, |offset| offset.0))
        }
    }

    /// The highest start offset of a partition's logs, which a consumer gets from its leader.
    pub fn begins(&self, id: TopicIdPartition) -> i64 {
        let replicas = self.replicas.iter().filter(|((_, of), _)| *of == id);
        let starts = replicas.map(|(_, replica)| replica.log_start.0);
        starts.max().unwrap_or(0)
    }

    /// The partitions that must converge, with their committed state.
    pub fn lasting(&self) -> impl Iterator<Item = (&TopicIdPartition, &CommittedPartition)> {
        let all = self.partitions.iter();
        all.filter(|(id, _)| !self.is_deleted(id.topic_id))
    }

    /// Checks every partition of a node.
    pub fn look(&mut self, node: &Node, nodes: &[Node]) -> Check {
        let Some(live) = &node.live else {
            return Ok(());
        };
        for (id, hosted) in live.broker.partitions.all_open() {
            if hosted.partition.name.topic == UNCLEAN_TOPIC {
                continue; // it may lose committed records, so only `tiers` checks it
            }
            self.forget_if_recreated((node.index, id), &hosted);
            let role = hosted.partition.role();
            let leads = if role.offline {
                // The same event may have committed something before the disk failed.
                let before = self.replicas.get(&(node.index, id));
                let Some(before) = before.filter(|replica| replica.life == node.life) else {
                    continue;
                };
                before.leads
            } else {
                // No client can reach the broker before it is unfenced, so its leadership until then is ignored.
                role.is_leader && live.unfenced
            };
            if let Some((_, kept)) = self.cleaned.get_mut(&(node.index, id)) {
                // A follower's truncation is not caused by its cleaner, and its leader may have dropped tombstones
                // since.
                drop(kept.split_off(&hosted.partition.offsets().log_end.0));
            }
            self.look_at(node, nodes, &live.broker, id, &hosted, leads)?;
        }
        Ok(())
    }

    /// Checks the tiered partitions of a node.
    pub(crate) fn look_at_tiers(&mut self, node: &Node, bucket: &Bucket) -> Check {
        self.tiers.look(node, bucket, &self.deleted)
    }

    /// Returns the highest local start offset that any replica of the partition has had.
    fn note_local_start(&mut self, id: TopicIdPartition, hosted: &Hosted) -> Offset {
        let highest = self.local_starts.entry(id).or_default();
        *highest = hosted.partition.reader().local_start().max(*highest);
        *highest
    }

    fn look_at(
        &mut self,
        node: &Node,
        nodes: &[Node],
        broker: &Broker,
        id: TopicIdPartition,
        hosted: &Hosted,
        leads_here: bool,
    ) -> Check {
        let partition = &hosted.partition;
        let (role, at) = (partition.role(), partition.offsets());
        let who = || format!("{} on n{}", partition.name, node.id());
        in_order(&at, who)?;
        let last = self.replicas.get(&(node.index, id)).copied();
        let before = last.filter(|replica| replica.life == node.life);
        let is_outrun = self.note_local_start(id, hosted) > at.log_end && !leads_here;
        if let Some(before) = before {
            goes_on(&before, &at, who)?;
            let same = before.has_offsets(&at)
                && (before.epoch, before.leads) == (role.leader_epoch, leads_here);
            if same && before.is_outrun == is_outrun {
                return Ok(());
            }
        } else if let Some(last) = last.filter(|last| last.life >= node.whole_since) {
            outlives_the_process(&last, &at, who)?;
        } else if at.log_end == Offset::ZERO {
            lies_nowhere_else(node, id, hosted)?;
        }
        begins_in_time(&at, self.may_begin_at(id, hosted), who)?;
        let mut replica = Replica {
            life: node.life,
            epoch: role.leader_epoch,
            leads: leads_here,
            high_watermark: at.high_watermark,
            log_start: at.log_start,
            verified: before.map_or(at.log_start, |before| before.verified.max(at.log_start)),
            is_outrun,
        };
        let begins = leads_here && before.is_none_or(|b| !b.leads || b.epoch != role.leader_epoch);
        let cleaned = self.compacts && may_have_gaps(hosted);
        let known = self.partitions.entry(id).or_insert_with(|| CommittedPartition {
            name: partition.name.to_string(),
            table: cleaned.then(Table::default),
            ..CommittedPartition::default()
        });
        if begins {
            self.leader_epochs += 1;
            leads(known, node, broker, id, hosted)?;
        }
        let (from, upto) = if begins {
            let exposed = Offset(known.exposed_before(role.leader_epoch));
            (at.log_start, exposed.max(at.high_watermark))
        } else {
            (replica.verified, at.high_watermark)
        };
        let log = (hosted, node.rot == Corruption::Corrupt);
        compare(known, &mut self.places, id, log, from, upto, &who())?;
        replica.verified = at.high_watermark;
        if leads_here && !role.offline && at.high_watermark.0 > known.exposed {
            held_by_in_sync(hosted, node, nodes, id, at.high_watermark)?;
        }
        known.exposed = known.exposed.max(at.high_watermark.0);
        if leads_here {
            let exposed = &mut known.exposed_in;
            exposed.insert(role.leader_epoch.0, at.high_watermark.0);
        }
        self.replicas.insert((node.index, id), replica);
        Ok(())
    }

    /// Checks the result of a node's cleaner.
    pub fn look_at_cleaned(&mut self, node: &Node) -> Check {
        let known = self.partitions.iter();
        for (id, table) in known.filter_map(|(id, known)| Some((*id, known.table.as_ref()?))) {
            let hosted = node
                .live
                .as_ref()
                .and_then(|live| live.broker.partitions.hosted(id));
            let Some(hosted) = hosted.filter(|hosted| is_keyed(hosted)) else {
                continue;
            };
            let now = kept(&hosted)?;
            if let Some((life, before)) = self.cleaned.get(&(node.index, id))
                && *life == node.life
            {
                let who = format!("{} on n{}", hosted.partition.name, node.id());
                table.check_cleaned(before, &now, &who)?;
            }
            self.cleaned.insert((node.index, id), (node.life, now));
        }
        Ok(())
    }

    /// Checks a produce acknowledgement for these values, starting at offset `base`.
    pub fn acknowledged(&self, id: TopicIdPartition, base: i64, values: &[u64]) -> Check {
        let Some(known) = self.partitions.get(&id) else {
            return broken("acked-is-committed", "an unknown partition");
        };
        if let Some(table) = &known.table {
            let mut lost = (base..).zip(values).filter(|(at, n)| !table.has(*at, **n));
            return match lost.next() {
                None => Ok(()),
                Some(lost) => broken("acked-is-committed", format!("{}: {lost:?}", known.name)),
            };
        }
        for (offset, value) in (base..).zip(values) {
            let found = known.values.get(&offset);
            if found != Some(value) {
                return broken(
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
    pub fn read(&self, id: TopicIdPartition, offset: i64, value: u64) -> Check {
        let known = self.partitions.get(&id);
        let found = known.and_then(|known| known.values.get(&offset));
        if found == Some(&value) {
            Ok(())
        } else {
            broken(
                "reads-agree",
                format!("{value} was read at {offset}, where {found:?} is committed"),
            )
        }
    }

    /// Where a value was committed.
    pub fn place(&self, value: u64) -> Option<(TopicIdPartition, i64)> {
        self.places.get(&value).copied()
    }

    pub fn committed_records(&self) -> usize {
        self.places.len()
    }

    /// [13]: after convergence all replicas are byte-identical, as is their derived state. Compacted replicas must
    /// agree on the records that compaction may not remove.
    pub fn all_equal(&mut self, nodes: &[Node]) -> Check {
        for (id, known) in &mut self.partitions {
            let mut first: Option<(usize, u64)> = None;
            for node in nodes {
                let Some(hosted) = node
                    .live
                    .as_ref()
                    .and_then(|live| live.broker.partitions.hosted(*id))
                else {
                    continue;
                };
                let who = format!("{} on n{}", known.name, node.id());
                if let Some(table) = &mut known.table {
                    table.check_replica(&hosted, &who)?;
                    continue;
                }
                if self.trimmed.contains_key(&id.topic_id) || prunes_itself(&hosted) {
                    continue; // each starts at its last recorded start offset
                }
                let tiered = self.tiers.logs.get(id);
                producers::check(&hosted, tiered, &who)?;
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
                        return broken(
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

/// [4] and [14]: no topic that is checked here allows unclean elections.
fn goes_on(before: &Replica, at: &Offsets, who: impl Fn() -> String) -> Check {
    if at.high_watermark < before.high_watermark || at.log_start < before.log_start {
        broken(
            "high-watermark-goes-on",
            format!("{}: {at:?} after {before:?}", who()),
        )
    } else {
        Ok(())
    }
}

/// [44]: records that a replica knew to be committed survive any exit of its process.
///
/// An outrun follower deletes its log in order to continue at the leader's local start offset, so a crash may leave any
/// prefix. Its records are all in remote storage or below the log start offset. It already lacked committed records, so
/// it is neither in sync nor eligible, and `leads` fails if it is elected.
fn outlives_the_process(last: &Replica, at: &Offsets, who: impl Fn() -> String) -> Check {
    if at.log_end < last.high_watermark && !last.is_outrun {
        broken(
            "a-log-outlives-its-process",
            format!("{}: {at:?} after {last:?}", who()),
        )
    } else {
        Ok(())
    }
}

/// A log's start offset is no higher than the requested deletion offset.
fn begins_in_time(at: &Offsets, trimmed: i64, who: impl Fn() -> String) -> Check {
    if at.log_start.0 > trimmed {
        broken(
            "nothing-goes-unasked",
            format!("{}: {at:?}, and it was trimmed to {trimmed}", who()),
        )
    } else {
        Ok(())
    }
}

/// [3]: the offsets of a log are in order.
fn in_order(at: &Offsets, who: impl Fn() -> String) -> Check {
    let ordered = [at.log_start, at.last_stable, at.high_watermark, at.log_end];
    if ordered.is_sorted() {
        Ok(())
    } else {
        broken("offsets-ordered", format!("{}: {at:?}", who()))
    }
}

/// A replica in an unusable directory must not be recreated in another one.
fn lies_nowhere_else(node: &Node, id: TopicIdPartition, hosted: &Hosted) -> Check {
    let name = &hosted.partition.name;
    let topic = id.topic_id.to_string();
    for (index, dir) in node.config.log_dirs().iter().enumerate() {
        let files = node.disk.files(&dir.join(name.to_string()));
        let is_log =
            |(file, bytes): (&String, &Vec<u8>)| file.ends_with(".log") && !bytes.is_empty();
        // A topic that was deleted while the directory was offline has left its log there, under the same name.
        let stored_metadata = files.get("partition.metadata");
        let is_of_another = stored_metadata.is_some_and(|text| !text.ends_with(topic.as_bytes()));
        if index != hosted.dir() && !is_of_another && files.iter().any(is_log) {
            return broken(
                "a-replica-lies-once",
                format!(
                    "{name} on n{} is recreated, but exists in {}",
                    node.id(),
                    dir.display()
                ),
            );
        }
    }
    Ok(())
}

/// [10] and [11]: a new leader is named by committed metadata, is unique in its epoch, and has all exposed records.
fn leads(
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
        return broken(
            "one-leader-an-epoch",
            format!("{name}: n{} and n{} in epoch {epoch}", other + 1, node.id()),
        );
    }
    let image = broker.view.image();
    if let Some(partition) = image.topics.partition(id.topic_id, id.partition)
        && (partition.leader_epoch < epoch || partition.leader_epoch == epoch && partition.leader != node.id())
    {
        return broken(
            "leads-by-metadata",
            format!("{name}: n{} leads epoch {epoch}, {partition:?}", node.id()),
        );
    }
    let end = hosted.partition.reader().log_end();
    let exposed = known.exposed_before(role.leader_epoch);
    if end.0 < exposed {
        return broken(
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
    places: &mut BTreeMap<u64, (TopicIdPartition, i64)>,
    id: TopicIdPartition,
    (hosted, rots): (&Hosted, bool),
    from: Offset,
    upto: Offset,
    who: &str,
) -> Check {
    let mut epoch = i32::MIN;
    let from = from.max(hosted.partition.reader().local_start());
    let compared = walk(hosted, from, upto, |batch| {
        let header = batch.header();
        let (base, last) = (header.base_offset().0, header.last_offset().0);
        if rots && batch.check_crc().is_err() {
            return Ok(());
        }
        if batch.check_crc().is_err() || header.leader_epoch().0 < epoch {
            return broken("batches-are-valid", format!("{who}: the batch at {base}"));
        }
        epoch = header.leader_epoch().0;
        if let Some(table) = &mut known.table {
            return table.take(batch, who);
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
                return broken(
                    "committed-is-for-good",
                    format!("{who}: {found:?} at {base}, where {committed:?} was committed"),
                );
            }
            None => {}
        }
        let end = known
            .batches
            .last_key_value()
            .map(|(_, batch)| batch.last + 1);
        if end.is_some_and(|end| end != base) {
            return broken(
                "committed-is-for-good",
                format!("{who}: a batch at {base}, where {end:?} was the end"),
            );
        }
        known.batches.insert(base, found);
        note_values(known, places, id, batch)
    });
    match compared {
        // A batch's length may also be corrupted.
        Err(broken) if rots && broken.promise == "log-is-readable" => Ok(()),
        compared => compared,
    }
}

/// A workload's value: eight bytes. `None` for records of coordinators and for markers.
pub fn value_of(bytes: Option<&Bytes>) -> Option<u64> {
    Some(u64::from_be_bytes(bytes?.as_ref().try_into().ok()?))
}

fn note_values(
    known: &mut CommittedPartition,
    places: &mut BTreeMap<u64, (TopicIdPartition, i64)>,
    id: TopicIdPartition,
    batch: &Batch,
) -> Check {
    if batch.header().is_control() || known.name.starts_with("__") {
        return Ok(());
    }
    for record in batch.records(Limits::default()) {
        let Ok(record) = record else {
            return broken(
                "batches-are-valid",
                format!("{}: a record can't be read", known.name),
            );
        };
        if let Some(letter) = DeadLetter::of(&record) {
            known.dead_letters.push(letter);
            continue;
        }
        let Some(value) = value_of(record.value.as_ref()) else {
            continue;
        };
        known.values.insert(record.offset.0, value);
        if let Some(other) = places.insert(value, (id, record.offset.0)) {
            return broken(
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
fn held_by_in_sync(
    hosted: &Hosted,
    leader: &Node,
    nodes: &[Node],
    id: TopicIdPartition,
    high_watermark: Offset,
) -> Check {
    let name = &hosted.partition.name;
    let in_sync = |node: &&Node| {
        hosted
            .partition
            .is_in_sync(milena_base::BrokerId(node.id()))
    };
    let members: Vec<&Node> = nodes.iter().filter(in_sync).collect();
    if members.len() < MIN_IN_SYNC {
        return broken(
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
            .and_then(|live| live.broker.partitions.hosted(id))
        else {
            continue;
        };
        let end = replica.partition.reader().log_end();
        if end < high_watermark && !member.unrecovered && !replica.partition.role().offline {
            return broken(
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
    hosted.rules().check.compacted || is_keyed(hosted)
}

/// The least `min.insync.replicas` of any topic.
pub const MIN_IN_SYNC: usize = 2;

const READ_BYTES: u32 = 1 << 20;

/// Every whole batch that begins at or after `from` and ends before `upto`, as stored.
pub fn walk(
    hosted: &Hosted,
    from: Offset,
    upto: Offset,
    mut body: impl FnMut(&Batch) -> Check,
) -> Check {
    let reader = hosted.partition.reader();
    let mut at = from;
    while at < upto {
        let unread = |error: String| {
            broken(
                "log-is-readable",
                format!("{}: {error}", hosted.partition.name),
            )
        };
        let slice = match reader.read(at, READ_BYTES, upto, true) {
            Ok(slice) => slice,
            Err(error) => return unread(format!("{error:?}")),
        };
        let Some(file) = slice.file else {
            if may_have_gaps(hosted) {
                return Ok(()); // all remaining records were compacted away
            }
            return unread(format!("nothing at {at} below {upto}"));
        };
        let bytes = match file.read() {
            Ok(bytes) => bytes,
            Err(error) => return unread(error.to_string()),
        };
        let before = at;
        for batch in batches(Bytes::from(bytes)) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(error) => return unread(format!("{error:?}")),
            };
            let (base, last) = (batch.header().base_offset(), batch.header().last_offset());
            if last >= upto {
                return Ok(());
            }
            at = last + 1;
            if base >= from {
                body(&batch)?;
            }
        }
        if at == before {
            return unread(format!("no batch at {at}"));
        }
    }
    Ok(())
}
