//! An error code with its message, like Kafka's `ApiError`.

use milena_base::ErrorCode;
use milena_protocol::{Str, authorization_message};

/// The reason why all or part of a request is rejected. It is returned to the client and not logged as an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: ErrorCode,
    /// `None` becomes a null message. The client then shows the text of the code.
    pub message: Option<Str>,
}

impl Refusal {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Refusal {
        Refusal {
            code,
            message: Some(Str::from(message.into())),
        }
    }

    /// An error with a null message.
    pub(crate) fn bare(code: ErrorCode) -> Refusal {
        Refusal {
            code,
            message: None,
        }
    }

    /// An error with Kafka's default text for the code.
    pub(crate) fn with_default_text(code: ErrorCode) -> Refusal {
        Refusal {
            code,
            message: Some(Str::from(default_text(code))),
        }
    }
}

/// Kafka's default text for an error code.
pub(crate) fn default_text(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        ErrorCode::UnknownTopicId => "This server does not host this topic ID.",
        ErrorCode::ElectionNotNeeded => "Leader election not needed for topic partition.",
        ErrorCode::PreferredLeaderNotAvailable => "The preferred leader was not available.",
        ErrorCode::EligibleLeadersNotAvailable => {
            "Eligible topic partition leaders are not available."
        }
        ErrorCode::NotController => "This is not the correct controller for this cluster.",
        ErrorCode::UnsupportedVersion => "The version of API is not supported.",
        ErrorCode::TopicDeletionDisabled => "Topic deletion is disabled.",
        ErrorCode::NoReassignmentInProgress => "No partition reassignment is in progress.",
        other => authorization_message(other).unwrap_or(other.name()),
    }
}

/// The `error_code` and `error_message` of one item.
pub(crate) fn error_fields(result: &Result<(), Refusal>) -> (i16, Option<Str>) {
    match result {
        Ok(()) => (ErrorCode::None.code(), None),
        Err(refusal) => (refusal.code.code(), refusal.message.clone()),
    }
}
