//! Checks that the cluster makes progress while faults remain.
//!
//! Healing restarts nodes and causes elections, which hides a stall. So before a combined plan heals, its faults are
//! *frozen*. Nodes that are down stay down as far as the quorum can spare them, another one may be cut off, and failed
//! disks stay failed. The remaining *healthy* nodes get a working network, and no restart. They must then do all that
//! the documented rules allow.
//!
//! Numbers in brackets refer to INVARIANTS.md.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Offset, TopicIdPartition};
use milena_metadata::{ConfigResource, Image, LeaderRecoveryState, Partition};

use crate::node::{Live, Node};
use crate::partition_checks::{MIN_IN_SYNC, violation};
use crate::plan::{SECOND, Time, is_mixed};
use crate::quorum_checks::{allows_unclean_elections, is_offline};
use crate::world::World;

/// This includes the rest of the faults that end by themselves, such as a pause.
const PROGRESS_WITHIN: Time = 60 * SECOND;
/// Longer than the controller's wait for a replica that is down.
const LONG_OUTAGE: Time = 40 * SECOND;

/// The state of the frozen faults.
pub struct Freeze {
    since: Time,
    /// The nodes that are not healthy.
    pub excluded: BTreeSet<usize>,

    /// Where the log of each healthy leader ended when it was first seen, by partition and leader epoch.
    log_ends: BTreeMap<(TopicIdPartition, i32), Offset>,
    has_progressed: bool,
}

impl World {
    /// Freezes the faults at the first call. Returns whether they may heal now.
    pub fn has_progressed(&mut self) -> bool {
        let Some(combined) = &self.plan.shape.combined else {
            return true;
        };
        let has_long_outage = combined.has_long_outage;
        let cut_off = combined.cut_off;
        let mut freeze = self
            .freeze
            .take()
            .unwrap_or_else(|| self.freeze_faults(cut_off));
        // A change of the voters may have been in flight.
        if !self.has_quorum_without(&freeze.excluded) {
            self.stop_writers();
            return true;
        }

        if !freeze.has_progressed {
            match self.stalled(&mut freeze) {
                None => {
                    freeze.has_progressed = true;
                    self.stop_writers();
                }
                Some(stall) if self.now > freeze.since + PROGRESS_WITHIN => {
                    self.check(violation("healthy-nodes-progress", stall));
                }
                Some(_) => {}
            }
        }
        let stays =
            has_long_outage && self.now < freeze.since + LONG_OUTAGE && self.awaits_replica();
        self.freeze = Some(freeze).filter(|it| stays || !it.has_progressed);
        self.freeze.is_none()
    }

    fn freeze_faults(&mut self, cut_off: Option<usize>) -> Freeze {
        let mut excluded = BTreeSet::new();
        let down = self.nodes.iter().filter(|it| it.live.is_none());
        for node in down.map(|it| it.index).chain(cut_off) {
            if excluded.insert(node) && !self.has_quorum_without(&excluded) {
                excluded.remove(&node);
            }
        }
        let ids = Vec::from_iter(excluded.iter().map(|node| node + 1));
        self.note(
            "---",
            format!("the faults are frozen, without the nodes {ids:?}"),
        );

        self.triggers.cancel_all();
        self.connect_all_except(excluded.clone());
        Freeze {
            since: self.now,
            excluded,

            log_ends: BTreeMap::new(),
            has_progressed: false,
        }
    }

    /// Whether the other nodes are a majority of every voter set that is in use, and can find each other.
    fn has_quorum_without(&self, excluded: &BTreeSet<usize>) -> bool {
        let is_majority = |live: &Live| {
            let voters = live.quorum().raft().voters();
            let healthy = voters
                .ids()
                .filter(|id| !excluded.contains(&(id.0 as usize - 1)));
            voters.is_empty() || healthy.count() >= voters.majority()
        };
        let shape = &self.plan.shape;
        self.nodes.iter().flat_map(|it| &it.live).all(is_majority)
            && shape.brokers().iter().any(|node| !excluded.contains(node))
            && (0..shape.controllers()).any(|node| !excluded.contains(&node))
            && !excluded
                .iter()
                .any(|node| shape.is_needed_for_bootstrap(*node))
    }

    /// Whether the controller has to choose a leader among replicas of which none is eligible.
    fn awaits_replica(&self) -> bool {
        let mut all = self.partitions().into_iter();
        all.any(|(.., it)| {
            !it.has_leader() && it.elr.is_empty() && it.isr.is_empty() && it.replicas.len() > 1
        })
    }

