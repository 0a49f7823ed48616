//! Milena's keys of a topic or group are stored among the cluster-wide configs, so one change of a client can be two
//! resources of an IncrementalAlterConfigs request. If one of them is rejected, the other must not be applied.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::Uuid;
use milena_config::{ExtensionKey, Owner};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::Str;
use milena_protocol::incremental_alter_configs_request::AlterConfigsResource;

/// The stored keys in a request whose topic or group is also in that request, each with this owner.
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

    /// Removes from `accepted` what is linked to a resource that is no longer in it. Returns the topics and groups that
    /// fail with the error of the cluster-wide resource.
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
