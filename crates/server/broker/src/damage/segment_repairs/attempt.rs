//! One attempt to repair a segment from one source.
//!
//! It fetches as a consumer does. A follower's fetch would tell the leader that this replica ends at the fetched offset,
//! and only a leader would respond to it. A consumer gets only committed batches, from any replica, and also from Apache
//! Kafka. The request names the topic only by its id.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, ErrorCode, Instant, Now, Offset};
use milena_log::{Log, RepairError, RepairStep, SegmentRepair};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchRequest, Records};
use tracing::warn;

use super::obstacles::{Obstacle, SourceProblem, check_room};
use crate::damage::walk::Place;
use crate::dir_index::DirIndex;
use crate::events::peers::{PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester};
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;

const STEP_BYTES: u32 = 1 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) enum Progress {
    Worked { bytes: u64 },
    AwaitsResponse,
    Ready,
}

/// An attempt that has ended without changing the log.
pub(super) struct Failure {
    pub place: Place,
    pub source: BrokerId,
    pub obstacle: Obstacle,
    pub written_bytes: u64,
}

enum Fetch {
    None,
    Sent(Offset),
    Returned(Offset, PeerResponse),
}

pub(super) struct Attempt {
    partitions: Arc<Partitions>,
    pub hosted: Arc<Hosted>,
    pub place: Place,
    source: BrokerId,
    repair: SegmentRepair,
    /// The log directory in the upper half, and the number of the attempt in the lower one.
    call_id: u64,
    fetch: Fetch,
}

/// The log directory whose scanner waits for this response.
pub(in crate::damage) fn dir_of_call(response: &PeerResponse) -> DirIndex {
    DirIndex((response.call_id >> 32) as usize)
}

/// Calls `body` under the partition's lock. A fault in there concerns the log itself, and so its directory.
fn with_log<T>(
    partitions: &Partitions,
    hosted: &Hosted,
    out: &mut Outbox,
    body: impl FnOnce(&mut Log) -> Result<T, RepairError>,
) -> Result<T, RepairError> {
    let io_guard = partitions.begin_io(hosted);
    let result = hosted.partition.with_log(body);
    drop(io_guard);
    match result.ok_or(RepairError::LogChanged)? {
        Err(RepairError::Fault(fault)) => {
            let error = std::io::Error::other(fault.to_string());
            partitions.on_fault(fault, out);
            Err(RepairError::Io(error))
        }
        result => result,
    }
}

impl Attempt {
    pub fn begin(
        partitions: Arc<Partitions>,
        hosted: Arc<Hosted>,
        place: Place,
        source: BrokerId,
        number: u32,
        out: &mut Outbox,
    ) -> Result<Attempt, Failure> {
        let begun = with_log(&partitions, &hosted, out, |log| {
            log.begin_repair(place.offset)
        });
        let repair = begun.map_err(|error| Failure {
            place,
            source,
            obstacle: Obstacle::of_error(error, source),
            written_bytes: 0,
        })?;
        Ok(Attempt {
            call_id: (hosted.dir().0 as u64) << 32 | u64::from(number),
            partitions,
            hosted,
            place,
            source,
            repair,
            fetch: Fetch::None,
        })
    }

    pub fn on_response(&mut self, response: PeerResponse) {
        if let Fetch::Sent(offset) = self.fetch
            && response.call_id == self.call_id
        {
            self.fetch = Fetch::Returned(offset, response);
        }
    }

