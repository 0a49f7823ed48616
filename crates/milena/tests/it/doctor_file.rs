//! `milena doctor FILE` before a move from Apache Kafka: the server's own checks, and the stored metadata.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use milena_base::Uuid;
use milena_node_dirs::metadata_log::metadata_partition_dir;
use milena_protocol::register_broker_record::BrokerFeature;
use milena_protocol::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, RegisterBrokerRecord, TopicRecord,
    ZkMigrationStateRecord,
};
use milena_records::Codec;
use milena_testkit::layout;

use crate::doctor::{doctor, single_node};
use crate::node::NodeDir;
use crate::wire::batch;

const REFUSAL: &str = "problem Milena does not start with this file: ";
const SASL: &str = "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0,X://127.0.0.1:0
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,X:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.x.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"b\";";
const OAUTH: &str = "sasl.enabled.mechanisms=OAUTHBEARER
listener.name.x.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
listener.name.x.oauthbearer.sasl.server.callback.handler.class=\
org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
sasl.oauthbearer.jwks.endpoint.url=file:///missing/keys.json";
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

fn with_lines(mut node_dir: NodeDir, lines: &str) -> NodeDir {
    for line in lines.lines() {
        let (key, value) = line.split_once('=').unwrap();
        node_dir = node_dir.with(key, value);
    }
    node_dir
}

fn write_properties(node_dir: &NodeDir) -> PathBuf {
    let file = node_dir.path().join("checked.properties");
    let lines = node_dir
        .properties
        .iter()
        .map(|(key, value)| format!("{key}={value}"));
    fs::write(&file, Vec::from_iter(lines).join("\n")).unwrap();
    file
}

/// The levels and messages of the findings for a node's current properties.
fn findings(node_dir: &NodeDir) -> Vec<String> {
    let file = write_properties(node_dir);
    let (findings, _) = doctor(&[file.to_str().unwrap()]);
    let texts = findings.into_iter().map(|finding| finding.text);
    // The stored certificates can be newer than this machine's clock.
    texts
        .filter(|text| !text.contains("is not valid yet"))
        .collect()
}

#[track_caller]
fn assert_findings(node_dir: &NodeDir, prefixes: &[&str]) {
    let found = findings(node_dir);
    assert_eq!(found.len(), prefixes.len(), "{found:#?}");
    for (finding, prefix) in found.iter().zip(prefixes) {
        assert!(finding.starts_with(prefix), "{found:#?}");
    }
}

/// TLS between brokers, with stores from the tests of the crate `tls`.
fn tls(key_store: &str, trust_store: &str) -> String {
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../security/tls/tests/stores");
    format!(
        "listeners=SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0\ninter.broker.listener.name=SSL\n\
         listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT\nssl.keystore.location={}\nssl.truststore.location={}",
        stores.join(key_store).display(),
        stores.join(trust_store).display()
    )
}

#[test]
fn the_doctor_reports_the_error_with_which_the_server_exits() {
    for lines in [
        "authorizer.class.name=com.example.Authorizer",
        "listener.name.x.plain.sasl.server.callback.handler.class=com.example.Ldap",
        "listener.name.x.plain.sasl.jaas.config=com.example.Module required;",
        "inter.broker.listener.name=X\nsasl.mechanism.inter.broker.protocol=PLAIN",
        "replica.selector.class=com.example.Selector",
        "remote.storage.url=file://bucket",
        "remote.storage.backup.interval.ms=5",
        "audit.log.path=/missing/audit.log",
        OAUTH,
        &tls("missing.pem", "ca.pem"),
        &tls("server.pem", "p521.pem"),
    ] {
        let node_dir = with_lines(with_lines(single_node(), SASL), lines);
        let found = findings(&node_dir);
        let reason = found
            .iter()
            .find_map(|finding| finding.strip_prefix(REFUSAL));
        let reason = reason.unwrap_or_else(|| panic!("{lines}: {found:?}"));
        let log = node_dir.start_expecting_failure();
        assert!(
            log.contains(reason.trim_end_matches('.')),
            "{reason}\n{log}"
        );
    }
}

