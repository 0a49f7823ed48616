//! The leader's state for requests that change the voter set and are still in progress (KIP-853).
//!
//! Such a request takes several events: the leader may have to contact the voter, and then wait for a commit. These
//! types keep the request's *token*, the number by which a response finds its client, and its deadline in between.
//! Responding takes the token, so a request gets one response even if the change continues after it.
//!
//! `raft/voter_changes.rs` and `raft/update_voter.rs` have the steps. Kafka classes: `AddVoterHandlerState`,
//! `RemoveVoterHandlerState`.

use milena_base::{ErrorCode, Instant, Offset};
use milena_protocol::{AddRaftVoterResponse, RemoveRaftVoterResponse};

use crate::message::{Effect, RaftResponse};
use crate::voters::Voter;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ChangeKind {
    /// The voter's `kraft_versions` are set from the replica's ApiVersions response.
    Add(Voter),
    Remove,
}

/// The addition or removal of a voter. The leader has at most one at a time.
#[derive(Debug)]
pub(crate) struct VoterChange {
    pub kind: ChangeKind,
    /// Identifies the pending request. It is `None` once the response was sent.
    pub token: Option<u64>,
    /// Whether the response waits until the new voter set is committed. A node that adds itself clears this, because it
    /// cannot fetch while it waits, and the commit may need its fetch.
    pub ack_when_committed: bool,
    /// The deadline after which the request fails with REQUEST_TIMED_OUT.
    pub deadline: Instant,
    /// Offset of the record with the new voter set, once it was appended.
    pub written: Option<Offset>,
}

/// A voter's update that waits for a response from its new endpoint.
#[derive(Debug)]
pub(crate) struct EndpointCheck {
    pub voter: Voter,
    /// Identifies the pending request. It is `None` once the response was sent.
    pub token: Option<u64>,
    /// When the request fails with REQUEST_TIMED_OUT.
    pub respond_at: Instant,
}

impl VoterChange {
    /// Sends the response, unless it was already sent.
    pub fn respond(&mut self, error: ErrorCode, message: Option<String>, out: &mut Vec<Effect>) {
        let Some(token) = self.token.take() else {
            return;
        };
        let response = match &self.kind {
            ChangeKind::Add(_) => RaftResponse::AddRaftVoter(add_voter_response(error, message)),
            ChangeKind::Remove => {
                RaftResponse::RemoveRaftVoter(remove_voter_response(error, message))
            }
        };
        out.push(Effect::Respond { token, response });
    }
}

pub(crate) fn add_voter_response(
    error: ErrorCode,
    message: Option<String>,
) -> AddRaftVoterResponse {
    AddRaftVoterResponse {
        error_code: error.code(),
        error_message: message.map(Into::into),
        ..AddRaftVoterResponse::default()
    }
}

pub(crate) fn remove_voter_response(
    error: ErrorCode,
    message: Option<String>,
) -> RemoveRaftVoterResponse {
    RemoveRaftVoterResponse {
        error_code: error.code(),
        error_message: message.map(Into::into),
        ..RemoveRaftVoterResponse::default()
    }
}
