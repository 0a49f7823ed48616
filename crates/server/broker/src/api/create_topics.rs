//! CreateTopics. v4: defaults of the cluster for partitions and replicas (KIP-464). v5: the answer has the topic's configs
//! (KIP-525). v6: throttled by a code (KIP-599). v7: topic ids.

use std::sync::Arc;

use milena_base::ErrorCode;
use milena_controller::{ControllerAnswer, ControllerRequest};
use milena_metadata::Image;
use milena_protocol::create_topics_response::CreatableTopicResult;
use milena_protocol::{ApiKey, CreateTopicsRequest, CreateTopicsResponse};

use super::own_keys::take_from_new_topics;
use super::{Amends, Api, Broker, Caller, Needs, On, Operation, Outbox, Reply, Resource};
use super::{controller_ask, refuse_some_of};
use crate::events::ask::Then;
use crate::view::View;

pub(super) const API: Api = Api {
    on: On::Both,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: CreateTopicsRequest,
    out: &mut Outbox,
) -> Reply {
    let amends = take_from_new_topics(broker, caller, &mut request);
    let needs = Some(Needs::Each(rights));
    let ask = controller_ask(&broker.view, caller, request, needs, amends);
    out.posts.push(broker.view.route(ask));
    Reply::Parked
}

/// The right to create any topic, or this one.
pub(super) fn creation_right(caller: &Caller, topic: &str) -> Result<(), ErrorCode> {
    match caller.may(Operation::Create, Resource::Cluster) {
        true => Ok(()),
        false => caller.need(Operation::Create, Resource::Topic(topic)),
    }
}

fn rights(caller: &Caller, _: &Image, request: &mut ControllerRequest, amends: &mut Amends) {
    let ControllerRequest::CreateTopics(request) = request else {
        return;
    };
    if caller.authorizer.is_some() {
        let caller = caller.clone();
        amends.add(move |answer: &mut CreateTopicsResponse| {
            answer
                .topics
                .iter_mut()
                .for_each(|topic| hide_configs(&caller, topic));
        });
    }
    refuse_some_of(
        caller,
        request,
        |q| &mut q.topics,
        |a| &mut a.topics,
        |topic| creation_right(caller, &topic.name),
        amends,
    );
    // Kafka has a message of its own here, which its tools print.
    amends.add(|answer: &mut CreateTopicsResponse| {
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        for topic in answer.topics.iter_mut().filter(|t| t.error_code == denied) {
            topic.error_message = Some("Authorization failed.".into());
        }
    });
}

/// The topic is created, and its configs are not shown.
fn hide_configs(caller: &Caller, topic: &mut CreatableTopicResult) {
    if !caller.may(Operation::DescribeConfigs, Resource::Topic(&topic.name)) {
        topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        (
            topic.num_partitions,
            topic.replication_factor,
            topic.configs,
        ) = (-1, -1, Some(Vec::new()));
    }
}

/// Creates topics that a client asked about, in its name (`auto.create.topics.enable`, Kafka Streams). It finds them with a later request.
pub(super) fn make_for(
    view: &View,
    caller: &Caller,
    request: CreateTopicsRequest,
    then: Arc<dyn Then>,
    out: &mut Outbox,
) {
    let (view, caller) = (view, caller.asking(ApiKey::CreateTopics));
    let mut ask = controller_ask(
        view,
        &caller,
        request,
        Some(Needs::Each(rights)),
        Amends::default(),
    );
    ask.then = Some(then);
    out.posts.push(view.route(ask));
}

/// Nobody hears what became of them.
#[derive(Debug)]
pub(super) struct Unheard;

impl Then for Unheard {
    fn answered(self: Arc<Self>, _: ControllerAnswer, _: &mut Outbox) {}
}
