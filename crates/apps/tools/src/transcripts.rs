//! Tests of parsers and tables, with text files in `tests/transcripts`.
//!
//! Each test describes its own commands. Lines of a table are enclosed in `|`, so that trailing spaces are visible.
//! `taken` means that a tool accepts its flags.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode, Uuid};
use milena_cli::options::{Options, Spec};
use milena_cli::output::Stop;
use milena_cli::{connect, output, subcommands};
use milena_client::Error;
use milena_client::consumer::TopicPartition;
use milena_client::groups::{Group, GroupListing, Member};
use milena_protocol::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};
use milena_protocol::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use milena_protocol::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use milena_protocol::{ApiVersionsResponse, DescribeQuorumResponse};
use milena_record_tools::commands::console_producer::{self, lines::LineReader};
use milena_record_tools::commands::{console_consumer, console_share_consumer, perf};
use milena_testkit::check;

use crate::commands::consumer_groups::{self, tables};
use crate::commands::topics::describe::{Partition, Report, Topic};
use crate::commands::{
    acls, client_metrics, cluster, configs, delegation_tokens, delete_records, features,
    get_offsets, groups, leader_election, log_dirs, metadata_quorum, reassign, share_groups,
    storage, streams_groups, topics, transactions,
};
use crate::shared::groups::offsets::deletion_table;
use crate::shared::reset_offsets;

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_string).collect()
}

/// Makes line endings visible.
fn framed(text: &str) -> String {
    text.lines().map(|line| format!("|{line}|\n")).collect()
}

fn flags(spec: &Spec, check: fn(&Options) -> Result<(), Stop>, args: &[String]) -> String {
    match spec
        .parse(args)
        .map_err(Stop::Message)
        .and_then(|options| check(&options))
    {
        Ok(()) => "taken".to_string(),
        Err(Stop::Usage(message)) => format!("usage: {message}"),
        Err(Stop::Message(message)) => format!("refused: {message}"),
        Err(Stop::Status(status)) => format!("status {status}"),
    }
}

fn subcommand(tool: &subcommands::Tool, args: &[String]) -> String {
    match tool.parse(args) {
        Ok(parsed) => format!("{parsed:?}"),
        Err(subcommands::ParseError::Help(_)) => "help".to_string(),
        Err(subcommands::ParseError::Invalid(text)) => text,
    }
}

#[test]
fn command_lines() {
    check("command_lines.txt", |line| {
        let mut args = words(line);
        match args.remove(0).as_str() {
            "kafka-topics" => flags(&topics::flags::SPEC, topics::flags::check, &args),
            "kafka-console-producer" => flags(
                &console_producer::flags::SPEC,
                console_producer::flags::check,
                &args,
            ),
            "kafka-console-consumer" => flags(
                &console_consumer::flags::SPEC,
                console_consumer::flags::check,
                &args,
            ),
            "kafka-consumer-groups" => flags(
                &consumer_groups::flags::SPEC,
                consumer_groups::flags::check,
                &args,
            ),
            "kafka-share-groups" => flags(
                &share_groups::flags::SPEC,
                share_groups::flags::check,
                &args,
            ),
            "kafka-console-share-consumer" => flags(
                &console_share_consumer::SPEC,
                console_share_consumer::check,
                &args,
            ),
            "kafka-share-consumer-perf-test" => flags(
                &perf::share_consumer::SPEC,
                perf::share_consumer::check,
                &args,
            ),
            "kafka-streams-groups" => {
                let spec = &streams_groups::flags::SPEC;
                flags(spec, streams_groups::flags::check, &args)
            }
            "kafka-configs" => flags(&configs::flags::SPEC, configs::flags::check, &args),
            "kafka-acls" => flags(&acls::flags::SPEC, acls::flags::check, &args),
            "kafka-delegation-tokens" => {
                flags(&delegation_tokens::SPEC, delegation_tokens::check, &args)
            }
            "kafka-client-metrics" => flags(&client_metrics::SPEC, client_metrics::check, &args),
            "kafka-consumer-perf-test" => {
                flags(&perf::consumer::SPEC, perf::consumer::check, &args)
            }
            "kafka-e2e-latency" => flags(&perf::e2e::SPEC, perf::e2e::check, &args),
            "kafka-groups" => flags(&groups::SPEC, groups::check, &args),
            "kafka-get-offsets" => flags(&get_offsets::SPEC, get_offsets::check, &args),
            "kafka-delete-records" => flags(&delete_records::SPEC, delete_records::check, &args),
            "kafka-log-dirs" => flags(&log_dirs::SPEC, log_dirs::check, &args),
            "kafka-features" => subcommand(&features::TOOL, &args),
            "kafka-metadata-quorum" => subcommand(&metadata_quorum::TOOL, &args),
            "kafka-leader-election" => flags(&leader_election::SPEC, leader_election::check, &args),
            "kafka-reassign-partitions" => flags(&reassign::SPEC, reassign::check, &args),
            "kafka-cluster" => subcommand(&cluster::TOOL, &args),
            "kafka-storage" => subcommand(&storage::TOOL, &args),
            "kafka-transactions" => match transactions::TOOL.parse(&args) {
                Ok(parsed) => format!("{:?}", transactions::TransactionCommand::from_args(&parsed)),
                Err(_) => subcommand(&transactions::TOOL, &args),
            },
            other => panic!("no tool {other}"),
        }
    });
}

