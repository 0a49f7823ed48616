//! The result of a decision: records and a response.
//!
//! The code that handles a request does not change the metadata. It returns a [`Decision`], and the caller appends its
//! records to the metadata log. A rejected request therefore leaves nothing to undo, and a `validate_only` request
//! simply drops its records.
//!
//! Even a response without records waits for a commit. It may rest on earlier records that a failover could still
//! discard, as in "this topic already exists".

use milena_metadata::VersionedRecord;
use milena_protocol::MetadataRecord;

use crate::ControllerResponse;

/// The largest number of records in an atomic batch, and in one client request.
pub const RECORDS_PER_BATCH_MAX: usize = 10_000;

/// Records to append, and the response to send once they and all earlier records are committed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    pub records: Vec<VersionedRecord>,
    /// `None` if there was no request, as for timers.
    pub response: Option<ControllerResponse>,
    /// Whether all records have to be in one batch. Otherwise they may be split at [`RECORDS_PER_BATCH_MAX`].
    pub atomic: bool,
    /// Whether the quorum has to raise `kraft.version` to 1 before the records, which stores its voters in the log.
    pub raises_kraft_version: bool,
    /// Whether the owner should resign the quorum's leadership, because this node's broker is *sick*: it has a bad disk
    /// or network, which may also delay the controller. There are no records then.
    pub resigns: bool,
}

impl Decision {
    pub(crate) fn response(response: impl Into<ControllerResponse>) -> Decision {
        Decision {
            response: Some(response.into()),
            ..Decision::default()
        }
    }

    pub(crate) fn records(records: RecordList) -> Decision {
        Decision {
            records: records.0,
            ..Decision::default()
        }
    }

    pub(crate) fn with_response(mut self, response: impl Into<ControllerResponse>) -> Decision {
        self.response = Some(response.into());
        self
    }

    pub(crate) fn atomic(mut self) -> Decision {
        self.atomic = true;
        self
    }
}

/// A list of records that is being built.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordList(pub Vec<VersionedRecord>);

impl RecordList {
    /// Adds a record, with the version of its schema in which it will be encoded.
    pub fn push(&mut self, record: impl Into<MetadataRecord>, version: i16) {
        self.0.push((record.into(), version));
    }

    pub fn append(&mut self, mut other: RecordList) {
        self.0.append(&mut other.0);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}
