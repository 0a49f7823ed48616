//! A broker's check of the `topic.policy.*` keys, which also holds if the controller does not know them. It removes the
//! parts of a request that break a rule, and adds their errors to the response.
//!
//! A part that the client is not authorized for stays in the request, so that the denial reveals nothing about a topic.

use milena_base::{ApiError, ErrorCode, Uuid};
use milena_config::topic_policy::Violation;
use milena_controller::PolicyCheck;
use milena_protocol::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use milena_protocol::create_partitions_response::CreatePartitionsTopicResult;
use milena_protocol::create_topics_response::CreatableTopicResult;
use milena_protocol::delete_topics_response::DeletableTopicResult;
use milena_protocol::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, Str,
};

use super::{Caller, Operation, Resource, ResponseFilters};
use crate::view::View;
use crate::view::settings::ListenerKind;

/// Runs `check` for a request to a broker, if the cluster has rules. The controller checks all other requests.
fn at_broker(
    view: &View,
    caller: &Caller,
    check: impl FnOnce(&PolicyCheck<'_>, &mut ResponseFilters),
) -> ResponseFilters {
    let mut filters = ResponseFilters::default();
    if view.listener_kind(caller.listener) == ListenerKind::Broker {
        view.with_policy(|rules| {
            if !rules.policy.is_empty() {
                check(rules, &mut filters);
            }
        });
    }
    filters
}

/// Removes the entries for which `reject` returns a result, and returns those results.
pub(super) fn extract<I, A>(entries: &mut Vec<I>, reject: impl Fn(&I) -> Option<A>) -> Vec<A> {
    let mut results = Vec::new();
    entries.retain(|entry| {
        let result = reject(entry);
        let is_kept = result.is_none();
        results.extend(result);
        is_kept
    });
    results
}

fn message(violation: Violation) -> Option<Str> {
    ApiError::from(violation).message.map(Str::from)
}

pub(super) fn check_creations(
    view: &View,
    caller: &Caller,
    request: &mut CreateTopicsRequest,
) -> ResponseFilters {
    at_broker(view, caller, |rules, filters| {
        let defaults = view.creation_defaults();
        let rejected = extract(&mut request.topics, |topic| {
            let violation = rules.creation(topic, defaults).err()?;
            let resources = [Resource::Cluster, Resource::Topic(&topic.name)];
            let is_authorized = resources
                .iter()
                .any(|it| caller.may(Operation::Create, *it));
            is_authorized.then(|| CreatableTopicResult {
                name: topic.name.clone(),
                error_code: ErrorCode::PolicyViolation.code(),
                error_message: message(violation),
                ..CreatableTopicResult::default()
            })
        });
        filters.add(|response: &mut CreateTopicsResponse| response.topics.extend(rejected));
    })
}

pub(super) fn check_added_partitions(
    view: &View,
    caller: &Caller,
    request: &mut CreatePartitionsRequest,
) -> ResponseFilters {
    at_broker(view, caller, |rules, filters| {
        let rejected = extract(&mut request.topics, |topic| {
            let violation = rules.added_partitions(&topic.name, topic.count).err()?;
            let is_authorized = caller.may(Operation::Alter, Resource::Topic(&topic.name));
            is_authorized.then(|| CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code: ErrorCode::PolicyViolation.code(),
                error_message: message(violation),
            })
        });
        filters.add(|response: &mut CreatePartitionsResponse| response.results.extend(rejected));
    })
}

pub(super) fn check_deletions(
    view: &View,
    caller: &Caller,
    request: &mut DeleteTopicsRequest,
) -> ResponseFilters {
    at_broker(view, caller, |rules, filters| {
        let reject = |name: Str, topic_id| {
            let violation = rules.deletion(&name).err()?;
            let resources = [Resource::Cluster, Resource::Topic(&name)];
            let is_authorized = resources
                .iter()
                .any(|it| caller.may(Operation::Delete, *it));
            is_authorized.then(|| DeletableTopicResult {
                name: Some(name),
                topic_id,
                error_code: ErrorCode::PolicyViolation.code(),
                error_message: message(violation),
            })
        };
        let mut rejected = extract(&mut request.topics, |topic| {
            let name = topic
                .name
                .clone()
                .or_else(|| view.topic_name(topic.topic_id))?;
            reject(name, topic.topic_id)
        });
        rejected.extend(extract(&mut request.topic_names, |name| {
            reject(name.clone(), Uuid::ZERO)
        }));
        filters.add(|response: &mut DeleteTopicsResponse| response.responses.extend(rejected));
    })
}

pub(super) fn check_reassignments(
    view: &View,
    caller: &Caller,
    request: &mut AlterPartitionReassignmentsRequest,
) -> ResponseFilters {
    at_broker(view, caller, |rules, filters| {
        if !caller.may(Operation::Alter, Resource::Cluster) {
            return;
        }
        let mut rejected = Vec::new();
        for topic in &mut request.topics {
            let partitions = extract(&mut topic.partitions, |target| {
                let violation = rules.reassignment(&topic.name, target).err()?;
                Some(ReassignablePartitionResponse {
                    partition_index: target.partition_index,
                    error_code: ErrorCode::PolicyViolation.code(),
                    error_message: message(violation),
                })
            });
            if !partitions.is_empty() {
                let name = topic.name.clone();
                rejected.push(ReassignableTopicResponse { name, partitions });
            }
        }
        filters.add(|response: &mut AlterPartitionReassignmentsResponse| {
            response
                .responses
                .retain(|topic| !topic.partitions.is_empty());
            response.responses.extend(rejected);
        });
    })
}
