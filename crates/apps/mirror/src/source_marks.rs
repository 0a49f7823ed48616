//! Builds the config `mirror.source`, which marks a topic in the target as the copy of one topic of the source.
//!
//! If the target's partition is empty and the source's starts above offset 0, either those records were deleted before
//! the mirror was set up, or retention has overtaken the mirror since. Only the latter is a loss, and the empty log
//! cannot show which it was. So the mark also lists the partitions that already started above 0 when the topic was
//! marked.

use std::collections::BTreeMap;

use milena_base::BrokerId;
use milena_base::list_offsets::EARLIEST;
use milena_client::{Client, Target, offsets};
use milena_config::{MirrorSource, PartitionSet};
use milena_protocol::Str;

use crate::catalog::{Action, Catalog};
use crate::session::Session;

const TIMEOUT_MS: i32 = 10_000;

impl Session<'_> {
    /// The marks of the topics that need one. A topic is omitted and reported while a log start offset is unknown.
    pub(crate) async fn new_marks(&mut self, catalog: &Catalog) -> BTreeMap<Str, String> {
        let topics = catalog
            .with_action(&Action::Create)
            .chain(catalog.with_action(&Action::Mark));
        let topics: BTreeMap<_, _> = topics
            .filter_map(|(name, topic)| Some((name, topic.source.as_ref()?)))
            .collect();
        let mut starts = log_starts(&mut self.source, topics.keys().copied()).await;
        let mut marks = BTreeMap::new();
        for (name, listed) in topics {
            let starts = starts.remove(name).unwrap_or_default();
            if starts.len() < listed.partitions as usize {
                self.shared.block(
                    name,
                    "not all of its leaders in the source report their log start offsets".into(),
                );
                continue;
            }
            let trimmed = starts.iter().filter(|(_, start)| **start > 0);
            let source = MirrorSource {
                cluster_id: catalog.source_cluster.clone(),
                topic: name.to_string(),
                topic_id: listed.id,
                trimmed_partitions: Some(PartitionSet::new(
                    trimmed.map(|(index, _)| *index as usize),
                )),
            };
            marks.insert(name.clone(), source.to_string());
        }
        marks
    }
}

/// Sends one request to each leader that the client's last metadata names, and omits the partitions that fail.
async fn log_starts(
    source: &mut Client,
    names: impl Iterator<Item = &Str>,
) -> BTreeMap<Str, BTreeMap<i32, i64>> {
    let mut by_leader: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
    for (name, topic) in names.filter_map(|name| Some((name, source.topic(name)?))) {
        for (index, leader) in topic.partitions.iter().filter(|(_, it)| it.exists()) {
            let lookups = by_leader.entry(leader.node).or_default();
            lookups.push(((name.clone(), *index), EARLIEST, leader.epoch));
        }
    }
    let mut starts: BTreeMap<Str, BTreeMap<i32, i64>> = BTreeMap::new();
    for (node, lookups) in by_leader {
        let Ok(leader) = source.connection(Target::Node(node)).await else {
            continue;
        };
        let results = offsets::list(&leader, &lookups, false, TIMEOUT_MS).await;
        for ((name, index), result) in results.unwrap_or_default() {
            if let Ok((offset @ 0.., _)) = result {
                starts.entry(name).or_default().insert(index, offset);
            }
        }
    }
    starts
}
