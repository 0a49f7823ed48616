//! Response destinations, and the ways in which a handler can respond.

use std::borrow::Cow;
use std::time::Duration;

use bytes::BytesMut;
use milena_base::ErrorCode;
pub use milena_connection::Reply;
use milena_connection::{Frame, FramePart};
use milena_coordinator::Response;
use milena_disk::FileSlice;
use milena_protocol::{ApiKey, EncodeError, EnvelopeResponse, Message, Writer};

use crate::dir_index::DirIndex;
use crate::events::mailbox::Action;
use crate::events::peers::PeerCall;

/// Identifies a connection. A later connection has a higher id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The key of a parked request: its connection, if any, and a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaiterId(pub Option<ConnectionId>, pub u64);

/// A parked request that needs the device of a log directory.
#[derive(Clone, Copy, Debug)]
pub struct DeviceRead {
    pub dir: DirIndex,
    pub(crate) waiter: WaiterId,
}

/// The destination and encoding of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyTo {
    pub connection: ConnectionId,
    /// The position of the response among the connection's responses.
    pub sequence: u64,
    pub api: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
    /// How long the client is throttled after the response.
    pub throttle_time_ms: i32,
    /// Set if the request arrived in an Envelope, in which case the response is wrapped in one.
    pub envelope: Option<EnvelopeHeader>,
}

/// The version and correlation id of the Envelope around a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnvelopeHeader {
    pub version: i16,
    pub correlation_id: i32,
}

impl ReplyTo {
    /// How long the connection is muted. Some clients ignore the throttle time.
    pub fn mute_duration(&self) -> Duration {
        Duration::from_millis(self.throttle_time_ms.max(0) as u64)
    }

    /// Sets the throttle time of a response. `ReplyTo::respond_dyn` is the only other place that does.
    pub fn with_throttle_time<B: Clone>(
        self,
        body: &B,
        set_throttle_time: fn(&mut B, i32),
    ) -> Cow<'_, B> {
        let mut body = Cow::Borrowed(body);
        if self.throttle_time_ms > 0 {
            set_throttle_time(body.to_mut(), self.throttle_time_ms);
        }
        body
    }

    /// Encodes a response. If it has a value that its version does not allow, the connection is closed. That is a
    /// handler bug, but no reason to stop the node.
    pub fn respond<M: Message>(&self, body: &M, slices: Vec<FileSlice>) -> Reply {
        let body = &*self.with_throttle_time(body, M::set_throttle_time_ms);
        if self.envelope.is_some() {
            return self.respond_with(|w| body.encode(w, self.version));
        }
        let frame = Frame::response(self.api, self.version, self.correlation_id, body, slices);
        frame.map_or_else(
            |reason| self.encoding_failed(&reason),
            |frame| Reply::Now(frame.with_throttle_time(self.mute_duration())),
        )
    }

    /// Like [`ReplyTo::respond`], for a coordinator's response.
    pub(crate) fn respond_dyn(&self, response: &mut dyn Response) -> Reply {
        if self.throttle_time_ms > 0 {
            response.set_throttle_time_ms(self.throttle_time_ms);
        }
        self.respond_with(|w| response.encode(w, self.version))
    }

    /// Like [`ReplyTo::respond`], for a body with a custom encoder.
    pub fn respond_with(
        &self,
        encode: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
    ) -> Reply {
        let frame =
            Frame::response_with_encoder(self.api, self.version, self.correlation_id, encode);
        match (frame, self.envelope) {
            (Ok(frame), Some(envelope)) => envelope.wrap(&frame),
            (Ok(frame), None) => Reply::Now(frame.with_throttle_time(self.mute_duration())),
            (Err(reason), Some(envelope)) => {
                self.encoding_failed(&reason);
                envelope.reject(ErrorCode::UnknownServerError)
            }
            (Err(reason), None) => self.encoding_failed(&reason),
        }
    }

    fn encoding_failed(&self, reason: &EncodeError) -> Reply {
        let api = self.api;
        let version = self.version;
        tracing::error!(?api, version, "why" = %reason, "failed to encode a response; closing the connection");
        Reply::Close(format!(
            "failed to encode the {api:?} v{version} response: {reason}"
        ))
    }
}

