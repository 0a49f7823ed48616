//! Checks the invariants of tiered storage. The checks replay `__remote_log_metadata` on their own, and compare it with
//! the bucket and with every replica's log.
//!
//! Numbers in brackets refer to INVARIANTS.md.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Offset, TopicIdPartition, Uuid};
use milena_broker::storage::Hosted;
use milena_records::{Limits, batches};
use milena_tiered::SegmentMetadata;
use milena_tiered::SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
use milena_tiered::catalog::{MetadataRecord, SegmentUpdate, TOPIC};
use milena_tiered::storage::MARKER_DIRECTORY;

use crate::bucket::Bucket;
use crate::node::{Corruption, Node};
use crate::partition_checks::mixed::MixedChecks;
use crate::partition_checks::{Check, violation, walk};
use crate::plan::{Trigger, UNCLEAN_TOPIC, is_lossy};
use crate::tiered_log::{Run, Segment, TieredLog};
use crate::world::World;

/// The state of a replica when its remote part was last checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Checked {
    incarnation: u32,
    local_start: Offset,
    deletions: u64,
}

/// The state of the checks of tiered storage.
#[derive(Debug, Default)]
pub struct TierChecks {
    pub logs: BTreeMap<TopicIdPartition, TieredLog>,
    /// The topics that have `retention.bytes`, with its value.
    pub retained_bytes: BTreeMap<Uuid, usize>,
    /// The next offset in each partition of the metadata topic.
    replayed: BTreeMap<i32, Offset>,
    checked: BTreeMap<(usize, TopicIdPartition), Checked>,
    /// The steps since the last call of `take_steps`, each with its node.
    steps: Vec<(Trigger, usize)>,
    overtaken: Vec<OvertakenUpload>,
}

/// An unfinished upload whose deletion another broker has begun while the uploader was running.
#[derive(Debug)]
struct OvertakenUpload {
    /// The objects that it had not written by then.
    keys: Vec<String>,
    node: usize,
    incarnation: u32,
}

impl TierChecks {
    /// Checks a node's tiered replicas, and the metadata records that it has newly committed.
    pub fn check_node(
        &mut self,
        node: &Node,
        nodes: &[Node],
        bucket: &Bucket,
        deleted: &BTreeSet<Uuid>,
        mixed: &MixedChecks,
    ) -> Check {
        let Some(live) = &node.live else {
            return Ok(());
        };
        let all = live.broker.partitions.all_open();
        let is_tiered = |hosted: &Hosted| hosted.partition.reader().is_tiered();
        for (id, hosted) in all.iter().filter(|(_, hosted)| is_tiered(hosted)) {
            let name = &hosted.partition.name;
            let new = || {
                TieredLog::new(
                    name.to_string(),
                    name.topic == UNCLEAN_TOPIC || is_lossy(&name.topic),
                )
            };
            let log = self.logs.entry(*id).or_insert_with(new);
            // Damage on all in-sync replicas can cost any topic records (`docs/operations/damaged-files.md`).
            log.is_unclean |= mixed.has_lost_records(*id);
            let result = log.observe(hosted, mixed.has_damaged_file(*id));
            if node.corruption != Corruption::Corrupt && !hosted.partition.role().offline {
                result?;
            }
        }
        for (id, hosted) in &all {
            if hosted.partition.name.topic == TOPIC {
                for record in self.newly_committed(*id, hosted) {
                    self.overtaken
                        .extend(self.overtaken_by(&record, nodes, bucket));
                    self.apply(record, bucket, deleted)?;
                }
            }
        }
        for (id, hosted) in all.iter().filter(|(_, hosted)| is_tiered(hosted)) {
            self.remote_part_exists(node, *id, hosted)?;
        }
        Ok(())
    }

    pub fn take_steps(&mut self) -> Vec<(Trigger, usize)> {
        std::mem::take(&mut self.steps)
    }

