//! ListConfigResources (KIP-1142). v0: client-metrics subscriptions only. v1: every kind that has configs.

use std::collections::BTreeSet;

use milena_base::ErrorCode;
use milena_metadata::{ConfigResource, Image};
use milena_protocol::list_config_resources_response::ConfigResource as Row;
use milena_protocol::{ListConfigResourcesRequest, ListConfigResourcesResponse, Str};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource, milena_keys};

const SUPPORTED_RESOURCE_TYPES: [i8; 5] = [
    ConfigResource::TOPIC,
    ConfigResource::BROKER,
    ConfigResource::BROKER_LOGGER,
    ConfigResource::CLIENT_METRICS,
    ConfigResource::GROUP,
];

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ListConfigResourcesRequest,
    _: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::DescribeConfigs, Resource::Cluster) {
        return caller.reject(&request, code);
    }
    let requested: BTreeSet<i8> = match (caller.version(), request.resource_types.is_empty()) {
        (0, _) => [ConfigResource::CLIENT_METRICS].into(),
        (_, true) => SUPPORTED_RESOURCE_TYPES.into(),
        (_, false) => request.resource_types.iter().copied().collect(),
    };
    if requested
        .iter()
        .any(|kind| !SUPPORTED_RESOURCE_TYPES.contains(kind))
    {
        return caller.reject(&request, ErrorCode::UnsupportedVersion);
    }
    let image = broker.view.image();
    let rows = requested.into_iter().flat_map(|kind| {
        resource_names(&image, kind)
            .into_iter()
            .map(move |name| Row {
                resource_name: name,
                resource_type: kind,
            })
    });
    caller.respond(&ListConfigResourcesResponse {
        config_resources: rows.collect(),
        ..ListConfigResourcesResponse::default()
    })
}

fn resource_names(image: &Image, kind: i8) -> Vec<Str> {
    let brokers = || {
        image
            .cluster
            .brokers
            .keys()
            .map(|id| Str::from(id.to_string()))
    };
    match kind {
        ConfigResource::TOPIC => image.topics.by_name().map(|t| t.name.clone()).collect(),
        ConfigResource::BROKER | ConfigResource::BROKER_LOGGER => brokers().collect(),
        _ => {
            let all = image.configs.iter();
            let matching = all.filter(|(resource, _)| resource.kind == kind);
            let mut names: BTreeSet<Str> = matching
                .map(|(resource, _)| resource.name.clone())
                .collect();
            if kind == ConfigResource::GROUP {
                names.extend(milena_keys::groups_with_milena_configs(image));
            }
            names.into_iter().collect()
        }
    }
}
