//! One type for all requests that the controller handles, and one for their responses.
//!
//! The code that queues, forwards or rejects such a request is the same for every API. The enums here wrap the
//! protocol's structures for it, and a macro generates them and their conversions from one list. To add an API, add its
//! row. The compiler then shows the matches that lack it.

use std::any::Any;

use bytes::Bytes;
use milena_base::{ApiError, ErrorCode};
use milena_protocol::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterClientQuotasRequest,
    AlterClientQuotasResponse, AlterConfigsRequest, AlterConfigsResponse,
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, AlterPartitionRequest,
    AlterPartitionResponse, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    ApiKey, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    ControllerRegistrationRequest, ControllerRegistrationResponse, CreateAclsRequest,
    CreateAclsResponse, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DecodeError, DeleteAclsRequest, DeleteAclsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    ElectLeadersRequest, ElectLeadersResponse, EncodeError, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, Message,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse, Request, UnregisterBrokerRequest,
    UnregisterBrokerResponse, UnregisterControllerRequest, UnregisterControllerResponse,
    UpdateFeaturesRequest, UpdateFeaturesResponse, Writer,
};

use crate::error_responses;
use crate::error_text::default_text;

macro_rules! requests {
    ($($variant:ident $request:ident $response:ident,)*) => {
        /// A request to the active controller.
        #[derive(Clone, Debug, PartialEq)]
        pub enum ControllerRequest { $($variant($request),)* }

        /// The response to the request of the same name. The throttle time is not set yet.
        #[derive(Clone, Debug, PartialEq)]
        pub enum ControllerResponse { $($variant($response),)* }

        impl ControllerRequest {
            pub fn api_key(&self) -> ApiKey {
                match self { $(ControllerRequest::$variant(_) => $request::API_KEY,)* }
            }

            /// Writes the body of the request.
            pub fn encode(&self, w: &mut Writer, version: i16) -> Result<(), EncodeError> {
                match self { $(ControllerRequest::$variant(r) => r.encode(w, version),)* }
            }
        }

        impl ControllerResponse {
            pub fn api_key(&self) -> ApiKey {
                match self { $(ControllerResponse::$variant(_) => $request::API_KEY,)* }
            }

            /// The response itself.
            pub fn body(&mut self) -> &mut dyn Any {
                match self { $(ControllerResponse::$variant(response) => response,)* }
            }

            /// As [`Message::set_throttle_time_ms`].
            pub fn set_throttle_time_ms(&mut self, ms: i32) {
                match self { $(ControllerResponse::$variant(response) => response.set_throttle_time_ms(ms),)* }
            }

            /// The throttle time from the controller mutation quota.
            pub fn throttle_time_ms(&self) -> i32 {
                match self {
                    ControllerResponse::CreateTopics(response) => response.throttle_time_ms,
                    ControllerResponse::DeleteTopics(response) => response.throttle_time_ms,
                    ControllerResponse::CreatePartitions(response) => response.throttle_time_ms,
                    _ => 0,
                }
            }

            /// Decodes a response body. Returns `None` if the controller does not handle this API.
            pub fn decode(
                api: ApiKey,
                body: Bytes,
                version: i16,
            ) -> Result<Option<ControllerResponse>, DecodeError> {
                Ok(Some(match api {
                    $(ApiKey::$variant => $response::from_bytes(body, version)?.into(),)*
                    _ => return Ok(None),
                }))
            }

            /// Writes the body of the response.
            pub fn encode(&self, w: &mut Writer, version: i16) -> Result<(), EncodeError> {
                match self { $(ControllerResponse::$variant(response) => response.encode(w, version),)* }
            }
        }

        $(
            impl From<$request> for ControllerRequest {
                fn from(request: $request) -> ControllerRequest {
                    ControllerRequest::$variant(request)
                }
            }

            impl From<$response> for ControllerResponse {
                fn from(response: $response) -> ControllerResponse {
                    ControllerResponse::$variant(response)
                }
            }

            /// Returns the response unchanged as the error if it has another type.
            impl TryFrom<ControllerResponse> for $response {
                type Error = ControllerResponse;
                fn try_from(response: ControllerResponse) -> Result<$response, ControllerResponse> {
                    match response {
                        ControllerResponse::$variant(response) => Ok(response),
                        other => Err(other),
                    }
                }
            }
        )*
    };
}

