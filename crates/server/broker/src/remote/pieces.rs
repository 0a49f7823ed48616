//! Finds the remote segment that holds an offset of a replica's log.

use milena_base::{ErrorCode, Offset, TopicIdPartition};
use milena_log::{EpochEntry, LogReader};
use milena_tiered::{Catalog, RemoteError, SegmentMetadata};

/// Why remote records cannot be read now.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("this broker has no remote storage")]
    NoStorage,
    #[error("the remote log metadata is not loaded yet")]
    NotLoaded,
    #[error("no remote segment holds offset {0}")]
    NoSegment(Offset),
    #[error(transparent)]
    Remote(#[from] RemoteError),
}

impl Unreadable {
    /// The error for a client. It is never OFFSET_OUT_OF_RANGE, after which a consumer would reset its position.
    pub fn code(&self) -> ErrorCode {
        match self {
            Unreadable::NotLoaded
            | Unreadable::NoSegment(_)
            | Unreadable::Remote(RemoteError::Busy) => ErrorCode::ReplicaNotAvailable,
            Unreadable::NoStorage | Unreadable::Remote(RemoteError::Local(_)) => {
                ErrorCode::KafkaStorageError
            }
            Unreadable::Remote(RemoteError::Corrupt { .. }) => ErrorCode::CorruptMessage,
            Unreadable::Remote(_) => ErrorCode::UnknownServerError,
        }
    }

    /// Whether this is part of normal operation, and so is neither logged nor counted.
    pub fn is_ordinary(&self) -> bool {
        matches!(
            self,
            Unreadable::NotLoaded | Unreadable::Remote(RemoteError::Busy)
        )
    }
}

/// The part of a remote segment that belongs to a replica's log.
pub(super) struct Piece {
    pub segment: SegmentMetadata,
    /// The offset after the part. The segment is longer if an unclean election has discarded its last records.
    pub end: Offset,
}

impl Piece {
    /// The piece that holds `offset`.
    pub fn at(
        catalog: &Catalog,
        id: TopicIdPartition,
        log: &LogReader,
        offset: Offset,
    ) -> Result<Piece, Unreadable> {
        let remote = catalog.log(id).ok_or(Unreadable::NotLoaded)?;
        let epochs = log.epochs();
        let segment = epochs
            .epoch_for(offset)
            .and_then(|epoch| remote.segment_at(epoch, offset));
        let segment = segment.filter(|segment| segment.end_offset >= offset);
        let segment = segment.ok_or(Unreadable::NoSegment(offset))?;
        let end = agreed_end(
            epochs.entries(),
            &segment.epochs,
            offset,
            segment.end_offset + 1,
        );
        Ok(Piece { segment, end })
    }
}

/// The first offset after `from` to which two histories assign different leader epochs, or else `end`.
fn agreed_end(local: &[EpochEntry], remote: &[EpochEntry], from: Offset, end: Offset) -> Offset {
    let after =
        |entries: &[EpochEntry]| entries.partition_point(|entry| entry.start_offset <= from);
    let (local, remote) = (&local[after(local)..], &remote[after(remote)..]);
    let agreed = local.iter().zip(remote).take_while(|(a, b)| a == b).count();
    let next = local.get(agreed).into_iter().chain(remote.get(agreed));
    next.map(|entry| entry.start_offset).fold(end, Offset::min)
}

#[cfg(test)]
mod tests {
    use milena_base::Epoch;
    use milena_tiered::StoreError;

    use super::*;

    fn end(local: &[(i32, i64)], remote: &[(i32, i64)]) -> i64 {
        let entry = |(epoch, start): &(i32, i64)| EpochEntry {
            epoch: Epoch(*epoch),
            start_offset: Offset(*start),
        };
        let [local, remote] = [local, remote].map(|all| all.iter().map(entry).collect::<Vec<_>>());
        agreed_end(&local, &remote, Offset(110), Offset(200)).0
    }

    #[test]
    fn a_piece_ends_where_its_segment_diverges_from_the_log() {
        assert_eq!(
            end(&[(0, 0), (1, 150), (2, 300)], &[(0, 100), (1, 150)]),
            200
        );
        assert_eq!(end(&[(0, 0), (2, 130)], &[(0, 100)]), 130);
        assert_eq!(end(&[(0, 0), (2, 160)], &[(0, 100), (1, 150)]), 150);
        assert_eq!(
            end(
                &[(0, 0), (1, 120), (3, 140)],
                &[(0, 100), (1, 120), (2, 140)]
            ),
            140
        );
    }

    #[test]
    fn no_failure_resets_a_consumer() {
        let missing = RemoteError::Store(StoreError::NotFound("key".into()));
        for failure in [
            Unreadable::NoStorage,
            Unreadable::NoSegment(Offset(1)),
            missing.into(),
        ] {
            assert_ne!(failure.code(), ErrorCode::OffsetOutOfRange);
        }
    }
}
