//! A Milena leader with TLS and a bucket, and the brokers that later copy its logs.

use std::path::PathBuf;

use super::logs::Shape;
use crate::parts::node_dir;
use crate::parts::quorum::cluster::{Cluster, Roles, Voters, tool};
use crate::parts::server::Vendor;
use crate::parts::tls;

pub const LEADER: u16 = 1;
pub const MILENA_FOLLOWER: u16 = 2;
pub const KAFKA_FOLLOWER: u16 = 3;
pub const FOLLOWER_RACK: &str = "rack-2";
const COMMON: &str = "\
replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
auto.leader.rebalance.enable=false
broker.session.timeout.ms=30000
replica.lag.time.max.ms=30000
log.cleaner.dedupe.buffer.size=4000000
";
const TIERING: &str = "\
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.num.partitions=1
remote.log.manager.task.interval.ms=200
log.initial.task.delay.ms=0
log.retention.check.interval.ms=200
log.cleaner.backoff.ms=200
";

pub struct Brokers {
    pub cluster: Cluster,
    pub tls_address: String,
    /// The certificates and the bucket.
    files: tempfile::TempDir,
}

impl Brokers {
    /// Starts only the leader, so that it gets every replica.
    pub fn start() -> Result<Brokers, String> {
        let nodes = [
            (LEADER, Vendor::Milena, Roles::Both),
            (MILENA_FOLLOWER, Vendor::Milena, Roles::Broker),
            (KAFKA_FOLLOWER, Vendor::Kafka, Roles::Broker),
        ];
        let [tls_port] = milena_testkit::free_ports();
        let mut brokers = Brokers {
            cluster: Cluster::new(true, &nodes).with(COMMON),
            tls_address: format!("localhost:{tls_port}"),
            files: tls::certificates()?,
        };
        let bucket = brokers.files.path().join("bucket");
        std::fs::create_dir(&bucket).map_err(|e| e.to_string())?;
        let properties = format!(
            "listeners=PLAINTEXT://{},CONTROLLER://{},SSL://{}\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL\n\
             remote.storage.url=file://{}\n{TIERING}{}",
            brokers.bootstrap(),
            brokers.cluster.controller(LEADER),
            brokers.tls_address,
            bucket.display(),
            tls::stores(brokers.files.path(), "node1")
        );
        brokers.launch(LEADER, &properties)?;
        Ok(brokers)
    }

    /// Starts a broker with further properties, and waits until it is alive. The ids start in their order.
    pub fn launch(&mut self, id: u16, properties: &str) -> Result<(), String> {
        self.cluster.format(id, Voters::Static)?;
        let lines = format!("broker.rack=rack-{id}\n{properties}");
        node_dir::append(&self.cluster.properties(id), &lines)?;
        self.cluster.launch(id)?;
        self.cluster
            .wait_alive(LEADER, &Vec::from_iter(LEADER..=id))
    }

    pub fn bootstrap(&self) -> String {
        self.cluster.broker(LEADER)
    }

    pub fn ca(&self) -> PathBuf {
        self.files.path().join("ca.pem")
    }

    /// Runs a tool, whose arguments contain no spaces.
    pub fn tool(&self, name: &str, arguments: &str) -> Result<String, String> {
        let line = format!("--bootstrap-server {} {arguments}", self.bootstrap());
        tool(name, &Vec::from_iter(line.split(' ')))
    }

    pub fn create(&self, shape: &Shape) -> Result<(), String> {
        let (topic, partitions, configs) = (
            shape.topic,
            shape.partitions,
            shape.configs().join(" --config "),
        );
        let arguments =
            format!("--create --topic {topic} --partitions {partitions} --config {configs}");
        self.tool("kafka-topics", &arguments).map(drop)
    }

    /// Reassigns every partition, and waits until the replicas are in sync.
    pub fn reassign(&self, shape: &Shape, replicas: &[u16]) -> Result<(), String> {
        let assign = |partition| serde_json::json!({"topic": shape.topic, "partition": partition, "replicas": replicas});
        let partitions = Vec::from_iter((0..shape.partitions).map(assign));
        let plan = self.files.path().join("plan.json");
        let text = serde_json::json!({"version": 1, "partitions": partitions}).to_string();
        std::fs::write(&plan, text).map_err(|e| e.to_string())?;
        let arguments = format!(
            "--execute --additional --reassignment-json-file {}",
            plan.display()
        );
        self.tool("kafka-reassign-partitions", &arguments)?;
        let ids = Vec::from_iter(replicas.iter().map(u16::to_string));
        self.cluster
            .wait_for_leader(LEADER, shape.topic, &ids[0], &ids.join(","))
    }
}
