//! The metadata as a tree, with Kafka's names of directories and files, and their contents in Kafka's format.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use data_encoding::HEXLOWER;
use milena_cli::output;
use milena_metadata::{Broker, ConfigResource, ControllerNode, Endpoint, Image, Partition, Topic};
use milena_metadata::{LeaderRecoveryState, VersionRange};
use milena_protocol::{
    AccessControlEntryRecord, DelegationTokenRecord, Str, UserScramCredentialRecord,
};

/// A directory or a file.
#[derive(Clone, Debug)]
pub enum Node {
    Directory(Rc<BTreeMap<String, Node>>),
    File(String),
}

fn directory(children: impl IntoIterator<Item = (String, Node)>) -> Node {
    Node::Directory(Rc::new(children.into_iter().collect()))
}

fn directory_of<const N: usize>(children: [(&str, Node); N]) -> Node {
    directory(children.map(|(name, node)| (name.to_owned(), node)))
}

fn file(text: impl std::fmt::Display) -> Node {
    Node::File(text.to_string())
}

impl Node {
    pub fn root(image: &Image) -> Node {
        let local = directory_of([
            ("commitId", file("unknown")),
            ("version", file(output::version())),
        ]);
        directory_of([("image", image_node(image)), ("local", local)])
    }

    pub fn child(&self, name: &str) -> Option<&Node> {
        match self {
            Node::Directory(children) => children.get(name),
            Node::File(_) => None,
        }
    }

    /// The children of a directory, by name.
    pub fn children(&self) -> Option<&BTreeMap<String, Node>> {
        match self {
            Node::Directory(children) => Some(children),
            Node::File(_) => None,
        }
    }

    /// Prints the tree below this node.
    pub fn print(&self, depth: usize, text: &mut String) {
        let indent = depth * 2;
        match self {
            Node::File(content) => drop(writeln!(text, "{:indent$}{content}", "")),
            Node::Directory(children) => {
                for (name, child) in &**children {
                    let _ = writeln!(text, "{:indent$}{name}:", "");
                    child.print(depth + 1, text);
                }
            }
        }
    }
}

fn image_node(image: &Image) -> Node {
    let acls = image.security.acls.iter();
    let acls = directory(acls.map(|(id, acl)| (id.to_string(), file(acl_text(acl)))));
    let tokens = image.security.tokens.values();
    let tokens = tokens.map(|token| (token.token_id.to_string(), file(token_text(token))));
    let brokers = image.cluster.brokers.values();
    let brokers = brokers.map(|broker| (broker.id.to_string(), file(broker_text(broker))));
    let controllers = image.cluster.controllers.values();
    let controllers = controllers.map(|node| (node.id.to_string(), file(controller_text(node))));
    directory_of([
        ("acls", directory_of([("byId", acls)])),
        ("clientQuotas", quotas(image)),
        (
            "cluster",
            directory_of([
                ("brokers", directory(brokers)),
                ("controllers", directory(controllers)),
            ]),
        ),
        ("configs", configs(image)),
        ("delegationToken", directory(tokens)),
        ("features", features(image)),
        (
            "producerIds",
            directory_of([("nextProducerId", file(image.next_producer_id.unwrap_or(-1)))]),
        ),
        ("provenance", file(provenance(image))),
        ("scram", scram(image)),
        ("topics", topics(image)),
    ])
}

fn provenance(image: &Image) -> String {
    let last = &image.provenance;
    let time = output::timestamp(last.timestamp.0)
        .replace(' ', "T")
        .replace(',', ".");
    // As in Java, trailing zeros are omitted.
    let time = time.trim_end_matches('0').trim_end_matches('.');
    format!(
        "offset {}, epoch {}, time {time}Z[UTC]",
        last.offset.0, last.epoch.0
    )
}

