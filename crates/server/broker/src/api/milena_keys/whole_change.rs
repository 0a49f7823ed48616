//! Checks the whole change of a topic or group before it is split into two resources. A controller of Apache Kafka
//! applies one of them even if it rejects the other. Milena's controller uses [`milena_controller::ConfigLinks`].

use std::collections::BTreeSet;

use milena_base::{ApiError, ErrorCode};
use milena_config::alter::{self, AlterOp, ResourceType};
use milena_config::{RETENTION_ON_FULL, switch};
use milena_metadata::ConfigResource;
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::{IncrementalAlterConfigsRequest, Str};

use crate::api::config_changes::{duplicate_resources, operations, reject_duplicate};
use crate::api::{Caller, Operation, Resource};
use crate::view::View;
use crate::view::configs::overrides;

pub(super) struct WholeChange<'a> {
    view: &'a View,
    caller: &'a Caller,
    duplicates: BTreeSet<(i8, Str)>,
}

impl<'a> WholeChange<'a> {
    pub fn new(
        view: &'a View,
        caller: &'a Caller,
        request: &IncrementalAlterConfigsRequest,
    ) -> WholeChange<'a> {
        WholeChange {
            view,
            caller,
            duplicates: duplicate_resources::<IncrementalAlterConfigsRequest>(&request.resources),
        }
    }

    /// `resource` has Kafka's keys, and `stored` has Milena's in their cluster-wide form.
    pub fn check(
        &self,
        resource: &AlterConfigsResource,
        stored: &[AlterableConfig],
    ) -> Result<(), ApiError> {
        if self
            .duplicates
            .contains(&(resource.resource_type, resource.resource_name.clone()))
        {
            return reject_duplicate();
        }
        if !resource.configs.is_empty() {
            self.authorize()?;
            self.check_kafka_keys(resource)?;
        }
        // A later rejection would also fail the other topics and groups of the request.
        if stored.iter().any(|it| self.enables_retention_on_full(it))
            && self.caller.may(Operation::AlterConfigs, Resource::Cluster)
        {
            let topic = &resource.resource_name;
            self.view
                .with_policy(|rules| rules.keep_value(topic, RETENTION_ON_FULL, "false"))?;
        }
        Ok(())
    }

    fn authorize(&self) -> Result<(), ApiError> {
        let authorized = self
            .caller
            .authorize(Operation::AlterConfigs, Resource::Cluster);
        authorized.map_err(|code| {
            let reason =
                "One of these configs requires the ALTER_CONFIGS permission on the cluster.";
            ApiError::new(code, reason)
        })
    }

    fn check_kafka_keys(&self, resource: &AlterConfigsResource) -> Result<(), ApiError> {
        let unknown = || ApiError::new(ErrorCode::InvalidRequest, "Unknown config operation.");
        let operations = operations(resource).ok_or_else(unknown)?;
        let image = self.view.image();
        let layers = self.view.layers();
        let context = alter::Context {
            config: layers.current(),
            elr_enabled: image.features.elr_enabled(),
            cordoned_log_dirs_supported: image.metadata_version().supports_cordoned_log_dirs(),
            forwarded: true,
        };
        let kind = ResourceType::from_id(resource.resource_type);
        let name = &resource.resource_name;
        let current = overrides(
            &image,
            &ConfigResource::new(resource.resource_type, name.clone()),
        );
        let changes = alter::incremental(kind, &current, &operations)?;
        Ok(alter::check(&context, kind, name, &current, &changes)?)
    }

    fn enables_retention_on_full(&self, stored: &AlterableConfig) -> bool {
        let is_on = |value: Option<&Str>| value.and_then(|it| switch(it)) == Some(true);
        let image = self.view.image();
        stored.name.starts_with(RETENTION_ON_FULL)
            && stored.config_operation == AlterOp::Set as i8
            && is_on(stored.value.as_ref())
            && !is_on(
                image
                    .configs
                    .value(&ConfigResource::default_broker(), &stored.name),
            )
    }
}
