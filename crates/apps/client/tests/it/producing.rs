//! Tests a producer against a scripted broker that collects a given number of requests before it responds.

use std::collections::BTreeMap;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use milena_base::{ErrorCode, Prng, Timestamp, Uuid};
use milena_client::producer::{ProducerConfig, Record};
use milena_client::{Client, ClientConfig, Producer};
use milena_protocol::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use milena_protocol::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use milena_protocol::{
    ApiKey, InitProducerIdResponse, Message, MetadataResponse, ProduceRequest, ProduceResponse,
    Reader, Records, RequestHeader, Str,
};
use milena_records::{CheckOptions, check};

use crate::wire::{next_request, respond, versions};

const TOPIC: &str = "t";
/// The partition count of the only topic.
const PARTITIONS: i32 = 4;

const CLOSED_PORT: i32 = 1;

const APIS: &[(ApiKey, i16)] = &[
    (ApiKey::Produce, 13),
    (ApiKey::Metadata, 12),
    (ApiKey::InitProducerId, 4),
    (ApiKey::ApiVersions, 3),
];

/// One error code per request to collect. After the last round, every request succeeds immediately.
type Round = Vec<ErrorCode>;

/// A batch as the broker received it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReceivedBatch {
    request: usize,
    partition: i32,
    /// Producer id and first sequence.
    producer: (i64, i32),
    value: String,
    code: ErrorCode,
}

struct Broker {
    socket: TcpStream,
    port: u16,
    rounds: Vec<Round>,
    gathered: Vec<(RequestHeader, Bytes)>,
    received: Vec<ReceivedBatch>,
    requests: usize,
    /// The last producer id issued on any connection.
    identities: Arc<AtomicI64>,
    /// The number of metadata requests. The first response names a closed port.
    metadata_requests: Arc<AtomicI64>,
    /// Whether Produce responses are sent only together with metadata that lacks their topic.
    drops_topic: bool,
}

/// Starts the scripted broker and returns its port and thread.
fn broker(rounds: &[&[ErrorCode]], drops_topic: bool) -> (u16, JoinHandle<Vec<ReceivedBatch>>) {
    let mut rounds: Vec<Round> = rounds.iter().map(|round| round.to_vec()).collect();
    rounds.reverse();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("it is bound").port();
    let serve = move || {
        let mut received = Vec::new();
        let identities = Arc::new(AtomicI64::new(6));
        let metadata_requests = Arc::new(AtomicI64::new(0));
        // The bootstrap connection, then the broker's.
        let connections: Vec<JoinHandle<Vec<ReceivedBatch>>> = (0..2)
            .map(|_| {
                let (socket, _) = listener.accept().expect("a connection");
                let (rounds, identities) = (rounds.clone(), identities.clone());
                let metadata_requests = metadata_requests.clone();
                std::thread::spawn(move || {
                    let mut broker = Broker {
                        socket,
                        port,
                        rounds,
                        gathered: Vec::new(),
                        received: Vec::new(),
                        requests: 0,
                        identities,
                        metadata_requests,
                        drops_topic,
                    };
                    while broker.step() {}
                    broker.received
                })
            })
            .collect();
        for connection in connections {
            received.extend(connection.join().expect("it does not panic"));
        }
        received
    };
    (port, std::thread::spawn(serve))
}

impl Broker {
    /// Handles one request. Returns whether the connection is still open.
    fn step(&mut self) -> bool {
        let Some((api, header, body)) = next_request(&self.socket) else {
            return false;
        };
        match api {
            ApiKey::ApiVersions => self.respond(&header, &versions(APIS)),
            ApiKey::Metadata => {
                let metadata = self.metadata();
                if self.drops_topic {
                    self.produce_gathered();
                }
                self.respond(&header, &metadata);
            }
            ApiKey::InitProducerId => {
                let response = InitProducerIdResponse {
                    producer_id: 1 + self.identities.fetch_add(1, Ordering::Relaxed),
                    producer_epoch: 0,
                    ..Default::default()
                };
                self.respond(&header, &response);
            }
            ApiKey::Produce => {
                self.gathered.push((header, body));
                let expected = self.rounds.last().map_or(1, Vec::len);
                if self.gathered.len() == expected && !self.drops_topic {
                    self.produce_gathered();
                }
            }
            other => panic!("{other}"),
        }
        true
    }

