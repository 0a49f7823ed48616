//! Decides without reading whether a parked fetch has to keep waiting.
//!
//! A fetch with a large `min_bytes` is woken by hundreds of appends before it is complete, and one without a session can
//! list thousands of partitions. Reading all of them at each wake-up would cost far more than the appends. Instead, the
//! fetch *measures* the partitions that have changed: it compares positions in their logs, and adds up the bytes.
//!
//! A measurement can only prove that the fetch is incomplete. In every other case the fetch reads, from then on at each
//! wake-up, and the read decides. That covers enough bytes, any error, a new leader, a truncation below the fetch offset,
//! changed ACLs, and records that are remote, not cached or in an older segment. No part of a response comes from a
//! measurement.

use milena_base::{Offset, TopicIdPartition, Uuid};
use milena_disk::without_blocking;
use milena_metadata::Image;
use milena_protocol::Str;
use milena_replica::{PartitionRead, ReadFrom};

use super::{Fetch, FetchClient, ReadAttempt, TOPIC_ID_VERSION_MIN, acl_revision, clamp_bytes};
use crate::waiting::Waiting;
use crate::waiting::available::AvailableBytes;
use crate::waiting::parked::ParkedSlot;
use crate::waiting::sessions::{FetchKey, KeyResolver, PageCursor, RequestedPartition, Watcher};

impl Fetch {
    /// Whether measuring can save reads after this first attempt.
    pub(super) fn should_measure(&self, attempt: &ReadAttempt) -> bool {
        let waits_for_storage = attempt.waits_for_remote
            || attempt.skipped.dir.is_some()
            || attempt.skipped.has_hung_dir;
        // A session reads only what has changed, and its first record completes such a fetch.
        let is_read_cheap = self.min_bytes <= 1 && self.context.session_id() != 0;
        !waits_for_storage && !is_read_cheap
    }

    /// Measures the partitions that may have changed. Returns true if the fetch is certainly still incomplete.
    pub(super) fn lacks_bytes(
        &self,
        available: &mut AvailableBytes,
        slot: &ParkedSlot<'_>,
    ) -> bool {
        if acl_revision(&self.caller) != self.acl_revision {
            return false;
        }

        let image = slot.waiting.partitions.view.borrow_image();
        let mut is_short = |id: TopicIdPartition, requested: &RequestedPartition| {
            let total = self.measure(id, requested, available, slot.waiting);
            total.is_some_and(|total| total < self.min_bytes)
        };
        if let Some(changed) = slot.changed {
            return changed.iter().all(|&id| {
                let requested = self.find_requested(&image, id);
                requested.is_some_and(|requested| is_short(id, &requested))
            });
        }

        // A session omits its partitions at rest from these pages. They have no records for this fetch.
        let mut cursor = PageCursor::default();
        let pages = std::iter::from_fn(|| self.context.next_page(&mut cursor, false));
        let mut resolver = KeyResolver::new(&image);
        pages.flatten().all(|requested| {
            let resolved = resolver.resolve(&requested.key);
            resolved.is_ok_and(|(id, _)| is_short(id, &requested))
        })
    }

    fn find_requested(&self, image: &Image, id: TopicIdPartition) -> Option<RequestedPartition> {
        let name = &image.topics.get(id.topic_id)?.name;
        let (topic_id, topic) = if self.caller.version() < TOPIC_ID_VERSION_MIN {
            (Uuid::ZERO, name.clone())
        } else {
            (id.topic_id, Str::EMPTY)
        };
        self.context.find(&FetchKey {
            topic_id,
            topic,
            partition: id.partition,
        })
    }

    /// Measures one partition, and returns the bytes of all. Returns `None` if only a read can decide.
    fn measure(
        &self,
        id: TopicIdPartition,
        requested: &RequestedPartition,
        available: &mut AvailableBytes,
        waiting: &Waiting,
    ) -> Option<usize> {
        let partitions = &waiting.partitions;
        let parameters = &requested.parameters;
        let offset = Offset(parameters.offset);
        let hosted = self.find_replica(partitions, id, requested).ok()?;

        // A redirect, or a high watermark that a follower's consumers wait for, completes a fetch without records.
        let watcher = self.watcher(requested, Some(&hosted));
        let redirect = self
            .nearer_replica(&partitions.view, &hosted, offset)
            .ok()?;
        if redirect.is_some() || matches!(watcher, Watcher::FollowerWithConsumers { .. }) {
            return None;
        }

        // A wake-up ends a session's watch. It is renewed before the measurement, so that no append is missed.
        waiting
            .sessions
            .watch(&self.context, watcher, requested, id);
        let request = PartitionRead {
            offset,
            bytes_max: clamp_bytes(parameters.max_bytes, self.max_bytes) as u32,
            at_least_one: false,
            current_leader_epoch: parameters.current_leader_epoch,
            last_fetched_epoch: parameters.last_fetched_epoch,
            from: match self.client {
                FetchClient::Consumer { read_from, .. } => read_from,
                FetchClient::Follower(..) => ReadFrom::Replica,
            },
        };
        without_blocking(|| available.update(&hosted.partition, request))?.ok()?
    }
}
