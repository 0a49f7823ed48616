//! The tables of a small group, as text files in `tests/transcripts`.

use std::collections::BTreeMap;

use milena_base::BrokerId;
use milena_protocol::Str;
use milena_protocol::streams_group_describe_response::{
    Assignment, DescribedGroup, Member, Subtopology, TaskIds, TopicInfo, Topology,
    TopologyDescription, TopologyDescriptionGlobalStore, TopologyDescriptionNode,
    TopologyDescriptionSubtopology,
};
use milena_testkit::check;

use super::collect::{Group, Progress};
use super::{nodes, tables};

fn names(text: &str) -> Vec<Str> {
    text.split_whitespace().map(Str::copy).collect()
}

/// `0:0,1` are two tasks of sub-topology 0.
fn tasks(text: &str) -> Vec<TaskIds> {
    let tasks = text.split_whitespace().map(|part| {
        let (subtopology, partitions) = part.split_once(':').unwrap();
        TaskIds {
            subtopology_id: Str::copy(subtopology),
            partitions: partitions.split(',').map(|p| p.parse().unwrap()).collect(),
        }
    });
    tasks.collect()
}

fn group(state: &str) -> Group {
    let topic = |name: &str| TopicInfo {
        name: Str::copy(name),
        ..Default::default()
    };
    let subtopologies = vec![
        Subtopology {
            subtopology_id: "0".into(),
            source_topics: names("lines"),
            repartition_sink_topics: names("words-by-word-repartition"),
            ..Default::default()
        },
        Subtopology {
            subtopology_id: "1".into(),
            repartition_source_topics: vec![topic("words-by-word-repartition")],
            state_changelog_topics: vec![topic("words-count-changelog")],
            ..Default::default()
        },
    ];
    let member = |id: &str, active: &str, standby: &str| Member {
        member_id: Str::copy(id),
        member_epoch: 4,
        process_id: "process-1".into(),
        client_id: "words-with-a-long-client-id".into(),
        assignment: Assignment {
            active_tasks: tasks(active),
            standby_tasks: tasks(standby),
            ..Default::default()
        },
        target_assignment: Assignment {
            active_tasks: tasks("0:0"),
            ..Default::default()
        },
        ..Default::default()
    };
    let members = match state {
        "Empty" => Vec::new(),
        _ => vec![member("m1", "0:0,1 1:0", ""), member("m2", "1:1", "1:0")],
    };
    Group {
        coordinator: ("127.0.0.1".into(), 9092, BrokerId(1)),
        described: DescribedGroup {
            group_id: "words".into(),
            group_state: Str::copy(state),
            group_epoch: 5,
            assignment_epoch: 4,
            assignor_name: Some("sticky".into()),
            topology: Some(Topology {
                epoch: 3,
                subtopologies: Some(subtopologies),
            }),
            members,
            ..Default::default()
        },
    }
}

fn node(node_type: i8, name: &str, successors: &str) -> TopologyDescriptionNode {
    TopologyDescriptionNode {
        name: Str::copy(name),
        node_type,
        successors: names(successors),
        ..Default::default()
    }
}

fn topology() -> TopologyDescription {
    let mut source = node(1, "lines", "split count");
    source.source_topics = names("more lines");
    let mut count = node(2, "count", "out");
    count.stores = names("counts");
    let mut table = node(1, "table", "keep");
    table.source_topics = names("prices");
    let sub = TopologyDescriptionSubtopology {
        subtopology_id: "0".into(),
        nodes: vec![source, node(2, "split", "count"), count, node(3, "out", "")],
    };
    TopologyDescription {
        subtopologies: vec![sub],
        global_stores: vec![TopologyDescriptionGlobalStore {
            source: table,
            processor: node(2, "keep", ""),
        }],
    }
}

#[test]
fn streams_group_tables() {
    check("streams_group_tables.txt", |line| {
        let mut words = line.split_whitespace();
        let command = words.next().unwrap_or_default();
        let state = words.next();
        let group = group(state.unwrap_or_default());
        let verbose = words.next() == Some("verbose");
        let tp = |topic: &str, partition: i32| (Str::copy(topic), partition);
        let progress = |committed, log| Progress { committed, log };
        let text = match command {
            "state" => tables::state(&group, verbose),
            "members" => tables::members(&group, verbose),
            "offsets" => {
                let partitions = BTreeMap::from([
                    (tp("lines", 0), progress(Some((7, 2)), Some((0, 9)))),
                    (tp("lines", 1), progress(None, Some((2, 9)))),
                    (tp("lines", 2), progress(Some((4, 2)), None)),
                ]);
                tables::offsets(&group, &partitions, verbose)
            }
            "topology" => nodes::text(&topology()),
            "internal" => format!("{:?}", group.internal_topics()),
            other => panic!("no table {other}"),
        };
        text.lines().map(|line| format!("|{line}|\n")).collect()
    });
}

#[test]
fn a_global_store_takes_the_lowest_free_id() {
    let mut topology = topology();
    topology.subtopologies[0].subtopology_id = "1".into();
    assert!(nodes::text(&topology).contains("Sub-topology: 0 for global store"));
}