    fn respond<M: Message>(&self, header: &RequestHeader, body: &M) {
        respond(&self.socket, header, body);
    }

    fn produce_gathered(&mut self) {
        let codes = self.rounds.pop().unwrap_or_else(|| vec![ErrorCode::None]);
        let gathered = std::mem::take(&mut self.gathered);
        for ((header, body), code) in gathered.into_iter().zip(codes) {
            self.produce(&header, body, code);
        }
    }

    fn metadata(&self) -> MetadataResponse {
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: 1,
            leader_epoch: 0,
            replica_nodes: vec![1],
            isr_nodes: vec![1],
            ..Default::default()
        };
        let port = match self.metadata_requests.fetch_add(1, Ordering::Relaxed) {
            0 => CLOSED_PORT,
            _ => self.port.into(),
        };
        let topic = if self.drops_topic && !self.gathered.is_empty() {
            MetadataResponseTopic {
                error_code: ErrorCode::UnknownTopicOrPartition.code(),
                ..Default::default()
            }
        } else {
            MetadataResponseTopic {
                topic_id: Uuid::from_parts(0, 9),
                partitions: (0..PARTITIONS).map(partition).collect(),
                ..Default::default()
            }
        };
        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id: 1,
                host: Str::from("127.0.0.1"),
                port,
                ..Default::default()
            }],
            controller_id: 1,
            topics: vec![MetadataResponseTopic {
                name: Some(Str::from(TOPIC)),
                ..topic
            }],
            ..Default::default()
        }
    }

    fn produce(&mut self, header: &RequestHeader, body: Bytes, code: ErrorCode) {
        let version = header.request_api_version;
        let request =
            ProduceRequest::decode(&mut Reader::new(body), version).expect("it can be read");
        let mut responses = Vec::new();
        for topic in &request.topic_data {
            let mut partition_responses = Vec::new();
            for part in &topic.partition_data {
                let Some(Records::Bytes(bytes)) = &part.records else {
                    panic!("no records");
                };
                self.record_batch(part.index, bytes.clone(), code);
                partition_responses.push(PartitionProduceResponse {
                    index: part.index,
                    error_code: code.code(),
                    ..Default::default()
                });
            }
            responses.push(TopicProduceResponse {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partition_responses,
            });
        }
        self.requests += 1;
        let response = ProduceResponse {
            responses,
            ..Default::default()
        };
        self.respond(header, &response);
    }

    fn record_batch(&mut self, partition: i32, bytes: Bytes, code: ErrorCode) {
        let options = CheckOptions {
            timestamp_after_ms_max: i64::MAX,
            ..CheckOptions::default()
        };
        let batch = check(bytes, &options, Timestamp(0)).expect("a good batch");
        let header = *batch.header();
        let mut values = Vec::new();
        for record in batch.records(milena_records::Limits::default()) {
            let value = record.expect("a good record").value.expect("a value");
            values.push(String::from_utf8(value.to_vec()).expect("text"));
        }
        self.received.push(ReceivedBatch {
            request: self.requests,
            partition,
            producer: (header.producer_id(), header.base_sequence()),
            value: values.join("+"),
            code,
        });
    }
}

/// Sends all values to their partitions. Returns the batches that the broker received and the failures.
fn send(
    rounds: &[&[ErrorCode]],
    properties: &[(&str, &str)],
    values: &[(i32, &str)],
) -> (Vec<ReceivedBatch>, Vec<ErrorCode>) {
    send_to(broker(rounds, false), properties, values)
}

