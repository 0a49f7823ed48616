//! Requests to the active controller or the quorum leader, from this node's clients, this node itself, or other nodes.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{ApiError, ErrorCode, Instant};
use milena_connection::call;
use milena_controller::{ControllerRequest, ControllerResponse, RequestContext};
use milena_metadata::{ConfigResource, Image};
use milena_node_dirs::recovery::{GENERATION, Generation, Origin, REMOTE_DELETION};
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::{
    ApiKey, EncodeError, ErrorResponse, FetchRequest, FetchResponse,
    IncrementalAlterConfigsRequest, Message, RequestHeader, Str, Writer,
};
use milena_raft::RaftRequest;

use super::caller::{Caller, Operation, Resource, ResponseFilters};
use super::older_versions;
use super::peers::PeerRequest;
use super::reply::{Outbox, ReplyTo};

/// A callback for the response to a request of this node.
pub trait ControllerCallback: fmt::Debug + Send + Sync {
    fn on_response(self: Arc<Self>, response: ControllerResponse, out: &mut Outbox);

    /// A controller may have executed the request without responding, so a later error does not prove a failure.
    fn on_lost_attempt(&self) {}
}

/// The permissions that a client needs for a controller request.
#[derive(Clone, Copy)]
pub enum RequiredAcls {
    /// One operation on the cluster, for the whole request.
    Cluster(Operation),
    /// A permission for each resource in the request. Unauthorized resources are removed from the request and get an
    /// error in the response.
    PerResource(fn(&Caller, &Image, &mut ControllerRequest, &mut ResponseFilters)),
}

impl fmt::Debug for RequiredAcls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequiredAcls::Cluster(operation) => write!(f, "{operation:?} on the cluster"),
            RequiredAcls::PerResource(_) => f.write_str("a right for each"),
        }
    }
}

/// The client that sent the request.
#[derive(Debug)]
pub struct RequestingClient {
    pub caller: Caller,
    /// `None` once the request has been authorized.
    pub required_acls: Option<RequiredAcls>,
    pub filters: ResponseFilters,
}

#[derive(Clone, Debug)]
pub enum QuorumRequest {
    Controller(Box<ControllerRequest>, RequestContext),
    Quorum(RaftRequest),
}

impl PeerRequest for QuorumRequest {
    fn api(&self) -> ApiKey {
        match self {
            QuorumRequest::Controller(request, _) => request.api_key(),
            QuorumRequest::Quorum(request) => raft_api(request),
        }
    }

    fn version_min(&self) -> i16 {
        match self {
            QuorumRequest::Controller(..) => 0,
            QuorumRequest::Quorum(request) => older_versions::raft_version_min(request),
        }
    }

    fn encode_frame(
        &self,
        version: i16,
        correlation_id: i32,
        client_id: Option<Str>,
    ) -> Result<Bytes, EncodeError> {
        let header = RequestHeader {
            request_api_key: self.api().code(),
            request_api_version: version,
            correlation_id,
            client_id,
        };
        call::encode_with_body(header, |w| match self {
            QuorumRequest::Controller(request, _) => {
                older_versions::controller_request(request, version).encode(w, version)
            }
            QuorumRequest::Quorum(request) => {
                encode_raft(&older_versions::raft_request(request, version), w, version)
            }
        })
    }
}

/// One request to the active controller.
#[derive(Debug)]
pub struct ControllerCall {
    pub request: QuorumRequest,
    /// `None` for a request of this node itself.
    pub client: Option<RequestingClient>,
    /// Receives the response instead of the client. If there is neither, the outcome is visible in the committed
    /// records.
    pub callback: Option<Arc<dyn ControllerCallback>>,
    /// Whether the request may be forwarded. This is true if it came from a local broker listener or from this node.
    pub is_forwardable: bool,
    /// When the request times out. It is [`Instant::NEVER`] until the sending mailbox sets it.
    pub deadline: Instant,
}

impl ControllerCall {
    /// A request of this node itself.
    pub fn internal(
        request: impl Into<ControllerRequest>,
        callback: Option<Arc<dyn ControllerCallback>>,
    ) -> ControllerCall {
        let request = Box::new(request.into());
        let context = RequestContext {
            version: request.api_key().max_version(),
            forwarded: true,
            is_local: true,
            ..RequestContext::default()
        };
        ControllerCall {
            request: QuorumRequest::Controller(request, context),
            client: None,
            callback,
            is_forwardable: true,
            deadline: Instant::NEVER,
        }
    }

    /// The destination of the response, if a client sent the request.
    pub fn reply_to(&self) -> Option<ReplyTo> {
        self.client.as_ref().map(|client| client.caller.to)
    }

