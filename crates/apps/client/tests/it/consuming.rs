//! Tests a consumer against a broker that stops responding and later recovers.

use std::collections::BTreeMap;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use milena_base::{Prng, Uuid};
use milena_client::consumer::{ConsumerConfig, Start, Subscription};
use milena_client::{Client, ClientConfig, Consumer, Target};
use milena_protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use milena_protocol::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use milena_protocol::{ApiKey, FetchRequest, FetchResponse, MetadataResponse, Records, Str};
use milena_records::{BatchBuilder, Compression, NewRecord};
use tokio::time::{Duration, Instant, sleep, timeout};

use crate::wire::{next_request, respond, versions};

const TOPIC: &str = "t";

const APIS: &[(ApiKey, i16)] = &[
    (ApiKey::Fetch, 12),
    (ApiKey::Metadata, 12),
    (ApiKey::ApiVersions, 3),
];

/// Connections that are open at the first fetch never respond again. Later connections are served.
#[derive(Default)]
struct VanishingBroker {
    vanished: AtomicBool,
    /// The number of requests received on dead connections.
    ignored: AtomicUsize,
}

impl VanishingBroker {
    fn serve(&self, socket: &TcpStream, port: u16) {
        let is_new_connection = self.vanished.load(Ordering::Relaxed);
        while let Some((api, header, _)) = next_request(socket) {
            if api == ApiKey::Fetch {
                self.vanished.store(true, Ordering::Relaxed);
            }
            if !is_new_connection && self.vanished.load(Ordering::Relaxed) {
                self.ignored.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            match api {
                ApiKey::ApiVersions => respond(socket, &header, &versions(APIS)),
                ApiKey::Metadata => respond(socket, &header, &metadata(port)),
                ApiKey::Fetch => respond(socket, &header, &fetched()),
                other => panic!("{other}"),
            }
        }
    }
}

fn metadata(port: u16) -> MetadataResponse {
    let partition = MetadataResponsePartition {
        leader_id: 1,
        ..Default::default()
    };
    MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: Str::from("127.0.0.1"),
            port: port.into(),
            ..Default::default()
        }],
        topics: vec![MetadataResponseTopic {
            name: Some(Str::from(TOPIC)),
            topic_id: Uuid::from_parts(0, 9),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn fetched() -> FetchResponse {
    let mut batch = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        value: Some(b"here again"),
        ..Default::default()
    };
    batch.append(record).expect("it fits");
    FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic: Str::from(TOPIC),
            partitions: vec![PartitionData {
                records: Some(Records::Bytes(batch.build().to_bytes())),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn start_broker() -> (Arc<VanishingBroker>, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("it is bound").port();
    let broker = Arc::new(VanishingBroker::default());
    let serving = broker.clone();
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let (socket, broker) = (socket.expect("a connection"), serving.clone());
            std::thread::spawn(move || broker.serve(&socket, port));
        }
    });
    (broker, port)
}

/// `default.api.timeout.ms` can be shorter than `request.timeout.ms`, and a caller can have its own deadline.
#[test]
fn a_connection_whose_call_was_given_up_is_not_used_again() {
    for (request_timeout_ms, has_own_deadline) in [("600000", false), ("1000", true)] {
        let (broker, port) = start_broker();
        let properties = BTreeMap::from([
            ("bootstrap.servers".into(), format!("127.0.0.1:{port}")),
            ("request.timeout.ms".into(), request_timeout_ms.into()),
        ]);
        milena_client::run(async {
            let config = ClientConfig::new(&properties).expect("good");
            let mut client = Client::new(config, Prng::new(1));
            client.metadata("first", None).await.expect("it responds");
            let fetch = async |client: &mut Client| {
                let connection = client.connection(Target::Any).await?;
                connection.call(&FetchRequest::default()).await
            };
            let limit = Duration::from_millis(100);
            if has_own_deadline {
                assert!(timeout(limit, fetch(&mut client)).await.is_err());
                sleep(Duration::from_secs(1)).await;
            } else {
                assert!(client.retry_within("fetch", limit, fetch).await.is_err());
            }
            client
                .metadata("second", None)
                .await
                .expect("it reconnects");
        });
        assert!(broker.ignored.load(Ordering::Relaxed) <= 1);
    }
}

/// The bootstrap connection leads to the same broker, so it must not cost the consumer a second timeout.
#[test]
fn the_consumer_reconnects_after_a_single_request_timeout() {
    let (broker, port) = start_broker();
    let properties = BTreeMap::from([
        ("bootstrap.servers".into(), format!("127.0.0.1:{port}")),
        ("request.timeout.ms".into(), "1000".into()),
    ]);
    let read = milena_client::run(async {
        let config = ClientConfig::new(&properties).expect("good");
        let client = Client::new(config, Prng::new(1));
        let start = BTreeMap::from([((Str::from(TOPIC), 0), Start::Offset(0))]);
        let config = ConsumerConfig::new(&properties).expect("good");
        let consumer = Consumer::new(client, config, Subscription::Partitions(start));
        let until = Instant::now() + Duration::from_mins(1);
        let next = consumer.expect("no group is needed").next(until).await;
        next.expect("it goes on").expect("there is a record")
    });
    assert_eq!(read.value.as_deref(), Some(&b"here again"[..]));
    assert_eq!(broker.ignored.load(Ordering::Relaxed), 1);
}
