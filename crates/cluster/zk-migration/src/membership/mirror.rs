//! Mirrors topics and configs to ZooKeeper for old tools. The active controller writes them and reconciles the whole
//! tree after a disconnection. They are never read back as metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::BrokerId;
use milena_metadata::{Image, Topic};
use milena_protocol::Str;
use milena_zookeeper::nodes::{self, Replicas};
use milena_zookeeper::{ANY_VERSION, Code, Mode, Request, Response, Tree};

use super::configs::{MirroredConfigs, topic_configs, write_brokers, write_topics};

/// Limits on the requests and bytes of one transaction. ZooKeeper accepts messages of up to 1 MiB.
const REQUESTS_MAX: usize = 200;
const BYTES_MAX: usize = 1 << 19;
/// The maximum number of topics per step, so that other work is not starved.
const TOPICS_MAX: usize = 100;

/// Paths with their data, parents first.
type Nodes = Vec<(String, Option<Vec<u8>>)>;

/// A topic as it was last written.
struct MirroredTopic {
    topic: Arc<Topic>,
    config: MirroredConfigs,
    nodes: Nodes,
}

/// The state that was last written to ZooKeeper.
#[derive(Default)]
pub struct Mirror {
    topics: BTreeMap<Str, MirroredTopic>,
    brokers: Option<BTreeMap<String, MirroredConfigs>>,
    /// Whether the tree was scanned for znodes that do not belong to the cluster.
    is_scanned: bool,
}

impl Mirror {
    /// Updates one batch of topics and returns whether more remain. `has_changed` means that another client may have
    /// written to the tree.
    pub fn step(
        &mut self,
        tree: &mut dyn Tree,
        image: &Image,
        has_changed: bool,
    ) -> Result<bool, Code> {
        // A topic that was recreated with the same name must not keep znodes of its predecessor.
        let deleted = self.topics.iter().filter(|(name, mirrored)| {
            let current = image.topics.named(name);
            current.is_none_or(|current| current.id != mirrored.topic.id)
        });
        let deleted: Vec<Str> = deleted.map(|(name, _)| name.clone()).collect();
        for name in deleted {
            remove_topic(tree, &name)?;
            self.topics.remove(&name);
        }
        if has_changed || !self.is_scanned {
            remove_admin_requests(tree)?;
            let removed = remove_unknown_topics(tree, image)?;
            if self.is_scanned && !removed.is_empty() {
                tracing::warn!(
                    "topics were written directly to ZooKeeper, where they are not read: {}. Create them through a \
                     broker: kafka-topics.sh --create --bootstrap-server …",
                    removed.join(", ")
                );
            }
            self.is_scanned = true;
        }
        write_brokers(tree, image, &mut self.brokers)?;
        let mut batch = Vec::new();
        for topic in image.topics.by_name() {
            let known = self.topics.get(&topic.name);
            let config = topic_configs(image, &topic.name);
            let is_current = known.is_some_and(|mirrored| {
                Arc::ptr_eq(&mirrored.topic, topic) && mirrored.config == config
            });
            if is_current {
                continue;
            }
            if batch.len() == TOPICS_MAX {
                self.write_batch(tree, batch)?;
                return Ok(true);
            }
            batch.push(MirroredTopic {
                topic: topic.clone(),
                config,
                nodes: topic_nodes(topic, image.provenance.epoch.0),
            });
        }
        self.write_batch(tree, batch)?;
        Ok(false)
    }

    /// Writes the changes to these topics.
    fn write_batch(&mut self, tree: &mut dyn Tree, batch: Vec<MirroredTopic>) -> Result<(), Code> {
        let mut changed = Vec::new();
        let mut configs = Vec::new();
        for mirrored in &batch {
            let known = self.topics.get(&mirrored.topic.name);
            if known.is_none_or(|known| known.config != mirrored.config) {
                configs.push((&*mirrored.topic.name, &mirrored.config));
            }
            let before: BTreeMap<&String, &Option<Vec<u8>>> = match known {
                Some(known) => known
                    .nodes
                    .iter()
                    .map(|(path, data)| (path, data))
                    .collect(),
                None => BTreeMap::new(),
            };
            let nodes = mirrored.nodes.iter();
            changed.extend(nodes.filter(|(path, data)| before.get(path) != Some(&data)));
        }
        write_topics(tree, &configs)?;
        put_all(tree, &changed)?;
        let written = batch.into_iter();
        self.topics
            .extend(written.map(|mirrored| (mirrored.topic.name.clone(), mirrored)));
        Ok(())
    }
}

