//! AlterConfigs and IncrementalAlterConfigs. A broker validates changes to its own configs and to the cluster-wide
//! defaults. It responds for the resources that it rejects and forwards the rest to the controller, which authorizes
//! them again.

use std::collections::BTreeSet;

use milena_base::{ApiError, BrokerId, ErrorCode};
use milena_config::alter::{self, AlterOp, ConfigChanges, ConfigValues, ResourceType};
use milena_controller::{ConfigLinks, ControllerRequest, PolicyCheck};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::alter_configs_request::AlterConfigsResource as Replaced;
use milena_protocol::incremental_alter_configs_request::AlterConfigsResource as Altered;
use milena_protocol::{ApiKey, ErrorResponse, Str};

use super::remove_unauthorized;
use super::{
    Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_controller_with,
};
use crate::security::Security;
use crate::view::View;
use crate::view::configs::overrides;
use crate::view::settings::ListenerKind;

/// A request that changes the configs of resources.
pub(super) trait AlterConfigsApi: ErrorResponse + Into<ControllerRequest> {
    /// The request entry for one resource.
    type Entry;
    /// The response entry for one resource.
    type EntryResult: Send + Sync + 'static;

    fn entries_mut(&mut self) -> &mut Vec<Self::Entry>;
    fn results_mut(response: &mut Self::Response) -> &mut Vec<Self::EntryResult>;

    /// The type of a resource, and its name.
    fn resource(entry: &Self::Entry) -> (i8, &Str);
    fn entry_result(entry: &Self::Entry, error_code: i16, reason: Option<Str>)
    -> Self::EntryResult;

    /// Whether a broker makes this change by itself, so that its CLUSTER_ACTION permission is enough.
    fn is_broker_initiated(_: &Self::Entry) -> bool {
        false
    }

    /// The parts of the request that may only be applied together.
    fn links(&self, _: &Image) -> ConfigLinks {
        ConfigLinks::default()
    }

    /// Removes what is linked to an entry that this node has rejected, and adds its results to the response.
    fn withdraw(&mut self, _: &ConfigLinks, _: &mut ResponseFilters) {}

    /// The new values of a resource that has the configs `current`. `None` if the entry is invalid.
    fn changes(entry: &Self::Entry, current: &ConfigValues) -> Option<ConfigChanges>;

    /// Handles a resource locally. Returns `None` if the controller must handle it.
    fn handle_locally(
        &self,
        entry: &Self::Entry,
        broker: &Broker,
        listener: ListenerKind,
    ) -> Option<LocalResult>;
}

/// The parts of an [`AlterConfigsApi`] that are identical for AlterConfigs and IncrementalAlterConfigs apart from their
/// types.
macro_rules! common_parts {
    ($entry:ty, $result:ident) => {
        type Entry = $entry;
        type EntryResult = $result;

        fn entries_mut(&mut self) -> &mut Vec<$entry> {
            &mut self.resources
        }

        fn results_mut(response: &mut Self::Response) -> &mut Vec<$result> {
            &mut response.responses
        }

        fn resource(entry: &$entry) -> (i8, &Str) {
            (entry.resource_type, &entry.resource_name)
        }

        fn entry_result(entry: &$entry, error_code: i16, error_message: Option<Str>) -> $result {
            $result {
                error_code,
                error_message,
                resource_type: entry.resource_type,
                resource_name: entry.resource_name.clone(),
            }
        }
    };
}
pub(super) use common_parts;

/// The result of handling a resource on this node.
pub(super) type LocalResult = Result<(), ApiError>;

/// `final_filters` holds the changes to apply to the complete response.
pub(super) fn alter_resource_configs<Q: AlterConfigsApi>(
    broker: &Broker,
    caller: &Caller,
    mut request: Q,
    final_filters: ResponseFilters,
    out: &mut Outbox,
) -> Reply {
    let mut filters = ResponseFilters::default();
    let listener = broker.view.listener_kind(caller.listener);
    let image = broker.view.image();
    let links = request.links(&image);
    let authorize = |entry: &Q::Entry| authorize_entry::<Q>(caller, listener, entry);
    remove_unauthorized(
        caller,
        &mut request,
        Q::entries_mut,
        Q::results_mut,
        authorize,
        &mut filters,
    );
    let mut results = Vec::new();
    let entry = std::mem::take(request.entries_mut());
    let duplicates = match listener {
        ListenerKind::Broker => duplicate_resources::<Q>(&entry),
        // The controller returns its own error for this case.
        ListenerKind::Controller => BTreeSet::new(),
    };
    let layers = broker.view.layers();
    let mut rules = PolicyCheck::new(&image, &layers);
    for entry in entry {
        let (kind, name) = Q::resource(&entry);
        let local_result = if duplicates.contains(&(kind, name.clone())) {
            Some(reject_duplicate())
        } else {
            request.handle_locally(&entry, broker, listener)
        };
        let local_result = local_result.or_else(|| match listener {
            ListenerKind::Broker => find_violation::<Q>(&mut rules, &image, &entry).map(Err),
            ListenerKind::Controller => None,
        });
        match local_result {
            Some(Ok(())) => results.push(Q::entry_result(&entry, ErrorCode::None.code(), None)),
            Some(Err(ApiError { code, message })) => {
                results.push(Q::entry_result(&entry, code.code(), message.map(Str::from)));
            }
            None => request.entries_mut().push(entry),
        }
    }
    filters.add(|response: &mut Q::Response| Q::results_mut(response).extend(results));
    request.withdraw(&links, &mut filters);
    filters.extend(final_filters);
    if request.entries_mut().is_empty() {
        return caller.respond_filtered(Q::Response::default(), filters);
    }
    to_controller_with(broker, caller, request, None, filters, out)
}