    fn newly_committed(&mut self, id: TopicIdPartition, hosted: &Hosted) -> Vec<MetadataRecord> {
        let (next, mut records) = (self.replayed.entry(id.partition).or_default(), Vec::new());
        // The partition checks report a log that cannot be read.
        let _ = walk(hosted, *next, hosted.partition.high_watermark(), |batch| {
            *next = batch.header().next_offset();
            let values = batch.records(Limits::default()).flatten();
            let values = values.filter_map(|record| record.value);
            records.extend(values.filter_map(|value| MetadataRecord::decode(&value).ok()));
            Ok(())
        });
        records
    }

    fn overtaken_by(
        &self,
        record: &MetadataRecord,
        nodes: &[Node],
        bucket: &Bucket,
    ) -> Option<OvertakenUpload> {
        let MetadataRecord::Update(update) = record else {
            return None;
        };
        let segment = self
            .logs
            .get(&record.partition())?
            .segments
            .get(&update.id.id)?;
        let uploader = nodes.iter().find(|it| it.id() == segment.metadata.broker)?;
        let is_overtaken = (segment.metadata.state, update.state) == (CopyStarted, DeleteStarted)
            && update.broker != uploader.id()
            && uploader.live.is_some();
        let is_missing = |key: &String| !bucket.store.objects().contains_key(key);
        is_overtaken.then(|| OvertakenUpload {
            keys: segment.keys().into_iter().filter(is_missing).collect(),
            node: uploader.index,
            incarnation: uploader.incarnation,
        })
    }

    /// Only the uploader knows of an object that it writes after the deletion. If it stops before it has removed that
    /// object, the object remains (`docs/reference/tiered-storage.md`).
    fn may_be_orphaned(&self, key: &String, nodes: &[Node]) -> bool {
        self.overtaken
            .iter()
            .any(|it| it.keys.contains(key) && nodes[it.node].incarnation != it.incarnation)
    }

    fn apply(
        &mut self,
        record: MetadataRecord,
        bucket: &Bucket,
        deleted: &BTreeSet<Uuid>,
    ) -> Check {
        let id = record.partition();
        let Some(log) = self.logs.get_mut(&id) else {
            return violation("uploads-are-stable", format!("no replica has {record:?}"));
        };
        let (state, broker) = match &record {
            MetadataRecord::Add(segment) => (segment.state, segment.broker),
            MetadataRecord::Update(update) => (update.state, update.broker),
            MetadataRecord::PartitionDeleted { .. } if deleted.contains(&id.topic_id) => {
                log.is_deletion_recorded = true;
                return Ok(());
            }
            MetadataRecord::PartitionDeleted { .. } => {
                return violation("remote-deletion-has-a-reason", format!("{record:?}"));
            }
        };
        self.steps
            .push((Trigger::Records(state), broker.0 as usize - 1));
        match record {
            MetadataRecord::Add(segment) => upload_is_stable(log, segment),
            MetadataRecord::Update(update) => change_state(log, &update, bucket),
            MetadataRecord::PartitionDeleted { .. } => Ok(()),
        }
    }

    /// [56]: finished uploads hold all records of a replica's log that are not on its disk.
    fn remote_part_exists(&mut self, node: &Node, id: TopicIdPartition, hosted: &Hosted) -> Check {
        let (log, reader) = (&self.logs[&id], hosted.partition.reader());
        let now = Checked {
            incarnation: node.incarnation,
            local_start: reader.local_start(),
            deletions: log.deletions,
        };
        let before = self.checked.insert((node.index, id), now);
        if before == Some(now) || log.is_deletion_recorded {
            return Ok(());
        }
        if before.is_some_and(|before| before.local_start < now.local_start) {
            self.steps.push((Trigger::Offloads, node.index));
        }
        let (epochs, mut next) = (reader.epochs(), log.start.max(log.discarded_to));
        while next < now.local_start {
            let epoch = epochs.epoch_for(next);
            let Some(last) = epoch.and_then(|epoch| log.uploaded_to(epoch, next)) else {
                let replica_name = format!("{} on n{}", log.name, node.id());
                let details =
                    format!("{replica_name}: no upload has {next} of {epoch:?}, and {now:?}");
                return violation("offloaded-is-uploaded", details);
            };
            next = last + 1;
        }
        Ok(())
    }