/// Times, partitions and files of `--reset-offsets`; `\n` stands for a line's end.
#[test]
fn offset_resets() {
    let render = |result: Result<String, String>| {
        result.unwrap_or_else(|reason| format!("refused: {reason}"))
    };
    let plans = |text: &str, single: Option<&str>| {
        reset_offsets::csv::parse(&text.replace("\\n", "\n"), single)
    };
    check("offset_resets.txt", |line| {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        match command {
            "datetime" => render(reset_offsets::times::datetime(rest).map(output::timestamp)),
            "duration" => render(reset_offsets::times::duration(rest).map(|ms| format!("{ms} ms"))),
            "partitions" => render(
                reset_offsets::parse_partitions(rest)
                    .map(|topic_partitions| format!("{topic_partitions:?}")),
            ),
            "file" => {
                render(plans(rest, Some("g1")).map(|plans| framed(&reset_offsets::table(&plans))))
            }
            "file-of-groups" => {
                render(plans(rest, None).map(|plans| framed(&reset_offsets::table(&plans))))
            }
            "export" => render(
                plans(rest, None).map(|plans| framed(&reset_offsets::csv::text(&plans, false))),
            ),
            "deleted" => {
                let result = |code: ErrorCode| match code {
                    ErrorCode::None => Ok(()),
                    code => Err(Error::refused(code, None)),
                };
                let results = [
                    (("alpha".into(), 1), result(ErrorCode::None)),
                    (
                        ("nope".into(), -1),
                        result(ErrorCode::UnknownTopicOrPartition),
                    ),
                ];
                framed(&deletion_table(&results.into()))
            }
            other => panic!("no {other}"),
        }
    });
}

/// Each line is a plan file, or `topics …` with a topics file. The output is the parsed result.
#[test]
fn reassignment_plans() {
    check("reassignment_plans.txt", |line| {
        let result = match line.strip_prefix("topics ") {
            Some(text) => reassign::plan::topics(text).map(|topics| topics.join(" ")),
            None => reassign::plan::Plan::parse_to_execute(line)
                .map(|plan| reassign::plan::json(&plan.assignment(), &plan.dirs)),
        };
        match result {
            Ok(text) => text,
            Err(failure) => format!("{failure:?}"),
        }
    });
}

/// `reader key=value …` configures the reader; every other line is input for it. `\t` means a tab.
#[test]
fn lines_become_records() {
    let mut reader = None;
    check("line_reader.txt", |line| {
        if let Some(properties) = line.strip_prefix("reader") {
            let pairs: Vec<&str> = properties.split_whitespace().collect();
            let properties = connect::parse_pairs(&pairs);
            return match LineReader::new("t", &properties) {
                Ok(created) => {
                    reader = Some(created);
                    String::new()
                }
                Err(reason) => reason,
            };
        }
        let reader = reader.as_mut().expect("a reader is set up first");
        match reader.read(line.replace("\\t", "\t").as_bytes()) {
            Ok(record) => {
                let headers: Vec<_> = record.headers.iter().collect();
                format!(
                    "key={:?} value={:?} headers={headers:?}",
                    record.key, record.value
                )
            }
            Err(reason) => reason,
        }
    });
}

