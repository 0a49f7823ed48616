//! The nodes of a topology as `Topology#describe` of Kafka Streams writes them.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use milena_protocol::Str;
use milena_protocol::streams_group_describe_response::{
    TopologyDescription, TopologyDescriptionNode as Node,
};

/// Kafka's node type codes. Any other code is a sink.
const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;

pub fn text(topology: &TopologyDescription) -> String {
    let mut text = "Topologies:\n".to_string();
    for sub in &topology.subtopologies {
        let _ = writeln!(text, "   Sub-topology: {}", sub.subtopology_id);
        let nodes: Vec<&Node> = sub.nodes.iter().collect();
        write_nodes(&mut text, &nodes);
    }
    // Kafka Streams numbers sub-topologies and global stores together.
    let parsed_ids = topology
        .subtopologies
        .iter()
        .map(|it| it.subtopology_id.parse());
    let used_ids = BTreeSet::<usize>::from_iter(parsed_ids.flatten());
    let free_ids = (0..).filter(|id| !used_ids.contains(id));
    for (store, id) in topology.global_stores.iter().zip(free_ids) {
        let _ = writeln!(
            text,
            "   Sub-topology: {id} for global store (will not generate tasks)"
        );
        write_nodes(&mut text, &[&store.source, &store.processor]);
    }
    text
}

fn write_nodes(text: &mut String, nodes: &[&Node]) {
    for node in nodes {
        let name = &node.name;
        let to = join_or_none(&node.successors);
        let predecessors = nodes.iter().filter(|other| other.successors.contains(name));
        let from = join_or_none(predecessors.map(|other| &other.name));
        let _ = match node.node_type {
            SOURCE => {
                let topics = join_sorted(&node.source_topics);
                writeln!(
                    text,
                    "    Source: {name} (topics: [{topics}])\n      --> {to}"
                )
            }
            PROCESSOR => {
                let stores = join_sorted(&node.stores);
                writeln!(
                    text,
                    "    Processor: {name} (stores: [{stores}])\n      --> {to}\n      <-- {from}"
                )
            }
            _ => {
                let topic = node.sink_topic.as_deref().unwrap_or("null");
                writeln!(text, "    Sink: {name} (topic: {topic})\n      <-- {from}")
            }
        };
    }
    text.push('\n');
}

fn join_sorted<'a>(names: impl IntoIterator<Item = &'a Str>) -> String {
    let names: BTreeSet<&str> = names.into_iter().map(Str::as_str).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

fn join_or_none<'a>(names: impl IntoIterator<Item = &'a Str>) -> String {
    Some(join_sorted(names))
        .filter(|names| !names.is_empty())
        .unwrap_or_else(|| "none".into())
}
