//! Plays `tests/transcripts`: each file is a conversation with one coordinator.
//!
//! `t-0` after a request is a partition; `p=1000:0` a producer's id and epoch.
//!
//! The transactional id is `x` unless a command names another.
//!
//! | Notation | Meaning |
//! |---|---|
//! | `[2] AddPartitionsToTxn …` | The response to the second request. It can follow a later command |
//! | `write x v1 …` | A record of `__transaction_state`, with its version |
//! | `status=0` to `5` | Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit and CompleteAbort |
//! | `previous`, `next`, `tv` | The previous and the next producer id, and the client's transaction version |
//! | `markers …`, `written` | The coordinator requests transaction markers, and the partitions confirm them |
//! | `hold`, `release` | Stops the high watermark, so that responses wait, or lets it advance again |
//! | `spin 32766` | Raises the producer's epoch to this value |

use std::fmt::Write;

use milena_base::{ErrorCode, TopicPartition};
use milena_protocol::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    InitProducerIdRequest, ListTransactionsRequest, Str, TransactionCoordinatorKey,
    TransactionCoordinatorValue,
};
use milena_testkit::{Command, check_each};
use milena_txn::{KeyValue, Markers, Request, TxnConfig};

use crate::world::{Output, TxnRequest, TxnResponse, World};

#[test]
fn transcripts() {
    check_each(".", || {
        let mut runner = TranscriptRunner {
            config: TxnConfig::default(),
            world: None,
        };
        move |line: &str| runner.run_line(line)
    });
}

#[test]
fn a_request_is_routed_by_its_first_transactional_id() {
    for line in [
        "init",
        "add v=3",
        "add v=4",
        "add_offsets",
        "commit",
        "describe ids=x,y",
    ] {
        let (_, request) = parse_request(&Command::parse(line));
        let id = match &request {
            TxnRequest::InitProducerId(r) => r.routing_id(),
            TxnRequest::AddPartitionsToTxn(r) => r.routing_id(),
            TxnRequest::AddOffsetsToTxn(r) => r.routing_id(),
            TxnRequest::EndTxn(r) => r.routing_id(),
            TxnRequest::ListTransactions(r) => r.routing_id(),
            TxnRequest::DescribeTransactions(r) => r.routing_id(),
        };
        assert_eq!(id, Some("x"), "{line}");
    }
}

struct TranscriptRunner {
    config: TxnConfig,
    world: Option<World>,
}

impl TranscriptRunner {
    fn world(&mut self) -> &mut World {
        let config = &self.config;
        self.world
            .get_or_insert_with(|| World::new(config.clone(), 1))
    }

    fn run_line(&mut self, line: &str) -> String {
        let command = Command::parse(line);
        let outputs = match command.name() {
            "config" => {
                self.configure(&command);
                Vec::new()
            }
            "elect" => self.world().elect(0),
            "resign" => self.world().resign(0),
            "tick" => {
                let millis = command.millis(&command.word::<String>(0));
                self.world().advance_clock(millis)
            }
            "hold" => {
                self.world().logs.hold_high_watermark = true;
                Vec::new()
            }
            "release" => self.world().release_high_watermarks(),
            "refuse" => {
                let name: String = command.word(0);
                let error = ErrorCode::ALL.iter().find(|e| e.name() == name);
                self.world().logs.append_error = error.copied().filter(|e| !e.is_none());
                Vec::new()
            }
            "written" => self.world().write_markers(),
            "first-is-ahead" => self.world().write_markers_with_ahead(1),
            "ids" => {
                match command.word::<String>(0).as_str() {
                    "none" => self.world().cluster.exhaust_ids(),
                    _ => self.world().cluster.grant_ids(10),
                }
                Vec::new()
            }
            "level" => {
                let level = command.word(0);
                let cluster = &self.world().cluster;
                cluster
                    .version
                    .store(level, std::sync::atomic::Ordering::Relaxed);
                Vec::new()
            }
            "spin" => self.init_with_epoch("x", command.word(0)),
            "spin_id" => self.init_with_epoch(&command.word::<String>(0), command.word(1)),
            _ => {
                let (version, request) = parse_request(&command);
                self.world().request(version, request).1
            }
        };
        let lines: Vec<String> = outputs.into_iter().map(output_text).collect();
        lines.join("\n")
    }

    /// Initializes a producer with this epoch, as if all earlier epochs had been used.
    fn init_with_epoch(&mut self, id: &str, epoch: i16) -> Vec<Output> {
        self.init_producer(id);
        self.world().set_last_producer_epoch(epoch - 1);
        self.init_producer(id);
        Vec::new()
    }

