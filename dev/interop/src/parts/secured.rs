//! Tests a mixed cluster with SASL over TLS on the brokers, certificates on the controller, and an authorizer. Each
//! implementation acts as leader, follower and controller, and forwarded requests keep their principal.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::quorum::cluster::{Cluster, Roles, Voters};
use super::server::{End, Vendor, milena};
use super::{java, tls};

const BROKERS: [(u16, Vendor); 2] = [(1, Vendor::Milena), (2, Vendor::Kafka)];
const CONTROLLER: u16 = 3;
const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const KEYS: &str = "\
listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:SASL_SSL
ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node;User:CN=node1,O=Example
";

/// The short case for CI: one cluster, under a Milena controller.
pub fn run() -> Result<(), String> {
    mixed_cluster(java::KAFKA, Vendor::Milena, tls::certificates()?.path())
}

pub fn run_long() -> Result<(), String> {
    let dir = tls::certificates()?;
    for release in ["4.3.1", java::KAFKA] {
        for controller in [Vendor::Milena, Vendor::Kafka] {
            mixed_cluster(release, controller, dir.path())?;
            println!(
                "  {release}, controller {controller:?}: rights hold at both brokers, and each copies from the other"
            );
        }
    }
    Ok(())
}

fn mixed_cluster(release: &str, controller: Vendor, dir: &Path) -> Result<(), String> {
    let mut nodes = vec![(CONTROLLER, controller, Roles::Controller)];
    nodes.extend(BROKERS.map(|(id, vendor)| (id, vendor, Roles::Broker)));
    let keys = format!(
        "{KEYS}{}listener.name.plaintext.plain.sasl.jaas.config={MODULE} username=node password=pw user_node=pw user_alice=pw;\n",
        tls::stores(dir, "node1")
    );
    let mut cluster = Cluster::new(true, &nodes).with_release(release).with(keys);
    for (id, ..) in &nodes {
        cluster.format(*id, Voters::Static)?;
        cluster.launch(*id)?;
    }
    for (id, _) in BROKERS {
        use_broker(&cluster, id, dir).map_err(|reason| cluster.report(&reason))?;
    }
    nodes
        .iter()
        .try_for_each(|(id, ..)| cluster.end(*id, End::Killed))
}

/// Alice creates a topic led by this broker and may create no other. Her record requires both replicas.
fn use_broker(cluster: &Cluster, id: u16, dir: &Path) -> Result<(), String> {
    let tool = |user: &str, line: &str| {
        let file = dir.join("client.properties");
        let login = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config={MODULE} username={user} password=pw;\n"
        );
        fs::write(&file, login + &tls::stores(dir, "client")).map_err(|error| error.to_string())?;
        let mut tool = Command::new("sh");
        // Kafka's tools print some errors to stdout and others to stderr.
        tool.args(["-c", "exec \"$0\" \"$@\" >&2"])
            .arg(milena()?)
            .args(line.split(' '));
        tool.args([
            "--bootstrap-server",
            &cluster.broker(id),
            "--command-config",
        ])
        .arg(file);
        tls::run_program(tool, "a record\n").map(Some)
    };
    let topic = format!("--topic of-{id}");
    let replicas = format!(
        "--replica-assignment {id}:{} --config min.insync.replicas=2",
        3 - id
    );
    for (user, line) in [
        (
            "node",
            format!("kafka-acls --add --allow-principal User:alice --producer {topic}"),
        ),
        ("alice", format!("kafka-topics --create {topic} {replicas}")),
        ("alice", format!("kafka-console-producer --sync {topic}")),
    ] {
        cluster.until(&line, || tool(user, &line))?;
    }
    match tool("alice", "kafka-topics --create --topic other") {
        Err(reason) if reason.contains("Authorization") => Ok(()),
        other => Err(format!(
            "alice makes a topic without the right, by broker {id}: {other:?}"
        )),
    }
}
