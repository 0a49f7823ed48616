//! Checks the invariants of the quorum and its metadata across all nodes and incarnations.
//!
//! Numbers in brackets refer to INVARIANTS.md.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{BrokerId, Digest, Offset};
use milena_metadata::{ConfigResource, Image, Partition};
use milena_raft::{Raft, VoterSet, walk};

use crate::node::Node;
use crate::partition_checks::{Check, violation};
use crate::plan::{MILLI, Time, is_mixed};

/// `controller.quorum.fetch.timeout.ms` of every node.
pub const FETCH_TIMEOUT: Time = 1500 * MILLI;
/// `controller.quorum.request.timeout.ms`.
const REQUEST_TIMEOUT: Time = 1500 * MILLI;
/// How much later than 1.5 fetch timeouts a leader may notice that it is alone. A fetch may wait in its mailbox, and
/// clocks are slow.
const NOTICES_WITHIN: Time = 1000 * MILLI;
/// How long a request may stay in the mailbox of a quorum that no fault delays.
const HANDLES_WITHIN: Time = 100 * MILLI;
const READ_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Committed {
    last: i64,
    epoch: i32,
    digest: u64,
}

#[derive(Clone, Copy, Debug)]
struct Replica {
    incarnation: u32,
    high_watermark: Offset,
    /// The epoch that it leads.
    leader_epoch: Option<i32>,
    image_at: Offset,
}

/// What has been promised about the quorum and its metadata.
#[derive(Debug, Default)]
pub struct QuorumChecks {
    batches: BTreeMap<i64, Committed>,
    committed: i64,
    leaders: BTreeMap<i32, usize>,
    replicas: BTreeMap<usize, Replica>,
    /// The image at each offset, as the first node published it.
    images: BTreeMap<i64, Image>,
    /// Where each voter's log ended when it was last looked at.
    end_offsets: BTreeMap<usize, Offset>,
    /// When a node last heard from each voter: (node, voter).
    last_seen: BTreeMap<(usize, usize), Time>,
    delayed_until: BTreeMap<usize, Time>,
    /// Since when a node leads these voters, and where its log ended then.
    leader_since: BTreeMap<usize, (VoterSet, Time, Offset)>,
    pub elections: u64,
    pub images_compared: u64,
}

impl QuorumChecks {
    /// A voter's fetch, or its word about itself, reached a node.
    pub fn on_contact(&mut self, node: usize, voter: usize, now: Time) {
        let delayed_until = self.delayed_until.get(&node).copied().unwrap_or(0);
        self.last_seen.insert((node, voter), now.max(delayed_until));
    }

    /// The node's quorum handles nothing before `until`. A fetch that waits in its mailbox then counts from that time.
    pub fn on_delay(&mut self, node: usize, now: Time, until: Time) {
        let delayed_until = self.delayed_until.entry(node).or_default();
        *delayed_until = until.max(*delayed_until);
        let contacts = self.last_seen.range_mut((node, 0)..(node + 1, 0));
        for (_, at) in contacts.filter(|(_, at)| **at + HANDLES_WITHIN >= now) {
            *at = until.max(*at);
        }
    }

