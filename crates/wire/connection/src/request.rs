//! What a [`Link`](crate::Link) is asked to send, and what became of it.

use std::fmt;

use bytes::Bytes;
use milena_protocol::{ApiKey, EncodeError, Request, Str};

use crate::call;

/// A request that can be put into a frame: every [`Request`] of the protocol.
pub trait PeerRequest: fmt::Debug + Send {
    fn api(&self) -> ApiKey;

    /// The whole frame. Fails where this version can't carry what the request says.
    fn frame(
        &self,
        version: i16,
        correlation_id: i32,
        client_id: Option<Str>,
    ) -> Result<Bytes, EncodeError>;
}

impl<R: Request> PeerRequest for R {
    fn api(&self) -> ApiKey {
        R::API_KEY
    }

    fn frame(
        &self,
        version: i16,
        correlation_id: i32,
        client_id: Option<Str>,
    ) -> Result<Bytes, EncodeError> {
        call::encode(self, version, correlation_id, client_id)
    }
}

/// A response, still in its frame: whoever asked knows its type.
#[derive(Clone, Debug)]
pub struct Answered {
    /// The version in which the request was sent.
    pub version: i16,
    /// The response with its header, without its length prefix.
    pub frame: Bytes,
}

impl Answered {
    pub fn new(version: i16, frame: Bytes) -> Answered {
        Answered { version, frame }
    }

    /// The response's body, undecoded.
    pub fn body(self, api: ApiKey) -> Result<Bytes, Unanswered> {
        call::body(self.frame, api, self.version).map_err(|_| Unanswered::Malformed)
    }

    /// The response to the `R` that was sent.
    pub fn decode<R: Request>(self) -> Result<R::Response, Unanswered> {
        call::decode::<R>(self.frame, self.version).map_err(|_| Unanswered::Malformed)
    }
}

/// Why a request brought no answer. The peer may have carried it out all the same, except after [`Unanswered::Unknown`],
/// [`Unanswered::Refused`], [`Unanswered::UnsupportedVersion`] and [`Unanswered::Overloaded`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// No address is known.
    Unknown,
    /// Nobody listens at the address: the process is gone, or has not started yet.
    Refused,
    /// The connection failed or ended.
    Unreachable,
    TimedOut,
    /// The peer does not serve the API, or not in a version that can carry the request.
    UnsupportedVersion,
    /// As many calls wait as may.
    Overloaded,
    /// The answer does not have the form of its API and version.
    Malformed,
}
