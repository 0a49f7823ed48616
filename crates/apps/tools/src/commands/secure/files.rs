//! The files that `milena secure` writes.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use milena_base::address::is_loopback;
use milena_client::Address;
use milena_config::Properties;

use super::certificates::NODE;

/// Only the owner can read it.
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;
const METRICS_PORT: u16 = 9404;

/// A node. Its controller listener uses the port after the client port, and its inter-broker listener the one after
/// that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: usize,
    /// The address of the client listener.
    pub clients: Address,
}

impl Node {
    pub fn controllers(&self) -> Address {
        Address::new(self.clients.host.clone(), self.clients.port + 1)
    }

    pub fn brokers(&self) -> Address {
        Address::new(self.clients.host.clone(), self.clients.port + 2)
    }

    /// The name of the node's directory.
    pub fn folder(&self) -> String {
        format!("node-{}", self.id)
    }
}

/// The administrator of the cluster.
pub struct Admin {
    pub name: String,
    pub password: String,
}

impl Admin {
    fn jaas(&self) -> String {
        let Admin { name, password } = self;
        format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{name}\" password=\"{password}\";"
        )
    }
}

/// A file that is to be written.
pub struct NewFile {
    pub path: PathBuf,
    pub text: String,
    pub mode: u32,
}

impl NewFile {
    pub fn secret(path: PathBuf, text: String) -> NewFile {
        let mode = SECRET;
        NewFile { path, text, mode }
    }

    pub fn public(path: PathBuf, text: String) -> NewFile {
        let mode = PUBLIC;
        NewFile { path, text, mode }
    }
}

/// `server.properties` of one of these nodes, whose files are in this folder.
pub fn server(node: &Node, nodes: &[Node], admin: &Admin, folder: &Path) -> String {
    let clients = &node.clients;
    let controllers = node.controllers();
    let brokers = node.brokers();
    let host = if is_loopback(&clients.host) {
        clients.host.as_str()
    } else {
        ""
    };
    let bound = |port| Address::new(host, port);
    let quorum: Vec<String> = nodes.iter().map(|n| n.controllers().to_string()).collect();
    let quorum = quorum.join(",");
    let path = |name: &str| Properties::escape(&folder.join(name).display().to_string());
    let Admin { name, password } = admin;
    let mut text = format!(
        "\
process.roles=broker,controller
node.id={id}
controller.quorum.bootstrap.servers={quorum}

# Clients authenticate with SASL on CLIENTS. Nodes authenticate with certificates on the other two listeners.
listeners=CLIENTS://{},CONTROLLER://{},BROKERS://{}
advertised.listeners=CLIENTS://{clients},CONTROLLER://{controllers},BROKERS://{brokers}
listener.security.protocol.map=CLIENTS:SASL_SSL,CONTROLLER:SSL,BROKERS:SSL
controller.listener.names=CONTROLLER
inter.broker.listener.name=BROKERS

ssl.keystore.type=PEM
ssl.keystore.location={}
ssl.truststore.type=PEM
ssl.truststore.location={}
listener.name.controller.ssl.client.auth=required
listener.name.brokers.ssl.client.auth=required

# The admin is defined here because a new cluster has no users. Create SCRAM users with kafka-configs.
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
listener.name.clients.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_{name}=\"{password}\";
listener.name.clients.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;

# All users except super users need ACLs (kafka-acls).
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{name};User:CN={NODE}

# Metrics are off, because they name topics, groups and users. To serve them with TLS and a password:
#metrics.listener=https://{}
#metrics.password=

log.dirs={}
",
        bound(clients.port),
        bound(controllers.port),
        bound(brokers.port),
        path("node.pem"),
        path("ca.pem"),
        bound(METRICS_PORT),
        path("data"),
        id = node.id,
    );
    text += &replication(nodes.len());
    text
}

/// The replication factors for a cluster of this size.
fn replication(nodes: usize) -> String {
    let (replicas, in_sync) = match nodes {
        1 | 2 => (nodes, 1),
        _ => (3, 2),
    };
    let mut text = String::new();
    for (key, value) in [
        ("default.replication.factor", replicas),
        ("min.insync.replicas", in_sync),
        ("offsets.topic.replication.factor", replicas),
        ("transaction.state.log.replication.factor", replicas),
        ("transaction.state.log.min.isr", in_sync),
        ("share.coordinator.state.topic.replication.factor", replicas),
        ("share.coordinator.state.topic.min.isr", in_sync),
    ] {
        let _ = writeln!(text, "{key}={value}");
    }
    text
}

/// The file for `--command-config`. It embeds the CA certificate, so that it is self-contained.
pub fn client(nodes: &[Node], admin: &Admin, authority: &str) -> String {
    let servers: Vec<String> = nodes.iter().map(|node| node.clients.to_string()).collect();
    format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config={}\n\
         ssl.truststore.type=PEM\nssl.truststore.certificates={}\n",
        servers.join(","),
        admin.jaas(),
        Properties::escape(authority.trim_end()),
    )
}

/// The `--command-config` file of `add-controller`, which has to be both the controller's configuration and that of a
/// client. The client authenticates with the node's certificate.
pub fn quorum_client(folder: &Path, server: &str) -> NewFile {
    let text = format!("{server}security.protocol=SSL\n");
    NewFile::secret(folder.join("quorum.properties"), text)
}
