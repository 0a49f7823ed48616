//! Reads what the store knows about the offsets of logs.

use std::sync::Arc;

use futures_util::future::join_all;
use milena_backup::Error;
use milena_backup::end_offsets::{BackedUpLog, BackedUpLogs};
use milena_base::{Epoch, Offset};
use milena_node_dirs::recovery::Generation;
use milena_tiered::storage::Identity;
use milena_tiered::{RemoteLog, RemoteStorage, SegmentMetadata};

use super::Continuations;
use crate::events::tiering::{EmptyLeader, ResumePoint};

/// An empty log, with its recorded segments if it is tiered.
pub(super) type Query = (EmptyLeader, Option<RemoteLog>);

impl Continuations {
    pub(super) fn lookup(&self) -> Lookup {
        Lookup {
            storage: self.storage.clone(),
            cluster_id: self.broker.view.settings.cluster_id.clone(),
            generation: Generation::from_image(&self.broker.view.image()),
        }
    }
}

pub(super) struct Lookup {
    storage: Arc<RemoteStorage>,
    cluster_id: String,
    generation: Option<Generation>,
}

impl Lookup {
    pub async fn run(self, queries: Vec<Query>) -> Vec<(EmptyLeader, Result<ResumePoint, String>)> {
        let backups = self.read_backups().await.map_err(|error| error.to_string());
        let lookups: Vec<_> = queries
            .iter()
            .map(|query| self.look_up(query, &backups))
            .collect();
        let results = join_all(lookups).await;
        queries
            .iter()
            .map(|(leader, _)| *leader)
            .zip(results)
            .collect()
    }

    async fn look_up(
        &self,
        query: &Query,
        backups: &Result<Option<BackedUpLogs>, String>,
    ) -> Result<ResumePoint, String> {
        let found = self
            .find_resume_point(query, backups.as_ref()?.as_ref())
            .await;
        found.map_err(|error| error.to_string())
    }

    /// A directory that is not mounted would look like a store that knows nothing.
    async fn verify_store(&self) -> Result<(), Error> {
        if self.storage.gate().identity() != Identity::Unknown {
            self.storage.verify().await?;
        }
        Ok(())
    }

    pub async fn read_backups(&self) -> Result<Option<BackedUpLogs>, Error> {
        let Some(generation) = &self.generation else {
            return Ok(None);
        };
        self.verify_store().await?;
        let logs = BackedUpLogs::read(&self.storage, &self.cluster_id, generation).await?;
        Ok(Some(logs))
    }

    /// Combines what the backups, the recorded segments and a listing of the store know about one log.
    async fn find_resume_point(
        &self,
        (leader, recorded): &Query,
        backups: Option<&BackedUpLogs>,
    ) -> Result<ResumePoint, Error> {
        let backed_up = match backups {
            Some(backups) => backups.find(&self.storage, leader.id).await?,
            None => BackedUpLog::default(),
        };
        let generation = self.generation.as_ref().filter(|_| backed_up.has_records);
        let mut point = ResumePoint {
            log_start: backed_up.log_start,
            remote: None,
            end: backed_up.end,
            ending_generation: generation.map(|it| it.id.clone()),
        };

        // Only a tiered log has segments.
        let Some(recorded) = recorded else {
            return Ok(point);
        };

        let mut segments = Vec::new();
        // The records of the segments may have been lost together with the log.
        if leader.is_new_log || point.end > Offset::ZERO {
            self.verify_store().await?;
            let listing = self
                .storage
                .list_segments(recorded.topic(), leader.id)
                .await?;
            segments = listing.segments;
        }

        // This includes an upload that was not recorded as finished, although the log cannot use it.
        let earlier = segments.iter().filter(|it| it.last_epoch() < leader.epoch);
        point.end = earlier.fold(point.end, |end, it| end.max(it.end_offset + 1));

        match last_segment(recorded, segments, leader.epoch, point.log_start) {
            Some(last) => {
                point.remote = Some(self.storage.state_after(&last).await?.0);
                point.end = point.end.max(last.end_offset + 1);
            }
            None => {
                point.log_start = point.log_start.max(recorded.deleted_below());
                point.end = point.end.max(point.log_start);
            }
        }
        Ok(point)
    }
}

/// The last segment of the latest earlier leader. Others may be left from unclean elections, and one of a later epoch
/// belongs to a copy of the cluster.
fn last_segment(
    recorded: &RemoteLog,
    mut segments: Vec<SegmentMetadata>,
    epoch: Epoch,
    log_start: Offset,
) -> Option<SegmentMetadata> {
    segments.retain(|it| recorded.get(it.start_offset, it.id.id).is_none());
    let finished = recorded.entries(log_start).filter(|it| it.is_finished());
    segments.extend(finished.map(|it| recorded.metadata(it)));
    segments.retain(|it| it.last_epoch() < epoch && it.end_offset >= log_start);
    segments
        .into_iter()
        .max_by_key(|it| (it.last_epoch(), it.end_offset))
}
