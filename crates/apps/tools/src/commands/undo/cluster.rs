//! What the running cluster has under the topic's name, and which configs it would give the returned topic.

use std::collections::BTreeMap;

use milena_backup::copy_id;
use milena_backup::restore::Plan;
use milena_backup::topic_configs::own_configs;
use milena_base::list_offsets::LATEST;
use milena_base::{MirrorState, Uuid};
use milena_client::configs::{self, Detail, TOPIC};
use milena_client::consumer::list_offsets;
use milena_client::{Client, Error, Target, topics};
use milena_config::MirrorMark;
use milena_protocol::Str;

use super::client;
use super::flags::Command;

const TIMEOUT_MS: i32 = 10_000;

/// The topic that has the name now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    None,
    /// It never had a record, like one that a client has created again.
    Empty,
    /// An earlier command has begun to return the topic with this id.
    Unfinished(Uuid),
    /// An earlier command has returned the topic with this id.
    Returned(Uuid),
}

pub(super) struct Cluster {
    pub id: String,
    pub existing: Existing,
    pub topic_id: Option<Uuid>,
}

impl Cluster {
    /// Fails if the name belongs to a topic that must be kept.
    pub async fn read(command: &Command) -> Result<Cluster, String> {
        let name = &command.topic;
        let mut client = client(&command.client);
        let failed = |error: Error| format!("Cannot read the cluster: {error}");
        let metadata = client.metadata("listTopics", None).await.map_err(failed)?;
        let id = metadata
            .cluster_id
            .as_deref()
            .unwrap_or_default()
            .to_owned();
        let Some(topic) = metadata
            .topics
            .iter()
            .find(|it| it.name.as_ref() == Some(name))
        else {
            return Ok(Cluster {
                id,
                existing: Existing::None,
                topic_id: None,
            });
        };
        let described = configs::describe(&mut client, Target::Any, TOPIC, name, Detail::Value)
            .await
            .map_err(failed)?;
        let own = described.iter();
        let mark =
            MirrorMark::read(|key| own.clone().find(|it| *it.name == *key)?.value.as_deref());
        // A mark without a topic id is that of an empty topic that was about to be removed.
        let returning = mark
            .source
            .as_ref()
            .filter(|it| it.cluster_id == copy_id(&id) && !it.topic_id.is_zero());
        let is_same = |source_id: &Uuid| command.topic_id.is_none_or(|id| id == *source_id);
        let existing = match (returning.map(|it| it.topic_id).filter(is_same), mark.state) {
            (Some(source_id), MirrorState::Promoted) => Existing::Returned(source_id),
            (Some(source_id), _) => Existing::Unfinished(source_id),
            (None, _) => {
                let indexes = topic.partitions.iter().map(|it| it.partition_index);
                if has_records(&mut client, name, indexes)
                    .await
                    .map_err(failed)?
                {
                    return Err(format!(
                        "Nothing was changed, because a topic {name} exists and has records. Save them, and delete it first."
                    ));
                }
                if mark.state >= MirrorState::Started {
                    return Err(format!(
                        "Nothing was changed, because {name} exists and is a mirror. Delete it first."
                    ));
                }
                Existing::Empty
            }
        };
        Ok(Cluster {
            id,
            existing,
            topic_id: Some(topic.topic_id),
        })
    }

    /// All configs that the returned topic would have. Fails if the cluster would not accept the topic.
    pub async fn future_configs(
        &self,
        client: &mut Client,
        command: &Command,
        plan: &Plan,
        replicas: i16,
    ) -> Result<BTreeMap<String, String>, String> {
        let name = &command.topic;
        let mut own = own_configs(&plan.image, name);
        own.retain(|key, _| !MirrorMark::has_key(key));
        let pairs = Vec::from_iter(
            own.iter()
                .map(|(key, value)| (key.as_str(), value.as_str())),
        );
        // An existing name fails the validation. A longer one still matches prefixed ACLs.
        let unused = match self.existing {
            Existing::None => name.to_string(),
            _ => format!("{name:.200}-milena-undo"),
        };
        let partitions = plan
            .image
            .topics
            .named(name)
            .map_or(1, |it| it.partitions.len());
        let mut topic = [topics::new_topic(
            &unused,
            partitions as i32,
            replicas,
            &pairs,
        )];
        // It returns as a mirror, to which the name pattern and the bounds of the topic policy do not apply.
        topic[0].is_mirror = true;
        let validate = async |client: &mut Client| {
            let results = topics::create_once(client, &topic, TIMEOUT_MS, true).await?;
            let result = results.into_iter().next().unwrap_or_default();
            Error::check(result.error_code, result.error_message.as_deref())?;
            Ok(result.configs.unwrap_or_default())
        };
        let validated = client.retry("createTopics", validate).await.map_err(|error| {
            format!("Nothing was changed, because the cluster would not accept {name}: {error} See --replication-factor and --config.")
        })?;
        let values = validated
            .iter()
            .filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
        Ok(values.chain(own).collect())
    }
}

async fn has_records(
    client: &mut Client,
    name: &Str,
    indexes: impl Iterator<Item = i32>,
) -> Result<bool, Error> {
    let partitions = BTreeMap::from_iter(indexes.map(|index| ((name.clone(), index), LATEST)));
    let list = async |client: &mut Client| {
        client
            .metadata_once(Some(std::slice::from_ref(name)), false)
            .await?;
        list_offsets(client, &partitions, false).await
    };
    let end_offsets = client.retry("listOffsets", list).await?;
    Ok(end_offsets.values().any(|(end, _)| *end > 0))
}