    /// Looks at a node. `idle`: its quorum has nothing to do now, so what it should have noticed, it has.
    pub fn check_node(&mut self, node: &Node, nodes: &[Node], idle: bool, now: Time) -> Check {
        let Some(live) = &node.live else {
            return Ok(());
        };
        let raft = live.quorum().raft();
        let leader_epoch = (raft.role_name() == "leader").then(|| raft.leader_and_epoch().epoch.0);
        let image = live.broker.view.image();
        self.end_offsets.insert(node.index, raft.log().end_offset());
        let before = self.replicas.get(&node.index).copied();
        let before = before.filter(|replica| replica.incarnation == node.incarnation);
        let image_at = image.provenance.offset;
        let known = before.map_or(Offset::ZERO, |b| b.high_watermark);
        // A new leader does not know it until a record of its own is committed.
        let high_watermark = raft.high_watermark().unwrap_or(known);
        let after = Replica {
            incarnation: node.incarnation,
            high_watermark,
            leader_epoch,
            image_at,
        };
        self.replicas.insert(node.index, after);
        if high_watermark < known {
            return violation(
                "quorum-watermark-goes-on",
                format!("n{}: {high_watermark} after {known}", node.id()),
            );
        }
        if let Some(epoch) =
            leader_epoch.filter(|_| before.is_none_or(|b| b.leader_epoch != leader_epoch))
        {
            self.leader_since.remove(&node.index);
            self.check_new_leader(node, raft, epoch)?;
        }
        let same = |(voters, ..): &(VoterSet, Time, Offset)| voters == raft.voters();
        if leader_epoch.is_some() && !self.leader_since.get(&node.index).is_some_and(same) {
            let since = (raft.voters().clone(), now, raft.log().end_offset());
            self.leader_since.insert(node.index, since);
        }
        if high_watermark > known {
            self.compare(node, raft, known, high_watermark)?;
            if leader_epoch.is_some() && high_watermark.0 > self.committed {
                self.check_majority_has_records(node, nodes, raft, high_watermark)?;
            }
            self.committed = self.committed.max(high_watermark.0);
        }
        if before.is_none_or(|b| b.image_at != image_at) {
            self.check_published(node, &image)?;
        }
        if leader_epoch.is_some() && idle {
            self.check_is_voter(node, raft, high_watermark)?;
            self.check_is_followed(node, nodes, now)?;
        }
        Ok(())
    }

    /// [21], and that a leader has all that was committed.
    fn check_new_leader(&mut self, node: &Node, raft: &Raft, epoch: i32) -> Check {
        self.elections += 1;
        if let Some(other) = self.leaders.insert(epoch, node.index)
            && other != node.index
        {
            return violation(
                "one-leader-an-epoch-of-the-quorum",
                format!("n{} and n{} in epoch {epoch}", other + 1, node.id()),
            );
        }
        // A delayed vote can elect a leader of a past epoch. It lacks its successors' records, and can commit none.
        if self.leaders.keys().any(|other| *other > epoch) {
            return Ok(());
        }
        let end = raft.log().end_offset();
        if end.0 < self.committed {
            return violation(
                "quorum-leader-is-complete",
                format!(
                    "n{} leads epoch {epoch} and ends at {end}, {} is committed",
                    node.id(),
                    self.committed
                ),
            );
        }
        let from = raft.log().start_offset();
        self.compare(node, raft, from, Offset(self.committed))
    }

    /// [22]: committed metadata never changes.
    fn compare(&mut self, node: &Node, raft: &Raft, from: Offset, upto: Offset) -> Check {
        let mut at = from.max(raft.log().start_offset());
        while at < upto {
            let bytes = match raft.log().read(at, READ_BYTES) {
                Ok(bytes) => bytes,
                Err(fault) => return violation("quorum-log-is-readable", fault.to_string()),
            };
            let before = at;
            at = self.compare_batches(node, bytes, at, upto)?;
            if at == before {
                return violation(
                    "quorum-log-is-readable",
                    format!("n{}: nothing at {at} below {upto}", node.id()),
                );
            }
        }
        Ok(())
    }

