//! Follows the leaders of a mixed partition, and decides whether one of them may lack committed records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use milena_base::{Epoch, Offset};
use milena_broker::storage::Hosted;
use milena_metadata::{LeaderRecoveryState, Partition};

use super::TopicRules;
use super::deletions::Deletion;
use super::history::{History, Written};
use crate::node::Node;
use crate::partition_checks::{Check, MIN_IN_SYNC, violation, walk_intact};
use crate::plan::Time;

/// The leadership of one epoch.
#[derive(Debug)]
pub struct Term {
    pub node: usize,
    pub history: History,
    pub log_start: i64,
    /// Whether its node was seen to follow, to stop, or to lose the disk.
    pub is_interrupted: bool,
    /// When its ISR was last seen below the minimum.
    pub short_at: Option<Time>,
    is_short: bool,
    high_watermark: Offset,
}

#[derive(Debug, Default)]
pub struct MixedPartition {
    pub terms: BTreeMap<Epoch, Term>,
    /// The highest leader epoch in any published metadata.
    pub published_epoch: i32,
    /// The epochs whose leaders were neither in sync nor eligible.
    pub unclean_epochs: BTreeSet<Epoch>,
    /// The offsets that disks may have lost, each with its node.
    lost_on_disks: Vec<(usize, Range<i64>)>,
    /// The highest log end offset of any leader.
    written_to: i64,
    /// The value of `written_to` when a leader last needed only one replica.
    unprotected_to: i64,
    /// The acknowledged DeleteRecords requests.
    pub deletions: Vec<Deletion>,
    /// Whether a leader has lacked committed records, for a permitted reason.
    pub has_lost_records: bool,
    /// Whether that reason was another one than a damaged file.
    pub has_permitted_loss: bool,
    /// The latest epoch whose commits a disk may have lost, or a later leader has lacked.
    last_lossy_epoch: Option<Epoch>,
    /// The latest published state.
    assigned: Option<Arc<Partition>>,
    /// The node and the first offset of each damaged file that was not repaired in place.
    pub damaged_files: Vec<(usize, i64)>,
    /// The offsets of all segments that were ever damaged.
    pub damaged_offsets: BTreeSet<i64>,
}

impl MixedPartition {
    /// Notes the epochs whose leaders may lack committed records.
    pub fn record_elections(&mut self, new: &Arc<Partition>) {
        self.published_epoch = self.published_epoch.max(new.leader_epoch);
        if new.leader_recovery_state == LeaderRecoveryState::Recovering {
            self.unclean_epochs.insert(Epoch(new.leader_epoch));
        }

        let old = self.assigned.get_or_insert_with(|| new.clone());
        if old.partition_epoch >= new.partition_epoch {
            return;
        }
        // An unclean cancellation makes any replica the ISR, and marks no leader (`docs/reference/known-limits.md`).
        let is_cancelled = old.is_reassigning() && !new.is_reassigning();
        let was_complete = |id| old.isr.contains(id) || old.elr.contains(id);
        if is_cancelled && matches!(&new.isr[..], [only] if !was_complete(only)) {
            let next = new.leader_epoch + i32::from(!new.has_leader());
            self.unclean_epochs.insert(Epoch(next));
        }
        *old = new.clone();
    }

    pub fn record_damage(&mut self, node: usize, from: i64) {
        self.lost_on_disks.push((node, from..self.written_to));
        self.last_lossy_epoch = self.terms.keys().next_back().copied();
    }

    /// Whether a leader after the epoch `earlier`, up to `later`, was elected uncleanly.
    pub fn was_unclean(&self, earlier: Epoch, later: Epoch) -> bool {
        let mut since = self.unclean_epochs.range(earlier.next()..);
        since.next().is_some_and(|epoch| *epoch <= later)
    }

    /// Whether a disk has failed after this offset was written, and the minimum ISR has been one since. The plans let only
    /// one disk fail at a time, so any higher minimum protects it.
    pub fn may_have_lost_only_copy(&self, offset: i64) -> bool {
        offset < self.unprotected_to && self.failed_nodes(offset).next().is_some()
    }

    /// The nodes whose disks may have lost this offset.
    fn failed_nodes(&self, offset: i64) -> impl Iterator<Item = usize> {
        let losses = self.lost_on_disks.iter();
        losses.filter_map(move |(node, offsets)| offsets.contains(&offset).then_some(*node))
    }

