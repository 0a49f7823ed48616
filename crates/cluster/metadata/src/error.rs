//! Errors of replaying and of writing metadata records.

use std::fmt;

/// A record is inconsistent with the preceding metadata. Either the log was not written by a controller, or there is a
/// bug. The node must stop, because it would otherwise publish metadata that no other node has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayError(pub String);

impl ReplayError {
    pub(crate) fn new(text: impl Into<String>) -> ReplayError {
        ReplayError(text.into())
    }
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ReplayError {}

/// The image contains data that an older `metadata.version` cannot represent. The message names the first such item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss(pub String);

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this metadata.version cannot hold {}", self.0)
    }
}

impl std::error::Error for Loss {}