    /// [79]: describes something that the healthy nodes have not achieved yet.
    fn stalled(&self, freeze: &mut Freeze) -> Option<String> {
        let published = |live: &Live| live.broker.view.published_offset();
        let newest = self
            .nodes
            .iter()
            .flat_map(|it| &it.live)
            .map(published)
            .max();
        for node in self
            .nodes
            .iter()
            .filter(|it| !freeze.excluded.contains(&it.index))
        {
            let offset = node.serving().map(published);
            if offset.is_none() || offset < newest {
                return Some(format!("{} serves the metadata at {offset:?}", node.name()));
            }
        }

        // All partitions are visited, so that their writes are awaited at the same time.
        let image = self.newest_image()?;
        let mut first = None;
        for (id, topic, partition) in self.partitions() {
            if self.has_untracked_failure(&image, &partition) {
                continue;
            }
            let stall = self.stalled_partition(freeze, &image, (id, &topic), &partition);
            first = first.or_else(|| {
                Some(format!(
                    "{topic}-{} {}: {partition:?}",
                    id.partition, stall?
                ))
            });
        }
        first
    }

    /// At older levels, the controller does not learn of a failed directory (`docs/reference/apache-kafka.md`).
    fn has_untracked_failure(&self, image: &Image, partition: &Partition) -> bool {
        let mut brokers = partition
            .replicas
            .iter()
            .filter_map(|id| self.node_with_id(*id).serving());
        !image.metadata_version().supports_directory_assignment() && brokers.any(Live::has_lost_dir)
    }

    fn node_with_id(&self, id: BrokerId) -> &Node {
        &self.nodes[id.0 as usize - 1]
    }

    fn stalled_partition(
        &self,
        freeze: &mut Freeze,
        image: &Image,
        (id, topic): (TopicIdPartition, &str),
        partition: &Partition,
    ) -> Option<&'static str> {
        let hosted = |replica| {
            self.node_with_id(replica)
                .serving()?
                .broker
                .partitions
                .hosted(id)
        };
        let is_available = |replica: &BrokerId| {
            let is_online = match hosted(*replica) {
                Some(hosted) => !hosted.partition.role().offline,
                None => !is_offline(image, partition, *replica),
            };
            is_online && !freeze.excluded.contains(&self.node_with_id(*replica).index)
        };
        let available = Vec::from_iter(partition.replicas.iter().copied().filter(is_available));

        // [80]
        if partition.has_leader() && !partition.isr.iter().all(is_available) {
            return Some("has an offline replica in sync");
        }

        if available.iter().any(|replica| hosted(*replica).is_none()) {
            return Some("has an online replica without a log");
        }

        let allows_unclean = allows_unclean_elections(image, topic);
        if !partition.has_leader() {
            return can_elect(partition, &available, allows_unclean).then_some("has no leader");
        }
        // A replica without records may have to read where its log continues (`docs/operations/backup.md`).
        let is_empty = hosted(partition.leader)
            .is_some_and(|it| it.partition.offsets().log_end == Offset::ZERO);
        if (is_empty || image.configs.is_tiered(topic)) && is_catalog_unavailable(image) {
            return None;
        }
        let Some(leader) = hosted(partition.leader).filter(|it| it.partition.role().is_leader)
        else {
            return Some("is not led");
        };

        let min_isr = image
            .configs
            .value(&ConfigResource::topic(topic), "min.insync.replicas");
        let min_isr = min_isr.and_then(|it| it.parse().ok());
        let min_isr = min_isr.unwrap_or(MIN_IN_SYNC).min(partition.replicas.len());
        if available.len() < min_isr {
            return None;
        }
        if partition.isr.len() < min_isr {
            return Some("has too few replicas in sync");
        }

        // Only the mixed topics have a writer that depends on no coordinator.
        let offsets = leader.partition.offsets();
        let end = freeze
            .log_ends
            .entry((id, partition.leader_epoch))
            .or_insert(offsets.log_end);
        (offsets.high_watermark < *end + i64::from(is_mixed(topic))).then_some("commits no write")
    }
}

/// Whether the controller has no reason to wait for another replica.
fn can_elect(partition: &Partition, available: &[BrokerId], allows_unclean: bool) -> bool {
    let is_isr_trusted = partition.leader_recovery_state == LeaderRecoveryState::Recovered;
    let may_lead = |id| {
        allows_unclean || partition.elr.contains(id) || is_isr_trusted && partition.isr.contains(id)
    };
    available.len() == partition.replicas.len() || available.iter().any(may_lead)
}

/// Whether the records of uploads cannot be written.
fn is_catalog_unavailable(image: &Image) -> bool {
    let topic = image.topics.named(milena_tiered::catalog::TOPIC);
    topic.is_some_and(|topic| {
        topic
            .partitions
            .values()
            .any(|it| it.isr.len() < MIN_IN_SYNC)
    })
}
