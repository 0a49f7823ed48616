//! One real node with its controller. The test plays the other brokers.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, ErrorCode, Offset, Prng, Timestamp, Uuid};
use milena_broker::peers::{CallError, PeerCall, RawResponse};
use milena_disk::{Disk, SimDisk};
use milena_metadata::Partition;
use milena_node_dirs::format::{FormatRequest, format};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{
    AlterPartitionRequest, ApiKey, AssignReplicasToDirsRequest, DescribeLogDirsRequest,
    DescribeLogDirsResponse, FetchRequest, FetchResponse, ProduceRequest, Records, Request,
    alter_partition_request, assign_replicas_to_dirs_request as assign,
};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::{
    BROKER_LISTENER, CONTROLLER_LISTENER, LONG_SESSION_CONFIG, create_topic_on, decode_call,
    fetch_response_bytes, register_broker, set_config,
};
use crate::replica::CLUSTER;
use crate::test_node::{TestNode, node_config};

pub const TOPIC: &str = "t";
/// Each record fills a segment.
pub const RECORDS: i64 = 3;
pub const NODE: BrokerId = BrokerId(1);
pub const ONE_DIR: &str = "log.dirs=/one";
pub const TWO_DIRS: &str = "log.dirs=/one,/two";
const KEYS: &str = "metadata.log.dir=/metadata\nmin.insync.replicas=2\nbroker.demotion.mode=off\n\
    replica.lag.time.max.ms=3600000\nlog.retention.ms=-1\nlog.dir.reserve.bytes=0\nlog.scan.interval.ms=1000\n";

pub fn batch(offset: i64) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(1),
        value: Some(&[offset as u8; 1000]),
        ..Default::default()
    };
    builder.append(record).unwrap();
    let mut batch = builder.build();
    batch.stamp(Offset(offset), Epoch(0), None);
    batch.to_bytes()
}

/// A leader that has all records, and does not respond to a fetch of `END` or a later offset.
pub fn serve_below<const END: i64>(call: &PeerCall) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::Fetch {
        return Err(CallError::Unknown);
    }
    let mut response = FetchResponse::default();
    for topic in decode_call::<FetchRequest>(call).topics {
        let served = topic
            .partitions
            .iter()
            .filter(|partition| partition.fetch_offset < END);
        response
            .responses
            .extend(served.map(|partition| FetchableTopicResponse {
                topic_id: topic.topic_id,
                partitions: vec![PartitionData {
                    high_watermark: RECORDS,
                    log_start_offset: 0,
                    records: Some(Records::Bytes(batch(partition.fetch_offset))),
                    ..Default::default()
                }],
                ..Default::default()
            }));
    }
    if response.responses.is_empty() {
        return Err(CallError::Unknown);
    }
    Ok(fetch_response_bytes(&response))
}

/// A leader that also reports its high watermark to a complete copy. Every other such fetch fails, because the node
/// would otherwise fetch endlessly while no time passes.
fn serve_all(call: &PeerCall) -> Result<RawResponse, CallError> {
    thread_local!(static HAS_RESPONDED: Cell<bool> = const { Cell::new(false) });
    let result = serve_below::<RECORDS>(call);
    if result.is_ok() || call.request.api() != ApiKey::Fetch {
        return result;
    }
    if HAS_RESPONDED.replace(!HAS_RESPONDED.get()) {
        return result;
    }
    let at_end = |topic: FetchTopic| FetchableTopicResponse {
        topic_id: topic.topic_id,
        partitions: vec![PartitionData {
            high_watermark: RECORDS,
            log_start_offset: 0,
            ..Default::default()
        }],
        ..Default::default()
    };
    let topics = decode_call::<FetchRequest>(call).topics;
    Ok(fetch_response_bytes(&FetchResponse {
        responses: topics.into_iter().map(at_end).collect(),
        ..Default::default()
    }))
}

/// Returns as soon as the node serves, because the tests of crashes start many.
fn start_node(disk: &SimDisk, keys: &str) -> TestNode {
    let mut node = TestNode::start_without_waiting(Arc::new(disk.clone()), Path::new("/one"), keys);
    node.peer_responder = serve_below::<0>;
    for _ in 0..100 {
        node.advance_ms(100);
        if node.is_serving {
            return node;
        }
    }
    panic!("the node does not serve");
}

pub struct Cluster {
    pub node: TestNode,
    pub disk: SimDisk,
    keys: String,
    /// The topic that the methods apply to. It has one partition.
    pub topic: &'static str,
}

impl Cluster {
    /// The node has found damage in its replica, and no other broker responds to a repair.
    pub fn damaged(dirs: &str, replicas: &[i32]) -> Cluster {
        let mut cluster = Cluster::start(dirs, None);
        cluster.create(TOPIC, replicas);
        cluster.damage();
        cluster
    }