fn send_to(
    (port, broker_thread): (u16, JoinHandle<Vec<ReceivedBatch>>),
    properties: &[(&str, &str)],
    values: &[(i32, &str)],
) -> (Vec<ReceivedBatch>, Vec<ErrorCode>) {
    let mut all: BTreeMap<String, String> = properties
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect();
    all.insert("bootstrap.servers".into(), format!("127.0.0.1:{port}"));
    all.insert("retry.backoff.ms".into(), "1".into());
    // This timeout ends a script that waits for more requests than arrive.
    all.insert("delivery.timeout.ms".into(), "20000".into());
    let failed = milena_client::run(async {
        let client = Client::new(ClientConfig::new(&all).expect("good"), Prng::new(1));
        let mut producer = Producer::new(client, ProducerConfig::new(&all).expect("good"));
        for (partition, value) in values {
            let record = Record {
                topic: Str::from(TOPIC),
                partition: Some(*partition),
                value: Some(Bytes::copy_from_slice(value.as_bytes())),
                ..Record::default()
            };
            producer.append(record).await.expect("it is taken in");
        }
        producer.flush().await.expect("it ends");
        producer.take_failed()
    });
    let received = broker_thread.join().expect("it does not panic");
    let codes = failed
        .into_iter()
        .map(|failed| failed.error.code().expect("a code"));
    (received, codes.collect())
}

fn lines(received: &[ReceivedBatch]) -> Vec<String> {
    let line = |received: &ReceivedBatch| {
        let (id, sequence) = received.producer;
        let code = match received.code {
            ErrorCode::None => String::new(),
            code => format!(" {}", code.name()),
        };
        format!(
            "{}: {} to {} by {id}/{sequence}{code}",
            received.request, received.value, received.partition
        )
    };
    received.iter().map(line).collect()
}

const OK: ErrorCode = ErrorCode::None;
/// Each record is a batch.
const SINGLE: (&str, &str) = ("batch.size", "0");

#[test]
fn requests_in_flight_are_limited_by_the_config() {
    let values = [(0, "a"), (0, "b"), (0, "c"), (0, "d"), (0, "e")];
    let rounds: &[&[ErrorCode]] = &[&[OK], &[OK; 3], &[OK]];
    let three = ("max.in.flight.requests.per.connection", "3");
    let (received, failed) = send(rounds, &[SINGLE, three], &values);
    let expected = [
        "0: a to 0 by 7/0",
        "1: b to 0 by 7/1",
        "2: c to 0 by 7/2",
        "3: d to 0 by 7/3",
        "4: e to 0 by 7/4",
    ];
    assert_eq!(
        (lines(&received), failed),
        (expected.map(str::to_string).to_vec(), vec![])
    );
}

#[test]
fn a_request_contains_a_batch_of_every_partition() {
    let values = [(0, "a"), (1, "b"), (2, "c"), (0, "d"), (3, "e")];
    let linger = ("linger.ms", "10000");
    let (received, failed) = send(&[&[OK]], &[linger], &values);
    let expected = [
        "0: a+d to 0 by 7/0",
        "0: b to 1 by 7/0",
        "0: c to 2 by 7/0",
        "0: e to 3 by 7/0",
    ];
    assert_eq!(
        (lines(&received), failed),
        (expected.map(str::to_string).to_vec(), vec![])
    );
}

#[test]
fn no_batch_overtakes_the_first_batch_of_a_producer_id() {
    let moved = ErrorCode::NotLeaderOrFollower;
    let (received, failed) = send(&[&[moved]], &[SINGLE], &[(0, "a"), (0, "b")]);
    let expected = [
        "0: a to 0 by 7/0 NOT_LEADER_OR_FOLLOWER",
        "1: a to 0 by 7/0",
        "2: b to 0 by 7/1",
    ];
    assert_eq!(
        (lines(&received), failed),
        (expected.map(str::to_string).to_vec(), vec![])
    );
}

#[test]
fn batches_after_a_failed_one_are_resent_in_order() {
    let values = [(0, "first"), (0, "a"), (0, "b"), (0, "c")];
    let (moved, out_of_order) = (
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::OutOfOrderSequenceNumber,
    );
    let (received, failed) = send(
        &[&[OK], &[moved, out_of_order, out_of_order]],
        &[SINGLE],
        &values,
    );
    let written: Vec<ReceivedBatch> = received
        .iter()
        .filter(|received| received.code == OK)
        .cloned()
        .collect();
    let values: Vec<&str> = written
        .iter()
        .map(|received| received.value.as_str())
        .collect();
    assert_eq!(
        (values, failed),
        (vec!["first", "a", "b", "c"], vec![]),
        "{:?}",
        lines(&received)
    );
    let sequences: Vec<(i64, i32)> = written.iter().map(|received| received.producer).collect();
    assert_eq!(sequences, [(7, 0), (7, 1), (7, 2), (7, 3)]);
}