impl EnvelopeHeader {
    fn wrap(self, inner: &Frame) -> Reply {
        let mut bytes = BytesMut::with_capacity(inner.wire_length());
        for part in &inner.parts {
            // A response to a forwarded request never contains file slices.
            if let FramePart::Bytes(part) = part {
                bytes.extend_from_slice(part);
            }
        }
        self.respond(&EnvelopeResponse {
            response_data: Some(bytes.freeze().slice(4..)),
            error_code: ErrorCode::None.code(),
        })
    }

    fn respond(self, body: &EnvelopeResponse) -> Reply {
        let version = self.version;
        let correlation_id = self.correlation_id;
        let frame = Frame::response(ApiKey::Envelope, version, correlation_id, body, Vec::new());
        Reply::Now(frame.unwrap_or_else(|reason| panic!("Envelope v{version}: {reason}")))
    }

    /// An Envelope response with an error code and no inner response.
    pub fn reject(self, code: ErrorCode) -> Reply {
        self.respond(&EnvelopeResponse {
            response_data: None,
            error_code: code.code(),
        })
    }
}

/// The effects of a call into the broker. The I/O layer drains it after each call.
#[derive(Debug, Default)]
pub struct Outbox {
    pub replies: Vec<(ReplyTo, Reply)>,
    pub actions: Vec<Action>,
    /// Whether the last request was a fetch from another node. Those are counted separately.
    pub is_follower_fetch: bool,
}

impl Outbox {
    pub fn reply<M: Message>(&mut self, to: ReplyTo, body: &M) {
        self.replies.push((to, to.respond(body, Vec::new())));
    }

    pub fn post(&mut self, action: impl Into<Action>) {
        self.actions.push(action.into());
    }

    /// Sends a request to another node. The result is posted to the mailbox that the call names.
    pub fn call(&mut self, call: PeerCall) {
        self.actions.push(Action::Call(Box::new(call)));
    }

    pub fn is_empty(&self) -> bool {
        self.replies.is_empty() && self.actions.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::{IpAddr, Ipv4Addr};
    use std::sync::Arc;

    use bytes::Bytes;
    use milena_auth::{Principal, Session};
    use milena_base::Now;
    use milena_connection::{IncomingRequest, call};
    use milena_protocol::find_coordinator_response::Coordinator;
    use milena_protocol::{FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse};

    use super::*;
    use crate::events::caller::{Caller, ClientConnection};

    fn caller() -> Caller {
        let incoming = IncomingRequest {
            sequence: 1,
            api: ApiKey::Heartbeat,
            version: 4,
            correlation_id: 0,
            client_id: None,
            unsupported_version: false,
            body: Bytes::new(),
        };
        let host = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let client = ClientConnection {
            connection: ConnectionId(1),
            host,
            port: 0,
            local_address: host,
            listener: 0,
            session: Arc::new(Session::without_login(Principal::ANONYMOUS)),
        };
        Caller::new(&client, &incoming, Now::default())
    }

    #[test]
    fn a_response_that_its_version_does_not_allow_closes_the_connection() {
        let to = ReplyTo {
            api: ApiKey::FindCoordinator,
            version: 0,
            ..caller().to
        };
        // Version 0 has one coordinator and no list.
        let response = FindCoordinatorResponse {
            coordinators: vec![Coordinator::default()],
            ..Default::default()
        };
        let reply = to.respond(&response, Vec::new());
        assert_matches!(reply, Reply::Close(_));
    }

    #[test]
    fn a_response_carries_the_throttle_time() {
        for throttle_time_ms in [0, 250] {
            let to = ReplyTo {
                throttle_time_ms,
                ..caller().to
            };
            let Reply::Now(frame) = to.respond(&HeartbeatResponse::default(), Vec::new()) else {
                panic!("it can be written");
            };
            assert_eq!(frame.throttle_time.as_millis(), throttle_time_ms as u128);
            let [FramePart::Bytes(bytes)] = &frame.parts[..] else {
                panic!("{frame:?}");
            };
            let response = call::decode::<HeartbeatRequest>(bytes.slice(4..), 4).unwrap();
            assert_eq!(response.throttle_time_ms, throttle_time_ms);
        }
    }
}