    pub fn start(dirs: &str, release: Option<&str>) -> Cluster {
        let disk = SimDisk::new(1);
        let port: Arc<dyn Disk> = Arc::new(disk.clone());
        let keys = format!("{LONG_SESSION_CONFIG}{KEYS}{dirs}");
        let mut request = FormatRequest::new(&node_config(Path::new("/one"), &keys), CLUSTER);
        request.release_version = release.map(str::to_owned);
        format(&port, &request, &mut Prng::new(1), Timestamp(1)).unwrap();

        let mut node = start_node(&disk, &keys);
        register_broker(&mut node, 2, None, true);
        register_broker(&mut node, 3, None, true);
        Cluster {
            node,
            disk,
            keys,
            topic: TOPIC,
        }
    }

    pub fn restart(self, exit: fn(&SimDisk)) -> Cluster {
        let Cluster {
            node,
            disk,
            keys,
            topic,
        } = self;
        drop(node);
        exit(&disk);
        let node = start_node(&disk, &keys);
        Cluster {
            node,
            disk,
            keys,
            topic,
        }
    }

    /// Creates a topic with all records. Afterwards the other brokers respond to no fetch.
    pub fn create(&mut self, topic: &'static str, replicas: &[i32]) {
        self.topic = topic;
        create_topic_on(&mut self.node, topic, 1, replicas);
        self.configure("internal.segment.bytes", "1500");
        if replicas[0] == NODE.0 {
            (0..RECORDS).for_each(|offset| self.produce(offset));
            replicas[1..]
                .iter()
                .for_each(|follower| self.fetch_at_end(*follower));
        }
        self.copy_records();
    }

