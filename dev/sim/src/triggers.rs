//! Triggers for faults: events, such as a leader change, after which a fault does the most harm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{BrokerId, Offset, TopicIdPartition};
use milena_broker::storage::Hosted;
use milena_metadata::Partition;

use crate::node::{Corruption, Live};
use crate::plan::Trigger;
use crate::world::{Event, World};

/// The changes of metadata that faults wait for.
#[derive(Default)]
pub struct Triggers {
    /// The plan indexes of the faults that are due and waiting.
    waiting: Vec<(Trigger, usize)>,
    /// The partitions at the last check.
    partitions: BTreeMap<TopicIdPartition, Arc<Partition>>,
    unfenced: BTreeSet<BrokerId>,
    /// Each node's log end offsets at the last check.
    end_offsets: BTreeMap<(usize, TopicIdPartition), Offset>,
    /// The partition of the first trigger. Later triggers must occur on the same one.
    chosen: Option<TopicIdPartition>,
    /// Whether fault injection has ended.
    pub is_over: bool,
}

impl Triggers {
    pub fn wait_for(&mut self, trigger: Trigger, fault: usize) {
        self.waiting.push((trigger, fault));
    }

    /// Cancels all waiting faults.
    pub fn cancel_all(&mut self) {
        self.waiting.clear();
        self.is_over = true;
    }

    fn waits_for(&self, trigger: Trigger) -> bool {
        self.waiting.iter().any(|(awaited, _)| *awaited == trigger)
    }

    /// A partition's trigger starts one fault. A broker's trigger starts all that wait for it.
    fn take(&mut self, trigger: Trigger, at: Option<TopicIdPartition>) -> Vec<usize> {
        if at.is_some() && self.chosen.is_some_and(|chosen| Some(chosen) != at) {
            return Vec::new();
        }
        let mut triggered = Vec::new();
        self.waiting.retain(|(awaited, fault)| {
            let is_for_all = matches!(
                trigger,
                Trigger::Unfenced | Trigger::Truncates | Trigger::Starts | Trigger::Appends(_)
            );
            let is_triggered = *awaited == trigger && (triggered.is_empty() || is_for_all);
            if is_triggered {
                triggered.push(*fault);
            }
            !is_triggered
        });
        if !triggered.is_empty() && at.is_some() {
            self.chosen = at;
        }
        triggered
    }
}

/// Records past the high watermark that a follower has to hold for [`Trigger::Ahead`].
const AHEAD: i64 = 6;

impl World {
    /// Looks for a follower that has just copied more than it knows to be committed.
    pub fn detect_follower_ahead(&mut self, node: usize) {
        if !self.triggers.waits_for(Trigger::Ahead) {
            return;
        }
        let Some(live) = &self.nodes[node].live else {
            return;
        };
        let ahead = |(id, hosted): (TopicIdPartition, Arc<Hosted>)| {
            let offsets = hosted.partition.offsets();
            let unknown = offsets.log_end.0 - offsets.high_watermark.0;
            (!hosted.partition.role().is_leader && unknown >= AHEAD).then_some(id)
        };
        let found = live
            .broker
            .partitions
            .all_open()
            .into_iter()
            .find_map(ahead);
        if found.is_some() {
            self.trigger_on_partition(Trigger::Ahead, found);
        }
    }

    /// Detects a follower that has just truncated a log, and injects every fault that waits for that.
    pub fn detect_truncation(&mut self, node: usize) {
        if !self.triggers.waits_for(Trigger::Truncates) {
            return self.triggers.end_offsets.clear();
        }
        let Some(live) = &self.nodes[node].live else {
            return;
        };
        let mut has_truncated = false;
        for (id, hosted) in live.broker.partitions.all_open() {
            let end = hosted.partition.offsets().log_end;
            let before = self.triggers.end_offsets.insert((node, id), end);
            has_truncated |= before.is_some_and(|before| end < before);
        }
        let faults = if has_truncated {
            self.triggers.take(Trigger::Truncates, None)
        } else {
            Vec::new()
        };
        for fault in faults {
            self.schedule_fault(fault, node);
        }
    }

