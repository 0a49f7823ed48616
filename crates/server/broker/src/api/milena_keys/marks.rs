//! Protects Milena-specific keys, above all the marks of mirrored topics, from changes to the cluster-wide broker
//! config, in which they are stored.

use std::collections::BTreeSet;

use milena_base::{ApiError, Uuid};
use milena_config::alter::AlterOp;
use milena_config::{ExtensionKey, MirrorMark, topic_policy};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::Str;
use milena_protocol::alter_configs_request as legacy;
use milena_protocol::incremental_alter_configs_request::AlterConfigsResource;

use super::invalid_config;
use crate::view::configs::mirror_mark;

/// The key and the topic's name, if the stored key belongs to the mark of an existing topic.
fn parse<'a>(image: &'a Image, stored: &str) -> Option<(&'static str, &'a str)> {
    let (key, id) = ExtensionKey::parse_stored(stored)?;
    let topic = image.topics.get(id.parse::<Uuid>().ok()?)?;
    MirrorMark::has_key(key.name).then_some((key.name, topic.name.as_str()))
}

fn is_cluster_default(resource_type: i8, name: &str) -> bool {
    resource_type == ConfigResource::BROKER && name.is_empty()
}

/// Applies the rules of the topic's keys to their stored form.
pub(super) fn check_stored(image: &Image, resource: &AlterConfigsResource) -> Result<(), ApiError> {
    if !is_cluster_default(resource.resource_type, &resource.resource_name) {
        return Ok(());
    }
    for config in &resource.configs {
        if let Some((key, topic)) = parse(image, &config.name) {
            let is_set = AlterOp::from_id(config.config_operation) == Some(AlterOp::Set);
            let checked = mirror_mark(image, topic)
                .check_change(key, config.value.as_deref().filter(|_| is_set));
            checked.map_err(|reason| invalid_config(format!("{key} {reason}")))?;
        }
    }
    Ok(())
}

/// AlterConfigs deletes every key that it omits, so the stored keys of groups and topics and the topic policy are added
/// to the request. It can set those, except for the marks.
pub(super) fn preserve(image: &Image, resource: &mut legacy::AlterConfigsResource) {
    if !is_cluster_default(resource.resource_type, &resource.resource_name) {
        return;
    }
    let is_extension = |name: &str| {
        ExtensionKey::parse_stored(name).is_some() || name.starts_with(topic_policy::PREFIX)
    };
    let configs = &mut resource.configs;
    configs.retain(|config| {
        !is_extension(&config.name)
            || config.value.is_some() && parse(image, &config.name).is_none()
    });
    let requested: BTreeSet<Str> = configs.iter().map(|config| config.name.clone()).collect();
    let stored = image.configs.get(&ConfigResource::default_broker());
    let omitted = stored
        .iter()
        .filter(|(name, _)| is_extension(name) && !requested.contains(*name));
    configs.extend(omitted.map(|(name, value)| legacy::AlterableConfig {
        name: name.clone(),
        value: Some(value.clone()),
    }));
}
