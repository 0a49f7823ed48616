//! A log that needs cleaning, and what must happen to its oldest records first.

use std::sync::Arc;

use milena_base::{Now, Offset, TopicIdPartition};
use milena_log::{Cleanable, Fault, Log};

use crate::broker::Broker;
use crate::events::maintenance::HousekeepingTask;
use crate::events::reply::Outbox;
use crate::maintenance::retention;
use crate::partitions::hosted::Hosted;

pub(super) struct Candidate {
    pub id: TopicIdPartition,
    pub hosted: Arc<Hosted>,
    pub cleanable: Cleanable,
    pub high_watermark: Offset,
    /// Tombstones and markers stay from this offset on.
    pub held_from: Offset,
}

impl Candidate {
    /// Returns `None` if the log has to wait for a later scan.
    pub fn prepare(mut self, broker: &Broker, now: Now, out: &mut Outbox) -> Option<Candidate> {
        let prepared = match self.apply_retention(broker, now, out) {
            Ok(true) => self.store_log_start(broker),
            Ok(false) => return None,
            Err(fault) => Err(fault),
        };
        if let Err(fault) = prepared {
            broker.partitions.on_fault(fault, out);
            return None;
        }
        Some(self)
    }

    /// Deletes old segments, because their records would stay if the cleaning merged them with newer ones. Returns
    /// whether that is complete, and has left something to clean.
    fn apply_retention(
        &mut self,
        broker: &Broker,
        now: Now,
        out: &mut Outbox,
    ) -> Result<bool, Fault> {
        let result = retention::apply(broker, &self.hosted, now, out)?;
        if let Some(flush) = result.rolled {
            let partition = self.id;
            out.post(HousekeepingTask::Flush { partition, flush });
        }
        if result.segments > 0 {
            if result.log_start >= self.cleanable.first_uncleanable {
                return Ok(false);
            }
            self.cleanable.first_dirty = self.cleanable.first_dirty.max(result.log_start);
        }
        Ok(!result.is_unfinished)
    }

    /// A cleaning that begins at the log start offset skips the keys of the deleted records. If a crash brought those
    /// back, they would count as clean, and a tombstone among them would expire without removing the older values.
    fn store_log_start(&self, broker: &Broker) -> Result<(), Fault> {
        let first_dirty = self.cleanable.first_dirty;
        let skips_records = |log: &mut Log| {
            log.first_segment_base() < first_dirty && first_dirty <= log.log_start()
        };
        if self.hosted.partition.with_log(skips_records) == Some(true) {
            broker.partitions.write_log_starts_now(self.hosted.dir())?;
        }
        Ok(())
    }
}
