//! Responses for requests that are rejected as a whole, like Kafka's `getErrorResponse`.
//!
//! A request can fail before any of its items is examined, for example because this node is not the active controller.
//! The protocol has no common error response: some APIs have a top-level error code, and others only one for each
//! topic, partition or resource. So each API needs its own code, which repeats the error wherever clients look for it.

use milena_base::ApiError;
use milena_protocol::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterConfigsRequest,
    AlterConfigsResponse, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, BrokerRegistrationResponse, ControllerRegistrationRequest,
    ControllerRegistrationResponse, CreatePartitionsRequest, CreatePartitionsResponse,
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    ElectLeadersRequest, ElectLeadersResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse, Request, Str,
    UnregisterBrokerRequest, UnregisterBrokerResponse, UnregisterControllerRequest,
    UnregisterControllerResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use milena_protocol::{
    alter_configs_response, alter_partition_reassignments_response, create_partitions_response,
    create_topics_response, delete_topics_response, elect_leaders_response,
    incremental_alter_configs_response, list_partition_reassignments_response,
};

use crate::error_text::default_text;
use crate::{ControllerRequest, ControllerResponse, Decision, acls, quotas, scram, tokens};

/// A response with the error in every error field. `version` is the request version.
pub(crate) fn whole_request(
    request: &ControllerRequest,
    error: &ApiError,
    version: i16,
) -> Decision {
    use ControllerRequest as R;
    let code = error.code.code();
    let text = error.message.clone().map(Into::into);
    let response: ControllerResponse = match request {
        R::CreateTopics(r) => r.error_response(code, text).into(),
        R::DeleteTopics(r) => delete_topics(r, code, version).into(),
        R::CreatePartitions(r) => r.error_response(code, text).into(),
        R::AlterPartition(r) => r.error_response(code, text).into(),
        R::AlterPartitionReassignments(r) => r.error_response(code, text).into(),
        R::ListPartitionReassignments(r) => r.error_response(code, text).into(),
        R::ElectLeaders(r) => {
            let mut response = r.error_response(code, text);
            if version == 0 {
                response.error_code = 0; // This response has no error field.
            }
            response.into()
        }
        R::IncrementalAlterConfigs(r) => r.error_response(code, text).into(),
        R::AlterConfigs(r) => r.error_response(code, text).into(),
        R::AlterClientQuotas(r) => quotas::error_response(r, error).into(),
        R::AlterUserScramCredentials(r) => scram::error_response(r, error).into(),
        R::BrokerRegistration(r) => r.error_response(code, text).into(),
        R::BrokerHeartbeat(r) => r.error_response(code, text).into(),
        R::UnregisterBroker(r) => r.error_response(code, text).into(),
        R::ControllerRegistration(r) => {
            let text = Str::from_static(default_text(error.code));
            r.error_response(code, Some(text)).into()
        }
        R::UnregisterController(r) => r.error_response(code, text).into(),
        R::AllocateProducerIds(r) => r.error_response(code, text).into(),
        R::UpdateFeatures(r) => r.error_response(code, text).into(),
        R::AssignReplicasToDirs(r) => r.error_response(code, text).into(),
        R::CreateAcls(r) => acls::create_error_response(&r.creations, error).into(),
        R::DeleteAcls(r) => acls::delete_error_response(&r.filters, error).into(),
        R::CreateDelegationToken(_) => tokens::error_response(code).into(),
        R::RenewDelegationToken(r) => r.error_response(code, text).into(),
        R::ExpireDelegationToken(r) => r.error_response(code, text).into(),
    };
    Decision::response(response)
}

/// A request that can build the response in which all its items fail with the same error.
trait RefuseAll: Request {
    fn error_response(&self, code: i16, text: Option<Str>) -> Self::Response;
}

/// Responses with a top-level error code and an optional message.
macro_rules! top_level_error_responses {
    ($($request:ident $response:ident ($($text:ident)?),)*) => {
        $(impl RefuseAll for $request {
            fn error_response(&self, error_code: i16, _text: Option<Str>) -> $response {
                $response {
                    error_code,
                    $($text: _text,)?
                    ..$response::default()
                }
            }
        })*
    };
}

top_level_error_responses! {
    AlterPartitionRequest AlterPartitionResponse (),
    BrokerRegistrationRequest BrokerRegistrationResponse (),
    BrokerHeartbeatRequest BrokerHeartbeatResponse (),
    UnregisterBrokerRequest UnregisterBrokerResponse (error_message),
    ControllerRegistrationRequest ControllerRegistrationResponse (error_message),
    UnregisterControllerRequest UnregisterControllerResponse (error_message),
    AllocateProducerIdsRequest AllocateProducerIdsResponse (),
    UpdateFeaturesRequest UpdateFeaturesResponse (error_message),
    AssignReplicasToDirsRequest AssignReplicasToDirsResponse (),
    RenewDelegationTokenRequest RenewDelegationTokenResponse (),
    ExpireDelegationTokenRequest ExpireDelegationTokenResponse (),
}