    fn init_producer(&mut self, id: &str) -> Vec<Output> {
        let (version, request) = parse_request(&Command::parse(&format!("init id={id}")));
        self.world().request(version, request).1
    }

    fn configure(&mut self, command: &Command) {
        let config = &mut self.config;
        let value: i64 = command.word(1);
        match command.word::<String>(0).as_str() {
            "timeout_max" => config.timeout_ms_max = value as i32,
            "id_expiration" => config.id_expiration_ms = value,
            "abort_interval" => config.abort_interval_ms = value as u64,
            "commit_timeout" => config.commit_timeout_ms = value as u64,
            "two_phase" => config.two_phase_commit = value == 1,
            other => panic!("no such setting: {other}"),
        }
    }
}

fn parse_request(command: &Command) -> (i16, TxnRequest) {
    let id: Str = command
        .find::<String>("id")
        .unwrap_or("x".to_string())
        .into();
    let (producer_id, producer_epoch) = parse_producer(command);
    match command.name() {
        "init" => {
            let request = InitProducerIdRequest {
                transactional_id: Some(id),
                transaction_timeout_ms: command.find("timeout").unwrap_or(60_000),
                producer_id,
                producer_epoch,
                enable2_pc: command.find("two_phase").unwrap_or(false),
                ..Default::default()
            };
            (command.find("v").unwrap_or(5), request.into())
        }
        "add" | "verify" => add_partitions(command, id, (producer_id, producer_epoch)),
        "add_offsets" => {
            let request = AddOffsetsToTxnRequest {
                transactional_id: id,
                producer_id,
                producer_epoch,
                group_id: "g".into(),
            };
            (command.find("v").unwrap_or(4), request.into())
        }
        "commit" | "abort" => {
            let request = EndTxnRequest {
                transactional_id: id,
                producer_id,
                producer_epoch,
                committed: command.name() == "commit",
            };
            (command.find("v").unwrap_or(5), request.into())
        }
        "list" => {
            let request = ListTransactionsRequest {
                state_filters: command
                    .list::<String>("states")
                    .into_iter()
                    .map(Str::from)
                    .collect(),
                producer_id_filters: command.list("producers"),
                duration_filter: command.find("duration").unwrap_or(-1),
                transactional_id_pattern: command.find::<String>("pattern").map(Str::from),
            };
            (2, request.into())
        }
        "describe" => {
            let ids = command.list::<String>("ids");
            let request = DescribeTransactionsRequest {
                transactional_ids: ids.into_iter().map(Str::from).collect(),
            };
            (0, request.into())
        }
        other => panic!("no such request: {other}"),
    }
}

fn add_partitions(
    command: &Command,
    id: Str,
    (producer_id, producer_epoch): (i64, i16),
) -> (i16, TxnRequest) {
    let version = command.find("v").unwrap_or(5);
    let topics = parse_topics(command);
    let request = if version >= 4 {
        AddPartitionsToTxnRequest {
            transactions: vec![AddPartitionsToTxnTransaction {
                transactional_id: id,
                producer_id,
                producer_epoch,
                verify_only: command.name() == "verify",
                topics,
            }],
            ..Default::default()
        }
    } else {
        AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id,
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: topics,
            ..Default::default()
        }
    };
    (version, request.into())
}

fn parse_producer(command: &Command) -> (i64, i16) {
    let text = command.find::<String>("p").unwrap_or("-1:-1".to_string());
    let (id, epoch) = text.split_once(':').expect("id:epoch");
    (id.parse().unwrap(), epoch.parse().unwrap())
}

fn parse_topics(command: &Command) -> Vec<AddPartitionsToTxnTopic> {
    let mut topics: Vec<AddPartitionsToTxnTopic> = Vec::new();
    for word in command.words() {
        let (name, partition) = word.rsplit_once('-').expect("topic-partition");
        let partition: i32 = partition.parse().unwrap();
        match topics.last_mut().filter(|t| t.name == name) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(AddPartitionsToTxnTopic {
                name: Str::copy(name),
                partitions: vec![partition],
            }),
        }
    }
    topics
}

fn output_text(output: Output) -> String {
    match output {
        Output::Appended(record) => format!("write {}", record_text(&record)),
        Output::Rejected(record) => format!("refused {}", record_text(&record)),
        Output::Loading(shard) => format!("load {shard}"),
        Output::Markers(markers) => markers_text(&markers),
        Output::Reply(token, response) => format!("[{}] {}", token.0, response_text(&response)),
    }
}