/// The broker has no record of the new producer id, so its sequence numbers restart.
#[test]
fn batches_after_an_abandoned_one_use_a_new_producer_id() {
    let values = [(0, "first"), (0, "a"), (0, "b"), (0, "c")];
    let (large, out_of_order) = (
        ErrorCode::MessageTooLarge,
        ErrorCode::OutOfOrderSequenceNumber,
    );
    let (received, failed) = send(
        &[&[OK], &[large, out_of_order, out_of_order]],
        &[SINGLE],
        &values,
    );
    assert_eq!(failed, [large]);
    let written: Vec<String> = lines(&received).into_iter().skip(4).collect();
    assert_eq!(written, ["4: b to 0 by 8/0", "5: c to 0 by 8/1"]);
}

#[test]
fn an_unreachable_broker_does_not_use_up_retries() {
    let once = [("retries", "0"), ("enable.idempotence", "false")];
    let (received, failed) = send(&[&[OK]], &once, &[(0, "a")]);
    assert_eq!((received.len(), failed), (1, vec![]));
}

/// A broker that has just started may not have the metadata of an existing topic yet.
#[test]
fn a_response_is_applied_even_if_the_topic_has_left_the_metadata() {
    let always = ("metadata.max.age.ms", "0");
    let (received, failed) = send_to(broker(&[&[OK]], true), &[always], &[(0, "a")]);
    assert_eq!(
        (lines(&received), failed),
        (vec!["0: a to 0 by 7/0".into()], vec![])
    );
}

const TOO_LARGE: ErrorCode = ErrorCode::MessageTooLarge;

/// The records keep their order and sequence numbers.
#[test]
fn an_oversized_batch_is_split_until_it_is_accepted() {
    let values = [(0, "a"), (0, "b"), (0, "c"), (0, "d")];
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let properties = [("linger.ms", "10000"), ("compression.type", codec)];
        let (received, failed) = send(&[&[TOO_LARGE], &[TOO_LARGE]], &properties, &values);
        let expected = [
            "0: a+b+c+d to 0 by 7/0 MESSAGE_TOO_LARGE",
            "1: a+b to 0 by 7/0 MESSAGE_TOO_LARGE",
            "2: a to 0 by 7/0",
            "3: b to 0 by 7/1",
            "4: c+d to 0 by 7/2",
        ];
        assert_eq!(
            (lines(&received), failed),
            (expected.map(str::to_string).to_vec(), vec![]),
            "{codec}"
        );
    }
}

/// `kafka-verifiable-producer` disables retries.
#[test]
fn an_oversized_batch_is_split_even_without_retries() {
    let properties = [("linger.ms", "10000"), ("retries", "0")];
    let (received, failed) = send(&[&[TOO_LARGE]], &properties, &[(0, "a"), (0, "b")]);
    let expected = [
        "0: a+b to 0 by -1/-1 MESSAGE_TOO_LARGE",
        "1: a to 0 by -1/-1",
        "2: b to 0 by -1/-1",
    ];
    assert_eq!(
        (lines(&received), failed),
        (expected.map(str::to_string).to_vec(), vec![])
    );
}

#[test]
fn only_the_oversized_record_of_a_batch_fails() {
    let linger = ("linger.ms", "10000");
    let rounds: &[&[ErrorCode]] = &[&[TOO_LARGE], &[TOO_LARGE]];
    let (received, failed) = send(rounds, &[linger], &[(0, "LARGE"), (0, "b")]);
    let expected = [
        "0: LARGE+b to 0 by 7/0 MESSAGE_TOO_LARGE",
        "1: LARGE to 0 by 7/0 MESSAGE_TOO_LARGE",
        "2: b to 0 by 8/0",
    ];
    assert_eq!(
        (lines(&received), failed),
        (expected.map(str::to_string).to_vec(), vec![TOO_LARGE])
    );
}
