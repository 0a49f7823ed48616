//! IncrementalAlterConfigs (KIP-339). v1: flexible. Log levels are changed locally on this node.

use milena_config::alter::{self, ConfigChanges, ConfigValues, ResourceType};
use milena_controller::ConfigLinks;
use milena_metadata::{ConfigResource, Image};
use milena_node_dirs::recovery::{GENERATION, REMOTE_DELETION};
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::incremental_alter_configs_response::AlterConfigsResourceResponse;
use milena_protocol::{IncrementalAlterConfigsRequest, Str};
use milena_tiered::storage::MARKER_ID;

use super::config_changes::{
    AlterConfigsApi, LocalResult, alter_loggers, alter_resource_configs, check_incremental,
    check_incremental_entries, check_incremental_values, common_parts, operations,
};
use super::{Broker, Caller, Outbox, Reply, ResponseFilters, milena_keys};
use crate::view::settings::ListenerKind;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: IncrementalAlterConfigsRequest,
    out: &mut Outbox,
) -> Reply {
    let final_filters =
        milena_keys::redirect_to_cluster_defaults(&broker.view, caller, &mut request);
    alter_resource_configs(broker, caller, request, final_filters, out)
}

/// Whether these changes begin a generation of backups. They may also disable deletions, but not enable them.
fn begins_backup_generation(configs: &[AlterableConfig]) -> bool {
    let disables_deletion = |config: &AlterableConfig| {
        *config.name == *REMOTE_DELETION
            && config.config_operation == 0
            && config.value.as_deref() == Some("false")
    };
    matches!(configs, [first, rest @ ..] if *first.name == *GENERATION && rest.iter().all(disables_deletion))
}

impl AlterConfigsApi for IncrementalAlterConfigsRequest {
    common_parts!(AlterConfigsResource, AlterConfigsResourceResponse);

    fn is_broker_initiated(resource: &AlterConfigsResource) -> bool {
        let is_marker = matches!(&resource.configs[..], [only] if only.name == MARKER_ID);
        resource.resource_type == ConfigResource::BROKER
            && resource.resource_name.is_empty()
            && (is_marker || begins_backup_generation(&resource.configs))
    }

    fn links(&self, image: &Image) -> ConfigLinks {
        ConfigLinks::find(image, &self.resources)
    }

    fn withdraw(&mut self, links: &ConfigLinks, filters: &mut ResponseFilters) {
        let withdrawn = links.withdraw(&mut self.resources);
        filters.add(move |response: &mut Self::Response| {
            let mut results = response.responses.iter();
            let cluster = results.find(|it| {
                it.resource_type == ConfigResource::BROKER && it.resource_name.is_empty()
            });
            if let Some(cluster) = cluster.cloned() {
                let reject =
                    |it| Self::entry_result(it, cluster.error_code, cluster.error_message.clone());
                response.responses.extend(withdrawn.iter().map(reject));
            }
        });
    }

    fn changes(resource: &AlterConfigsResource, current: &ConfigValues) -> Option<ConfigChanges> {
        let kind = ResourceType::from_id(resource.resource_type);
        alter::incremental(kind, current, &operations(resource)?).ok()
    }

    fn handle_locally(
        &self,
        resource: &AlterConfigsResource,
        broker: &Broker,
        listener: ListenerKind,
    ) -> Option<LocalResult> {
        let is_logger = resource.resource_type == ConfigResource::BROKER_LOGGER;
        let checked = match listener {
            ListenerKind::Broker => check_incremental_entries(resource),
            ListenerKind::Controller if is_logger => Ok(()),
            ListenerKind::Controller => check_incremental_values(resource),
        };
        match (checked, listener) {
            (Err(error), _) => Some(Err(error)),
            (Ok(()), _) if is_logger => {
                Some(alter_loggers(&broker.view, resource, self.validate_only))
            }
            (Ok(()), ListenerKind::Broker) => check_incremental(broker, resource).err().map(Err),
            (Ok(()), ListenerKind::Controller) => None,
        }
    }
}