    fn compare_batches(
        &mut self,
        node: &Node,
        bytes: Bytes,
        from: Offset,
        upto: Offset,
    ) -> Result<Offset, crate::partition_checks::Violation> {
        let mut at = from;
        for batch in walk(bytes) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(fault) => return violation("quorum-log-is-readable", fault.to_string()),
            };
            if batch.last_offset >= upto {
                return Ok(upto.max(at));
            }
            at = batch.last_offset + 1;
            let mut digest = Digest::default();
            batch.values.iter().for_each(|value| digest.bytes(value));
            let found = Committed {
                last: batch.last_offset.0,
                epoch: batch.epoch.0,
                digest: digest.value(),
            };
            let known = self.batches.entry(batch.base_offset.0).or_insert(found);
            if *known != found {
                return violation(
                    "committed-metadata-is-for-good",
                    format!(
                        "n{}: {found:?} at {}, where {known:?} was committed",
                        node.id(),
                        batch.base_offset
                    ),
                );
            }
        }
        Ok(at)
    }

    /// [22]: each committed record is on a majority of the voters.
    fn check_majority_has_records(
        &self,
        node: &Node,
        nodes: &[Node],
        raft: &Raft,
        upto: Offset,
    ) -> Check {
        let voters = raft.voters();
        let is_voter = |n: &&Node| voters.iter().any(|v| v.key.id == n.id());
        let holds = |n: &&Node| {
            self.end_offsets
                .get(&n.index)
                .is_some_and(|end| *end >= upto)
        };
        let holders = nodes.iter().filter(is_voter).filter(holds).count();
        if holders * 2 > voters.len() {
            Ok(())
        } else {
            violation(
                "held-by-majority",
                format!(
                    "n{} committed {upto}, held by {holders} of {}",
                    node.id(),
                    voters.len()
                ),
            )
        }
    }

    /// [23] and [26]: metadata at one offset is the same on every node, and committed.
    fn check_published(&mut self, node: &Node, image: &Image) -> Check {
        let at = image.provenance.offset.0;
        if at >= self.committed {
            return violation(
                "published-is-committed",
                format!(
                    "n{} shows metadata at {at}, {} is committed",
                    node.id(),
                    self.committed
                ),
            );
        }
        match self.images.get(&at) {
            None => {
                check_isr_is_unfenced(image)?;
                let batch = self.batches.range(..=at).next_back();
                if let Some(before) = batch.and_then(|(base, _)| self.images.get(&(base - 1))) {
                    check_batch(before, image)?;
                }
                self.images.insert(at, image.clone());
            }
            Some(first) if first == image => self.images_compared += 1,
            Some(first) => {
                return violation(
                    "metadata-is-the-same",
                    format!("n{} at {at}: {image:?} instead of {first:?}", node.id()),
                );
            }
        }
        Ok(())
    }

    /// [24]: a leader that was removed from the voters resigns once that is committed.
    fn check_is_voter(&self, node: &Node, raft: &Raft, high_watermark: Offset) -> Check {
        let Some((voters, _, end)) = self.leader_since.get(&node.index) else {
            return Ok(());
        };
        let is_voter = voters.iter().any(|voter| voter.key.id == node.id());
        if is_voter || high_watermark < *end {
            Ok(())
        } else {
            violation(
                "a-removed-leader-resigns",
                format!("n{} leads {}", node.id(), raft.voters().keys_text()),
            )
        }
    }

    /// [25]: a leader that no majority has fetched from for 1.5 fetch timeouts resigns.
    fn check_is_followed(&self, node: &Node, nodes: &[Node], now: Time) -> Check {
        let live = node.live.as_ref().expect("it leads");
        let voters = live.quorum().raft().voters();
        let since = self
            .leader_since
            .get(&node.index)
            .map_or(now, |(_, at, _)| *at);
        // The timer restarts whenever enough voters have fetched. If that takes several, the first may be a period older.
        let needed = voters.majority() - usize::from(voters.ids().any(|id| id == node.id()));
        let periods = needed.clamp(1, 2) as u64;
        // All timeouts grow by the same factor after several failed elections.
        let backoff = live.quorum().raft().request_timeout().as_nanos() as Time / REQUEST_TIMEOUT;
        let cutoff = now.saturating_sub(periods * backoff * FETCH_TIMEOUT * 3 / 2 + NOTICES_WITHIN);
        let is_voter = |n: &&Node| voters.iter().any(|v| v.key.id == n.id());
        let recent = |n: &&Node| {
            let last_seen_at = self.last_seen.get(&(node.index, n.index)).copied();
            n.index == node.index || last_seen_at.unwrap_or(0).max(since) >= cutoff
        };
        let followers = nodes.iter().filter(is_voter).filter(recent).count();
        if followers * 2 > voters.len() {
            Ok(())
        } else {
            violation(
                "a-leader-is-followed",
                format!(
                    "n{} still leads the quorum, and {followers} of {} know: leads since {since}, heard from them at {:?}",
                    node.id(),
                    voters.len(),
                    self.last_seen
                ),
            )
        }
    }

    /// The newest metadata that any node has published, even if all such nodes are down.
    pub fn latest_image(&self) -> Option<&Image> {
        self.images.values().next_back()
    }

    /// Drops old images, which only lagging nodes need.
    pub fn drop_images_below(&mut self, offset: i64) {
        self.images = self.images.split_off(&offset);
    }
}

