//! Triggers for faults: events, such as a leader change, after which a fault does the most harm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{Offset, TopicIdPartition};
use milena_broker::Hosted;
use milena_metadata::Partition;

use crate::node::{Live, Corruption};
use crate::plan::Trigger;
use crate::world::{Event, World};

/// The changes of metadata that faults wait for.
#[derive(Default)]
pub struct Triggers {
    /// The plan indexes of the faults that are due and waiting.
    waiting: Vec<(Trigger, usize)>,
    /// The partitions at the last check.
    partitions: BTreeMap<TopicIdPartition, Arc<Partition>>,
    unfenced: BTreeSet<i32>,
    /// Each node's log end offsets at the last check.
    end_offsets: BTreeMap<(usize, TopicIdPartition), Offset>,
    /// The partition of the first trigger. Later triggers must occur on the same one.
    chosen: Option<TopicIdPartition>,
    /// Whether fault injection has ended.
    pub is_over: bool,
}

impl Triggers {
    pub fn wait_for(&mut self, sign: Trigger, fault: usize) {
        self.waiting.push((sign, fault));
    }

    /// Cancels all waiting faults.
    pub fn forget(&mut self) {
        self.waiting.clear();
        self.is_over = true;
    }

    fn waits_for(&self, sign: Trigger) -> bool {
        self.waiting.iter().any(|(waits, _)| *waits == sign)
    }

    /// A partition's trigger starts one fault. A broker's trigger starts all that wait for it.
    fn take(&mut self, sign: Trigger, at: Option<TopicIdPartition>) -> Vec<usize> {
        if at.is_some() && self.chosen.is_some_and(|chosen| Some(chosen) != at) {
            return Vec::new();
        }
        let mut taken = Vec::new();
        self.waiting.retain(|(waits, fault)| {
            let is_for_all = matches!(
                sign,
                Trigger::Unfenced | Trigger::Truncates | Trigger::Starts | Trigger::Appends(_)
            );
            let takes = *waits == sign && (taken.is_empty() || is_for_all);
            if takes {
                taken.push(*fault);
            }
            !takes
        });
        if !taken.is_empty() && at.is_some() {
            self.chosen = at;
        }
        taken
    }
}

/// Records past the high watermark that a follower has to hold for [`Trigger::Ahead`].
const AHEAD: i64 = 6;

impl World {
    /// Looks for a follower that has just copied more than it knows to be committed.
    pub fn look_who_is_ahead(&mut self, node: usize) {
        if !self.signs.waits_for(Trigger::Ahead) {
            return;
        }
        let Some(live) = &self.nodes[node].live else {
            return;
        };
        let ahead = |(id, hosted): (TopicIdPartition, Arc<Hosted>)| {
            let at = hosted.partition.offsets();
            let unknown = at.log_end.0 - at.high_watermark.0;
            (!hosted.partition.role().is_leader && unknown >= AHEAD).then_some(id)
        };
        let found = live
            .broker
            .partitions
            .all_open()
            .into_iter()
            .find_map(ahead);
        if found.is_some() {
            self.seen(Trigger::Ahead, found);
        }
    }

    /// Detects a follower that has just truncated a log, and injects every fault that waits for that.
    pub fn look_who_cuts(&mut self, node: usize) {
        if !self.signs.waits_for(Trigger::Truncates) {
            return self.signs.end_offsets.clear();
        }
        let Some(live) = &self.nodes[node].live else {
            return;
        };
        let mut cuts = false;
        for (id, hosted) in live.broker.partitions.all_open() {
            let end = hosted.partition.offsets().log_end;
            let before = self.signs.end_offsets.insert((node, id), end);
            cuts |= before.is_some_and(|before| end < before);
        }
        let faults = if cuts {
            self.signs.take(Trigger::Truncates, None)
        } else {
            Vec::new()
        };
        for fault in faults {
            self.strikes_at(fault, node);
        }
    }

