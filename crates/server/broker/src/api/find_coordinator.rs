//! FindCoordinator. v1: groups or transactions. v4: batched keys. v5: TRANSACTION_ABORTABLE. v6: share groups.

use std::time::Duration;

use milena_base::{ErrorCode, TopicIdPartition};
use milena_protocol::find_coordinator_response::Coordinator;
use milena_protocol::{
    FindCoordinatorRequest, FindCoordinatorResponse, Str, authorization_message,
};
use milena_share::SharePartition;

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::view::auto_create::create_internal_topic;
use crate::view::{View, topics};
use crate::waiting::parked::{Parked, ParkedSlot, WatchKey};

const GROUP_KEY_TYPE: i8 = 0;
const TRANSACTION_KEY_TYPE: i8 = 1;
const SHARE_KEY_TYPE: i8 = 2;

/// How long a client waits for the internal topic that its first group or transaction needs.
const TOPIC_CREATION_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: FindCoordinatorRequest,
    out: &mut Outbox,
) -> Reply {
    let response = build_response(&broker.view, caller, &request);
    let Some(topic_to_create) = missing_topic(&broker.view, caller, &request) else {
        return caller.respond(&response);
    };
    // The broker creates the topic on its own behalf, so the client needs no ACL for it.
    create_internal_topic(&broker.view, topic_to_create, caller.now, out);
    let delayed = DelayedFindCoordinator {
        caller: caller.clone(),
        request,
        topic_to_create,
    };
    let deadline = caller.now.mono + TOPIC_CREATION_TIMEOUT;
    let connection = Some(caller.to.connection);
    let watch_keys = vec![WatchKey::InternalTopic];
    broker
        .waiting
        .park(delayed, connection, watch_keys, deadline, out);
    Reply::Parked
}

/// The internal topic that must be created first, if the caller is authorized to look up its coordinator.
fn missing_topic(
    view: &View,
    caller: &Caller,
    request: &FindCoordinatorRequest,
) -> Option<&'static str> {
    let keys = requested_keys(caller, request);
    let key_type = request.key_type;
    let name = internal_topic(key_type)?;
    let is_allowed =
        |key: &Str| is_valid_key(caller, key_type, key) && authorize(caller, key_type, key).is_ok();
    (view.topic_id(name).is_none() && keys.iter().any(is_allowed)).then_some(name)
}

/// A request that waits for the internal topic to be created.
struct DelayedFindCoordinator {
    caller: Caller,
    request: FindCoordinatorRequest,
    topic_to_create: &'static str,
}

impl Parked for DelayedFindCoordinator {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        let view = &slot.waiting.partitions.view;
        let is_complete = slot.expired || view.topic_id(self.topic_to_create).is_some();
        if is_complete && slot.unpark() {
            out.reply(
                self.caller.to,
                &build_response(view, &self.caller, &self.request),
            );
        }
    }
}

fn requested_keys<'a>(caller: &Caller, request: &'a FindCoordinatorRequest) -> &'a [Str] {
    if caller.version() >= 4 {
        &request.coordinator_keys
    } else {
        std::slice::from_ref(&request.key)
    }
}

fn build_response(
    view: &View,
    caller: &Caller,
    request: &FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let keys = requested_keys(caller, request).iter();
    let mut found = keys.map(|key| find_coordinator(view, caller, request.key_type, key.clone()));
    if caller.version() >= 4 {
        return FindCoordinatorResponse {
            coordinators: found.collect(),
            ..FindCoordinatorResponse::default()
        };
    }
    let coordinator = found.next().expect("one key was asked for");
    FindCoordinatorResponse {
        error_code: coordinator.error_code,
        error_message: coordinator.error_message,
        node_id: coordinator.node_id,
        host: coordinator.host,
        port: coordinator.port,
        ..FindCoordinatorResponse::default()
    }
}

fn authorize(caller: &Caller, key_type: i8, key: &Str) -> Result<(), ErrorCode> {
    match key_type {
        GROUP_KEY_TYPE => caller.authorize(Operation::Describe, Resource::Group(key)),
        TRANSACTION_KEY_TYPE => {
            caller.authorize(Operation::Describe, Resource::TransactionalId(key))
        }
        SHARE_KEY_TYPE => caller.authorize(Operation::ClusterAction, Resource::Cluster),
        _ => Ok(()),
    }
}

fn find_coordinator(view: &View, caller: &Caller, key_type: i8, key: Str) -> Coordinator {
    let located = authorize(caller, key_type, &key).and_then(|()| match internal_topic(key_type) {
        Some(topic_name) if is_valid_key(caller, key_type, &key) => {
            locate_coordinator(view, caller, topic_name, &key)
        }
        _ => Err(ErrorCode::InvalidRequest),
    });
    match located {
        Ok((node_id, host, port)) => Coordinator {
            key,
            node_id,
            host,
            port,
            error_message: Some(if caller.version() < 4 { "NONE" } else { "" }.into()),
            ..Coordinator::default()
        },
        Err(code) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: code.code(),
            error_message: Some(error_message(view, key_type, code)),
            ..Coordinator::default()
        },
    }
}

/// The internal topic whose partitions' leaders are the coordinators of this type.
fn internal_topic(key_type: i8) -> Option<&'static str> {
    match key_type {
        GROUP_KEY_TYPE => Some(topics::CONSUMER_OFFSETS),
        TRANSACTION_KEY_TYPE => Some(topics::TRANSACTION_STATE),
        SHARE_KEY_TYPE => Some(topics::SHARE_GROUP_STATE),
        _ => None,
    }
}

/// Whether the key is valid for its type, and the request version supports the type.
fn is_valid_key(caller: &Caller, key_type: i8, key: &str) -> bool {
    key_type != SHARE_KEY_TYPE || (caller.version() >= 6 && key.parse::<SharePartition>().is_ok())
}

fn error_message(view: &View, key_type: i8, code: ErrorCode) -> Str {
    let topic_name =
        internal_topic(key_type).filter(|_| code == ErrorCode::CoordinatorNotAvailable);
    let creation_error = topic_name.and_then(|topic_name| view.topic_creations.error(topic_name));
    match code {
        _ if creation_error.is_some() => creation_error.unwrap_or_default().into(),
        ErrorCode::CoordinatorNotAvailable => "The coordinator is not available.".into(),
        ErrorCode::InvalidRequest => {
            "There is no coordinator of this type, or the key is malformed.".into()
        }
        ErrorCode::GroupAuthorizationFailed | ErrorCode::TransactionalIdAuthorizationFailed => {
            Str::EMPTY
        }
        _ => authorization_message(code).unwrap_or_default().into(),
    }
}

fn locate_coordinator(
    view: &View,
    caller: &Caller,
    topic_name: &'static str,
    key: &Str,
) -> Result<(i32, Str, i32), ErrorCode> {
    let unavailable = ErrorCode::CoordinatorNotAvailable;
    let image = view.image();
    let topic = image.topics.named(topic_name).ok_or(unavailable)?;
    let count = topic.partitions.len() as i32;
    let index = milena_coordinator::partition_for(key, count);
    let partition = topic.partitions.get(&index).ok_or(unavailable)?;
    let (leader, _) = view.current_leader(TopicIdPartition::new(topic.id, index), partition);
    let leader = image.cluster.broker(leader).ok_or(unavailable)?;
    if leader.fenced {
        return Err(unavailable);
    }
    let (host, port) = view.endpoint(leader, caller).ok_or(unavailable)?;
    Ok((leader.id.0, host, i32::from(port)))
}
