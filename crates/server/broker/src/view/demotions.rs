//! The demoted brokers, and the leaders that this broker knows only from its peers.
//!
//! A broker that has lost its link to the controller, or whose metadata log waits for a disk, does not see that it was
//! replaced. Its peers return the new leaders to its probes. They come from committed metadata, but change no role:
//! they only send clients on, until the local metadata has caught up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use milena_base::{BrokerId, TopicIdPartition};
use milena_config::keys;
use milena_health::DemotionMode;
use milena_metadata::{Demotions, Image, Partition};
use tracing::{info, warn};

use super::View;

/// A partition's leader and leader epoch.
pub(crate) type LeaderAndEpoch = (BrokerId, i32);

/// Leaders that are newer than the published ones.
#[derive(Debug)]
pub(crate) struct MovedLeaders {
    /// The offset of the peer's metadata.
    pub offset: i64,
    pub leaders: BTreeMap<TopicIdPartition, LeaderAndEpoch>,
}

/// The results of the health monitor's last check.
#[derive(Debug, Default)]
pub(crate) struct OwnHealth {
    /// How long all disks of this broker have recently stalled.
    pub disk_stalled_ms: i32,
    /// Whether it notices any delays.
    pub is_alert: bool,
    /// The peers that it may soon accuse.
    pub suspects: Vec<BrokerId>,
}

#[derive(Default)]
pub(super) struct DemotionView {
    stored: ArcSwap<Demotions>,
    /// Whether the last heartbeat response came from a controller that supports demotions.
    is_supported: AtomicBool,
    moved_leaders: ArcSwapOption<MovedLeaders>,
    own_health: ArcSwap<OwnHealth>,
    /// The partitions that this broker is handing over, each with its partition epoch.
    handovers: ArcSwap<BTreeMap<TopicIdPartition, i32>>,
}

impl View {
    /// Follows an image that is about to be published.
    pub(super) fn publish_demotions(&self, image: &Image) {
        if image.configs.is_same(&self.borrow_image().configs) {
            return;
        }
        let new = Arc::new(Demotions::read(&image.configs));
        let old = self.demotions.stored.swap(new.clone());
        let own = |all: &Demotions| {
            let own = all.enforced().filter(|it| it.broker == self.node());
            own.map(|it| it.evidence())
        };
        match (own(&old), own(&new)) {
            (None, Some(evidence)) => warn!("the controller has demoted this broker: {evidence}"),
            (Some(_), None) => info!("this broker is no longer demoted"),
            _ => {}
        }
    }

    /// Drops the leaders from peers once the published metadata has them.
    pub(super) fn expire_moved_leaders(&self) {
        let moved = &self.demotions.moved_leaders;
        let published = self.published_offset().0;
        if moved
            .load()
            .as_ref()
            .is_some_and(|it| it.offset <= published)
        {
            moved.store(None);
        }
    }

    /// The stored demotions, whichever controller is active.
    pub(crate) fn stored_demotions(&self) -> Arc<Demotions> {
        self.demotions.stored.load_full()
    }

    /// The demotions, or `None` if the active controller would neither enforce nor end them.
    pub fn demotions(&self) -> Option<Arc<Demotions>> {
        let is_supported = self.demotions.is_supported.load(Ordering::Acquire);
        is_supported.then(|| self.stored_demotions())
    }

    pub(crate) fn set_demotions_supported(&self, is_supported: bool) {
        let flag = &self.demotions.is_supported;
        flag.store(is_supported, Ordering::Release);
    }

    /// Whether a demotion keeps a follower out of a partition's ISR.
    pub(crate) fn is_kept_out_of_isr(
        &self,
        follower: BrokerId,
        id: TopicIdPartition,
        min_isr: i32,
    ) -> bool {
        let stored = self.demotions.stored.load();
        let Some(demotion) = stored.enforced().filter(|it| it.broker == follower) else {
            return false;
        };
        let image = self.borrow_image();
        let partition = image.topics.partition(id.topic_id, id.partition);
        self.demotions.is_supported.load(Ordering::Acquire)
            && partition.is_some_and(|it| demotion.excludes(it, &it.isr, min_isr.max(0) as usize))
    }