#[test]
fn a_file_for_zookeeper_gets_the_same_checks() {
    let node_dir = NodeDir::unformatted();
    let file = node_dir.path().join("old.properties");
    for (line, is_refused) in [
        ("", false),
        ("replica.selector.class=com.example.Selector", true),
        ("zookeeper.metadata.migration.enable=true", true),
    ] {
        let data = node_dir.data();
        fs::write(
            &file,
            format!(
                "zookeeper.connect=127.0.0.1:1\nlog.dirs={}\n{line}",
                data.display()
            ),
        )
        .unwrap();
        let [port] = milena_testkit::free_ports();
        let (found, _) = doctor(&[
            file.to_str().unwrap(),
            "--bootstrap-server",
            &format!("127.0.0.1:{port}"),
        ]);
        assert_eq!(found[0].text.starts_with(REFUSAL), is_refused, "{found:?}");
    }
}

#[test]
fn the_directories_are_checked_beside_a_running_server() {
    let node_dir = single_node();
    let _node = node_dir.start();
    let dirs = format!(
        "{},{}",
        node_dir.data().display(),
        node_dir.path().join("typo").display()
    );
    let edited = single_node().with("log.dirs", &dirs);

    let found = findings(&edited);
    assert!(
        found
            .iter()
            .any(|finding| finding.contains("typo is not formatted")),
        "{found:?}"
    );
}

#[test]
fn the_checks_write_nothing() {
    let node_dir = with_lines(single_node(), SASL);
    let unused = node_dir.path().join("unused");
    fs::create_dir(&unused).unwrap();
    let lines = format!(
        "remote.storage.url=file://{0}/bucket\naudit.log.path={0}/audit.log",
        unused.display()
    );
    let node_dir = with_lines(node_dir, &lines);
    let count_files = || fs::read_dir(node_dir.data()).unwrap().count();
    let before = count_files();

    assert_findings(&node_dir, &[]);
    assert_eq!(count_files(), before);
    assert_eq!(fs::read_dir(unused).unwrap().count(), 0);
}

#[test]
fn an_unsupported_ca_is_found_beside_a_supported_one() {
    let advice = "advice Milena rejects the certificates that these trusted CAs have signed: CN=long curve (P-521)";
    assert_findings(
        &with_lines(single_node(), &tls("server.pem", "ca-and-p521.pem")),
        &[advice],
    );
    assert_findings(
        &with_lines(single_node(), &tls("signed-by-p521.pem", "ca-and-p521.pem")),
        &[
            "problem Milena's nodes cannot connect to listener SSL",
            advice,
        ],
    );
}

/// A node whose metadata log has these records.
fn with_metadata(records: &[MetadataRecord]) -> NodeDir {
    let node_dir = single_node();
    let values: Vec<_> = records
        .iter()
        .map(|record| record.encode(0).unwrap())
        .collect();
    let values: Vec<&[u8]> = values.iter().map(|value| &value[..]).collect();
    let mut bytes = batch(&values, 0, Codec::NONE).to_vec();
    // The checksum does not cover this field.
    bytes[layout::LEADER_EPOCH].copy_from_slice(&1i32.to_be_bytes());

    let segment = metadata_partition_dir(&node_dir.data()).join("00000000000000000000.log");
    fs::write(segment, bytes).unwrap();
    node_dir
}

fn level(feature_level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: "metadata.version".into(),
        feature_level,
    })
}

fn config(resource_type: i8, resource: &'static str, setting: &'static str) -> MetadataRecord {
    let (key, value) = setting.split_once('=').unwrap();
    MetadataRecord::Config(ConfigRecord {
        resource_type,
        resource_name: resource.into(),
        name: key.into(),
        value: Some(value.into()),
    })
}