fn find_violation<Q: AlterConfigsApi>(
    rules: &mut PolicyCheck<'_>,
    image: &Image,
    entry: &Q::Entry,
) -> Option<ApiError> {
    if rules.policy.is_empty() {
        return None;
    }
    let (kind, name) = Q::resource(entry);
    let resource = ConfigResource::new(kind, name.clone());
    let changes = Q::changes(entry, &overrides(image, &resource))?;
    rules
        .config_change(&resource, &changes)
        .err()
        .map(ApiError::from)
}

/// Authorizes the changes of one resource.
fn authorize_entry<Q: AlterConfigsApi>(
    caller: &Caller,
    listener: ListenerKind,
    entry: &Q::Entry,
) -> Result<(), ErrorCode> {
    match (Q::resource(entry), listener) {
        // AlterConfigs does not support loggers, and returns that error without authorizing the client.
        ((ConfigResource::BROKER_LOGGER, _), ListenerKind::Broker)
            if Q::API_KEY == ApiKey::AlterConfigs =>
        {
            Ok(())
        }
        ((ConfigResource::BROKER_LOGGER, _), ListenerKind::Controller) => {
            caller.authorize(Operation::ClusterAction, Resource::Cluster)
        }
        (_, ListenerKind::Controller)
            if Q::is_broker_initiated(entry)
                && caller
                    .authorize(Operation::ClusterAction, Resource::Cluster)
                    .is_ok() =>
        {
            Ok(())
        }
        ((kind, name), _) => authorize_resource(caller, Operation::AlterConfigs, kind, name),
    }
}

pub(super) fn duplicate_resources<Q: AlterConfigsApi>(entries: &[Q::Entry]) -> BTreeSet<(i8, Str)> {
    let mut seen = BTreeSet::new();
    let resources = entries.iter().map(Q::resource);
    resources
        .filter(|resource| !seen.insert(*resource))
        .map(|(kind, name)| (kind, name.clone()))
        .collect()
}

pub(super) fn reject_duplicate() -> LocalResult {
    invalid_request("Each resource must appear at most once.")
}

/// Authorizes a change to a resource's configs. Names and values are validated only afterwards.
pub(super) fn authorize_resource(
    caller: &Caller,
    operation: Operation,
    kind: i8,
    name: &str,
) -> Result<(), ErrorCode> {
    let resource = match kind {
        ConfigResource::TOPIC => Resource::Topic(name),
        ConfigResource::GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    };
    caller.authorize(operation, resource)
}

fn invalid_request<T>(reason: impl Into<String>) -> Result<T, ApiError> {
    Err(ApiError::new(ErrorCode::InvalidRequest, reason))
}

/// Checks that each key appears once and has a value unless it is being deleted. A null value would otherwise delete a
/// key that the client meant to set.
fn check_entries<'a>(entries: impl Iterator<Item = (&'a str, bool)>) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    let mut keys_without_value = Vec::new();
    for (name, is_value_missing) in entries {
        if !seen.insert(name) {
            return invalid_request("Error due to duplicate config keys");
        }
        if is_value_missing {
            keys_without_value.push(name);
        }
    }
    if keys_without_value.is_empty() {
        Ok(())
    } else {
        invalid_request(format!(
            "Null value not supported for : {}",
            keys_without_value.join(",")
        ))
    }
}

pub(super) fn check_incremental_entries(resource: &Altered) -> Result<(), ApiError> {
    check_entries(incremental_entries(resource))
}

/// The part of that check which also applies at a controller: keys may repeat there (KAFKA-21785).
pub(super) fn check_incremental_values(resource: &Altered) -> Result<(), ApiError> {
    check_entries(incremental_entries(resource).filter(|(_, is_value_missing)| *is_value_missing))
}

fn incremental_entries(resource: &Altered) -> impl Iterator<Item = (&str, bool)> {
    resource.configs.iter().map(|c| {
        let is_delete = AlterOp::from_id(c.config_operation) == Some(AlterOp::Delete);
        (c.name.as_str(), c.value.is_none() && !is_delete)
    })
}

