//! DescribeCluster (KIP-700). v1: brokers or controllers. v2: fenced brokers too.

mod connections;
mod health;

use milena_base::ErrorCode;
use milena_protocol::describe_cluster_response::{DescribeClusterBroker, LoadSample};
use milena_protocol::{DescribeClusterRequest, DescribeClusterResponse};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::events::lag_sampler::LagSamplerEvent;
use crate::view::View;
use crate::view::settings::ListenerKind;

const BROKER_ENDPOINT_TYPE: i8 = 1;
const CONTROLLER_ENDPOINT_TYPE: i8 = 2;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeClusterRequest,
    out: &mut Outbox,
) -> Reply {
    let kind = broker.view.listener_kind(caller.listener);
    if request.probing_broker_id >= 0
        && kind == ListenerKind::Broker
        && (request.checks_disks || broker.view.monitors_health())
        && caller.may(Operation::ClusterAction, Resource::Cluster)
    {
        return caller.respond(&health::probe_response(
            broker,
            &request,
            caller.now.mono,
            out,
        ));
    }
    // As in Kafka, a controller requires `ALTER` on the cluster.
    if kind == ListenerKind::Controller
        && let Err(code) = caller.authorize(Operation::Alter, Resource::Cluster)
    {
        return reject(caller, code, "Cluster authorization failed.".into());
    }
    if let Some(rejection) = reject_endpoint_type(caller, request.endpoint_type, kind) {
        return rejection;
    }
    let mut response = DescribeClusterResponse {
        endpoint_type: request.endpoint_type,
        cluster_id: broker.view.settings.cluster_id.to_owned().into(),
        ..DescribeClusterResponse::default()
    };
    if request.include_load_history {
        match load_history(broker, caller, &request.load_history_topic) {
            Ok(samples) => response.load_history = samples,
            Err(code) => {
                return reject(caller, code, "Not authorized to describe the load.".into());
            }
        }
        out.post(LagSamplerEvent::HistoryRequested);
    }
    if request.include_connections
        && let Err(code) = connections::add(broker, caller, &request, &mut response)
    {
        return caller.reject(&request, code);
    }
    if request.include_demotions && caller.may(Operation::Describe, Resource::Cluster) {
        response.demotions = health::demotions(&broker.view);
    }
    let listener = broker.view.listener_name(caller.listener);
    match kind {
        ListenerKind::Broker => add_brokers(
            &broker.view,
            caller,
            request.include_fenced_brokers,
            &mut response,
        ),
        ListenerKind::Controller => add_controllers(&broker.view, listener, &mut response),
    }
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = authorized_operations(caller);
    }
    caller.respond(&response)
}

fn authorized_operations(caller: &Caller) -> i32 {
    if caller.may(Operation::Describe, Resource::Cluster) {
        caller.authorized_operations(Resource::Cluster)
    } else {
        0
    }
}

/// Rejects a request for another kind of endpoint than the listener is.
fn reject_endpoint_type(caller: &Caller, endpoint_type: i8, kind: ListenerKind) -> Option<Reply> {
    let requested_kind = match endpoint_type {
        BROKER_ENDPOINT_TYPE => ListenerKind::Broker,
        CONTROLLER_ENDPOINT_TYPE => ListenerKind::Controller,
        other => {
            let reason = format!("Unsupported endpoint type {other}");
            return Some(reject(caller, ErrorCode::UnsupportedEndpointType, reason));
        }
    };
    if requested_kind != kind {
        let [actual, requested] = [kind, requested_kind].map(|kind| match kind {
            ListenerKind::Broker => "BROKER",
            ListenerKind::Controller => "CONTROLLER",
        });
        let code = match caller.version() {
            // Version 0 does not support MISMATCHED_ENDPOINT_TYPE.
            0 => ErrorCode::InvalidRequest,
            _ => ErrorCode::MismatchedEndpointType,
        };
        let reason = format!(
            "The request was sent to an endpoint of type {actual}, but we wanted an endpoint of type {requested}"
        );
        return Some(reject(caller, code, reason));
    }
    None
}

/// The empty topic name stands for the whole broker.
fn load_history(
    broker: &Broker,
    caller: &Caller,
    topic: &str,
) -> Result<Vec<LoadSample>, ErrorCode> {
    if topic.is_empty() {
        caller.authorize(Operation::Describe, Resource::Cluster)?;
        Ok(broker
            .lag_samples
            .load_history()
            .broker_samples(caller.now.mono))
    } else {
        caller.authorize(Operation::Describe, Resource::Topic(topic))?;
        Ok(broker
            .lag_samples
            .load_history()
            .topic_samples(topic, caller.now.mono))
    }
}

fn reject(caller: &Caller, code: ErrorCode, reason: String) -> Reply {
    caller.respond(&DescribeClusterResponse {
        error_code: code.code(),
        error_message: Some(reason.into()),
        ..DescribeClusterResponse::default()
    })
}

fn add_brokers(
    view: &View,
    caller: &Caller,
    include_fenced: bool,
    response: &mut DescribeClusterResponse,
) {
    let image = view.image();
    response.controller_id = view.any_alive_broker(&image).0;
    let included = image
        .cluster
        .brokers
        .values()
        .filter(|b| include_fenced || !b.fenced);
    let rows = included.filter_map(|node| {
        let (host, port) = view.endpoint(node, caller)?;
        Some(DescribeClusterBroker {
            broker_id: node.id.0,
            host,
            port: i32::from(port),
            rack: node.rack.clone(),
            is_fenced: node.fenced,
        })
    });
    response.brokers = rows.collect();
}

fn add_controllers(view: &View, listener: &str, response: &mut DescribeClusterResponse) {
    let image = view.image();
    // After an empty list, Java's admin client would wait for a controller until it times out.
    let version = image.features.metadata_version();
    if version.is_some_and(|version| !version.supports_controller_registration()) {
        response.error_code = ErrorCode::UnsupportedVersion.code();
        response.error_message = Some(
            "Direct-to-controller communication is not supported with the current MetadataVersion."
                .into(),
        );
        return;
    }
    response.controller_id = view.active_controller().0;
    let rows = image.cluster.controllers.values().filter_map(|node| {
        let endpoint = node.listeners.get(listener)?;
        Some(DescribeClusterBroker {
            broker_id: node.id.0,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            ..DescribeClusterBroker::default()
        })
    });
    response.brokers = rows.collect();
}
