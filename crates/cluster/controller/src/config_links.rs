//! Keeps the two halves of one config change together.
//!
//! Apache Kafka's controllers reject unknown keys of topics and groups, so Milena stores its own among the cluster-wide
//! broker configs, as `KEY:TOPIC-ID` or `KEY:GROUP`. If a client sets both kinds of key on one topic, the controller
//! receives two resources in an IncrementalAlterConfigs request: the topic and the cluster.
//!
//! Resources normally succeed or fail independently, but the client sees only one result. Such a key is therefore
//! *linked* to its *owner*, the topic or group. If either side is rejected, the other one is withdrawn.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::Uuid;
use milena_config::{ExtensionKey, Owner};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::Str;
use milena_protocol::incremental_alter_configs_request::AlterConfigsResource;

/// Maps each linked key of a request, by its stored name, to its owner.
#[derive(Debug, Default)]
pub struct ConfigLinks(BTreeMap<Str, ConfigResource>);

impl ConfigLinks {
    pub fn find(image: &Image, resources: &[AlterConfigsResource]) -> ConfigLinks {
        let requested = BTreeSet::from_iter(resources.iter().map(identity));
        let of_cluster = resources.iter().filter(|it| is_cluster(it));
        let links = of_cluster.flat_map(|it| &it.configs).filter_map(|config| {
            let owner = owner(image, &config.name).filter(|it| requested.contains(it))?;
            Some((config.name.clone(), owner))
        });
        ConfigLinks(links.collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the other half of each rejected change from `accepted`.
    ///
    /// If the cluster-wide resource was accepted, it loses the keys of rejected owners. Otherwise all owners are
    /// removed and returned, so that the caller can give them that resource's error.
    pub fn withdraw(&self, accepted: &mut Vec<AlterConfigsResource>) -> Vec<AlterConfigsResource> {
        let remaining = BTreeSet::from_iter(accepted.iter().map(identity));
        if let Some(cluster) = accepted.iter_mut().find(|it| is_cluster(it)) {
            cluster.configs.retain(|config| {
                let owner = self.0.get(&config.name);
                owner.is_none_or(|it| remaining.contains(it))
            });
            return Vec::new();
        }

        let owners = BTreeSet::from_iter(self.0.values());
        accepted
            .extract_if(.., |it| owners.contains(&identity(it)))
            .collect()
    }
}

fn identity(resource: &AlterConfigsResource) -> ConfigResource {
    ConfigResource::new(resource.resource_type, resource.resource_name.clone())
}

fn is_cluster(resource: &AlterConfigsResource) -> bool {
    identity(resource) == ConfigResource::default_broker()
}

fn owner(image: &Image, stored: &str) -> Option<ConfigResource> {
    let (key, id) = ExtensionKey::parse_stored(stored)?;
    Some(match key.owner {
        Owner::Group => ConfigResource::group(id),
        Owner::Topic => ConfigResource::topic(&image.topics.get(id.parse::<Uuid>().ok()?)?.name),
    })
}
