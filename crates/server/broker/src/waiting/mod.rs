//! Parked requests and fetch sessions. A request that waits leaves a value that knows what happens next, so nothing here
//! depends on an API.

pub(crate) mod aside;
pub(crate) mod parked;
pub(crate) mod producer_ids;
pub(crate) mod sessions;
mod waiters;

use std::sync::Arc;

use milena_base::{ErrorCode, Prng, TopicIdPartition};
use milena_replica::{AppendRefused, Appended};

use crate::events::coordinators::LogEvent;
use crate::events::reply::Outbox;
use crate::events::upkeep::Chore;
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;
use crate::view::topics;
use parked::{Cause, Parked};
use producer_ids::ProducerIds;
use sessions::FetchSessions;
use waiters::Waiters;

/// Parked requests, fetch sessions, and producers that wait for an id. Shared by all threads of the edge.
pub struct Waiting {
    pub(crate) partitions: Arc<Partitions>,
    waiters: Waiters<Cause, dyn Parked>,
    pub(crate) sessions: FetchSessions,
    pub(crate) producer_ids: Arc<ProducerIds>,
}

impl Waiting {
    pub(crate) fn new(partitions: Arc<Partitions>, mut prng: Prng) -> Waiting {
        let settings = &partitions.view.settings;
        let whole_every = settings.replica_lag_time_max / 4;
        Waiting {
            sessions: FetchSessions::new(settings.fetch_sessions_max, whole_every, prng.fork()),
            producer_ids: Arc::new(ProducerIds::new(partitions.view.clone())),
            partitions,
            waiters: Waiters::default(),
        }
    }

    /// What follows an append as leader: it is counted, the flush of a segment that it closed, and answers of fetches that waited for it. Where
    /// it was refused: what the client is told, and why.
    pub(crate) fn appended(
        &self,
        hosted: &Hosted,
        appended: Result<Appended, AppendRefused>,
        out: &mut Outbox,
    ) -> Result<Appended, (ErrorCode, String)> {
        match appended {
            Ok(mut appended) => {
                let id = hosted.partition.id;
                let records = (appended.end.0 - appended.first.0) as u64;
                hosted.traffic.appended(records, appended.bytes);
                if let Some(flush) = appended.rolled.take() {
                    let partition = id;
                    out.post(Chore::Flush { partition, flush });
                }
                self.wake(id, out);
                Ok(appended)
            }
            Err(refused) => {
                let (code, why) = self.partitions.refusal(refused, out);
                hosted.traffic.not_appended(code, 0);
                Err((code, why))
            }
        }
    }

    /// The high watermark of a partition moved: clients that wait for it go on, and so does the coordinator whose log it is.
    pub(crate) fn high_watermark_moved(
        &self,
        id: TopicIdPartition,
        hosted: &Hosted,
        out: &mut Outbox,
    ) {
        self.wake(id, out);
        let shard = id.partition;
        let topic = hosted.partition.name.topic.as_str();
        let moved = LogEvent::HighWatermark { shard };
        out.posts.extend(topics::tell_coordinator(topic, moved));
    }
}
