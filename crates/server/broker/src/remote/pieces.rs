//! Finds the remote segment that holds an offset of a replica's log.

use milena_base::{ErrorCode, Offset, TopicIdPartition};
use milena_log::LogReader;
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
        let piece = remote.piece_at(&log.epochs(), offset);
        let (entry, end) = piece.ok_or(Unreadable::NoSegment(offset))?;
        let segment = remote.metadata(entry);
        Ok(Piece { segment, end })
    }
}

#[cfg(test)]
mod tests {
    use milena_tiered::StoreError;

    use super::*;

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