    pub fn step(&mut self, now: Now, out: &mut Outbox) -> Result<Progress, Obstacle> {
        if matches!(self.fetch, Fetch::Sent(_)) {
            return Ok(Progress::AwaitsResponse);
        }
        let (written, expected) = self.repair.sizes();
        check_room(&self.partitions, self.hosted.dir(), written, expected)?;

        let source = self.source;
        let to_obstacle = |error| Obstacle::of_error(error, source);
        let mut fetched_bytes = 0;
        if let Fetch::Returned(offset, response) = std::mem::replace(&mut self.fetch, Fetch::None) {
            let records = records_in(response, offset);
            let records = records.map_err(|problem| Obstacle::Source(source, problem))?;
            if let Some(records) = records {
                fetched_bytes = self.repair.add_fetched(records).map_err(to_obstacle)?;
            }
        }

        // The next fetch is sent at once, so that its round trip overlaps the scanner's pause.
        let bytes = match self.repair.step(STEP_BYTES).map_err(to_obstacle)? {
            RepairStep::Worked { bytes } => bytes,
            RepairStep::Fetch(offset) => {
                self.send_fetch(offset, now.mono, out);
                0
            }
            RepairStep::Ready => return Ok(Progress::Ready),
        };
        Ok(Progress::Worked {
            bytes: fetched_bytes + bytes,
        })
    }

    fn send_fetch(&mut self, offset: Offset, now: Instant, out: &mut Outbox) {
        let partition = FetchPartition {
            partition: self.place.id.partition,
            fetch_offset: offset.0,
            partition_max_bytes: STEP_BYTES as i32,
            ..FetchPartition::default()
        };
        let request = FetchRequest {
            max_bytes: STEP_BYTES as i32,
            topics: vec![FetchTopic {
                topic_id: self.place.id.topic_id,
                partitions: vec![partition],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        out.call(PeerCall::new(
            PeerAddress::Broker(self.source),
            PeerChannel::SegmentRepair,
            request,
            now + FETCH_TIMEOUT,
            Requester::SEGMENT_REPAIR,
            self.call_id,
        ));
        self.fetch = Fetch::Sent(offset);
    }

    pub fn into_failure(self, obstacle: Obstacle) -> Failure {
        let (written_bytes, _) = self.repair.sizes();
        Failure {
            place: self.place,
            source: self.source,
            obstacle,
            written_bytes,
        }
    }

    /// Swaps the segments.
    pub fn finish(self, now: Now, out: &mut Outbox) -> Result<(), Failure> {
        let (written_bytes, _) = self.repair.sizes();
        let swap = |log: &mut Log| log.finish_repair(self.repair, now);
        with_log(&self.partitions, &self.hosted, out, swap).map_err(|error| Failure {
            place: self.place,
            source: self.source,
            obstacle: Obstacle::of_error(error, self.source),
            written_bytes,
        })?;

        warn!(
            "Repaired segment {} of {} in place, with records from broker {}. Check the disk.",
            self.place.offset, self.hosted.partition.name, self.source
        );
        Ok(())
    }
}

/// Returns `None` if a quota has withheld the records. They are empty if the source cannot read this offset.
fn records_in(response: PeerResponse, offset: Offset) -> Result<Option<Bytes>, SourceProblem> {
    let response = response.decode::<FetchRequest>();
    let response = response.map_err(|_| SourceProblem::NoResponse)?;
    let topics = response.responses.into_iter();
    let Some(data) = topics.flat_map(|topic| topic.partitions).next() else {
        return match response.throttle_time_ms {
            1.. => Ok(None),
            _ => Err(SourceProblem::Error(response.error_code)),
        };
    };
    check_error(&data, offset)?;
    Ok(Some(match data.records {
        Some(Records::Bytes(bytes)) => bytes,
        _ => Bytes::new(),
    }))
}

fn check_error(data: &PartitionData, offset: Offset) -> Result<(), SourceProblem> {
    match ErrorCode::from_code(data.error_code) {
        Some(ErrorCode::None) if data.high_watermark <= offset.0 => Err(SourceProblem::Uncommitted),
        // These errors can concern only this offset, whose batch may be intact here.
        Some(
            ErrorCode::None
            | ErrorCode::OffsetOutOfRange
            | ErrorCode::CorruptMessage
            | ErrorCode::KafkaStorageError
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownServerError,
        ) => Ok(()),
        Some(ErrorCode::TopicAuthorizationFailed) => Err(SourceProblem::Unauthorized),
        _ => Err(SourceProblem::Error(data.error_code)),
    }
}