/// Parses `--add-config` and checks the keys for an entity type: `clients k=v` or `add k=v`. `scram …` parses a
/// credential.
#[test]
fn config_pairs() {
    check("config_pairs.txt", |line| {
        let (kind, text) = line.split_once(' ').unwrap();
        if kind == "scram" {
            return match configs::pairs::credential("SCRAM-SHA-256", text) {
                Ok((iterations, password)) => format!("{iterations} iterations of {password:?}"),
                Err(reason) => reason,
            };
        }
        let pairs = match configs::pairs::pairs(text) {
            Ok(pairs) => pairs,
            Err(reason) => return reason,
        };
        if kind == "add" {
            let pairs = pairs
                .iter()
                .map(|(key, value)| format!("{key} = {value:?}\n"));
            return pairs.collect();
        }
        let entities = |name: &str| configs::flags::Entities {
            types: vec![kind.to_string()],
            names: vec![name.to_string()],
        };
        let added = pairs.into_iter().collect();
        let check_keys = |name: &str| match configs::check_client_keys(&entities(name), &added, &[])
        {
            Ok(()) => "taken".to_string(),
            Err(reason) => reason,
        };
        format!(
            "by name: {}\nby default: {}",
            check_keys("x"),
            check_keys("")
        )
    });
}

fn partitions(text: &str) -> BTreeSet<TopicPartition> {
    let tp = |part: &str| {
        let (topic, partition) = part.split_once(':').unwrap();
        (topic.to_string().into(), partition.parse().unwrap())
    };
    text.split(',')
        .filter(|part| !part.is_empty())
        .map(tp)
        .collect()
}

/// A group with assigned partitions, partitions that only have a committed offset, and one without a log end offset.
fn group(state: &str) -> Group {
    let member = |id: &str, assigned: &str| Member {
        id: id.to_string(),
        client_id: "app".to_string(),
        host: "/127.0.0.1".to_string(),
        assigned: partitions(assigned),
        ..Member::default()
    };
    let members = match state {
        "Stable" => vec![
            member("app-1", "alpha:0"),
            member("app-2-a-long-member-id", "alpha:1,alpha:2"),
            member("app-3", ""),
        ],
        _ => Vec::new(),
    };
    let offset = |text: &str, offset: i64, epoch: i32| {
        (partitions(text).pop_first().unwrap(), (offset, epoch))
    };
    Group {
        id: "g1".to_string(),
        coordinator: ("127.0.0.1".to_string(), 9092, BrokerId(1)),
        assignor: if members.is_empty() {
            String::new()
        } else {
            "range".to_string()
        },
        state: state.to_string(),
        epochs: None,
        members,
        committed: BTreeMap::from([
            offset("alpha:0", 3, 0),
            offset("alpha:1", 5, -1),
            offset("gone:0", 9, 2),
        ]),
        end_offsets: partitions("alpha:0,alpha:1,alpha:2")
            .into_iter()
            .map(|tp| (tp, 8))
            .collect(),
    }
}

#[test]
fn group_tables() {
    check("group_tables.txt", |line| {
        let words = words(line);
        let verbose = words.iter().any(|word| word == "verbose");
        if words[0] == "list" {
            let listed = |id: &str, group_type: &str, state: &str| GroupListing {
                id: id.to_string(),
                group_type: group_type.to_string(),
                protocol: "consumer".to_string(),
                state: state.to_string(),
            };
            let groups = [
                listed("gc1", "Classic", "Empty"),
                listed("a-group", "Consumer", "Stable"),
            ];
            let has = |flag: &str| words.iter().any(|word| word == flag);
            return framed(&tables::listing(&groups, has("type"), has("state")));
        }
        let group = group(&words[1]);
        let table = match &words[0][..] {
            "offsets" => tables::offsets(&group, verbose),
            "members" => tables::members(&group, verbose),
            "state" => tables::state(&group, verbose),
            other => panic!("no table {other}"),
        };
        let notice = table
            .notice
            .map_or(String::new(), |notice| format!("notice: {notice}\n"));
        notice + &framed(&table.text)
    });
}