    /// Injects every fault that waits for an append of this coordinator, if one is in progress.
    pub fn look_for_append(&mut self, node: usize, mailbox: usize) {
        let sign = Trigger::Appends(mailbox);
        let live = self.nodes[node]
            .live
            .as_ref()
            .filter(|_| self.signs.waits_for(sign));
        let mut all = live.into_iter().flat_map(Live::coordinated);
        if all.any(|coordinated| coordinated.mailbox == mailbox && coordinated.is_appending) {
            self.seen_on(sign, node);
        }
    }

    /// Injects every fault that waits for a process start.
    pub fn it_starts(&mut self, node: usize) {
        self.seen_on(Trigger::Starts, node);
    }

    /// Injects the faults that wait for a trigger that has occurred on a node.
    pub fn seen_on(&mut self, sign: Trigger, node: usize) {
        for fault in self.signs.take(sign, None) {
            self.strikes_at(fault, node);
        }
    }

    /// Injects a waiting fault on a node.
    fn strikes_at(&mut self, fault: usize, node: usize) {
        let (_, after) = self.plan.faults[fault].on.expect("it waited");
        self.at(self.now + after, Event::Inject(fault, Some(node as u64)));
    }

    /// Injects one fault that waits for the cleaner to change the disk.
    pub fn it_cleans(&mut self, node: usize) {
        let is_readable = self.nodes[node].bad_dir_until == 0 && self.nodes[node].rot == Corruption::Intact;
        if is_readable {
            let checked = self.partition_checks.look_at_cleaned(&self.nodes[node]);
            self.check(checked);
        }
        if let Some(fault) = self.signs.take(Trigger::Cleans, None).pop() {
            self.strikes_at(fault, node);
        }
    }

    fn seen(&mut self, sign: Trigger, at: Option<TopicIdPartition>) {
        let faults = self.signs.take(sign, at);
        let all = self.partitions();
        let place = all.iter().position(|(id, ..)| Some(*id) == at);
        for fault in faults {
            let (_, after) = self.plan.faults[fault].on.expect("it waited");
            let strike = Event::Inject(fault, place.map(|place| place as u64));
            self.at(self.now + after, strike);
        }
    }

    /// A broker's log end offset for a partition, or `None` if it has no log.
    fn log_end(&self, broker: i32, id: TopicIdPartition) -> Option<Offset> {
        let node = self.nodes.get(usize::try_from(broker - 1).ok()?)?;
        let hosted = node.live.as_ref()?.broker.partitions.hosted(id)?;
        Some(hosted.partition.offsets().log_end)
    }

    /// Checks for triggers after metadata was published.
    pub fn look_for_signs(&mut self) {
        if self.signs.waiting.is_empty() {
            self.signs.partitions.clear();
            return;
        }
        let mut seen = Vec::new();
        let first = self.signs.partitions.is_empty();
        for (at, _, partition) in self.partitions() {
            let before = self.signs.partitions.insert(at, partition.clone());
            let Some(before) = before else { continue };
            let leader = partition.leader;
            if leader != before.leader && leader > 0 {
                seen.push((Trigger::Elected, Some(at)));
            }
            let end = |id| self.log_end(id, at);
            let mut joined = partition.isr.iter().filter(|id| !before.isr.contains(id));
            if joined.any(|id| end(*id) < end(leader)) {
                seen.push((Trigger::Joined, Some(at)));
            }
        }
        let image = self.newest();
        let brokers = image
            .iter()
            .flat_map(|image| image.cluster.brokers.values());
        let unfenced: BTreeSet<i32> = brokers.filter(|b| !b.fenced).map(|b| b.id).collect();
        if unfenced.difference(&self.signs.unfenced).next().is_some() {
            seen.push((Trigger::Unfenced, None));
        }
        self.signs.unfenced = unfenced;
        if first {
            return;
        }
        for (sign, at) in seen {
            self.seen(sign, at);
        }
    }
}
