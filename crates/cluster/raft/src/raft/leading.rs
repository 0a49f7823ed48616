//! Serves the log to followers and observers, with Fetch and FetchSnapshot.
//!
//! A fetch names the end of the replica's log. If that position is also in the leader's log, the response has the
//! records after it, and the position counts as an acknowledgement that may advance the high watermark. Otherwise the
//! response shows where the logs diverge, or which snapshot to download first.
//!
//! A fetch that finds nothing new is *parked*: the leader keeps it until there are new records or a higher high
//! watermark, or until its wait expires. Replicas thereby learn of a change immediately, without polling.

use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Offset, Uuid};
use milena_protocol::Records;
use milena_protocol::fetch_request::{FetchPartition, FetchRequest};
use milena_protocol::fetch_response::{self, FetchResponse};
use milena_protocol::fetch_snapshot_request::{self, FetchSnapshotRequest};
use milena_protocol::fetch_snapshot_response::{self, FetchSnapshotResponse};

use super::{Position, Raft};
use crate::batch::BATCH_BYTES_MAX;
use crate::log::{BOOTSTRAP_SNAPSHOT, Fault, OffsetAndEpoch};
use crate::message::{Effect, METADATA_TOPIC, RaftResponse};
use crate::role::Role;
use crate::voters::ReplicaKey;

/// The first version of Fetch with topic ids.
const TOPIC_IDS_FROM: i16 = 13;
/// The first Fetch version whose response names the leader. Replicas never use an older one, which could not describe
/// their log.
const FETCH_LEADER_FROM: i16 = 12;
/// The first version of Fetch and FetchSnapshot whose response has the leader's address.
const FETCH_ENDPOINTS_FROM: i16 = 17;
/// The maximum time that a fetch waits for new records, regardless of the requested wait.
const FETCH_WAIT_MAX: Duration = Duration::from_mins(1);

/// A fetch that waits for new records.
#[derive(Debug)]
pub(super) struct ParkedFetch {
    token: u64,
    version: i16,
    replica: ReplicaKey,
    partition: FetchPartition,
    bytes_max: usize,
    pub until: Instant,
}

/// The records of the latest fetch. Many replicas usually fetch the same ones at once, and share these bytes.
#[derive(Debug)]
pub(super) struct SharedRead {
    /// The leader epoch, in which the log only grows, and the offset and the limit of the fetch.
    request: (Epoch, Offset, usize),
    log_end: Offset,
    records: Bytes,
}

impl Raft {
    pub(super) fn on_fetch(
        &mut self,
        token: u64,
        version: i16,
        request: FetchRequest,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let partition = match self.fetch_partition(version, &request) {
            Ok(partition) => partition.clone(),
            Err(error) => {
                respond(token, fetch_request_error(error), out);
                return Ok(());
            }
        };

        let impossible = request.max_wait_ms < 0
            || partition.fetch_offset < 0
            || partition.last_fetched_epoch < 0
            || partition.last_fetched_epoch > partition.current_leader_epoch;
        if impossible {
            respond(
                token,
                self.fetch_error(version, ErrorCode::InvalidRequest),
                out,
            );
            return Ok(());
        }

        // The replica id is in one of two fields, depending on the version. It is negative for a client.
        let id = match request.replica_state.replica_id {
            id if id >= 0 => id,
            _ => request.replica_id,
        };
        if id >= 0 {
            // A later epoch in a replica's fetch shows that this leader is outdated.
            let end = OffsetAndEpoch::new(partition.fetch_offset, partition.last_fetched_epoch);
            self.resign_for(Epoch(partition.current_leader_epoch), end, now, out)?;
        }

        let fetch = ParkedFetch {
            token,
            version,
            replica: ReplicaKey::new(BrokerId(id), partition.replica_directory_id),
            partition,
            bytes_max: (request.max_bytes.max(0) as usize).min(BATCH_BYTES_MAX),
            until: now.mono + Duration::from_millis(request.max_wait_ms as u64).min(FETCH_WAIT_MAX),
        };
        // Only the arrival counts as contact. If the process pauses, a parked fetch completes long after it was sent.
        if let Role::Leader(leader) = &mut self.role
            && leader.epoch.0 == fetch.partition.current_leader_epoch
        {
            leader.on_contact(fetch.replica, now.mono);
        }

        let (response, complete) = self.try_fetch(&fetch, now, out)?;
        if complete || request.max_wait_ms == 0 {
            respond(token, response, out);
        } else {
            self.parked.push(fetch);
        }
        Ok(())
    }

