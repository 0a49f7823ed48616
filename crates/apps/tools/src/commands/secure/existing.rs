//! `milena secure --existing`: the files that secure a running plaintext cluster in four rolling restarts.
//!
//! In each step, nodes with the new file work together with nodes that still have the previous one.

use std::path::{Path, PathBuf};

use milena_base::address::is_loopback;
use milena_cli::settings;
use milena_client::Address;
use milena_config::{NodeConfig, Properties};

use super::certificates::{Authority, NODE};
use super::files::{self, Admin, NewFile, Node};
use super::{CA, CA_KEY, PORTS, check_host, client_file, quoted, with_localhost};
use crate::shared::hints::command;

const CLIENTS: &str = "SECURE_CLIENTS";
const CONTROLLER: &str = "SECURE_CONTROLLER";
const BROKERS: &str = "SECURE_BROKERS";

/// The rolling restarts, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    OpenListeners = 1,
    MoveNodes,
    ClosePlaintext,
    EnforceAcls,
}

const STEPS: [Step; 4] = [
    Step::OpenListeners,
    Step::MoveNodes,
    Step::ClosePlaintext,
    Step::EnforceAcls,
];

/// A node of the running cluster.
pub struct Member {
    /// The addresses of its new listeners.
    node: Node,
    config: NodeConfig,
    /// The file as it was written, so that values of config providers are not copied into the new files.
    properties: Properties,
}

/// Reads the properties files of all nodes. The new listeners of each host begin at `port`.
pub fn read(paths: &str, port: u16) -> Result<Vec<Member>, String> {
    let mut members: Vec<Member> = Vec::new();
    for path in paths.split(',').map(str::trim) {
        let member = Member::read(Path::new(path), port, &members)?;
        members.push(member);
    }
    let controllers = members.iter().filter(|m| m.config.is_controller());
    let controllers: Vec<_> = controllers.map(|m| m.config.node_id()).collect();
    let mut voters = members.iter().flat_map(|m| m.config.voters());
    if let Some(voter) = voters.find(|voter| !controllers.contains(&voter.id)) {
        return Err(format!("--existing lacks the file of voter {}", voter.id));
    }
    if controllers.is_empty() || !members.iter().any(|m| m.config.is_broker()) {
        return Err("--existing needs the files of all controllers and all brokers".into());
    }
    Ok(members)
}

impl Member {
    fn read(path: &Path, port: u16, earlier: &[Member]) -> Result<Member, String> {
        let invalid = |reason: String| format!("{}: {reason}", path.display());
        let properties = settings::read(path)?;
        let config = NodeConfig::from_properties(&settings::load(path)?);
        let (config, _) = config.map_err(|error| invalid(error.to_string()))?;
        let is_security = |key: &str| {
            let mut parts = key.split('.');
            parts.any(|part| ["ssl", "sasl", "authorizer"].contains(&part))
        };
        let is_set = |(key, value): &(&str, &str)| is_security(key) && !value.trim().is_empty();
        if let Some((key, _)) = properties.iter().find(is_set) {
            return Err(invalid(format!(
                "{key} is set, but --existing only converts clusters without TLS, SASL and an authorizer"
            )));
        }
        if earlier
            .iter()
            .any(|m| m.config.node_id() == config.node_id())
        {
            return Err(invalid(format!("node {} is given twice", config.node_id())));
        }
        let name = advertised_host(&config).map_err(invalid)?;
        let neighbors = earlier.iter().map(|m| &m.node.clients);
        let last = neighbors.filter(|a| a.host == name).map(|a| a.port).max();
        let port = last.map_or(port, |last| last + PORTS);
        if port == 0 || port > u16::MAX - PORTS {
            return Err("--port leaves no room for the new listeners".into());
        }
        let mut used = config.listeners().iter().map(|l| l.endpoint.port);
        if let Some(used) = used.find(|used| (port..port + PORTS).contains(used)) {
            return Err(invalid(format!(
                "port {used} is in use: choose another --port"
            )));
        }
        let node = Node {
            id: config.node_id().0.unsigned_abs() as usize,
            clients: Address::new(name, port),
        };
        Ok(Member {
            node,
            config,
            properties,
        })
    }