    /// Whether this replica's content may differ from the history. That of a sound replica may only if it has copied a log
    /// that damage has shortened.
    pub fn may_show_damage(&self, node: usize) -> bool {
        let mut damaged = self.damaged_files.iter();
        damaged.any(|(host, _)| *host == node || self.has_lost_records)
    }

    /// Whether damage and a failed disk have taken this offset from as many replicas as its minimum ISR. A recovery truncates
    /// a log at its damage, so that also costs the later offsets. The plans let only one disk fail at a time.
    fn may_have_damaged_all_copies(&self, offset: i64) -> bool {
        let copies = if offset < self.unprotected_to {
            1
        } else {
            MIN_IN_SYNC
        };
        let earlier = self
            .damaged_files
            .iter()
            .filter(|(_, from)| *from <= offset);
        let damaged = BTreeSet::from_iter(earlier.map(|(node, _)| *node));
        let has_failed = self
            .failed_nodes(offset)
            .any(|node| !damaged.contains(&node));
        damaged.len() + usize::from(has_failed) >= copies
    }

    /// The highest offset that was committed before a permitted loss. An unclean election counts even if the histories
    /// show no loss, because a log that continues after the bucket's offsets can end where the old one did.
    pub fn committed_before_loss(&self, rules: &TopicRules) -> i64 {
        let unclean = self.unclean_epochs.last().filter(|_| rules.allows_unclean);
        let last = self.last_lossy_epoch.max(unclean.map(|it| Epoch(it.0 - 1)));
        let terms = self.terms.iter();
        let earlier = terms.filter(|(epoch, _)| rules.is_lossy && Some(**epoch) <= last);
        let committed = earlier.map(|(_, term)| term.history.committed);
        committed.max().unwrap_or(0)
    }

    /// [75]: a replica that has all committed records never drops them to copy its leader's log again. Its log has just
    /// become shorter than `previous_end`. A truncation in a damaged segment can also empty it.
    pub fn check_emptied(&self, hosted: &Hosted, node: &Node, previous_end: Offset) -> Check {
        let offsets = hosted.partition.offsets();
        let is_emptied = offsets.log_end == offsets.log_start && hosted.has_lost_records();
        let term = self.terms.get(&hosted.partition.role().leader_epoch);
        let was_complete = term.is_some_and(|it| {
            (offsets.log_end.0 + 1..=previous_end.0).contains(&it.history.committed)
        });
        if is_emptied && was_complete && self.damaged_offsets.is_empty() {
            let name = &hosted.partition.name;
            return violation(
                "complete-replicas-stay",
                format!("{name} on {} ended at {previous_end}", node.name()),
            );
        }
        Ok(())
    }

    /// Takes the appends and the high watermark of a leader.
    pub fn observe_leader(
        &mut self,
        hosted: &Hosted,
        node: &Node,
        nodes: &[Node],
        rules: &TopicRules,
        now: Time,
    ) -> Check {
        let name = &hosted.partition.name;
        let epoch = hosted.partition.role().leader_epoch;
        let offsets = hosted.partition.offsets();
        let is_new = !self.terms.contains_key(&epoch);
        if is_new {
            self.begin_term(hosted, node);
        }
        let term = self.terms.get_mut(&epoch).expect("it has begun");
        if term.node != node.index {
            return violation("one-leader-an-epoch", format!("{name} in epoch {epoch}"));
        }

        let from = Offset(term.history.end()).max(hosted.partition.reader().local_start());
        walk_intact(
            hosted,
            !self.damaged_files.is_empty(),
            from..offsets.log_end,
            |batch| {
                term.history.batches.push(Rc::new(Written::of(batch)));
                Ok(())
            },
        )?;
        term.log_start = offsets.log_start.0;
        term.history.committed = term.history.committed.max(offsets.high_watermark.0);

        let min_isr = effective_min_isr(hosted, node);
        self.written_to = self.written_to.max(offsets.log_end.0);
        if min_isr <= 1 {
            self.unprotected_to = self.written_to;
        }

        let in_sync = nodes
            .iter()
            .filter(|it| hosted.partition.is_in_sync(it.id()));
        let was_short = std::mem::replace(&mut term.is_short, in_sync.count() < min_isr);
        if term.is_short {
            term.short_at = Some(now);
        }
        let before = std::mem::replace(&mut term.high_watermark, offsets.high_watermark);
        if offsets.high_watermark < before {
            return violation(
                "high-watermark-goes-on",
                format!("{name}: {offsets:?} after {before}"),
            );
        }
        let has_committed = offsets.high_watermark > before.max(offsets.log_start);
        if has_committed && was_short && term.is_short {
            return violation(
                "enough-in-sync",
                format!("{name}: {offsets:?} after {before}"),
            );
        }

        if is_new {
            self.check_deletions(hosted, rules)?;
        }
        if is_new && let Some((previous, _)) = self.terms.range(..epoch).next_back() {
            self.check_successor(*previous, epoch, hosted, rules)?;
        }
        if (is_new || has_committed)
            && let Some((next, _)) = self.terms.range(epoch.next()..).next()
        {
            self.check_successor(epoch, *next, hosted, rules)?;
        }
        Ok(())
    }

