//! The catch-up mailbox, which fetches for out-of-sync replicas until they reach the leader's high watermark. It has
//! separate connections and a separate thread, so it never delays acks=all writes. Only `replica.fetch.*` and the
//! throttles limit its responses: a fetcher has one request in flight, so a smaller limit would keep a distant follower
//! from ever catching up.

use milena_base::{Instant, Now};
use milena_coordinator::Owner;

use super::replica_fetcher::{FetcherRole, ReplicaFetcher};
use crate::broker::Broker;
use crate::counters::activity::DiskUse;
use crate::events::mailbox::Mailbox;
use crate::events::replication::{CatchUpEvent, FollowersEvent};
use crate::events::reply::Outbox;

/// The mailbox that fetches for out-of-sync replicas.
pub struct CatchUp {
    fetcher: ReplicaFetcher,
    stopped: bool,
}

impl CatchUp {
    pub(super) fn new(broker: Broker, owner: Owner) -> CatchUp {
        CatchUp {
            fetcher: ReplicaFetcher::new(broker, FetcherRole::CatchUp, owner),
            stopped: false,
        }
    }
}

impl Mailbox for CatchUp {
    type Event = CatchUpEvent;

    fn step(&mut self, event: CatchUpEvent, now: Now, out: &mut Outbox) {
        match event {
            CatchUpEvent::Assigned { leaders, .. } => self.fetcher.follow_all(leaders, now, out),
            CatchUpEvent::Reconfigured => self.fetcher.reconfigure(now, out),
            CatchUpEvent::Response(response) => {
                let partitions = self.fetcher.on_response(response, now, out);
                if !partitions.is_empty() {
                    let shard = self.fetcher.owner.index;
                    out.post(FollowersEvent::CaughtUp { shard, partitions });
                }
            }
            CatchUpEvent::Synced { .. } => self.fetcher.send_requests(now, out),
            CatchUpEvent::Stop => self.stopped = true,
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.fetcher.send_requests(now, out);
    }

    fn deadline(&self) -> Instant {
        self.fetcher.deadline()
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::Directory(self.fetcher.dir())
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