    /// Injects every fault that waits for an append of this coordinator, if one is in progress.
    pub fn detect_append(&mut self, node: usize, mailbox: usize) {
        let trigger = Trigger::Appends(mailbox);
        let live = self.nodes[node]
            .live
            .as_ref()
            .filter(|_| self.triggers.waits_for(trigger));
        let mut all = live.into_iter().flat_map(Live::coordinated);
        if all.any(|coordinated| coordinated.mailbox == mailbox && coordinated.is_appending) {
            self.trigger_on_node(trigger, node);
        }
    }

    /// Injects every fault that waits for a process start.
    pub fn on_process_start(&mut self, node: usize) {
        self.trigger_on_node(Trigger::Starts, node);
    }

    /// Injects the faults that wait for a trigger that has occurred on a node.
    pub fn trigger_on_node(&mut self, trigger: Trigger, node: usize) {
        for fault in self.triggers.take(trigger, None) {
            self.schedule_fault(fault, node);
        }
    }

    /// Injects a waiting fault on a node.
    fn schedule_fault(&mut self, fault: usize, node: usize) {
        let (_, after) = self.plan.faults[fault].trigger.expect("it waited");
        self.schedule_at(self.now + after, Event::Inject(fault, Some(node as u64)));
    }

    /// Injects one fault that waits for the cleaner to change the disk.
    pub fn on_cleaned(&mut self, node: usize) {
        let is_readable = self.nodes[node].bad_dir_until == 0
            && self.nodes[node].corruption == Corruption::Intact;
        if is_readable {
            let checked = self.partition_checks.check_cleaned(&self.nodes[node]);
            self.check(checked);
        }
        if let Some(fault) = self.triggers.take(Trigger::Cleans, None).pop() {
            self.schedule_fault(fault, node);
        }
    }

    fn trigger_on_partition(&mut self, trigger: Trigger, at: Option<TopicIdPartition>) {
        let faults = self.triggers.take(trigger, at);
        let all = self.partitions();
        let index = all.iter().position(|(id, ..)| Some(*id) == at);
        for fault in faults {
            let (_, after) = self.plan.faults[fault].trigger.expect("it waited");
            let event = Event::Inject(fault, index.map(|index| index as u64));
            self.schedule_at(self.now + after, event);
        }
    }

    /// A broker's log end offset for a partition, or `None` if it has no log.
    fn log_end(&self, broker: BrokerId, id: TopicIdPartition) -> Option<Offset> {
        let node = self.nodes.get(usize::try_from(broker.0 - 1).ok()?)?;
        let hosted = node.live.as_ref()?.broker.partitions.hosted(id)?;
        Some(hosted.partition.offsets().log_end)
    }

    /// Checks for triggers after metadata was published.
    pub fn detect_triggers(&mut self) {
        if self.triggers.waiting.is_empty() {
            self.triggers.partitions.clear();
            return;
        }
        let mut occurred = Vec::new();
        let first = self.triggers.partitions.is_empty();
        for (at, _, partition) in self.partitions() {
            let before = self.triggers.partitions.insert(at, partition.clone());
            let Some(before) = before else { continue };
            let leader = partition.leader;
            if leader != before.leader && leader.0 > 0 {
                occurred.push((Trigger::Elected, Some(at)));
            }
            let end = |id| self.log_end(id, at);
            let mut joined = partition.isr.iter().filter(|id| !before.isr.contains(id));
            if joined.any(|id| end(*id) < end(leader)) {
                occurred.push((Trigger::Joined, Some(at)));
            }
        }
        let image = self.newest_image();
        let brokers = image
            .iter()
            .flat_map(|image| image.cluster.brokers.values());
        let unfenced: BTreeSet<BrokerId> = brokers.filter(|b| !b.fenced).map(|b| b.id).collect();
        if unfenced
            .difference(&self.triggers.unfenced)
            .next()
            .is_some()
        {
            occurred.push((Trigger::Unfenced, None));
        }
        self.triggers.unfenced = unfenced;
        if first {
            return;
        }
        for (trigger, at) in occurred {
            self.trigger_on_partition(trigger, at);
        }
    }
}
