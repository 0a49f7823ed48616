//! CreatePartitions (KIP-195). v2: flexible. v3: THROTTLING_QUOTA_EXCEEDED (KIP-599).

use milena_controller::{ControllerRequest, check_fixed_partitions};
use milena_metadata::Image;
use milena_protocol::create_partitions_response::CreatePartitionsTopicResult;
use milena_protocol::{CreatePartitionsRequest, CreatePartitionsResponse, Str};

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, Resource, ResponseFilters};
use super::{remove_unauthorized_for_controller, to_controller_with, topic_policy};
use crate::view::View;
use crate::view::settings::ListenerKind;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: CreatePartitionsRequest,
    out: &mut Outbox,
) -> Reply {
    let mut filters = topic_policy::check_added_partitions(&broker.view, caller, &mut request);
    if broker.view.listener_kind(caller.listener) == ListenerKind::Broker {
        reject_internal_topics(&broker.view, caller, &mut request, &mut filters);
    }
    let required_acls = Some(RequiredAcls::PerResource(authorize));
    to_controller_with(broker, caller, request, required_acls, filters, out)
}

/// The controller makes the same check, but a node that is only a controller may not know the name of the registry's
/// topic, and Apache Kafka's controllers make none. An unauthorized topic stays in the request, and is denied later.
fn reject_internal_topics(
    view: &View,
    caller: &Caller,
    request: &mut CreatePartitionsRequest,
    filters: &mut ResponseFilters,
) {
    let image = view.image();
    let layers = view.layers();
    let rejected = topic_policy::extract(&mut request.topics, |topic| {
        let error = check_fixed_partitions(topic, &image, layers.fixed()).err()?;
        let is_authorized = caller.may(Operation::Alter, Resource::Topic(&topic.name));
        is_authorized.then(|| CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code: error.code.code(),
            error_message: error.message.map(Str::from),
        })
    });
    if !rejected.is_empty() {
        filters.add(|response: &mut CreatePartitionsResponse| response.results.extend(rejected));
    }
}

fn authorize(
    caller: &Caller,
    _: &Image,
    request: &mut ControllerRequest,
    filters: &mut ResponseFilters,
) {
    let ControllerRequest::CreatePartitions(request) = request else {
        return;
    };
    remove_unauthorized_for_controller(
        caller,
        request,
        |request| &mut request.topics,
        |response| &mut response.results,
        |topic| caller.authorize(Operation::Alter, Resource::Topic(&topic.name)),
        filters,
    );
}