    /// The node's properties in one step.
    fn properties(&self, step: Step, all: &[Member], admin: &Admin, folder: &Path) -> Properties {
        let mut properties = self.properties.as_map().clone();
        // This key conflicts with inter.broker.listener.name.
        properties.remove("security.inter.broker.protocol");
        let mut properties: Properties = properties.into_iter().collect();
        self.set_listeners(&mut properties, step);
        self.set_credentials(&mut properties, admin, folder);
        if step >= Step::MoveNodes {
            self.set_quorum(&mut properties, all);
        }
        if step >= Step::ClosePlaintext {
            let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
            properties.set("authorizer.class.name", authorizer);
            properties.set("super.users", format!("User:{};User:CN={NODE}", admin.name));
            let is_open = step < Step::EnforceAcls;
            properties.set("allow.everyone.if.no.acl.found", is_open.to_string());
        }
        properties
    }

    fn set_listeners(&self, properties: &mut Properties, step: Step) {
        let config = &self.config;
        let node = &self.node;
        let mut bound = Vec::new();
        let mut advertised = Vec::new();
        let mut protocols = vec![format!("{CLIENTS}:SASL_SSL,{CONTROLLER}:SSL,{BROKERS}:SSL")];
        let mut controllers = Vec::new();
        if step < Step::ClosePlaintext {
            bound.extend(config.listeners().iter().map(|l| l.endpoint.to_string()));
            let mut old = config.advertised_broker_listeners();
            old.extend(config.advertised_controller_listeners());
            advertised.extend(old.iter().map(ToString::to_string));
            let old = config.security_protocols().iter();
            protocols.extend(old.map(|(name, protocol)| format!("{name}:{}", protocol.name())));
            controllers.extend(config.controller_listener_names().iter().cloned());
        }
        let is_local = is_loopback(&node.clients.host);
        for (name, address, is_needed) in [
            (CLIENTS, node.clients.clone(), config.is_broker()),
            (CONTROLLER, node.controllers(), config.is_controller()),
            (BROKERS, node.brokers(), config.is_broker()),
        ] {
            if is_needed {
                let host = if is_local { address.host.as_str() } else { "" };
                bound.push(format!("{name}://{}", Address::new(host, address.port)));
                advertised.push(format!("{name}://{address}"));
            }
        }
        let mut inter_broker = BROKERS;
        if step == Step::OpenListeners {
            controllers.push(CONTROLLER.to_owned());
            inter_broker = config.inter_broker_listener();
        } else {
            controllers.insert(0, CONTROLLER.to_owned());
        }
        if !config.is_controller() {
            // A broker uses only the first name, and warns about further ones.
            controllers.truncate(1);
        }
        properties.set("listeners", bound.join(","));
        properties.set("advertised.listeners", advertised.join(","));
        properties.set("listener.security.protocol.map", protocols.join(","));
        properties.set("controller.listener.names", controllers.join(","));
        properties.set("inter.broker.listener.name", inter_broker);
    }

    fn set_credentials(&self, properties: &mut Properties, admin: &Admin, folder: &Path) {
        for (store, file) in [("keystore", "node.pem"), ("truststore", "ca.pem")] {
            let location = folder.join(file).display().to_string();
            properties.set(format!("ssl.{store}.type"), "PEM");
            properties.set(format!("ssl.{store}.location"), location);
        }
        let key =
            |listener: &str, key: &str| format!("listener.name.{}.{key}", listener.to_lowercase());
        properties.set(key(CONTROLLER, "ssl.client.auth"), "required");
        if !self.config.is_broker() {
            return;
        }
        let Admin { name, password } = admin;
        let package = "org.apache.kafka.common.security";
        properties.set(key(BROKERS, "ssl.client.auth"), "required");
        properties.set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512");
        properties.set(
            key(CLIENTS, "plain.sasl.jaas.config"),
            format!("{package}.plain.PlainLoginModule required user_{name}=\"{password}\";"),
        );
        properties.set(
            key(CLIENTS, "scram-sha-512.sasl.jaas.config"),
            format!("{package}.scram.ScramLoginModule required;"),
        );
    }

    fn set_quorum(&self, properties: &mut Properties, all: &[Member]) {
        let controllers = all.iter().filter(|m| m.config.is_controller());
        let mut voters = Vec::new();
        let mut servers = Vec::new();
        for Member { node, config, .. } in controllers {
            servers.push(node.controllers().to_string());
            if self
                .config
                .voters()
                .iter()
                .any(|v| v.id == config.node_id())
            {
                voters.push(format!("{}@{}", node.id, node.controllers()));
            }
        }
        if !voters.is_empty() {
            properties.set("controller.quorum.voters", voters.join(","));
        }
        if !self.config.bootstrap_servers().is_empty() {
            properties.set("controller.quorum.bootstrap.servers", servers.join(","));
        }
    }
}