fn quotas(image: &Image) -> Node {
    let escaped = |text: &str| {
        let text = text.replace('\\', "\\\\");
        text.replace('(', "\\(").replace(')', "\\)")
    };
    let name = |entity: &[(Str, Option<Str>)]| {
        let part = |(kind, name): &(Str, Option<Str>)| {
            let kind = match kind.as_str() {
                "client-id" => "clientId",
                kind => kind,
            };
            // A default has no name.
            name.as_ref()
                .map(|name| format!("{kind}({})", escaped(name)))
        };
        let parts: Vec<String> = entity.iter().filter_map(part).collect();
        parts.join("_")
    };
    let quotas = image.quotas.iter().map(|(entity, values)| {
        let values = values.iter();
        let values = values.map(|(key, value)| (key.to_string(), file(format_args!("{value:?}"))));
        (name(entity), directory(values))
    });
    directory(quotas)
}

fn configs(image: &Image) -> Node {
    let name = |resource: &ConfigResource| {
        let kind = match resource.kind {
            ConfigResource::TOPIC => "TOPIC",
            ConfigResource::BROKER => "BROKER",
            ConfigResource::BROKER_LOGGER => "BROKER_LOGGER",
            ConfigResource::CLIENT_METRICS => "CLIENT_METRICS",
            ConfigResource::GROUP => "GROUP",
            _ => "UNKNOWN",
        };
        if resource.name.is_empty() {
            kind.to_owned()
        } else {
            format!("{kind}:{}", resource.name)
        }
    };
    let configs = image.configs.iter().map(|(resource, values)| {
        let values = values
            .iter()
            .map(|(key, value)| (key.to_string(), file(value)));
        (name(resource), directory(values))
    });
    directory(configs)
}

fn features(image: &Image) -> Node {
    let version = match image.features.metadata_version() {
        Some(version) => format!("Optional[{}]", version.name()),
        None => "Optional.empty".into(),
    };
    let finalized = image
        .features
        .finalized()
        .filter(|(name, _)| name.as_str() != milena_metadata::METADATA_VERSION);
    let mut all: Vec<(String, Node)> = finalized
        .map(|(name, level)| (format!("finalized_{name}"), file(level)))
        .collect();
    all.push(("metadataVersion".into(), file(version)));
    directory(all)
}

fn scram(image: &Image) -> Node {
    let mechanism_node = |mechanism: i8| {
        let all = image.security.scram.iter();
        let credentials = all.filter(|((other, _), _)| *other == mechanism);
        directory(
            credentials
                .map(|((_, user), credential)| (user.to_string(), file(scram_text(credential)))),
        )
    };
    directory_of([
        ("SCRAM-SHA-256", mechanism_node(1)),
        ("SCRAM-SHA-512", mechanism_node(2)),
    ])
}

fn topics(image: &Image) -> Node {
    let mut by_id = BTreeMap::new();
    let mut by_name = BTreeMap::new();
    for topic in image.topics.iter() {
        let node = topic_node(topic);
        by_id.insert(topic.id.to_string(), node.clone());
        by_name.insert(topic.name.to_string(), node);
    }
    directory_of([("byId", directory(by_id)), ("byName", directory(by_name))])
}

fn topic_node(topic: &Topic) -> Node {
    let partitions = topic.partitions.iter();
    let partitions =
        partitions.map(|(index, partition)| (index.to_string(), file(partition_text(partition))));
    let attributes = [
        ("id".to_owned(), file(topic.id)),
        ("name".to_owned(), file(&topic.name)),
    ];
    directory(partitions.chain(attributes))
}

/// `[a, b]`
fn list<T: std::fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(", "))
}

fn partition_text(partition: &Partition) -> String {
    let recovery = match partition.leader_recovery_state {
        LeaderRecoveryState::Recovered => "RECOVERED",
        LeaderRecoveryState::Recovering => "RECOVERING",
    };
    format!(
        "PartitionRegistration(replicas={}, directories={}, isr={}, removingReplicas={}, addingReplicas={}, elr={}, lastKnownElr={}, leader={}, leaderRecoveryState={recovery}, leaderEpoch={}, partitionEpoch={})",
        list(&partition.replicas),
        list(&partition.directories),
        list(&partition.isr),
        list(&partition.removing_replicas),
        list(&partition.adding_replicas),
        list(&partition.elr),
        list(&partition.last_known_elr),
        partition.leader,
        partition.leader_epoch,
        partition.partition_epoch,
    )
}

