//! AlterConfigs. v2: flexible. Replaces all configs of a resource; IncrementalAlterConfigs is what clients should use.

use milena_config::alter::{ConfigChanges, ConfigValues};
use milena_protocol::alter_configs_request::AlterConfigsResource;
use milena_protocol::alter_configs_response::AlterConfigsResourceResponse;
use milena_protocol::{AlterConfigsRequest, Str};

use super::config_changes::{
    AlterConfigsApi, LocalResult, alter_resource_configs, check_replacement, common_parts,
    replacement,
};
use super::{Broker, Caller, Outbox, Reply, milena_keys};
use crate::view::settings::ListenerKind;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: AlterConfigsRequest,
    out: &mut Outbox,
) -> Reply {
    let final_filters = milena_keys::strip_milena_keys(&broker.view, caller, &mut request);
    alter_resource_configs(broker, caller, request, final_filters, out)
}

impl AlterConfigsApi for AlterConfigsRequest {
    common_parts!(AlterConfigsResource, AlterConfigsResourceResponse);

    fn changes(resource: &AlterConfigsResource, current: &ConfigValues) -> Option<ConfigChanges> {
        Some(replacement(resource, current))
    }

    fn handle_locally(
        &self,
        resource: &AlterConfigsResource,
        broker: &Broker,
        listener: ListenerKind,
    ) -> Option<LocalResult> {
        match listener {
            ListenerKind::Broker => check_replacement(broker, resource).err().map(Err),
            ListenerKind::Controller => None,
        }
    }
}