/// Resolves a broker resource, which must name either this broker or the cluster-wide default.
fn broker_resource(view: &View, kind: i8, name: &str) -> Result<Option<ConfigResource>, ApiError> {
    match (ResourceType::from_id(kind), name) {
        // IncrementalAlterConfigs handles loggers earlier, and Kafka's AlterConfigs does not support them.
        (ResourceType::Unknown | ResourceType::BrokerLogger, _) => {
            invalid_request(format!("Unknown resource type {kind}"))
        }
        (ResourceType::Broker, "") => Ok(Some(ConfigResource::default_broker())),
        (ResourceType::Broker, _) => {
            let node_id = view.node();
            match name.parse::<BrokerId>() {
                Ok(id) if id == node_id => Ok(Some(ConfigResource::broker(node_id))),
                Ok(_) => invalid_request(format!(
                    "Unexpected broker id, expected {node_id}, but received {name}"
                )),
                Err(_) => invalid_request(invalid_node_id_message(name)),
            }
        }
        _ => Ok(None),
    }
}

fn invalid_node_id_message(name: &str) -> String {
    format!("Node id must be an integer, but it is: {name}")
}

/// Changes this node's log levels.
pub(super) fn alter_loggers(
    view: &View,
    resource: &Altered,
    validate_only: bool,
) -> Result<(), ApiError> {
    let name = &resource.resource_name;
    let node_id = view.node();
    match name.parse::<BrokerId>() {
        Err(_) => return invalid_request(invalid_node_id_message(name)),
        Ok(id) if id != node_id => {
            return invalid_request(format!(
                "Unexpected node id. Expected {node_id}, but received {name}"
            ));
        }
        Ok(_) => {}
    }
    match view.settings.loggers.as_ref() {
        Some(loggers) => loggers.alter(resource, validate_only),
        None => invalid_request("This process does not support changing log levels."),
    }
}

pub(super) fn check_incremental(broker: &Broker, resource: &Altered) -> Result<(), ApiError> {
    let view = &broker.view;
    let name = &resource.resource_name;
    let Some(target) = broker_resource(view, resource.resource_type, name)? else {
        return Ok(());
    };
    let Some(ops) = operations(resource) else {
        return Ok(()); // the controller reports this error
    };
    let current = overrides(&view.image(), &target);
    let layers = view.layers();
    let changes = layers.check_broker_ops(!name.is_empty(), &current, &ops)?;
    check_security(view, &broker.security, &target, &current, &changes)
}

/// Opens the key stores that a change names and checks who could log in afterwards, so that an invalid change is
/// rejected before it is stored.
fn check_security(
    view: &View,
    security: &Security,
    target: &ConfigResource,
    current: &ConfigValues,
    changes: &ConfigChanges,
) -> Result<(), ApiError> {
    let is_default = *target == ConfigResource::default_broker();
    let changes_key_containing =
        |pattern: &str| changes.iter().any(|(key, _)| key.contains(pattern));
    if is_default || !(changes_key_containing("ssl.") || changes_key_containing("sasl.")) {
        return Ok(());
    }
    let cluster_defaults = overrides(&view.image(), &ConfigResource::default_broker());
    let new_configs = alter::apply(current, changes);
    let (layers, _) = view.layers().with_dynamic(&cluster_defaults, &new_configs);
    let config = layers.current();
    let checked = if changes_key_containing("ssl.") {
        security.check_certificates(config)
    } else {
        Ok(())
    };
    checked
        .and_then(|()| security.logins.check_logins(config))
        .map_err(|reason| ApiError::new(ErrorCode::InvalidRequest, reason))
}

pub(super) fn check_replacement(broker: &Broker, resource: &Replaced) -> Result<(), ApiError> {
    let view = &broker.view;
    let configs = resource.configs.iter();
    check_entries(configs.map(|c| (c.name.as_str(), c.value.is_none())))?;
    let name = &resource.resource_name;
    let Some(target) = broker_resource(view, resource.resource_type, name)? else {
        return Ok(());
    };
    let current = overrides(&view.image(), &target);
    let changes = replacement(resource, &current);
    let layers = view.layers();
    layers.check_broker_change(!name.is_empty(), &current, &changes)?;
    check_security(view, &broker.security, &target, &current, &changes)
}

/// The operations of an entry of IncrementalAlterConfigs, or `None` if one is unknown.
pub(super) fn operations(resource: &Altered) -> Option<Vec<(String, AlterOp, Option<String>)>> {
    let operations = resource.configs.iter().map(|config| {
        let operation = AlterOp::from_id(config.config_operation)?;
        Some((
            config.name.to_string(),
            operation,
            config.value.as_ref().map(Str::to_string),
        ))
    });
    operations.collect()
}

/// The changes that an entry of AlterConfigs makes.
pub(super) fn replacement(resource: &Replaced, current: &ConfigValues) -> ConfigChanges {
    let configs = resource.configs.iter();
    let values = configs.map(|config| {
        (
            config.name.to_string(),
            config.value.as_ref().map(Str::to_string),
        )
    });
    let kind = ResourceType::from_id(resource.resource_type);
    alter::replace(kind, current, &Vec::from_iter(values))
}