fn listeners(listeners: &BTreeMap<Str, Endpoint>) -> String {
    list(listeners.iter().map(|(name, endpoint)| {
        let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        let protocol = usize::try_from(endpoint.security_protocol).ok();
        let protocol = protocol
            .and_then(|at| protocols.get(at))
            .unwrap_or(&"UNKNOWN");
        format!(
            "Endpoint(listenerName='{name}', securityProtocol={protocol}, host='{}', port={})",
            endpoint.host, endpoint.port
        )
    }))
}

fn supported(features: &BTreeMap<Str, VersionRange>) -> String {
    let range =
        |(name, range): (&Str, &VersionRange)| format!("{name}: {}-{}", range.min, range.max);
    let ranges: Vec<String> = features.iter().map(range).collect();
    format!("{{{}}}", ranges.join(", "))
}

fn broker_text(broker: &Broker) -> String {
    let rack = match &broker.rack {
        Some(rack) => format!("Optional[{rack}]"),
        None => "Optional.empty".into(),
    };
    format!(
        "BrokerRegistration(id={}, epoch={}, incarnationId={}, listeners={}, supportedFeatures={}, rack={rack}, fenced={}, inControlledShutdown={}, isMigratingZkBroker={}, directories={}, cordonedDirectories={})",
        broker.id,
        broker.epoch,
        broker.incarnation,
        listeners(&broker.listeners),
        supported(&broker.features),
        broker.fenced,
        broker.in_controlled_shutdown,
        broker.migrating_zk,
        list(&broker.directories),
        list(broker.cordoned_directories.iter().flatten()),
    )
}

fn controller_text(node: &ControllerNode) -> String {
    format!(
        "ControllerRegistration(id={}, incarnationId={}, zkMigrationReady={}, listeners={}, supportedFeatures={})",
        node.id,
        node.incarnation,
        node.zk_migration_ready,
        listeners(&node.listeners),
        supported(&node.features),
    )
}

fn scram_text(credential: &UserScramCredentialRecord) -> String {
    format!(
        "ScramCredentialData(salt={}, storedKey={}, serverKey={}, iterations={})",
        HEXLOWER.encode(&credential.salt),
        HEXLOWER.encode(&credential.stored_key),
        HEXLOWER.encode(&credential.server_key),
        credential.iterations,
    )
}

/// The name of an ACL enum code. The first two codes are UNKNOWN and ANY.
fn code(names: &[&'static str], code: i8) -> &'static str {
    let at = usize::try_from(code)
        .ok()
        .and_then(|code| code.checked_sub(2));
    at.and_then(|at| names.get(at))
        .copied()
        .unwrap_or("UNKNOWN")
}

fn acl_text(acl: &AccessControlEntryRecord) -> String {
    let resources = [
        "TOPIC",
        "GROUP",
        "CLUSTER",
        "TRANSACTIONAL_ID",
        "DELEGATION_TOKEN",
        "USER",
    ];
    let patterns = ["MATCH", "LITERAL", "PREFIXED"];
    let operations = [
        "ALL",
        "READ",
        "WRITE",
        "CREATE",
        "DELETE",
        "ALTER",
        "DESCRIBE",
        "CLUSTER_ACTION",
        "DESCRIBE_CONFIGS",
        "ALTER_CONFIGS",
        "IDEMPOTENT_WRITE",
        "CREATE_TOKENS",
        "DESCRIBE_TOKENS",
        "TWO_PHASE_COMMIT",
    ];
    format!(
        "StandardAcl(resourceType={}, resourceName={}, patternType={}, principal={}, host={}, operation={}, permissionType={})",
        code(&resources, acl.resource_type),
        acl.resource_name,
        code(&patterns, acl.pattern_type),
        acl.principal,
        acl.host,
        code(&operations, acl.operation),
        code(&["DENY", "ALLOW"], acl.permission_type),
    )
}

fn token_text(token: &DelegationTokenRecord) -> String {
    let renewers: Vec<&str> = token.renewers.iter().map(Str::as_str).collect();
    format!(
        "DelegationTokenDatatokenId={}(owner={}(tokenRequester={}(renewers={}, issueTimestamp={}, maxTimestamp={}), expiryTimestamp={}",
        token.token_id,
        token.owner,
        token.requester,
        renewers.join(" "),
        token.issue_timestamp,
        token.max_timestamp,
        token.expiration_timestamp,
    )
}