/// The host by which the other nodes reach this one.
fn advertised_host(config: &NodeConfig) -> Result<String, String> {
    let brokers = config.advertised_broker_listeners().into_iter();
    let brokers = brokers.filter(|e| e.listener == config.inter_broker_listener());
    let mut hosts = brokers.chain(config.advertised_controller_listeners());
    let endpoint = hosts.find(|e| !["", "0.0.0.0", "::"].contains(&e.host.as_str()));
    let endpoint = endpoint.ok_or("advertised.listeners has to name this node's host")?;
    check_host(&endpoint.host).map(str::to_owned)
}

fn step_file(folder: &Path, step: Step) -> PathBuf {
    folder.join(format!("step-{}.properties", step as u8))
}

fn brokers(members: &[Member]) -> Vec<Node> {
    let brokers = members.iter().filter(|m| m.config.is_broker());
    brokers.map(|m| m.node.clone()).collect()
}

/// All new files. Fails if a node would refuse one of them.
pub fn new_files(
    directory: &Path,
    members: &[Member],
    names: &[String],
    admin: &Admin,
    label: &str,
) -> Result<Vec<NewFile>, String> {
    let (authority, certificate, key) = Authority::new(label)?;
    let client = files::client(&brokers(members), admin, &certificate);
    let mut new = vec![
        NewFile::secret(directory.join(CA_KEY), key),
        NewFile::public(directory.join(CA), certificate.clone()),
        NewFile::secret(client_file(directory, admin), client),
    ];
    for member in members {
        let folder = directory.join(member.node.folder());
        let hosts = with_localhost([&member.node.clients.host].into_iter().chain(names));
        new.push(NewFile::secret(
            folder.join("node.pem"),
            authority.sign(&hosts)?,
        ));
        new.push(NewFile::public(folder.join("ca.pem"), certificate.clone()));
        for step in STEPS {
            let path = step_file(&folder, step);
            let mut properties = member.properties(step, members, admin, &folder);
            let text = properties.to_text();
            settings::resolve(&mut properties)?;
            let checked = NodeConfig::from_properties(&properties);
            checked.map_err(|error| format!("{} would be invalid: {error}", path.display()))?;
            if step == Step::EnforceAcls && member.config.is_controller() {
                new.push(files::quorum_client(&folder, &text));
            }
            new.push(NewFile::secret(path, text));
        }
    }
    Ok(new)
}

/// The instructions for the operator.
pub fn instructions(directory: &Path, members: &[Member], admin: &Admin) -> String {
    let brokers = brokers(members);
    let servers: Vec<String> = brokers.iter().map(|n| n.clients.to_string()).collect();
    let servers = servers.join(",");
    let client = quoted(&client_file(directory, admin));
    let connection = format!("--bootstrap-server {servers} --command-config {client}");
    format!(
        "Written to {}. Copy each node's folder to the same path on its machine, and move ca/ca.key to a safe place.\n\n\
         The admin's name and password:\n  {}\n  {}\n\n\
         In each step, restart one node at a time with that step's file from its folder, and wait until all replicas\n\
         are in sync before the next node. Finish a step on all nodes before you begin the next step.\n\n\
         1. step-1.properties opens the secured listeners beside the existing ones.\n\
         2. step-2.properties moves the traffic between nodes to TLS. Then create a user for each application, and move\n   \
         all clients to {servers}:\n     \
         {} {connection} --alter --entity-type users --entity-name NAME --add-config 'SCRAM-SHA-512=[password=PASSWORD]'\n\
         3. step-3.properties closes the plaintext listeners and enables the authorizer. Resources without ACLs stay\n   \
         open to all users. Then create the ACLs:\n     \
         {} {connection} --add --allow-principal User:NAME --producer --topic TOPIC\n\
         4. step-4.properties denies everything that no ACL allows. Keep it as the node's server.properties.\n\n\
         No step changes metrics.listener. If a node has one, protect it with https:// and metrics.password.\n",
        directory.display(),
        admin.name,
        admin.password,
        command("kafka-configs"),
        command("kafka-acls"),
    )
}