    pub(crate) fn demotion_mode(&self) -> DemotionMode {
        DemotionMode::named(self.layers.load().current().get(keys::BROKER_DEMOTION_MODE))
    }

    /// Whether this broker probes its peers and responds to their probes.
    pub(crate) fn monitors_health(&self) -> bool {
        self.demotion_mode() != DemotionMode::Off
    }

    pub(crate) fn set_handovers(&self, handovers: BTreeMap<TopicIdPartition, i32>) {
        self.demotions.handovers.store(Arc::new(handovers));
    }

    /// Whether this leader may acknowledge only replicated records (`metadata/health/handovers.rs`).
    pub(crate) fn is_handing_over(&self, id: TopicIdPartition) -> bool {
        self.demotions
            .handovers
            .load()
            .get(&id)
            .is_some_and(|epoch| {
                let image = self.borrow_image();
                let published = image.topics.partition(id.topic_id, id.partition);
                published.is_some_and(|it| it.partition_epoch <= *epoch)
            })
    }

    pub(crate) fn own_health(&self) -> Arc<OwnHealth> {
        self.demotions.own_health.load_full()
    }

    pub(crate) fn set_own_health(&self, health: OwnHealth) {
        self.demotions.own_health.store(Arc::new(health));
    }

    /// Whether the controller has demoted a broker's replica of this partition.
    pub(crate) fn is_demoted(&self, broker: BrokerId, partition: &Partition) -> bool {
        let stored = self.demotions.stored.load();
        stored
            .enforced()
            .is_some_and(|it| it.broker == broker && it.applies_to(partition))
            && self.demotions.is_supported.load(Ordering::Acquire)
    }

    /// Whether this broker has probably left its ISRs, although its metadata does not show that.
    pub(crate) fn is_left_behind(&self) -> bool {
        self.demotions.moved_leaders.load().is_some() || self.status.is_isolated()
    }

    /// Whether the leader no longer selects this follower as a preferred read replica. A consumer would stay with it
    /// until its metadata expires, and receive no records (KAFKA-14372).
    ///
    /// A demoted follower that the ISR needs does not count. A leader of Apache Kafka still selects it, so the consumer
    /// would be sent back and forth.
    pub(crate) fn is_stale_follower(&self, id: TopicIdPartition, min_isr: i32) -> bool {
        let image = self.borrow_image();
        let partition = image.topics.partition(id.topic_id, id.partition);
        let followed = partition.filter(|it| it.has_leader() && it.leader != self.node());
        followed.is_some_and(|it| {
            !it.isr.contains(&self.node())
                || self.is_kept_out_of_isr(self.node(), id, min_isr)
                || self.is_left_behind()
        })
    }

    pub(crate) fn set_moved_leaders(&self, moved: MovedLeaders) {
        self.demotions.moved_leaders.store(Some(Arc::new(moved)));
    }

    /// The metadata offset up to which this broker knows the leaders of its partitions.
    pub(crate) fn known_leaders_offset(&self) -> i64 {
        let moved = self.demotions.moved_leaders.load();
        let offset = moved.as_ref().map_or(-1, |it| it.offset);
        offset.max(self.published_offset().0)
    }

    fn leader_after(&self, id: TopicIdPartition, epoch: i32) -> Option<LeaderAndEpoch> {
        let moved = self.demotions.moved_leaders.load();
        let leader = moved.as_ref()?.leaders.get(&id).copied();
        leader.filter(|(_, newer)| *newer > epoch)
    }

    /// The newest known leader of a partition of the published metadata.
    pub(crate) fn current_leader(
        &self,
        id: TopicIdPartition,
        partition: &Partition,
    ) -> LeaderAndEpoch {
        let published = (partition.leader, partition.leader_epoch);
        self.leader_after(id, partition.leader_epoch)
            .unwrap_or(published)
    }

    /// Whether a replica has the role of leader, although a peer has named its successor.
    pub fn is_replaced(&self, replica: &milena_replica::Partition) -> bool {
        self.leader_after(replica.id, -1).is_some_and(|(_, epoch)| {
            let role = replica.role();
            role.is_leader && role.leader_epoch.0 < epoch
        })
    }
}
