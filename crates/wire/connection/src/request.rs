//! The requests that a [`Link`](crate::Link) sends, and their results.

use std::fmt;

use bytes::Bytes;
use milena_protocol::{ApiKey, EncodeError, Request, Str};

use crate::call;

/// A request that can be encoded as a frame. Every protocol [`Request`] implements this.
pub trait PeerRequest: fmt::Debug + Send {
    fn api(&self) -> ApiKey;

    /// The lowest version that has this request's meaning. With an older peer, the call fails with
    /// [`CallError::UnsupportedVersion`].
    fn version_min(&self) -> i16 {
        0
    }

    /// Encodes the whole frame. Fails if this version cannot represent the request.
    fn encode_frame(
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

    fn encode_frame(
        &self,
        version: i16,
        correlation_id: i32,
        client_id: Option<Str>,
    ) -> Result<Bytes, EncodeError> {
        call::encode(self, version, correlation_id, client_id)
    }
}

/// An undecoded response. Only the caller knows its type.
#[derive(Clone, Debug)]
pub struct RawResponse {
    /// The version in which the request was sent.
    pub version: i16,
    /// The response with its header, without its length prefix.
    pub frame: Bytes,
}

impl RawResponse {
    pub fn new(version: i16, frame: Bytes) -> RawResponse {
        RawResponse { version, frame }
    }

    /// The response's body, undecoded.
    pub fn body(self, api: ApiKey) -> Result<Bytes, CallError> {
        call::response_body(self.frame, api, self.version).map_err(|_| CallError::Malformed)
    }

    /// Decodes the response to a request of type `R`.
    pub fn decode<R: Request>(self) -> Result<R::Response, CallError> {
        call::decode::<R>(self.frame, self.version).map_err(|_| CallError::Malformed)
    }
}

/// The reason why a request got no response. The peer may still have executed it, except after [`CallError::Unknown`],
/// [`CallError::Refused`], [`CallError::UnsupportedVersion`], [`CallError::Unencodable`] and
/// [`CallError::Overloaded`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallError {
    /// No address is known.
    Unknown,
    /// The connection was refused: the process has exited or has not started yet.
    Refused,
    /// The connection failed or was closed.
    Unreachable,
    TimedOut,
    /// The peer lacks the API, or has only versions below [`PeerRequest::version_min`].
    UnsupportedVersion,
    /// The negotiated version cannot represent the request. This is a bug of the sender, which the link has logged.
    Unencodable,
    /// The maximum number of pending calls was reached.
    Overloaded,
    /// The response cannot be decoded in its API version.
    Malformed,
}