fn is_fenced(image: &Image, id: BrokerId) -> bool {
    image.cluster.broker(id).is_none_or(|broker| broker.fenced)
}

/// [15]: a fenced broker is not in sync, except for the last one, which may come back.
fn check_isr_is_unfenced(image: &Image) -> Check {
    for topic in image.topics.iter() {
        for (number, partition) in &topic.partitions {
            if partition.isr.len() > 1 && partition.isr.iter().any(|id| is_fenced(image, *id)) {
                let at = image.provenance.offset;
                let details = format!("{}-{number} at {at}: {partition:?}", topic.name);
                return violation("in-sync-are-live", details);
            }
        }
    }
    Ok(())
}

/// Whether the metadata places a replica in a log directory that has failed.
pub fn is_offline(image: &Image, partition: &Partition, replica: BrokerId) -> bool {
    let location = image
        .cluster
        .broker(replica)
        .zip(partition.directory(replica));
    location.is_some_and(|(broker, directory)| !broker.has_online_dir(directory))
}

/// Whether a reassignment was cancelled without an original replica in sync, so that the first one became the ISR.
fn is_unclean_cancellation(image: &Image, topic: &str, old: &Partition, new: &Partition) -> bool {
    let is_removed = |id: &BrokerId| !new.replicas.contains(id);
    allows_unclean_elections(image, topic)
        && old.is_reassigning()
        && !new.is_reassigning()
        && old.isr.iter().all(is_removed)
        && !new.has_leader()
        && new.isr[..] == new.replicas[..1]
}

fn unclean_setting<'a>(image: &'a Image, topic: &str) -> Option<&'a str> {
    let value = image.configs.value(
        &ConfigResource::topic(topic),
        "unclean.leader.election.enable",
    );
    value.map(|it| it.as_str())
}

pub fn allows_unclean_elections(image: &Image, topic: &str) -> bool {
    unclean_setting(image, topic) == Some("true")
}

/// Whether the logs were compared without a replica that may have the only copy of committed records. If the metadata
/// names none, any replica may be one.
fn skips_required_replica(before: &Image, old: &Partition, new: &Partition) -> bool {
    let required = if old.last_known_elr.is_empty() {
        &new.replicas
    } else {
        &old.last_known_elr
    };
    let mut others = required.iter().filter(|id| **id != new.leader);
    let is_compared = old.isr.is_empty() && old.elr.is_empty() && new.has_leader();
    is_compared && others.any(|id| is_fenced(before, *id))
}

/// [80], [81] and [86]: one batch of metadata adds no offline replica to an ISR, changes no ELR without a reason, and
/// elects no leader too early.
fn check_batch(before: &Image, after: &Image) -> Check {
    for topic in after.topics.iter() {
        for (index, new) in &topic.partitions {
            let Some(old) = before.topics.partition(topic.id, *index) else {
                continue;
            };
            let details = || format!("{}-{index}: {new:?} after {old:?}", topic.name);
            let mut added = new.isr.iter().filter(|id| !old.isr.contains(id));
            if added.any(|id| is_offline(after, new, *id))
                && !is_unclean_cancellation(after, &topic.name, old, new)
            {
                return violation("in-sync-are-online", details());
            }

            let is_same_partition = old.isr == new.isr
                && old.replicas == new.replicas
                && old.directories == new.directories;
            if old.elr != new.elr
                && is_same_partition
                && before.configs == after.configs
                && before.cluster == after.cluster
            {
                return violation("eligible-replicas-stay", details());
            }

            // An operator forces elections only in the mixed topics that have this setting.
            let is_never_forced =
                is_mixed(&topic.name) && unclean_setting(after, &topic.name).is_none();
            if is_never_forced && skips_required_replica(before, old, new) {
                return violation("elections-await-replicas", details());
            }
        }
    }
    Ok(())
}