requests! {
    CreateTopics CreateTopicsRequest CreateTopicsResponse,
    DeleteTopics DeleteTopicsRequest DeleteTopicsResponse,
    CreatePartitions CreatePartitionsRequest CreatePartitionsResponse,
    AlterPartition AlterPartitionRequest AlterPartitionResponse,
    AlterPartitionReassignments AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse,
    ListPartitionReassignments ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse,
    ElectLeaders ElectLeadersRequest ElectLeadersResponse,
    IncrementalAlterConfigs IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse,
    AlterConfigs AlterConfigsRequest AlterConfigsResponse,
    AlterClientQuotas AlterClientQuotasRequest AlterClientQuotasResponse,
    AlterUserScramCredentials AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse,
    BrokerRegistration BrokerRegistrationRequest BrokerRegistrationResponse,
    BrokerHeartbeat BrokerHeartbeatRequest BrokerHeartbeatResponse,
    UnregisterBroker UnregisterBrokerRequest UnregisterBrokerResponse,
    ControllerRegistration ControllerRegistrationRequest ControllerRegistrationResponse,
    UnregisterController UnregisterControllerRequest UnregisterControllerResponse,
    AllocateProducerIds AllocateProducerIdsRequest AllocateProducerIdsResponse,
    UpdateFeatures UpdateFeaturesRequest UpdateFeaturesResponse,
    AssignReplicasToDirs AssignReplicasToDirsRequest AssignReplicasToDirsResponse,
    CreateAcls CreateAclsRequest CreateAclsResponse,
    DeleteAcls DeleteAclsRequest DeleteAclsResponse,
    CreateDelegationToken CreateDelegationTokenRequest CreateDelegationTokenResponse,
    RenewDelegationToken RenewDelegationTokenRequest RenewDelegationTokenResponse,
    ExpireDelegationToken ExpireDelegationTokenRequest ExpireDelegationTokenResponse,
}

/// The client and origin of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestContext {
    /// The API version of the request and its response.
    pub version: i16,
    /// For example `User:ANONYMOUS`.
    pub principal: String,
    pub client_id: String,
    /// Whether a broker has forwarded the request, after its own checks. This includes requests to the broker's own
    /// listeners.
    pub forwarded: bool,
    /// Whether the request comes from the controller's own process.
    pub is_local: bool,
    /// For a registration: whether the broker's earlier process has no open connection. A restarted broker then need
    /// not wait for the old session to expire (`brokers.rs`).
    pub previous_disconnected: bool,
}

impl ControllerRequest {
    /// Builds the error response for this request, as Kafka does. `version` is the request version.
    pub fn error_response(&self, code: ErrorCode, version: i16) -> ControllerResponse {
        self.response_with_error(&ApiError::new(code, default_text(code)), version)
    }

    /// Like [`ControllerRequest::error_response`], with a specific message.
    pub fn response_with_error(&self, error: &ApiError, version: i16) -> ControllerResponse {
        let decision = error_responses::whole_request(self, error, version);
        decision.response.expect("a refusal answers")
    }
}

impl ControllerResponse {
    /// Whether a broker has sent its request to a node that is not the active controller.
    pub fn is_not_controller(&self) -> bool {
        let not_controller = ErrorCode::NotController.code();
        let code = match self {
            ControllerResponse::BrokerRegistration(a) => a.error_code,
            ControllerResponse::BrokerHeartbeat(a) => a.error_code,
            ControllerResponse::ControllerRegistration(a) => a.error_code,
            ControllerResponse::AllocateProducerIds(a) => a.error_code,
            ControllerResponse::AlterPartition(a) => a.error_code,
            ControllerResponse::AssignReplicasToDirs(a) => a.error_code,
            ControllerResponse::CreateTopics(a) => a.topics.first().map_or(0, |t| t.error_code),
            _ => 0,
        };
        code == not_controller
    }
}