    /// The highest log start offset that `retention.bytes` allows. Brokers estimate the size of overlapping segments and
    /// count uncommitted batches, so half of the limit is required.
    pub fn retained_from(&self, id: TopicIdPartition) -> Option<Offset> {
        let bytes = self.retained_bytes.get(&id.topic_id)?;
        self.logs.get(&id)?.start_of_last(bytes / 2)
    }

    /// The keys of all objects of the finished segments.
    pub fn finished_keys(&self) -> Vec<String> {
        let finished = self.logs.values().flat_map(TieredLog::finished);
        finished.flat_map(Segment::keys).collect()
    }
}

/// [57]: a segment is uploaded only after the last stable offset has passed it.
fn upload_is_stable(log: &mut TieredLog, metadata: SegmentMetadata) -> Check {
    if metadata.end_offset >= log.stable {
        let details = format!("{} is stable below {}: {metadata:?}", log.name, log.stable);
        return violation("uploads-are-stable", details);
    }
    let runs = Vec::new();
    let id = metadata.id.id;
    log.segments.entry(id).or_insert(Segment { metadata, runs });
    Ok(())
}

/// Applies an update. As in Kafka, other transitions have no effect.
fn change_state(log: &mut TieredLog, update: &SegmentUpdate, bucket: &Bucket) -> Check {
    let Some(mut segment) = log.segments.remove(&update.id.id) else {
        return Ok(());
    };
    match (segment.metadata.state, update.state) {
        (CopyStarted, CopyFinished) => upload_is_complete(log, &mut segment, bucket)?,
        (CopyStarted, DeleteStarted) => {}
        (CopyFinished, DeleteStarted) => deletion_has_a_reason(log, &segment)?,
        (DeleteStarted, DeleteFinished) => return Ok(()),
        _ => {
            log.segments.insert(update.id.id, segment);
            return Ok(());
        }
    }
    segment.metadata.state = update.state;
    log.segments.insert(update.id.id, segment);
    Ok(())
}

/// [57]: the objects of a finished upload hold exactly the committed batches of its range.
fn upload_is_complete(log: &TieredLog, segment: &mut Segment, bucket: &Bucket) -> Check {
    let metadata = &segment.metadata;
    let incomplete =
        |reason: String| violation("uploads-are-complete", format!("{metadata:?}: {reason}"));
    let bytes = match bucket.read(metadata) {
        Ok(bytes) => bytes,
        Err(error) => return incomplete(error.to_string()),
    };
    let mut next = metadata.start_offset;
    for batch in batches(bytes).flatten() {
        let header = batch.header();
        let (epoch, first, last) = (header.leader_epoch(), next, header.last_offset());
        // A log that starts within a batch may have lost that batch before it was checked.
        let is_committed = log.find(&batch, epoch).is_some() || first < log.start;
        // Of the lost offsets, only the first and the last get a marker (`docs/internals/backup.md`).
        let is_consecutive = header.base_offset() == first || header.is_closing_marker();
        if !is_consecutive && first >= log.start || !is_committed {
            return incomplete(format!("the batch at {next} was not committed"));
        }
        segment.runs.push(Run { epoch, first, last });
        next = last + 1;
    }
    if next <= metadata.end_offset {
        return incomplete(format!("it ends at {next}"));
    }
    Ok(())
}

/// [58]: a finished segment is deleted only if the deletion of its topic is recorded, or if each of its records is below
/// the log start, is in another segment, or was discarded by an unclean election.
fn deletion_has_a_reason(log: &mut TieredLog, segment: &Segment) -> Check {
    log.deletions += 1;
    let is_redundant =
        |run: &Run| run.last < log.start || log.uploaded_to(run.epoch, run.first).is_some();
    if log.is_deletion_recorded || segment.runs.iter().all(is_redundant) {
        return Ok(());
    }
    let is_needless = |run: &Run| is_redundant(run) || log.is_discarded(run);
    if log.is_unclean && segment.runs.iter().all(is_needless) {
        log.discarded_to = log.discarded_to.max(segment.metadata.end_offset + 1);
        return Ok(());
    }
    let (name, start) = (&log.name, log.start);
    let details = format!("{name} starts at {start}: {:?}", segment.metadata);
    violation("remote-deletion-has-a-reason", details)
}