    fn fetch_partition<'a>(
        &self,
        version: i16,
        request: &'a FetchRequest,
    ) -> Result<&'a FetchPartition, ErrorCode> {
        self.check_cluster(request.cluster_id.as_deref())?;
        match request.topics.as_slice() {
            [topic] if version >= TOPIC_IDS_FROM && topic.topic_id != Uuid::METADATA_TOPIC => {
                Err(ErrorCode::InvalidRequest)
            }
            [topic] if version < TOPIC_IDS_FROM && &*topic.topic != METADATA_TOPIC => {
                Err(ErrorCode::InvalidRequest)
            }
            [topic] => match topic.partitions.as_slice() {
                [partition] if partition.partition == 0 => Ok(partition),
                _ => Err(ErrorCode::InvalidRequest),
            },
            _ => Err(ErrorCode::InvalidRequest),
        }
    }

    /// Builds a fetch response, and returns whether it should be sent before the fetch's wait expires.
    fn try_fetch(
        &mut self,
        fetch: &ParkedFetch,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(FetchResponse, bool), Fault> {
        let requested = &fetch.partition;
        if let Some(error) = self.follower_request_error(Epoch(requested.current_leader_epoch)) {
            return Ok((self.fetch_error(fetch.version, error), true));
        }

        let offset = Offset(requested.fetch_offset);
        let epoch = Epoch(requested.last_fetched_epoch);
        // A replica with an empty log starts from the latest snapshot. The bootstrap snapshot does not count, because
        // formatting wrote it, and it replaces no records.
        let latest = self
            .log
            .latest_snapshot()
            .filter(|id| *id != BOOTSTRAP_SNAPSHOT);
        let position = match latest {
            Some(latest) if offset == Offset::ZERO => Position::Snapshot(latest),
            _ => self.check_position(offset, epoch),
        };

        let mut records = Bytes::new();
        if position == Position::Valid {
            if !self.is_withheld(offset) {
                records = self.read_shared(offset, fetch.bytes_max)?;
            }
            self.record_fetch(fetch.replica, offset, now, out)?;
        }

        let high_watermark = self.high_watermark;
        let complete = !records.is_empty()
            || position != Position::Valid
            || high_watermark.is_some_and(|hw| requested.high_watermark < hw.0);
        let response = self.fetch_response(fetch.version, ErrorCode::None, records, position);
        Ok((response, complete))
    }

    /// Reads at least one batch, and otherwise at most `bytes_max` bytes.
    fn read_shared(&mut self, offset: Offset, bytes_max: usize) -> Result<Bytes, Fault> {
        let request = (self.epoch, offset, bytes_max);
        let log_end = self.log.end_offset();
        // The previous result is still valid if the log has not grown, or if it had reached the size limit.
        if let Some(last) = &self.last_read
            && last.request == request
            && (last.log_end == log_end || last.records.len() >= bytes_max)
        {
            return Ok(last.records.clone());
        }

        let records = self.log.read(offset, bytes_max)?;
        if !records.is_empty() {
            self.last_read = Some(SharedRead {
                request,
                log_end,
                records: records.clone(),
            });
        }
        Ok(records)
    }

    /// Whether the records from `offset` on must not be sent yet. There are two reasons:
    /// - The leader is *lingering*, which means that it collects more appends for one flush.
    /// - It has not flushed a new voter set. If other replicas used that set and the leader lost it in a crash, no
    ///   replica might be able to win an election.
    pub(super) fn is_withheld(&self, offset: Offset) -> bool {
        let voters = self.control.voters_offset();
        let is_lingering = self.linger_until.is_some() && offset >= self.flushed;
        // The offset −1 denotes the voters from formatting, which are not in the log and need no flush.
        is_lingering || voters.is_some_and(|at| at >= self.flushed && at >= Offset::ZERO)
    }

    /// A replica has fetched from this offset, so it has everything below on its disk.
    fn record_fetch(
        &mut self,
        replica: ReplicaKey,
        offset: Offset,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let end = self.log.end_offset();
        // A client, whose id is negative, acknowledges nothing. The leader's own progress comes from its flushes.
        let known = replica.id.0 >= 0 && replica.id != self.config.node;
        let Role::Leader(leader) = &mut self.role else {
            return Ok(());
        };
        if known && leader.on_fetch(replica, offset, end, now) {
            self.on_high_watermark(now, out)?;
        }
        Ok(())
    }

    /// Applies an advance of the leader's high watermark.
    pub(super) fn on_high_watermark(
        &mut self,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let Role::Leader(leader) = &self.role else {
            return Ok(());
        };
        let Some(high_watermark) = leader.high_watermark else {
            return Ok(());
        };
        milena_base::invariant!(
            self.high_watermark <= Some(high_watermark) && high_watermark <= self.log.end_offset(),
            "the quorum's high watermark moves from {:?} to {high_watermark}, and the log ends at {}",
            self.high_watermark,
            self.log.end_offset()
        );

        self.check_commit(high_watermark);

        self.high_watermark = Some(high_watermark);
        self.log.set_high_watermark(high_watermark);
        out.push(Effect::Committed { high_watermark });
        // A request to add or remove a voter may be waiting for this commit.
        self.complete_change(out);
        self.complete_parked(now, out)
    }

    /// Notifies the owner that it can append, once the first record of this epoch is committed.
    pub(super) fn announce_active(&mut self, out: &mut Vec<Effect>) {
        let next_offset = self.log.end_offset();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if !leader.active && leader.high_watermark.is_some() {
            leader.active = true;
            out.push(Effect::Active {
                epoch: leader.epoch,
                next_offset,
            });
        }
    }

    /// Completes the parked fetches that have new data.
    pub(super) fn complete_parked(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        let waiting = std::mem::take(&mut self.parked);
        for fetch in waiting {
            let (response, complete) = self.try_fetch(&fetch, now, out)?;
            if complete {
                respond(fetch.token, response, out);
            } else {
                self.parked.push(fetch);
            }
        }
        Ok(())
    }

    pub(super) fn expire_parked(&mut self, now: Now, out: &mut Vec<Effect>) -> Result<(), Fault> {
        let due = |fetch: &ParkedFetch| fetch.until <= now.mono;
        let parked = std::mem::take(&mut self.parked);
        let (expired, waiting): (Vec<_>, Vec<_>) = parked.into_iter().partition(due);
        self.parked = waiting;
        for fetch in expired {
            let (response, _) = self.try_fetch(&fetch, now, out)?;
            respond(fetch.token, response, out);
        }
        Ok(())
    }

    pub(super) fn reject_parked(&mut self, error: ErrorCode, out: &mut Vec<Effect>) {
        for fetch in std::mem::take(&mut self.parked) {
            let response = self.fetch_error(fetch.version, error);
            respond(fetch.token, response, out);
        }
    }

    /// The error, if any, with which to reject a follower's request.
    pub(super) fn follower_request_error(&self, epoch: Epoch) -> Option<ErrorCode> {
        if epoch < self.epoch {
            Some(ErrorCode::FencedLeaderEpoch)
        } else if epoch > self.epoch {
            Some(ErrorCode::UnknownLeaderEpoch)
        } else if !matches!(self.role, Role::Leader(_)) {
            Some(ErrorCode::NotLeaderOrFollower)
        } else {
            None
        }
    }

    fn fetch_error(&self, version: i16, error: ErrorCode) -> FetchResponse {
        let mut response = self.fetch_response(version, error, Bytes::new(), Position::Valid);
        response.responses[0].partitions[0].high_watermark = -1;
        response
    }

    fn fetch_response(
        &self,
        version: i16,
        error: ErrorCode,
        records: Bytes,
        position: Position,
    ) -> FetchResponse {
        let (leader_id, leader_epoch) = if version >= FETCH_LEADER_FROM {
            self.leader_fields()
        } else {
            (-1, -1)
        };
        let mut partition = fetch_response::PartitionData {
            partition_index: 0,
            error_code: error.code(),
            high_watermark: self.high_watermark.map_or(-1, |hw| hw.0),
            log_start_offset: self.log.start_offset().0,
            records: Some(Records::Bytes(records)),
            current_leader: fetch_response::LeaderIdAndEpoch {
                leader_id,
                leader_epoch,
            },
            ..Default::default()
        };

        let point = |at: OffsetAndEpoch| (at.epoch.0, at.offset.0);
        match position {
            Position::Valid => {}
            Position::Diverging(at) => {
                let (epoch, end_offset) = point(at);
                partition.diverging_epoch = fetch_response::EpochEndOffset { epoch, end_offset };
            }
            Position::Snapshot(at) => {
                let (epoch, end_offset) = point(at);
                partition.snapshot_id = fetch_response::SnapshotId { end_offset, epoch };
            }
        }

        let mut topic = fetch_response::FetchableTopicResponse {
            partitions: vec![partition],
            ..Default::default()
        };
        if version >= TOPIC_IDS_FROM {
            topic.topic_id = Uuid::METADATA_TOPIC;
        } else {
            topic.topic = METADATA_TOPIC.into();
        }
        let endpoint = self
            .leader_peer()
            .filter(|_| version >= FETCH_ENDPOINTS_FROM);
        FetchResponse {
            responses: vec![topic],
            node_endpoints: endpoint
                .map(|peer| fetch_response::NodeEndpoint {
                    node_id: peer.id.0,
                    host: peer.host.into(),
                    port: peer.port.into(),
                    rack: None,
                })
                .into_iter()
                .collect(),
            ..Default::default()
        }
    }

    pub(super) fn on_fetch_snapshot(
        &mut self,
        request: FetchSnapshotRequest,
        now: Now,
    ) -> Result<FetchSnapshotResponse, Fault> {
        let error_response = |error: ErrorCode| FetchSnapshotResponse {
            error_code: error.code(),
            ..FetchSnapshotResponse::default()
        };
        if let Err(error) = self.check_cluster(request.cluster_id.as_deref()) {
            return Ok(error_response(error));
        }
        let (name, requested) = match request.topics.as_slice() {
            [topic] if topic.partitions.len() == 1 => (&topic.name, &topic.partitions[0]),
            _ => return Ok(error_response(ErrorCode::InvalidRequest)),
        };

        let mut partition = fetch_snapshot_response::PartitionSnapshot {
            index: requested.partition,
            ..Default::default()
        };
        let error = if &**name != METADATA_TOPIC || requested.partition != 0 {
            ErrorCode::UnknownTopicOrPartition
        } else {
            self.serve_snapshot(&request, requested, &mut partition, now)?
        };
        partition.error_code = error.code();

        Ok(FetchSnapshotResponse {
            topics: vec![fetch_snapshot_response::TopicSnapshot {
                name: name.clone(),
                partitions: vec![partition],
            }],
            node_endpoints: self
                .leader_peer()
                .map(|peer| fetch_snapshot_response::NodeEndpoint {
                    node_id: peer.id.0,
                    host: peer.host.into(),
                    port: peer.port,
                })
                .into_iter()
                .collect(),
            ..Default::default()
        })
    }

    /// Fills `partition` with the requested piece of a snapshot, and returns its error code.
    fn serve_snapshot(
        &mut self,
        request: &FetchSnapshotRequest,
        requested: &fetch_snapshot_request::PartitionSnapshot,
        partition: &mut fetch_snapshot_response::PartitionSnapshot,
        now: Now,
    ) -> Result<ErrorCode, Fault> {
        let (leader_id, leader_epoch) = self.leader_fields();
        partition.current_leader = fetch_snapshot_response::LeaderIdAndEpoch {
            leader_id,
            leader_epoch,
        };
        if let Some(error) = self.follower_request_error(Epoch(requested.current_leader_epoch)) {
            return Ok(error);
        }

        let id = OffsetAndEpoch::new(
            requested.snapshot_id.end_offset,
            requested.snapshot_id.epoch,
        );
        let Some(size) = self
            .log
            .snapshot_size(id)?
            .filter(|_| id != BOOTSTRAP_SNAPSHOT)
        else {
            return Ok(ErrorCode::SnapshotNotFound);
        };
        let position = match u64::try_from(requested.position) {
            Ok(position) if position < size => position,
            _ => return Ok(ErrorCode::PositionOutOfRange),
        };

        let max_bytes = (request.max_bytes.max(0) as usize).min(BATCH_BYTES_MAX);
        let bytes = self.log.read_snapshot(id, position, max_bytes)?;

        // A voter sends no Fetch during a download, so this request must count as contact with the leader.
        let replica = ReplicaKey::new(BrokerId(request.replica_id), requested.replica_directory_id);
        if let Role::Leader(leader) = &mut self.role {
            leader.on_contact(replica, now.mono);
        }

        partition.snapshot_id = fetch_snapshot_response::SnapshotId {
            end_offset: id.offset.0,
            epoch: id.epoch.0,
        };
        partition.size = size as i64;
        partition.position = requested.position;
        partition.unaligned_records = Records::Bytes(bytes);
        Ok(ErrorCode::None)
    }
}

fn respond(token: u64, response: FetchResponse, out: &mut Vec<Effect>) {
    out.push(Effect::Respond {
        token,
        response: RaftResponse::Fetch(response),
    });
}

fn fetch_request_error(error: ErrorCode) -> FetchResponse {
    FetchResponse {
        error_code: error.code(),
        ..FetchResponse::default()
    }
}