    /// Throttles the client for at least this long after the response.
    pub fn throttle(&mut self, ms: i32) {
        if let Some(client) = &mut self.client {
            let throttle_time_ms = &mut client.caller.to.throttle_time_ms;
            *throttle_time_ms = ms.max(*throttle_time_ms);
        }
    }

    /// Authorizes the client once, on the node that executes the request.
    pub fn authorize(&mut self, image: &Image) -> Result<(), ErrorCode> {
        let Some(client) = &mut self.client else {
            return Ok(());
        };
        match (client.required_acls.take(), &mut self.request) {
            (Some(RequiredAcls::Cluster(operation)), _) => {
                client.caller.authorize(operation, Resource::Cluster)
            }
            (Some(RequiredAcls::PerResource(authorize)), QuorumRequest::Controller(request, _)) => {
                authorize(&client.caller, image, request, &mut client.filters);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Delivers the response to the requesting client or mailbox.
    pub fn respond(self, mut response: ControllerResponse, out: &mut Outbox) {
        if let Some(callback) = self.callback {
            callback.on_response(response, out);
        } else if let Some(client) = self.client {
            client.filters.apply(response.body(), out);
            let to = client.caller.to;
            let response =
                to.with_throttle_time(&response, ControllerResponse::set_throttle_time_ms);
            let reply = to.respond_with(|w| response.encode(w, to.version));
            out.replies.push((to, reply));
        }
    }

    /// Fails a request that cannot be encoded for forwarding, or whose records cannot be encoded.
    pub(crate) fn reject_unencodable(self, error: &EncodeError, out: &mut Outbox) {
        let EncodeError::TooLong { length } = error else {
            return self.reject(ErrorCode::UnsupportedVersion, out);
        };
        let QuorumRequest::Controller(request, context) = &self.request else {
            return self.reject(ErrorCode::InvalidRequest, out);
        };

        let message =
            format!("A string would be stored as {length} bytes of UTF-8, but the limit is 32767.");
        let error = ApiError::new(ErrorCode::InvalidRequest, message);
        let response = request.response_with_error(&error, context.version);
        self.respond(response, out);
    }

    /// Fails every part of the request with an error code.
    pub fn reject(self, code: ErrorCode, out: &mut Outbox) {
        match &self.request {
            QuorumRequest::Controller(request, context) => {
                let response = request.error_response(code, context.version);
                self.respond(response, out);
            }
            QuorumRequest::Quorum(request) => {
                if let Some(to) = self.reply_to() {
                    reject_raft(request, to, code, out);
                }
            }
        }
    }
}

/// Evaluates `$do` for any kind of request except Fetch, which uses `$fetch` because its error response differs.
macro_rules! with_raft {
    ($request:expr, $r:ident => $do:expr, $fetch:expr) => {
        match $request {
            RaftRequest::Vote($r) => $do,
            RaftRequest::BeginQuorumEpoch($r) => $do,
            RaftRequest::EndQuorumEpoch($r) => $do,
            RaftRequest::Fetch($r) => $fetch($r),
            RaftRequest::FetchSnapshot($r) => $do,
            RaftRequest::DescribeQuorum($r) => $do,
            RaftRequest::AddRaftVoter($r) => $do,
            RaftRequest::RemoveRaftVoter($r) => $do,
            RaftRequest::UpdateRaftVoter($r) => $do,
            RaftRequest::ApiVersions($r) => $do,
        }
    };
}

fn raft_api(request: &RaftRequest) -> ApiKey {
    with_raft!(request, r => PeerRequest::api(r), PeerRequest::api)
}

fn encode_raft(request: &RaftRequest, w: &mut Writer, version: i16) -> Result<(), EncodeError> {
    with_raft!(request, r => r.encode(w, version), |r: &FetchRequest| r.encode(w, version))
}

fn reject_raft(request: &RaftRequest, to: ReplyTo, code: ErrorCode, out: &mut Outbox) {
    let reject_fetch = |_| FetchResponse {
        error_code: code.code(),
        ..FetchResponse::default()
    };
    with_raft!(request, r => out.reply(to, &r.error_response(code)), |r| out.reply(to, &reject_fetch(r)));
}

/// The request that makes the controller record a generation.
pub(crate) fn generation_request(generation: &Generation) -> IncrementalAlterConfigsRequest {
    let set = |name: &'static str, value: String| AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
        ..AlterableConfig::default()
    };
    let mut configs = vec![set(GENERATION, generation.to_string())];
    if generation.origin == Origin::SecondWriter {
        configs.push(set(REMOTE_DELETION, "false".into()));
    }
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: ConfigResource::BROKER,
            resource_name: Str::EMPTY,
            configs,
        }],
        validate_only: false,
    }
}
