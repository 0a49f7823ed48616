//! DeleteTopics. v3: TOPIC_DELETION_DISABLED. v5: THROTTLING_QUOTA_EXCEEDED (KIP-599) and error messages. v6: topic
//! ids.

use milena_controller::ControllerRequest;
use milena_metadata::Image;
use milena_protocol::DeleteTopicsRequest;

use super::{
    Api, Broker, Caller, Operation, Outbox, Reply, RequiredAcls, Resource, ResponseFilters,
    ServedOn,
};
use super::{remove_unauthorized_for_controller, to_controller};

pub(super) const API: Api = Api {
    served_on: ServedOn::Both,
    is_quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DeleteTopicsRequest,
    out: &mut Outbox,
) -> Reply {
    to_controller(
        broker,
        caller,
        request,
        RequiredAcls::PerResource(authorize),
        out,
    )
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
    // Reporting an unknown topic name requires `DESCRIBE`. An unknown topic id is reported to any client.
    let authorize_topic = |name: &str| {
        let operation = match image.topics.named(name) {
            Some(_) => Operation::Delete,
            None => Operation::Describe,
        };
        if caller.may(Operation::Delete, Resource::Cluster) {
            Ok(())
        } else {
            caller.authorize(operation, Resource::Topic(name))
        }
    };
    remove_unauthorized_for_controller(
        caller,
        request,
        |request| &mut request.topics,
        |response| &mut response.responses,
        |topic| {
            let by_id = image.topics.get(topic.topic_id).map(|topic| &topic.name);
            topic
                .name
                .as_ref()
                .or(by_id)
                .map_or(Ok(()), |name| authorize_topic(name))
        },
        filters,
    );
    remove_unauthorized_for_controller(
        caller,
        request,
        |request| &mut request.topic_names,
        |response| &mut response.responses,
        |name| authorize_topic(name),
        filters,
    );
}
