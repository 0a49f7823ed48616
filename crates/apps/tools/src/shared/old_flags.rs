//! Command lines from the time of Apache Kafka 2.5, which many scripts and tutorials still use.

use std::time::Duration;

use milena_cli::connect;
use milena_cli::output::shell_word;
use milena_client::{Client, ClientConfig};
use milena_config::Properties;
use milena_zk_migration::{FindOldCluster, ZooKeeperStart};

use super::{hints, zookeeper};

const BOOTSTRAP_SERVER: &str = "--bootstrap-server";
/// The tools in which `--broker-list` was the name of `--bootstrap-server`.
const BROKER_LIST_TOOLS: [&str; 5] = [
    "kafka-console-producer",
    "kafka-consumer-perf-test",
    "kafka-get-offsets",
    "kafka-verifiable-consumer",
    "kafka-verifiable-producer",
];
/// The tools that accept `--zookeeper`. They act through a broker, because nodes do not read changes from ZooKeeper.
const ZOOKEEPER_TOOLS: [&str; 2] = ["kafka-configs", "kafka-topics"];
/// How long each listener has to respond.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The classes of the tools, without their packages, which have changed between Kafka's releases.
const CLASSES: &[(&str, &str)] = &[
    ("AclCommand", "kafka-acls"),
    ("BrokerApiVersionsCommand", "kafka-broker-api-versions"),
    ("ClientMetricsCommand", "kafka-client-metrics"),
    ("ClusterTool", "kafka-cluster"),
    ("ConfigCommand", "kafka-configs"),
    ("ConsoleConsumer", "kafka-console-consumer"),
    ("ConsoleProducer", "kafka-console-producer"),
    ("ConsoleShareConsumer", "kafka-console-share-consumer"),
    ("ConsumerGroupCommand", "kafka-consumer-groups"),
    ("ConsumerPerformance", "kafka-consumer-perf-test"),
    ("DelegationTokenCommand", "kafka-delegation-tokens"),
    ("DeleteRecordsCommand", "kafka-delete-records"),
    ("DumpLogSegments", "kafka-dump-log"),
    ("EndToEndLatency", "kafka-e2e-latency"),
    ("FeatureCommand", "kafka-features"),
    ("GetOffsetShell", "kafka-get-offsets"),
    ("GroupsCommand", "kafka-groups"),
    ("JmxTool", "kafka-jmx"),
    ("LeaderElectionCommand", "kafka-leader-election"),
    ("LogDirsCommand", "kafka-log-dirs"),
    ("MetadataQuorumCommand", "kafka-metadata-quorum"),
    ("MetadataShell", "kafka-metadata-shell"),
    ("ProducerPerformance", "kafka-producer-perf-test"),
    ("ReassignPartitionsCommand", "kafka-reassign-partitions"),
    ("ReplicaVerificationTool", "kafka-replica-verification"),
    ("ShareConsumerPerformance", "kafka-share-consumer-perf-test"),
    ("ShareGroupCommand", "kafka-share-groups"),
    ("StorageTool", "kafka-storage"),
    ("StreamsGroupCommand", "kafka-streams-groups"),
    ("StreamsResetter", "kafka-streams-application-reset"),
    ("TopicCommand", "kafka-topics"),
    ("TransactionsCommand", "kafka-transactions"),
    ("VerifiableConsumer", "kafka-verifiable-consumer"),
    ("VerifiableProducer", "kafka-verifiable-producer"),
    ("VerifiableShareConsumer", "kafka-verifiable-share-consumer"),
];

/// The tool that `kafka-run-class` runs for a Java class, such as `kafka.tools.GetOffsetShell`.
pub fn tool_of_class(class: &str) -> Option<&'static str> {
    let name = class.strip_prefix("org.apache.").unwrap_or(class);
    let (_, name) = name.strip_prefix("kafka.")?.rsplit_once('.')?;
    let mut classes = CLASSES.iter();
    classes.find_map(|(class, tool)| (*class == name).then_some(*tool))
}

/// Replaces `--broker-list` and `--zookeeper` with `--bootstrap-server`, in the tools that had them.
pub fn translate(tool: &str, args: &mut Vec<String>, find: FindOldCluster) -> Result<(), String> {
    if flag(args, BOOTSTRAP_SERVER).is_some() || args.iter().any(|arg| arg == "--help") {
        return Ok(());
    }
    if BROKER_LIST_TOOLS.contains(&tool)
        && let Some((range, servers)) = flag(args, "--broker-list")
    {
        args.splice(range, [BOOTSTRAP_SERVER.to_owned(), servers]);
    }
    if ZOOKEEPER_TOOLS.contains(&tool)
        && let Some((range, connect)) = flag(args, "--zookeeper")
    {
        let config = flag(args, "--command-config").map(|(_, path)| connect::load(&path));
        let config = config.transpose()?.unwrap_or_default();
        let advice = without_zookeeper(tool, args, range.clone());
        let server = find_broker(&connect, &config, find, &advice).map_err(|reason| {
            format!(
                "{reason}. Nothing was changed: with --zookeeper, {tool} acts through a running broker. {advice}"
            )
        })?;
        args.splice(range, [BOOTSTRAP_SERVER.to_owned(), server]);
    }
    Ok(())
}

