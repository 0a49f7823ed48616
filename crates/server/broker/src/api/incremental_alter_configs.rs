//! IncrementalAlterConfigs (KIP-339). v1: flexible. Log levels are changed locally on this node.

use milena_metadata::ConfigResource;
use milena_node_dirs::recovery::{GENERATION, REMOTE_DELETION};
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::incremental_alter_configs_response::AlterConfigsResourceResponse;
use milena_protocol::{IncrementalAlterConfigsRequest, Str};

use super::altering::{
    Alteration, Decided, alter, alter_loggers, check_altered, check_altered_entries, common_parts,
};
use super::{Api, Broker, Caller, On, Outbox, Reply, own_keys};
use crate::view::View;
use crate::view::settings::ListenerKind;

pub(super) const API: Api = Api {
    on: On::Both,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: IncrementalAlterConfigsRequest,
    out: &mut Outbox,
) -> Reply {
    let last = own_keys::redirect(&broker.view, caller, &mut request);
    alter(broker, caller, request, last, out)
}

impl Alteration for IncrementalAlterConfigsRequest {
    common_parts!(AlterConfigsResource, AlterConfigsResourceResponse);

    fn begins_generation(asked: &AlterConfigsResource) -> bool {
        let mut configs = asked.configs.iter();
        let disables_deletion = |config: &AlterableConfig| {
            *config.name == *REMOTE_DELETION
                && config.config_operation == 0
                && config.value.as_deref() == Some("false")
        };
        asked.resource_type == ConfigResource::BROKER
            && asked.resource_name.is_empty()
            && configs
                .next()
                .is_some_and(|first| *first.name == *GENERATION)
            && configs.all(disables_deletion)
    }

    fn decide(
        &self,
        asked: &AlterConfigsResource,
        view: &View,
        from: ListenerKind,
    ) -> Option<Decided> {
        let is_logger = asked.resource_type == ConfigResource::BROKER_LOGGER;
        let checked = match from {
            ListenerKind::Broker => check_altered_entries(asked),
            // Controllers do not validate the entries here.
            ListenerKind::Controller => Ok(()),
        };
        match (checked, from) {
            (Err(refusal), _) => Some(Err(refusal)),
            (Ok(()), _) if is_logger => Some(alter_loggers(view, asked, self.validate_only)),
            (Ok(()), ListenerKind::Broker) => check_altered(view, asked).err().map(Err),
            (Ok(()), ListenerKind::Controller) => None,
        }
    }
}