/// Partition 0 is healthy, 1 is under-replicated, 2 has no leader, 3 has an offline leader, and 4 is being reassigned.
fn topics() -> Vec<Topic> {
    let partition = |index, leader, replicas: &[i32], isr: &[i32]| Partition {
        index,
        leader: BrokerId(leader),
        replicas: BrokerId::from_wire(replicas),
        isr: BrokerId::from_wire(isr),
        elr: Some(Vec::new()),
        last_known_elr: None,
        reassignment: None,
    };
    let config = |name: &str, value: &str, default| (name.to_string(), value.to_string(), default);
    let mut partitions = vec![
        partition(0, 1, &[1, 2], &[1, 2]),
        partition(1, 1, &[1, 2], &[1]),
        partition(2, -1, &[2], &[]),
        partition(3, 9, &[9, 1], &[9, 1]),
        partition(4, 1, &[1, 2, 3], &[1, 2, 3]),
    ];
    partitions[4].reassignment = Some((vec![BrokerId(3)], vec![BrokerId(2)]));
    vec![
        Topic {
            name: "alpha".to_string(),
            id: "YlTYInzLRKKOL7CLRmQ8Ng".parse().unwrap(),
            partitions,
            configs: vec![
                config("min.insync.replicas", "2", false),
                config("retention.ms", "604800000", true),
            ],
        },
        Topic {
            name: "plain".to_string(),
            partitions: vec![partition(0, 1, &[1], &[1])],
            configs: vec![config("min.insync.replicas", "2", true)],
            ..Topic::default()
        },
    ]
}

#[test]
fn topic_reports() {
    check("topic_reports.txt", |line| {
        let has = |flag: &str| words(line).iter().any(|word| word == flag);
        let report = Report {
            under_replicated: has("under-replicated-partitions"),
            unavailable: has("unavailable-partitions"),
            under_min_isr: has("under-min-isr-partitions"),
            at_min_isr: has("at-min-isr-partitions"),
            overrides: has("topics-with-overrides"),
        };
        let text = report.text(&topics(), &[1, 2, 3].map(BrokerId).into());
        framed(&text.replace('\t', "  "))
    });
}

/// `wanted FLAGS` shows the selected partitions of two topics, `time WORD` parses a time, and `delete JSON` parses
/// offsets.
#[test]
fn partitions_and_offsets() {
    check("partitions.txt", |line| {
        let (command, rest) = line.split_once(' ').unwrap();
        match command {
            "time" => get_offsets::time(rest).map_or_else(|reason| reason, |time| time.to_string()),
            "delete" => match delete_records::parse(rest) {
                Ok(offsets) => format!("{offsets:?}"),
                Err(reason) => reason,
            },
            _ => {
                let args: Vec<String> = words(rest);
                let selection = get_offsets::SPEC.parse(&args).unwrap();
                let selection = match get_offsets::PartitionSelection::from_options(&selection) {
                    Ok(selection) => selection,
                    Err(reason) => return reason,
                };
                let all = ["alpha", "delta"].map(|t| (0..6).map(move |p| (t, p)));
                let selected = all
                    .into_iter()
                    .flatten()
                    .filter(|(t, p)| selection.matches(t, *p));
                let selected: Vec<String> = selected.map(|(t, p)| format!("{t}:{p}")).collect();
                selected.join(" ")
            }
        }
    });
}

fn quorum() -> DescribeQuorumResponse {
    let replica = |id: i32, end: i64, at: i64| ReplicaState {
        replica_id: id,
        replica_directory_id: Uuid::from_parts(0, id as u64),
        log_end_offset: end,
        last_fetch_timestamp: at,
        last_caught_up_timestamp: at,
    };
    let listener = |name: &'static str, host: &'static str, port| Listener {
        name: name.into(),
        host: host.into(),
        port,
    };
    let node = |node_id: i32, listeners| Node { node_id, listeners };
    DescribeQuorumResponse {
        topics: vec![TopicData {
            partitions: vec![PartitionData {
                leader_id: 1,
                leader_epoch: 4,
                high_watermark: 100,
                current_voters: vec![replica(2, 90, 7_000), replica(1, 101, 9_000)],
                observers: vec![replica(5, 50, -1)],
                ..Default::default()
            }],
            ..Default::default()
        }],
        nodes: vec![
            node(1, vec![listener("CONTROLLER", "h", 9093)]),
            node(2, vec![listener("A", "::1", 1), listener("B", "b", 2)]),
        ],
        ..Default::default()
    }
}