#[test]
fn a_low_level_and_an_unfinished_migration_are_reported() {
    assert_findings(&with_metadata(&[level(25)]), &[]);
    assert_findings(
        &with_metadata(&[level(19)]),
        &["advice metadata.version is 3.7-IV4, which is too low for adding controllers"],
    );
    assert_findings(
        &with_metadata(&[level(6)]),
        &["problem Milena cannot load the metadata"],
    );

    let state = |zk_migration_state| {
        MetadataRecord::ZkMigrationState(ZkMigrationStateRecord { zk_migration_state })
    };
    let unfinished = ["problem Apache Kafka's migration from ZooKeeper is unfinished"];
    assert_findings(&with_metadata(&[state(2)]), &unfinished);
    assert_findings(&with_metadata(&[state(2), state(1)]), &unfinished);
    assert_findings(&with_metadata(&[state(1), state(3)]), &[]);
}

#[test]
fn the_key_of_a_migration_counts_only_without_metadata() {
    for (node_dir, is_reported) in [(single_node(), true), (with_metadata(&[level(25)]), false)] {
        let found = findings(&node_dir.with("zookeeper.metadata.migration.enable", "true"));
        let has_problem = found.iter().any(|finding| finding.starts_with("problem"));
        assert_eq!(has_problem, is_reported, "{found:?}");
    }
}

#[test]
fn metadata_after_a_gap_is_listed_as_not_checked() {
    let node_dir = with_metadata(&[level(25)]);
    let segment = metadata_partition_dir(&node_dir.data()).join("00000000000000000009.log");
    fs::write(segment, b"").unwrap();

    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    let output = command
        .arg("doctor")
        .arg(write_properties(&node_dir))
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(
        printed.contains("NOT CHECKED metadata: the records from offset 1 on"),
        "{printed}"
    );
}

#[test]
fn stored_configs_that_milena_ignores_are_reported() {
    let node_dir = with_metadata(&[
        config(TOPIC, "fine", "segment.bytes=1048576"),
        config(TOPIC, "tiny", "segment.bytes=1000"),
        config(TOPIC, "old", "message.timestamp.difference.max.ms=1"),
        config(BROKER, "", "log.message.timestamp.difference.max.ms=1"),
        config(BROKER, "", "log.retention.ms=1"),
        config(BROKER, "1", "log.segment.bytes=1000"),
        config(BROKER, "1", "listeners=PLAINTEXT://:1"),
    ]);
    assert_findings(
        &node_dir,
        &[
            "advice Milena ignores message.timestamp.difference.max.ms of 1 topic (old)",
            "advice Milena ignores segment.bytes of 1 topic (tiny)",
            "advice Milena ignores the dynamic config log.message.timestamp.difference.max.ms",
            "advice The dynamic config listeners has no effect",
            "advice Milena starts with this warning: dynamic config log.segment.bytes ignored",
        ],
    );
}

#[test]
fn a_changed_default_is_reported_for_the_topics_that_rely_on_it() {
    let topic = |id: u8, name: &'static str| {
        MetadataRecord::Topic(TopicRecord {
            name: name.into(),
            topic_id: Uuid([id; 16]),
        })
    };
    let cluster = |max_supported_version| {
        let supported = BrokerFeature {
            name: "metadata.version".into(),
            min_supported_version: 7,
            max_supported_version,
        };
        with_metadata(&[
            MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                broker_id: 1,
                features: vec![supported],
                ..Default::default()
            }),
            topic(1, "plain"),
            topic(2, "limited"),
            topic(3, "stamped"),
            topic(4, "__consumer_offsets"),
            config(TOPIC, "limited", "message.timestamp.after.max.ms=1"),
            config(TOPIC, "stamped", "message.timestamp.type=LogAppendTime"),
        ])
    };

    assert_findings(
        &cluster(21),
        &[
            "advice Unlike Kafka 3, Milena rejects records dated over an hour ahead, in 1 topic (plain)",
        ],
    );
    assert_findings(
        &cluster(21).with("log.message.timestamp.after.max.ms", "1"),
        &[],
    );
    assert_findings(&cluster(25), &[]);
}