/// From version 6 on, the request lists its topics in another field, which can also have ids.
fn delete_topics(request: &DeleteTopicsRequest, code: i16, version: i16) -> DeleteTopicsResponse {
    use delete_topics_response::DeletableTopicResult;
    let result = |name: Option<&Str>, topic_id| DeletableTopicResult {
        name: name.cloned(),
        topic_id,
        error_code: code,
        error_message: None,
    };
    let topics = request
        .topics
        .iter()
        .map(|t| result(t.name.as_ref(), t.topic_id));
    let names = request
        .topic_names
        .iter()
        .map(|name| result(Some(name), Default::default()));
    DeleteTopicsResponse {
        responses: if version >= 6 {
            topics.collect()
        } else {
            names.collect()
        },
        ..DeleteTopicsResponse::default()
    }
}

impl RefuseAll for CreateTopicsRequest {
    fn error_response(&self, error_code: i16, error_message: Option<Str>) -> CreateTopicsResponse {
        let result = |name: &Str| create_topics_response::CreatableTopicResult {
            name: name.clone(),
            error_code,
            error_message: error_message.clone(),
            ..Default::default()
        };
        CreateTopicsResponse {
            topics: self.topics.iter().map(|t| result(&t.name)).collect(),
            ..CreateTopicsResponse::default()
        }
    }
}

impl RefuseAll for CreatePartitionsRequest {
    fn error_response(
        &self,
        error_code: i16,
        error_message: Option<Str>,
    ) -> CreatePartitionsResponse {
        let result = |name: &Str| create_partitions_response::CreatePartitionsTopicResult {
            name: name.clone(),
            error_code,
            error_message: error_message.clone(),
        };
        CreatePartitionsResponse {
            results: self.topics.iter().map(|t| result(&t.name)).collect(),
            ..CreatePartitionsResponse::default()
        }
    }
}

impl RefuseAll for AlterPartitionReassignmentsRequest {
    fn error_response(
        &self,
        error_code: i16,
        error_message: Option<Str>,
    ) -> AlterPartitionReassignmentsResponse {
        use alter_partition_reassignments_response::{
            ReassignablePartitionResponse, ReassignableTopicResponse,
        };
        let partition = |partition_index| ReassignablePartitionResponse {
            partition_index,
            error_code,
            error_message: error_message.clone(),
        };
        let responses = self.topics.iter().map(|topic| {
            let indexes = topic.partitions.iter().map(|p| p.partition_index);
            ReassignableTopicResponse {
                name: topic.name.clone(),
                partitions: indexes.map(partition).collect(),
            }
        });
        AlterPartitionReassignmentsResponse {
            error_code,
            error_message: error_message.clone(),
            responses: responses.collect(),
            ..AlterPartitionReassignmentsResponse::default()
        }
    }
}

impl RefuseAll for ListPartitionReassignmentsRequest {
    fn error_response(
        &self,
        error_code: i16,
        error_message: Option<Str>,
    ) -> ListPartitionReassignmentsResponse {
        use list_partition_reassignments_response::{
            OngoingPartitionReassignment, OngoingTopicReassignment,
        };
        let partition = |partition_index: &i32| OngoingPartitionReassignment {
            partition_index: *partition_index,
            ..OngoingPartitionReassignment::default()
        };
        let topics = self
            .topics
            .iter()
            .flatten()
            .map(|topic| OngoingTopicReassignment {
                name: topic.name.clone(),
                partitions: topic.partition_indexes.iter().map(partition).collect(),
            });
        ListPartitionReassignmentsResponse {
            error_code,
            error_message,
            topics: topics.collect(),
            ..ListPartitionReassignmentsResponse::default()
        }
    }
}

impl RefuseAll for ElectLeadersRequest {
    fn error_response(&self, error_code: i16, error_message: Option<Str>) -> ElectLeadersResponse {
        use elect_leaders_response::{PartitionResult, ReplicaElectionResult};
        let partition = |partition_id: &i32| PartitionResult {
            partition_id: *partition_id,
            error_code,
            error_message: error_message.clone(),
        };
        let topics = self.topic_partitions.iter().flatten();
        let results = topics.map(|topic| ReplicaElectionResult {
            topic: topic.topic.clone(),
            partition_result: topic.partitions.iter().map(partition).collect(),
        });
        ElectLeadersResponse {
            error_code,
            replica_election_results: results.collect(),
            ..ElectLeadersResponse::default()
        }
    }
}

macro_rules! config_error_responses {
    ($request:ident $response:ident $module:ident) => {
        impl RefuseAll for $request {
            fn error_response(&self, error_code: i16, error_message: Option<Str>) -> $response {
                let responses =
                    self.resources
                        .iter()
                        .map(|resource| $module::AlterConfigsResourceResponse {
                            error_code,
                            error_message: error_message.clone(),
                            resource_type: resource.resource_type,
                            resource_name: resource.resource_name.clone(),
                        });
                $response {
                    responses: responses.collect(),
                    ..$response::default()
                }
            }
        }
    };
}

config_error_responses! { AlterConfigsRequest AlterConfigsResponse alter_configs_response }
config_error_responses! {
    IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse incremental_alter_configs_response
}