fn topic_nodes(topic: &Topic, epoch: i32) -> Nodes {
    let mut all = Replicas::new();
    let mut adding = Replicas::new();
    let mut removing = Replicas::new();
    for (index, partition) in &topic.partitions {
        all.insert(index.to_string(), BrokerId::to_wire(&partition.replicas));
        for (list, replicas) in [
            (&mut adding, &partition.adding_replicas),
            (&mut removing, &partition.removing_replicas),
        ] {
            if !replicas.is_empty() {
                list.insert(index.to_string(), BrokerId::to_wire(replicas));
            }
        }
    }
    let path = format!("{}/{}", nodes::BROKER_TOPICS, topic.name);
    let data = nodes::topic(topic.id, &all, &adding, &removing);
    let mut znodes = vec![
        (path.clone(), Some(data)),
        (format!("{path}/partitions"), None),
    ];
    for (index, p) in &topic.partitions {
        // Old brokers do not support ELR. Its members also have all committed records, so they replace an empty ISR.
        let isr = if p.isr.is_empty() { &p.elr } else { &p.isr };
        let state = nodes::partition(p.leader, p.leader_epoch, isr, epoch);
        znodes.push((format!("{path}/partitions/{index}"), None));
        znodes.push((format!("{path}/partitions/{index}/state"), Some(state)));
    }
    znodes
}

/// Reads these znodes and writes those that differ.
pub(super) fn put_all(
    tree: &mut dyn Tree,
    nodes: &[&(String, Option<Vec<u8>>)],
) -> Result<(), Code> {
    let mut rest = nodes;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |(path, data): &&&(String, Option<Vec<u8>>)| {
            bytes += path.len() + data.as_ref().map_or(0, Vec::len);
            bytes <= BYTES_MAX
        };
        let count = rest.iter().take(REQUESTS_MAX).take_while(fits).count();
        let (batch, others) = rest.split_at(count.max(1));
        put_batch(tree, batch)?;
        rest = others;
    }
    Ok(())
}

fn put_batch(tree: &mut dyn Tree, nodes: &[&(String, Option<Vec<u8>>)]) -> Result<(), Code> {
    let read = |path: &String| Request::Get {
        path: path.clone(),
        watch: false,
    };
    let existing = tree.call_all(nodes.iter().map(|(path, _)| read(path)).collect());
    let mut requests = Vec::new();
    for ((path, data), existing) in nodes.iter().zip(existing) {
        let path = path.clone();
        let data = data.clone();
        match existing {
            Ok(Response::Data(existing, _))
                if existing.as_deref().unwrap_or_default()
                    == data.as_deref().unwrap_or_default() => {}
            Ok(_) => requests.push(Request::Set {
                path,
                data,
                version: ANY_VERSION,
            }),
            Err(Code::NoNode) => requests.push(Request::Create {
                path,
                data,
                mode: Mode::Persistent,
            }),
            Err(code) => return Err(code),
        }
    }
    if requests.is_empty() {
        Ok(())
    } else {
        tree.call(Request::Multi(requests)).map(drop)
    }
}

/// Creates or overwrites a znode.
pub(super) fn put(tree: &mut dyn Tree, path: &str, data: &Option<Vec<u8>>) -> Result<(), Code> {
    let Some((existing, _)) = tree.get(path)? else {
        return tree.create(path, data.clone(), Mode::Persistent);
    };
    if existing == data.as_deref().unwrap_or_default() {
        return Ok(());
    }
    let set = Request::Set {
        path: path.to_owned(),
        data: data.clone(),
        version: ANY_VERSION,
    };
    tree.call(set).map(drop)
}

/// Removes topics that the cluster does not have, which are stale or were created by an old tool. Sets a watch on
/// `/brokers/topics`.
fn remove_unknown_topics(tree: &mut dyn Tree, image: &Image) -> Result<Vec<String>, Code> {
    let mut removed = Vec::new();
    for folder in [nodes::TOPIC_CONFIGS, nodes::BROKER_TOPICS] {
        removed = tree.children(folder, folder == nodes::BROKER_TOPICS)?;
        removed.retain(|name| image.topics.named(name).is_none());
        for name in &removed {
            remove(tree, &format!("{folder}/{name}"))?;
        }
    }
    Ok(removed)
}

/// Deletes pending admin requests, so that an old controller does not apply them to current topics after a rollback.
fn remove_admin_requests(tree: &mut dyn Tree) -> Result<(), Code> {
    for name in tree.children(nodes::DELETIONS, false)? {
        remove(tree, &format!("{}/{name}", nodes::DELETIONS))?;
    }
    match tree.get(nodes::REASSIGNMENTS)? {
        Some(_) => remove(tree, nodes::REASSIGNMENTS),
        None => Ok(()),
    }
}

fn remove_topic(tree: &mut dyn Tree, name: &str) -> Result<(), Code> {
    remove(tree, &format!("{}/{name}", nodes::BROKER_TOPICS))?;
    remove(tree, &format!("{}/{name}", nodes::TOPIC_CONFIGS))
}

/// Deletes a znode recursively.
pub(super) fn remove(tree: &mut dyn Tree, path: &str) -> Result<(), Code> {
    for name in tree.children(path, false)? {
        remove(tree, &format!("{path}/{name}"))?;
    }
    let delete = Request::Delete {
        path: path.to_owned(),
        version: ANY_VERSION,
    };
    match tree.call(delete) {
        Err(code) if code != Code::NoNode => Err(code),
        _ => Ok(()),
    }
}
