//! Keeps the topic of Milena's schema registry while other topics exist.
//!
//! Records name their schema by an id. After the loss of its topic, the registry assigns the same ids again, and
//! consumers would decode old records with other schemas.

use std::collections::BTreeSet;

use milena_base::{ApiError, ErrorCode, Uuid};
use milena_config::topic_policy::is_internal_topic;
use milena_config::{REGISTRY_OWNED, switch};
use milena_metadata::{ConfigResource, Image};

/// Whether a registry has marked this topic as its own.
pub fn is_registry_topic(image: &Image, id: Uuid) -> bool {
    let key = format!("{REGISTRY_OWNED}:{id}");
    let value = image.configs.value(&ConfigResource::default_broker(), &key);
    value.and_then(|it| switch(it)) == Some(true)
}

/// Refuses the deletion of a registry's topic unless all users' topics are `deleted` with it.
pub(crate) fn check_deletion(
    image: &Image,
    id: Uuid,
    name: &str,
    deleted: &BTreeSet<Uuid>,
) -> Result<(), ApiError> {
    if !is_registry_topic(image, id) {
        return Ok(());
    }
    let mut remaining = image
        .topics
        .by_name()
        .filter(|it| !deleted.contains(&it.id));
    let is_internal = |name: &str| is_internal_topic(name) || name.starts_with("__");
    match remaining.find(|it| !is_internal(&it.name) && !is_registry_topic(image, it.id)) {
        None => Ok(()),
        Some(other) => Err(ApiError::new(
            ErrorCode::PolicyViolation,
            format!(
                "{name} cannot be deleted, because the schema registry would assign its ids again, and topics such as {} \
                 may still use them. To accept that, set {REGISTRY_OWNED}=false on {name}.",
                other.name
            ),
        )),
    }
}