impl World {
    /// \[56\]: the objects of every finished segment exist.
    pub fn objects_exist(&self) -> Check {
        let Some(bucket) = &self.bucket else {
            return Ok(());
        };
        let objects = bucket.store.objects();
        let mut keys = self.partition_checks.tiers.finished_keys().into_iter();
        match keys.find(|key| !objects.contains_key(key)) {
            Some(key) => violation("finished-objects-exist", key),
            None => Ok(()),
        }
    }

    /// \[60\]: describes an upload or a deletion that is outstanding, or an object or a part without a segment.
    pub fn unsettled_in_bucket(&self) -> Option<String> {
        let (store, logs) = (
            &self.bucket.as_ref()?.store,
            &self.partition_checks.tiers.logs,
        );
        let parts = store.incomplete_uploads();
        let objects = store.objects().into_keys();
        let objects = objects.filter(|key| !key.starts_with(MARKER_DIRECTORY));
        let stored = BTreeSet::from_iter(objects.chain(parts.iter().cloned()));
        for (id, log) in logs {
            let outstanding = if self.partition_checks.is_deleted(id.topic_id) {
                // The first record of an upload can arrive after its topic's deletion. It then gets no objects, and stays.
                let has_begun = |it: &&Segment| {
                    it.metadata.state != CopyStarted
                        || it.keys().iter().any(|key| stored.contains(key))
                };
                let remaining = log.segments.values().find(has_begun);
                remaining.map(|remaining| {
                    format!("its topic is deleted, but {:?} remains", remaining.metadata)
                })
            } else {
                self.outstanding(*id, log)
            };
            if let Some(description) = outstanding {
                return Some(format!("{}: {description}", log.name));
            }
        }
        let segments = logs.values().flat_map(|log| log.segments.values());
        let recorded: BTreeSet<String> = segments.flat_map(Segment::keys).collect();
        let finished = self.partition_checks.tiers.finished_keys();
        let mut orphans = stored
            .into_iter()
            .filter(|key| {
                !self
                    .partition_checks
                    .tiers
                    .may_be_orphaned(key, &self.nodes)
            })
            .filter(|key| !recorded.contains(key) || parts.contains(key) && finished.contains(key));
        orphans.next().map(|key| format!("{key} is an orphan"))
    }

    fn outstanding(&self, id: TopicIdPartition, log: &TieredLog) -> Option<String> {
        let live = self.nodes.iter().filter_map(|node| node.live.as_ref());
        let mut replicas = live.filter_map(|live| live.broker.partitions.hosted(id));
        let Some(leader) = replicas.find(|hosted| hosted.partition.role().is_leader) else {
            return Some("it has no leader".into());
        };
        let reader = leader.partition.reader();
        let active = reader.segment_summaries().ok()?.last()?.base;
        let uploaded = reader
            .highest_remote()
            .map_or(Offset::ZERO, |last| last + 1);
        if uploaded.max(reader.log_start()) < active {
            return Some(format!("it is uploaded below {uploaded}, not {active}"));
        }
        let is_due = |segment: &&SegmentMetadata| match segment.state {
            // An interrupted upload is kept until other uploads have all of its offsets.
            CopyStarted => segment.end_offset < active,
            CopyFinished => segment.end_offset < reader.log_start(),
            DeleteStarted | DeleteFinished => true,
        };
        let mut segments = log.segments.values().map(|segment| &segment.metadata);
        let due = segments.find(is_due);
        due.map(|segment| format!("{segment:?} is not deleted"))
    }
}