    fn produce(&mut self, offset: i64) {
        let data = PartitionProduceData {
            index: 0,
            records: Some(Records::Bytes(
                [&[0; 8][..], &batch(offset)[8..]].concat().into(),
            )),
        };
        let request = ProduceRequest {
            acks: 1,
            topic_data: vec![TopicProduceData {
                name: self.topic.into(),
                partition_data: vec![data],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.request(BROKER_LISTENER, 9, &request);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    pub fn fetch_at_end(&mut self, follower: i32) {
        let partition = FetchPartition {
            fetch_offset: RECORDS,
            partition_max_bytes: 1,
            ..Default::default()
        };
        let request = FetchRequest {
            replica_id: follower,
            topics: vec![FetchTopic {
                topic: self.topic.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.request(BROKER_LISTENER, 11, &request);
    }

    /// The error of a consumer's fetch without a current leader epoch.
    pub fn fetch_error(&mut self, fetch_offset: i64, last_fetched_epoch: i32) -> ErrorCode {
        self.poll_error(fetch_offset, last_fetched_epoch, 0)
    }

    pub fn poll_error(
        &mut self,
        fetch_offset: i64,
        last_fetched_epoch: i32,
        min_bytes: i32,
    ) -> ErrorCode {
        let partition = FetchPartition {
            fetch_offset,
            last_fetched_epoch,
            partition_max_bytes: 1,
            ..Default::default()
        };
        let request = FetchRequest {
            min_bytes,
            topics: vec![FetchTopic {
                topic: self.topic.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.request(BROKER_LISTENER, 12, &request);
        ErrorCode::from_code(response.responses[0].partitions[0].error_code).unwrap()
    }

    /// Lets the node fetch, and checks that it then has a sound copy.
    pub fn copy_records(&mut self) {
        self.node.peer_responder = serve_all;
        self.node.advance_ms(2_000);
        self.node.peer_responder = serve_below::<0>;
        let expected: Vec<u8> = (0..RECORDS).flat_map(batch).collect();
        assert!(
            self.records_in(&self.folder()) == expected,
            "the copy differs"
        );
    }

    /// A follower whose folder was removed while its broker was down.
    pub fn emptied(dirs: &str) -> Cluster {
        let mut cluster = Cluster::start(dirs, None);
        cluster.create(TOPIC, &[2, 1, 3]);
        cluster.set_isr(&[2, 3]);
        cluster.node.parts.broker.partitions.close(cluster.node.now);
        cluster.disk.remove_dir_all(&cluster.folder()).unwrap();
        cluster.restart(SimDisk::kill)
    }

    /// Lets an incomplete replica catch up and join the ISR.
    pub fn finish(&mut self) {
        self.copy_records();
        assert!(!self.is_in_lost_dir());
        self.set_isr(&[1, 2, 3]);
        assert!(!self.is_marked());
    }

    pub fn damage(&mut self) {
        self.damage_at(500);
    }

    /// Flips a bit of the first segment, and waits until that is confirmed.
    pub fn damage_at(&mut self, position: u64) {
        let segment = self.folder().join("00000000000000000000.log");
        self.disk.flip_bit(&segment, position, 0).unwrap();
        let is_found = |cluster: &mut Cluster| {
            let results = cluster.describe().results;
            let mut files = results.iter().flat_map(|result| &result.damaged_files);
            files.any(|file| file.topic == cluster.topic && file.needs_repair)
        };
        self.wait_until(is_found);
    }

    pub fn wait_until(&mut self, condition: impl Fn(&mut Cluster) -> bool) {
        for _ in 0..600 {
            if condition(self) {
                return;
            }
            self.node.advance_ms(100);
        }
        panic!("timed out: {:?}", self.partition());
    }

    pub fn set_default(&mut self, key: &'static str, value: bool) {
        let connection = self.node.connect();
        set_config(&mut self.node, connection, 4, "", key, value.to_string());
    }

    pub fn configure(&mut self, key: &'static str, value: &str) {
        let connection = self.node.connect();
        set_config(&mut self.node, connection, 2, self.topic, key, value.into());
    }

    pub fn request<R: Request>(
        &mut self,
        listener: usize,
        version: i16,
        request: &R,
    ) -> R::Response {
        self.node.listener = listener;
        let connection = self.node.connect();
        let response = self.node.request(connection, version, request);
        self.node.listener = BROKER_LISTENER;
        response
    }

    fn broker_epoch(&self, broker: BrokerId) -> i64 {
        self.node
            .parts
            .broker
            .view
            .image()
            .cluster
            .broker(broker)
            .unwrap()
            .epoch
    }

    pub fn first_dir_of(&self, broker: i32) -> Uuid {
        self.node
            .parts
            .broker
            .view
            .image()
            .cluster
            .broker(BrokerId(broker))
            .unwrap()
            .directories[0]
    }

    pub fn topic_id(&self) -> Uuid {
        self.node
            .parts
            .broker
            .view
            .image()
            .topics
            .id(self.topic)
            .unwrap()
    }

    pub fn partition(&self) -> Arc<Partition> {
        let image = self.node.parts.broker.view.image();
        image.topics.partition(self.topic_id(), 0).unwrap().clone()
    }

    pub fn isr(&self) -> Vec<i32> {
        let mut isr = BrokerId::to_wire(&self.partition().isr);
        isr.sort_unstable();
        isr
    }

    pub fn is_in_lost_dir(&self) -> bool {
        self.partition().directory(NODE) == Some(Uuid::DIRECTORY_LOST)
    }

    /// Sends a broker's AssignReplicasToDirs request.
    pub fn assign(&mut self, broker: i32, directory: Uuid) {
        let topic = assign::TopicData {
            topic_id: self.topic_id(),
            partitions: vec![assign::PartitionData { partition_index: 0 }],
        };
        let request = AssignReplicasToDirsRequest {
            broker_id: broker,
            broker_epoch: self.broker_epoch(BrokerId(broker)),
            directories: vec![assign::DirectoryData {
                id: directory,
                topics: vec![topic],
            }],
        };
        assert_eq!(self.request(CONTROLLER_LISTENER, 0, &request).error_code, 0);
    }

    /// Sends the leader's AlterPartition request, and lets the node react.
    pub fn set_isr(&mut self, isr: &[i32]) {
        let partition = self.partition();
        let change = alter_partition_request::PartitionData {
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            new_isr: isr.to_vec(),
            ..Default::default()
        };
        let request = AlterPartitionRequest {
            broker_id: partition.leader.0,
            broker_epoch: self.broker_epoch(partition.leader),
            topics: vec![alter_partition_request::TopicData {
                topic_id: self.topic_id(),
                partitions: vec![change],
            }],
        };
        let response = self.request(CONTROLLER_LISTENER, 2, &request);
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        self.node.advance_ms(100);
    }

    pub fn describe(&mut self) -> DescribeLogDirsResponse {
        self.request(BROKER_LISTENER, 4, &DescribeLogDirsRequest { topics: None })
    }

    fn folders(&self, matches: impl Fn(&str) -> bool) -> Vec<PathBuf> {
        let mut folders = Vec::new();
        for dir in ["/one", "/two"].map(Path::new) {
            let entries = self.disk.list(dir).unwrap_or_default().into_iter();
            folders.extend(
                entries
                    .filter(|entry| matches(&entry.name))
                    .map(|entry| dir.join(entry.name)),
            );
        }
        folders
    }

    pub fn folder(&self) -> PathBuf {
        let mut folders = self.folders(|name| name.strip_suffix("-0") == Some(self.topic));
        assert_eq!(folders.len(), 1, "{folders:?}");
        folders.remove(0)
    }

    pub fn is_marked(&self) -> bool {
        self.disk.files(&self.folder()).contains_key("records-lost")
    }

    pub fn records_in(&self, folder: &Path) -> Vec<u8> {
        let mut files: BTreeMap<String, Vec<u8>> = self.disk.files(folder);
        files.retain(|name, _| name.ends_with(".log"));
        files.into_values().flatten().collect()
    }
}