/// Advises the same command line with a broker's address in place of the arguments in `range`.
fn without_zookeeper(tool: &str, args: &[String], range: std::ops::Range<usize>) -> String {
    let server = format!("{BOOTSTRAP_SERVER} localhost:9092");
    // Its value can be a password, which must not reach a log.
    if flag(args, "--add-config").is_some() {
        return format!("To connect to a broker directly, replace --zookeeper with `{server}`");
    }
    let mut words: Vec<String> = args.iter().map(|arg| shell_word(arg)).collect();
    words.splice(range, [server]);
    format!(
        "To connect to a broker directly, run `{} {}`",
        hints::command(tool),
        words.join(" ")
    )
}

/// The position and the value of `--name value` or `--name=value`.
fn flag(args: &[String], name: &str) -> Option<(std::ops::Range<usize>, String)> {
    args.iter().enumerate().find_map(|(at, arg)| {
        Some(match arg.strip_prefix(name)? {
            "" => (at..at + 2, args.get(at + 1)?.clone()),
            rest => (at..at + 1, rest.strip_prefix('=')?.to_owned()),
        })
    })
}

/// The first listener in ZooKeeper that a client with this configuration reaches.
fn find_broker(
    connect: &str,
    config: &connect::Properties,
    find: FindOldCluster,
    advice: &str,
) -> Result<String, String> {
    let mut properties = Properties::default();
    properties.set("zookeeper.connect", connect);
    let start = ZooKeeperStart::read(&properties).map_err(|error| error.to_string())?;
    let (start, _) = start.ok_or("--zookeeper names no server")?;
    let brokers = zookeeper::connect(find, start, advice)?.broker_endpoints()?;
    let protocol = config.get("security.protocol");
    let protocol = protocol.map_or("PLAINTEXT", |protocol| protocol.trim());
    let mut failures = Vec::new();
    for (listener_protocol, address) in brokers.endpoints {
        if listener_protocol.eq_ignore_ascii_case(protocol) {
            match check_broker(&address, config, brokers.cluster_id.as_deref()) {
                Ok(()) => return Ok(address),
                Err(cause) => failures.push(format!("{address} ({cause})")),
            }
        }
    }
    Err(if failures.is_empty() {
        format!("No broker with a {protocol} listener is registered in the ZooKeeper at {connect}")
    } else {
        let failures = failures.join(", ");
        format!("No broker in the ZooKeeper at {connect} is reachable: {failures}")
    })
}

/// An address such as `localhost:9092` can lead to another cluster from here.
fn check_broker(
    address: &str,
    config: &connect::Properties,
    cluster_id: Option<&str>,
) -> Result<(), String> {
    let mut config = config.clone();
    config.insert("bootstrap.servers".into(), address.into());
    let config = ClientConfig::new(&config).map_err(|error| error.to_string())?;
    let mut client = Client::new(config, connect::seed());
    let response = milena_client::run(async {
        tokio::time::timeout(BROKER_TIMEOUT, client.metadata_once(Some(&[]), false)).await
    });
    let response = response.map_err(|_| "no response")?;
    let response = response.map_err(|error| error.to_string())?;
    match cluster_id.zip(response.cluster_id.as_deref()) {
        Some((expected, actual)) if expected != actual => {
            Err(format!("it belongs to cluster {actual}, not {expected}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tool_has_a_class() {
        let tools: std::collections::BTreeSet<_> = CLASSES.iter().map(|(_, tool)| *tool).collect();
        assert_eq!(tools, crate::NAMES.iter().copied().collect());
        for package in ["kafka.tools", "org.apache.kafka.tools.consumer"] {
            let tool = tool_of_class(&format!("{package}.ConsoleConsumer"));
            assert_eq!(tool, Some("kafka-console-consumer"));
        }
        assert_eq!(tool_of_class("com.example.ConsoleConsumer"), None);
    }

    #[test]
    fn the_advice_repeats_no_password() {
        let line = "--zookeeper z --alter --add-config SCRAM-SHA-256=[password=secret]";
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let advice = without_zookeeper("kafka-configs", &args, 0..2);
        assert!(advice.contains(BOOTSTRAP_SERVER) && !advice.contains("secret"));
    }

    #[test]
    fn a_broker_list_is_renamed_only_if_it_meant_servers() {
        let translated = |tool, line: &str| {
            let mut args = line.split(' ').map(str::to_owned).collect();
            translate(tool, &mut args, |_| panic!("no ZooKeeper is needed")).unwrap();
            args.join(" ")
        };
        for line in ["--broker-list a:1 --topic t", "--broker-list=a:1 --topic t"] {
            let line = translated("kafka-console-producer", line);
            assert_eq!(line, "--bootstrap-server a:1 --topic t");
        }
        let ids = "--broker-list 1,2";
        assert_eq!(translated("kafka-log-dirs", ids), ids);
    }
}
