//! Finds the remote segment that holds an offset of a replica's log.

use milena_base::{ErrorCode, Offset, TopicIdPartition};
use milena_log::LogReader;
use milena_tiered::{Catalog, RemoteError, SegmentMetadata};

/// Why remote records cannot be read now.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RemoteReadError {
    #[error("this broker has no remote storage")]
    NoStorage,
    #[error("the remote log metadata is not loaded yet")]
    NotLoaded,
    #[error("no remote segment holds offset {0}")]
    NoSegment(Offset),
    #[error(transparent)]
    Remote(#[from] RemoteError),
}

impl RemoteReadError {
    /// The error for a client. It is never OFFSET_OUT_OF_RANGE, after which a consumer would reset its position.
    pub fn code(&self) -> ErrorCode {
        match self {
            RemoteReadError::NotLoaded
            | RemoteReadError::NoSegment(_)
            | RemoteReadError::Remote(RemoteError::Busy) => ErrorCode::ReplicaNotAvailable,
            RemoteReadError::NoStorage | RemoteReadError::Remote(RemoteError::Local(_)) => {
                ErrorCode::KafkaStorageError
            }
            RemoteReadError::Remote(RemoteError::Corrupt { .. }) => ErrorCode::CorruptMessage,
            RemoteReadError::Remote(_) => ErrorCode::UnknownServerError,
        }
    }

    /// Whether this is part of normal operation, and so is neither logged nor counted.
    pub fn is_expected(&self) -> bool {
        matches!(
            self,
            RemoteReadError::NotLoaded | RemoteReadError::Remote(RemoteError::Busy)
        )
    }
}

/// The part of a remote segment that belongs to a replica's log.
pub(super) struct SegmentRange {
    pub segment: SegmentMetadata,
    /// The offset after the part. The segment is longer if an unclean election has discarded its last records.
    pub end: Offset,
}

impl SegmentRange {
    /// The piece that holds `offset`.
    pub fn containing(
        catalog: &Catalog,
        id: TopicIdPartition,
        log: &LogReader,
        offset: Offset,
    ) -> Result<SegmentRange, RemoteReadError> {
        let remote = catalog.log(id).ok_or(RemoteReadError::NotLoaded)?;
        let found = remote.readable_segment_at(&log.epochs(), offset);
        let (entry, end) = found.ok_or(RemoteReadError::NoSegment(offset))?;
        let segment = remote.metadata(entry);
        Ok(SegmentRange { segment, end })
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
            RemoteReadError::NoStorage,
            RemoteReadError::NoSegment(Offset(1)),
            missing.into(),
        ] {
            assert_ne!(failure.code(), ErrorCode::OffsetOutOfRange);
        }
    }
}
