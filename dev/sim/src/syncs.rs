//! Runs the syncs that appends wait for. Each stage is an event of its own, so anything can happen between two stages:
//! appends, truncations, elections and power failures.

use milena_base::TopicIdPartition;
use milena_broker::storage::LogSync;
use milena_replica::{CompletedSync, PreparedSync};

use crate::plan::{MICRO, MILLI, Time};
use crate::steps::SYNC_MAX;
use crate::world::{Event, World};

/// The maximum delay of a stage in a plan with slow syncs.
const SLOW_STAGE_MAX: Time = 15 * MILLI;
/// In such a plan, one in this many stages takes much longer, so that a follower fetches without the partition.
const SPIKE_ONE_IN: u64 = 50;
const SPIKE_MAX: Time = 400 * MILLI;

pub enum SyncStage {
    Claimed(LogSync),
    Prepared(LogSync<PreparedSync>),
    Completed(LogSync<CompletedSync>),
}

impl World {
    pub fn start_sync(&mut self, node: usize, partition: TopicIdPartition) {
        let live = self.nodes[node].live.as_ref();
        if let Some(sync) = live.and_then(|live| live.broker.waiting.claim_sync(partition)) {
            self.schedule_sync(node, SyncStage::Claimed(sync));
        }
    }

    pub fn advance_sync(&mut self, node: usize, stage: SyncStage) {
        let next = self.on_node(node, |live, now, out| match stage {
            _ if live.has_left => None, // closing the logs has synced them
            SyncStage::Claimed(sync) => Some(SyncStage::Prepared(sync.prepare())),
            SyncStage::Prepared(sync) => Some(SyncStage::Completed(sync.run())),
            SyncStage::Completed(sync) => {
                let next = live.broker.waiting.finish_sync(sync, now, out);
                next.map(SyncStage::Claimed)
            }
        });
        if let Some(stage) = next.flatten().filter(|_| self.nodes[node].live.is_some()) {
            self.schedule_sync(node, stage);
        }
    }

    fn schedule_sync(&mut self, node: usize, stage: SyncStage) {
        let delay_max = if !self.plan.shape.has_slow_syncs {
            SYNC_MAX / 3
        } else if self.prng.chance(1, SPIKE_ONE_IN) {
            SPIKE_MAX
        } else {
            SLOW_STAGE_MAX
        };
        let hangs_until = self.syncs_hang_until.get(&node).copied();
        let at = hangs_until.unwrap_or(self.now) + MICRO + self.prng.below(delay_max);
        let event = Event::Sync {
            node,
            incarnation: self.nodes[node].incarnation,
            stage: Box::new(stage),
        };
        self.schedule_at(at, event);
    }
}
