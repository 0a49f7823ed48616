//! DeleteTopics. v3: TOPIC_DELETION_DISABLED. v5: THROTTLING_QUOTA_EXCEEDED (KIP-599) and error messages. v6: topic
//! ids.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Uuid};
use milena_controller::ControllerRequest;
use milena_metadata::Image;
use milena_protocol::{DeleteTopicsRequest, DeleteTopicsResponse, Str};

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, Resource, ResponseFilters};
use super::{remove_unauthorized_for_controller, to_controller_with, topic_policy};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: DeleteTopicsRequest,
    out: &mut Outbox,
) -> Reply {
    let filters = topic_policy::check_deletions(&broker.view, caller, &mut request);
    let required_acls = Some(RequiredAcls::PerResource(authorize));
    to_controller_with(broker, caller, request, required_acls, filters, out)
}

fn authorize(
    caller: &Caller,
    image: &Image,
    request: &mut ControllerRequest,
    filters: &mut ResponseFilters,
) {
    let ControllerRequest::DeleteTopics(request) = request else {
        return;
    };
    if caller.may(Operation::Delete, Resource::Cluster) {
        return;
    }
    // Any other result for a name reveals whether the topic exists, so `DESCRIBE` must not be denied.
    let authorize_name = |name: &str| {
        if image.topics.named(name).is_some() {
            caller.authorize(Operation::Delete, Resource::Topic(name))?;
        }
        caller.authorize(Operation::Describe, Resource::Topic(name))
    };
    // An unknown topic id is reported to any client.
    let authorize_id = |id| match image.topics.get(id) {
        Some(topic) => caller.authorize(Operation::Delete, Resource::Topic(&topic.name)),
        None => Ok(()),
    };
    let names = describable_names(caller, image, request);
    remove_unauthorized_for_controller(
        caller,
        request,
        |request| &mut request.topics,
        |response| &mut response.responses,
        |topic| match &topic.name {
            Some(name) => authorize_name(name),
            None => authorize_id(topic.topic_id),
        },
        filters,
    );
    remove_unauthorized_for_controller(
        caller,
        request,
        |request| &mut request.topic_names,
        |response| &mut response.responses,
        |name| authorize_name(name),
        filters,
    );
    filters.add(move |response: &mut DeleteTopicsResponse| {
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        for result in &mut response.responses {
            if result.error_code == denied && result.name.is_none() {
                result.name = names.get(&result.topic_id).cloned();
            }
        }
    });
}

/// The names of the requested topic ids that the client may learn even if it may not delete the topics.
fn describable_names(
    caller: &Caller,
    image: &Image,
    request: &DeleteTopicsRequest,
) -> BTreeMap<Uuid, Str> {
    let mut names = BTreeMap::new();
    for id in request.topics.iter().map(|topic| topic.topic_id) {
        if let Some(topic) = image.topics.get(id)
            && caller.may(Operation::Describe, Resource::Topic(&topic.name))
        {
            names.insert(id, topic.name.clone());
        }
    }
    names
}