fn markers_text(markers: &Markers) -> String {
    let m = &markers.marker;
    let partitions = markers.partitions.iter().map(TopicPartition::to_string);
    format!(
        "markers {} {} p={}:{} coordinator_epoch={} tv={} [{}]",
        markers.transactional_id,
        if m.committed { "commit" } else { "abort" },
        m.producer.id,
        m.producer.epoch,
        m.coordinator_epoch,
        m.transaction_version,
        partitions.collect::<Vec<_>>().join(" ")
    )
}

fn record_text(record: &KeyValue) -> String {
    let TransactionCoordinatorKey::TransactionLog(key) =
        TransactionCoordinatorKey::decode(&record.key).expect("a key");
    let Some(value) = &record.value else {
        return format!("{} tombstone", key.transactional_id);
    };
    let (TransactionCoordinatorValue::TransactionLog(v), version) =
        TransactionCoordinatorValue::decode(0, value).expect("a value");
    let mut text = format!(
        "{} v{version} status={} p={}:{} timeout={} start={} update={}",
        key.transactional_id,
        v.transaction_status,
        v.producer_id,
        v.producer_epoch,
        v.transaction_timeout_ms,
        v.transaction_start_timestamp_ms,
        v.transaction_last_update_timestamp_ms
    );
    if version >= 1 {
        let _ = write!(
            text,
            " previous={} next={} tv={}",
            v.previous_producer_id, v.next_producer_id, v.client_transaction_version
        );
    }
    match &v.transaction_partitions {
        None => text += " partitions=null",
        Some(topics) => {
            let topic = |t: &milena_protocol::transaction_log_value::PartitionsSchema| {
                format!("{}{:?}", t.topic, t.partition_ids)
            };
            let topics: Vec<String> = topics.iter().map(topic).collect();
            let _ = write!(text, " partitions=[{}]", topics.join(" "));
        }
    }
    text
}

fn error_name(code: i16) -> &'static str {
    ErrorCode::from_code(code).expect("a known code").name()
}

fn response_text(response: &TxnResponse) -> String {
    match response {
        TxnResponse::InitProducerId(r) if r.error_code != 0 => {
            assert_eq!((r.producer_id, r.producer_epoch), (-1, -1));
            format!("InitProducerId {}", error_name(r.error_code))
        }
        TxnResponse::InitProducerId(r) => {
            format!("InitProducerId p={}:{}", r.producer_id, r.producer_epoch)
        }
        TxnResponse::AddOffsetsToTxn(r) => format!("AddOffsetsToTxn {}", error_name(r.error_code)),
        TxnResponse::EndTxn(r) if r.error_code != 0 => {
            format!("EndTxn {}", error_name(r.error_code))
        }
        TxnResponse::EndTxn(r) => format!("EndTxn p={}:{}", r.producer_id, r.producer_epoch),
        TxnResponse::AddPartitionsToTxn(r) => {
            let mut text = "AddPartitionsToTxn".to_string();
            let batched = r
                .results_by_transaction
                .iter()
                .flat_map(|t| &t.topic_results);
            for topic in batched.chain(&r.results_by_topic_v3_and_below) {
                for p in &topic.results_by_partition {
                    let error = error_name(p.partition_error_code);
                    let _ = write!(text, " {}-{}={error}", topic.name, p.partition_index);
                }
            }
            text
        }
        TxnResponse::ListTransactions(r) => {
            let mut text = format!("ListTransactions {}", error_name(r.error_code));
            for t in &r.transaction_states {
                let _ = write!(
                    text,
                    " [{} {} {}]",
                    t.transactional_id, t.producer_id, t.transaction_state
                );
            }
            if !r.unknown_state_filters.is_empty() {
                let _ = write!(text, " unknown={:?}", r.unknown_state_filters);
            }
            text
        }
        TxnResponse::DescribeTransactions(r) => {
            let states = r.transaction_states.iter();
            let states = states.map(|state| match state.error_code {
                0 => format!(
                    "{} {} p={}:{} timeout={} start={} {:?}",
                    state.transactional_id,
                    state.transaction_state,
                    state.producer_id,
                    state.producer_epoch,
                    state.transaction_timeout_ms,
                    state.transaction_start_time_ms,
                    state
                        .topics
                        .iter()
                        .map(|t| (&t.topic, &t.partitions))
                        .collect::<Vec<_>>()
                ),
                error => format!("{} {}", state.transactional_id, error_name(error)),
            });
            states.collect::<Vec<_>>().join("\n")
        }
    }
}
