//! The evidence that a log requires before it gives up records. `docs/internals/deletions.md` lists every
//! implementation. Implement these traits only for a value that a positive record creates, never for an absence.

use milena_base::Offset;

/// Evidence that the records below an offset may be deleted.
pub trait LogStartProof {
    fn log_start(&self) -> Offset;
}

/// Evidence that the local records up to an offset can be read from remote storage.
pub trait UploadProof {
    /// The last of those offsets.
    fn highest_remote(&self) -> Offset;
}

/// Evidence that tiering was switched off on purpose, so that records that are only remote may be deleted.
pub trait DisablingProof {}

/// Evidence that `retention.*` applies to the local segments of a tiered log, whether or not they were uploaded.
pub trait RetentionProof {}

/// A [`RetentionProof`] in the form that the options of a log can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionPermit(());

impl RetentionPermit {
    pub fn new(_proof: &dyn RetentionProof) -> RetentionPermit {
        RetentionPermit(())
    }
}

/// A request to delete the records below this offset: DeleteRecords, or a state machine that has a snapshot of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletionRequest(pub Offset);

impl LogStartProof for DeletionRequest {
    fn log_start(&self) -> Offset {
        self.0
    }
}

/// The log start offset of the log that this one is a copy of: the leader's, or that of a backup. That log required
/// its own proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLogStart(pub Offset);

impl LogStartProof for SourceLogStart {
    fn log_start(&self) -> Offset {
        self.0
    }
}