/// `quorum …`, `groups FILTER`, `features`, `update COMMAND FLAGS` and `logdirs TOPICS`.
#[test]
fn cluster_tables() {
    check("cluster_tables.txt", |line| {
        let words = words(line);
        match &words[0][..] {
            "quorum" => framed(&quorum_report(&words[1], &words[2..])),
            "features" => framed(&features::table(&api_versions())),
            "update" => update(&words[1..]),
            "logdirs" => {
                let topics = words[1..].iter().cloned().collect();
                framed(&log_dirs::json(
                    &BTreeMap::from([(BrokerId(1), directories())]),
                    &topics,
                ))
            }
            "groups" => {
                let args: Vec<String> = words[1..].to_vec();
                let options = groups::SPEC.parse(&args).unwrap();
                let filter = groups::Filter::from_options(&options).unwrap();
                let listed = |id: &str, group_type: &str, protocol: &str| GroupListing {
                    id: id.to_string(),
                    group_type: group_type.to_string(),
                    protocol: protocol.to_string(),
                    state: "Stable".to_string(),
                };
                let all = [
                    listed("connect", "Classic", "connect"),
                    listed("new", "Consumer", "consumer"),
                    listed("old", "Classic", "consumer"),
                    listed("share", "Share", "share"),
                    listed("simple-and-of-a-long-name", "Classic", ""),
                ];
                framed(&groups::table(&all, &filter))
            }
            other => panic!("no table {other}"),
        }
    });
}

fn quorum_report(kind: &str, more: &[String]) -> String {
    let now = more.first().map(|text| text.parse().unwrap());
    let text = match kind {
        "status" => metadata_quorum::report::status("cluster", &quorum()),
        _ => metadata_quorum::report::replication(&quorum(), now),
    };
    text.unwrap_or_else(|reason| reason).replace('\t', "→")
}

fn api_versions() -> ApiVersionsResponse {
    let range = |name: &'static str, max| SupportedFeatureKey {
        name: name.into(),
        min_version: if max > 9 { 7 } else { 0 },
        max_version: max,
    };
    let finalised = |name: &'static str, level| FinalizedFeatureKey {
        name: name.into(),
        max_version_level: level,
        min_version_level: level,
    };
    ApiVersionsResponse {
        supported_features: vec![range("metadata.version", 99), range("group.version", 1)],
        finalized_features: vec![finalised("metadata.version", 33)],
        finalized_features_epoch: 17,
        ..Default::default()
    }
}

/// The levels that an update requests, and the success and failure lines of each feature.
fn update(words: &[String]) -> String {
    let mut args = vec!["--bootstrap-server".to_string(), "h:1".to_string()];
    args.extend_from_slice(words);
    let parsed = features::TOOL.parse(&args).unwrap();
    match features::update::Update::from_args(parsed.command, &parsed) {
        Err(reason) => reason,
        Ok(update) => {
            let lines = update
                .levels
                .keys()
                .map(|name| update.line(name, None) + &update.line(name, Some("Why not.")));
            format!(
                "upgrade type {}\n{}",
                update.upgrade_type,
                lines.collect::<String>()
            )
        }
    }
}

fn directories() -> Vec<DescribeLogDirsResult> {
    let partition = |index, size| DescribeLogDirsPartition {
        partition_index: index,
        partition_size: size,
        ..Default::default()
    };
    let topic = |name: &'static str, partitions| DescribeLogDirsTopic {
        name: name.into(),
        partitions,
    };
    vec![
        DescribeLogDirsResult {
            log_dir: "/d/\"1\"".into(),
            topics: vec![
                topic("beta", vec![partition(0, 5)]),
                topic("alpha", vec![partition(1, 70), partition(0, 9)]),
            ],
            ..Default::default()
        },
        DescribeLogDirsResult {
            error_code: 56,
            log_dir: "/d/2".into(),
            ..Default::default()
        },
    ]
}