    /// A leader continues the history that has its last batch. After unclean elections, that can be any earlier one.
    fn begin_term(&mut self, hosted: &Hosted, node: &Node) {
        let role = hosted.partition.role();
        let start = first_own_offset(hosted);
        let last = start - 1;
        let last_epoch = hosted.partition.reader().epoch_for(last);
        let newest_first = |upto: Epoch| {
            self.terms
                .range(..=upto)
                .rev()
                .map(|(_, term)| &term.history)
        };
        let has_last = |it: &&History| {
            it.batch_at(last.0)
                .is_some_and(|batch| last_epoch.is_none_or(|epoch| epoch == batch.epoch))
        };
        // No history has a batch whose writer crashed during the append.
        let parent = newest_first(role.leader_epoch)
            .find(has_last)
            .or_else(|| newest_first(last_epoch.unwrap_or(role.leader_epoch)).next());

        let term = Term {
            node: node.index,
            history: parent.map(|it| it.prefix(start.0)).unwrap_or_default(),
            log_start: 0,
            is_interrupted: false,
            short_at: None,
            is_short: false,
            high_watermark: hosted.partition.high_watermark(),
        };
        self.terms.insert(role.leader_epoch, term);
    }

    /// [11] and [17]: a leader has all that its predecessor has committed. The exceptions are an unclean election that
    /// the operator has allowed, and a disk that loses records for which a single replica was enough.
    fn check_successor(
        &mut self,
        earlier: Epoch,
        later: Epoch,
        hosted: &Hosted,
        rules: &TopicRules,
    ) -> Check {
        let predecessor = &self.terms[&earlier].history;
        let successor = &self.terms[&later].history;
        let committed = predecessor.below(predecessor.committed).iter();
        let Some(lost) = committed
            .rev()
            .take_while(|batch| successor.find(batch).is_none())
            .last()
        else {
            let committed = predecessor.committed.min(successor.end());
            let successor = &mut self.terms.get_mut(&later).expect("it was there").history;
            successor.committed = successor.committed.max(committed);
            return Ok(());
        };

        // Below a leader's log, no truncation can remove the branch of an earlier loss. Those records are deleted.
        if self.has_lost_records && predecessor.committed <= self.terms[&earlier].log_start {
            return Ok(());
        }

        self.has_lost_records = true;
        self.last_lossy_epoch = self.last_lossy_epoch.max(Some(earlier));
        let was_unclean = self.was_unclean(earlier, later);
        let was_only_copy = self.may_have_lost_only_copy(lost.last);
        let is_permitted = was_unclean && rules.allows_unclean || was_only_copy;
        self.has_permitted_loss |= is_permitted;
        if is_permitted || self.may_have_damaged_all_copies(lost.last) {
            return Ok(());
        }
        let name = &hosted.partition.name;
        violation(
            "leader-is-complete",
            format!("{name}: epoch {later} lacks {lost:?}, which epoch {earlier} committed"),
        )
    }
}

/// Where a leader's own batches begin. If its log was empty, it writes markers for the lost offsets before it serves.
fn first_own_offset(hosted: &Hosted) -> Offset {
    let role = hosted.partition.role();
    let latest = hosted.partition.reader().epochs().latest();
    let own = latest.filter(|entry| entry.epoch == role.leader_epoch);
    own.map_or(role.epoch_start, |it| it.start_offset.min(role.epoch_start))
}

/// Returns 0 if the leader's metadata no longer has the partition.
fn effective_min_isr(hosted: &Hosted, leader: &Node) -> usize {
    let id = hosted.partition.id;
    let replicas = leader.live.as_ref().and_then(|live| {
        let image = live.broker.view.image();
        Some(
            image
                .topics
                .partition(id.topic_id, id.partition)?
                .replicas
                .len(),
        )
    });
    replicas.unwrap_or(0).min(hosted.rules().min_isr as usize)
}
