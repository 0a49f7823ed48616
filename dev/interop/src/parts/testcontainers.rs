//! Replays the start sequences of Testcontainers' Kafka modules in the image's root file system, without Docker.
//!
//! Each module sets variables, runs a start script in the container, and waits for a line in the log. Then a record is
//! produced and consumed in a group. The client listener must advertise a mapped port.

use std::fs;
use std::path::Path;
use std::process::Command;

use milena_xtask::release::run_checked;

use super::image::{build_root, clear_data, run_container};
use super::prerequisites;
use super::server::milena;

/// The start sequence of one module.
pub struct Module {
    name: &'static str,
    /// Groups of variables, which are separated by spaces. A later value replaces an earlier one.
    variables: &'static [&'static str],
    /// The steps of the start script, which `sh` runs.
    steps: &'static [&'static str],
    /// A regular expression for the line on standard output that the module waits for.
    ready: &'static str,
    /// Further checks.
    check: &'static str,
}

const COMMON: &str = "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092 KAFKA_BROKER_ID=1 \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT KAFKA_INTER_BROKER_LISTENER_NAME=BROKER \
    KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1";
const TUNED: &str = "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1 KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0 \
    KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807";
const KRAFT: &str = "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094 \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT \
    KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER \
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094";
const IDS: &str = "KAFKA_NODE_ID=1 CLUSTER_ID=AAAAAAAAQACAAAAAAAAAAQ";
const SASL_SSL: &str = "KAFKA_LISTENERS=SECURE://0.0.0.0:9096,PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094 \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL,CONTROLLER:PLAINTEXT \
    KAFKA_SSL_PROTOCOL=TLSv1.2 KAFKA_SSL_KEYSTORE_LOCATION=/etc/kafka/secrets/server.pfx KAFKA_SSL_KEYSTORE_TYPE=PKCS12 \
    KAFKA_SSL_KEYSTORE_PASSWORD=sesame KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512";
/// This variable has a space in its value and hyphens in its name.
const SCRAM_LOGIN: &str = "KAFKA_LISTENER_NAME_SECURE_SCRAM-SHA-512_SASL_JAAS_CONFIG=\
    org.apache.kafka.common.security.scram.ScramLoginModule required;";

const ADVERTISE: &str =
    "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:32768,BROKER://$(hostname -i):9092";
const ADVERTISE_SECURE: &str =
    "KAFKA_ADVERTISED_LISTENERS=$KAFKA_ADVERTISED_LISTENERS,SECURE://localhost:9096";
const EMBED_ZOOKEEPER: &str =
    "printf 'clientPort=2181\\ndataDir=/var/lib/zookeeper/data\\n' > /tmp/zookeeper.properties
zookeeper-server-start /tmp/zookeeper.properties &
export KAFKA_ZOOKEEPER_CONNECT=localhost:2181";
const EMPTY_ENSURE: &str = "echo > /etc/confluent/docker/ensure";
const APPEND_FORMAT: &str = r#"sed -i /KAFKA_ZOOKEEPER_CONNECT/d /etc/confluent/docker/configure
echo 'kafka-storage format --ignore-formatted -t "${CLUSTER_ID:-$(kafka-storage random-uuid)}" -c /etc/kafka/kafka.properties' \
    >> /etc/confluent/docker/configure"#;
const APPEND_SCRAM: &str = r#"echo 'kafka-storage format --ignore-formatted -t $CLUSTER_ID -c /etc/kafka/kafka.properties \
    --add-scram "SCRAM-SHA-512=[name=alice,password=sesame]"' >> /etc/confluent/docker/configure"#;
const STEP_BY_STEP: &str = ". /etc/confluent/docker/bash-config
/etc/confluent/docker/configure
/etc/confluent/docker/launch";
const CONFLUENT_RUN: &str = "/etc/confluent/docker/run";
const APACHE_RUN: &str = "/etc/kafka/docker/run";

const RUNNING: &str = "Transitioning from RECOVERY to RUNNING";
const STARTED: &str = "Kafka Server started";
const ZOOKEEPER_STARTED: &str = r"\[KafkaServer id=1\] started";

/// The first request follows the ready line at once, and is not retried.
const CHECK_SCRIPT: &str = r#"milena container health
cub kafka-ready -b localhost:9093 1 0
test "$(ps -o uid= -C milena | sort -n | tail -1)" -eq 1000
at="--bootstrap-server localhost:9092 --topic test"
echo record | timeout 60 kafka-console-producer $at
test "$(timeout 60 kafka-console-consumer $at --group group --from-beginning --max-messages 1)" = record"#;
const SCRAM_CHECK: &str = r#"printf '%s\n' security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-512 ssl.truststore.type=PEM \
    ssl.truststore.location=/etc/kafka/secrets/server.pem \
    'sasl.jaas.config=ScramLoginModule required username="alice" password="sesame";' > /tmp/alice
cub kafka-ready -b localhost:9096 -c /tmp/alice 1 10"#;
const CHANGE_ADDRESS: &str = r#"changed='Checking need to trigger auto leader balancing'
test -z "$(grep "$changed" /tmp/stdout)"
kafka-configs --alter --bootstrap-server 0.0.0.0:9092 --entity-type brokers --entity-name 1 \
    --add-config 'advertised.listeners=[PLAINTEXT://127.0.0.1:32768,BROKER://localhost:9092]' &
timeout 60 sh -c "until grep -q '$changed' /tmp/stdout; do sleep .01; done""#;
/// Reads the advertised port from a Metadata response of version 1, because the tools would try to connect to it.
const MAPPED: &str = r#"exec 3<> /dev/tcp/localhost/9093
printf '\0\0\0\16\0\3\0\1\0\0\0\1\0\0\0\0\0\0' >&3
test $(timeout 20 head -c 31 <&3 | tail -c 4 | od -An -tu4 --endian=big) = 32768"#;
const KEY_STORE: &str = "cd \"$0\" && openssl req -x509 -newkey rsa:2048 -nodes -keyout server.key -out server.pem -subj /CN=localhost \
    -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE 2> /dev/null \
    && openssl pkcs12 -export -inkey server.key -in server.pem -out server.pfx -passout pass:sesame && chmod 644 server.pfx";

/// The part `image` replays this module too.
pub const GO: Module = Module {
    name: "Go",
    variables: &[
        COMMON,
        TUNED,
        KRAFT,
        "KAFKA_NODE_ID=1 KAFKA_REST_BOOTSTRAP_SERVERS=BROKER://0.0.0.0:9092",
    ],
    steps: &[ADVERTISE, APPEND_FORMAT, EMPTY_ENSURE, STEP_BY_STEP],
    ready: RUNNING,
    // Apache's default id would show that the appended command did not format the directory.
    check: "grep ^cluster.id= /var/lib/kafka/data/meta.properties | grep -v 5L6g3nShT",
};

/// The part `image` replays this module too. It changes the address after the start, and waits for a line in the log.
pub const RUST_CONFLUENT: Module = Module {
    name: "Rust, confluent::Kafka",
    variables: &[
        COMMON,
        "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://localhost:9092",
        "KAFKA_ZOOKEEPER_CONNECT=localhost:2181 CLUSTER_ID=AAAAAAAAQACAAAAAAAAAAQ",
    ],
    steps: &[EMBED_ZOOKEEPER, STEP_BY_STEP],
    ready: "Creating new log file",
    check: CHANGE_ADDRESS,
};

const MODULES: &[Module] = &[
    GO,
    RUST_CONFLUENT,
    Module {
        name: "Java, KafkaContainer",
        variables: &[COMMON, TUNED, KRAFT, IDS],
        steps: &[ADVERTISE, APACHE_RUN],
        ready: RUNNING,
        check: "",
    },
    Module {
        name: "Java, ConfluentKafkaContainer",
        variables: &[COMMON, TUNED, KRAFT, IDS],
        steps: &[ADVERTISE, CONFLUENT_RUN],
        ready: RUNNING,
        check: "",
    },
    Module {
        name: "Java, the deprecated class with ZooKeeper",
        variables: &[COMMON, TUNED],
        steps: &[ADVERTISE, EMPTY_ENSURE, EMBED_ZOOKEEPER, CONFLUENT_RUN],
        ready: ZOOKEEPER_STARTED,
        check: "nc -z localhost 2181",
    },
    Module {
        name: "Java, the deprecated class with KRaft",
        variables: &[COMMON, TUNED, KRAFT, IDS],
        steps: &[ADVERTISE, APPEND_FORMAT, CONFLUENT_RUN],
        ready: RUNNING,
        check: "",
    },
    Module {
        name: "Python with ZooKeeper",
        variables: &[COMMON, TUNED],
        steps: &[EMBED_ZOOKEEPER, ADVERTISE, STEP_BY_STEP],
        ready: ZOOKEEPER_STARTED,
        check: "",
    },
    Module {
        name: "Python with KRaft",
        variables: &[COMMON, TUNED, KRAFT, IDS],
        steps: &[APPEND_FORMAT, ADVERTISE, STEP_BY_STEP],
        ready: STARTED,
        check: "",
    },
    Module {
        name: "Node with a SASL_SSL listener",
        variables: &[
            COMMON,
            TUNED,
            KRAFT,
            IDS,
            SASL_SSL,
            SCRAM_LOGIN,
            "KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE=false",
        ],
        steps: &[ADVERTISE, ADVERTISE_SECURE, APPEND_SCRAM, CONFLUENT_RUN],
        // This module waits for the image's health check, or for the ports.
        ready: "serves on",
        check: SCRAM_CHECK,
    },
    Module {
        name: "Rust, apache::Kafka",
        variables: &[COMMON, KRAFT, "CLUSTER_ID=AAAAAAAAQACAAAAAAAAAAQ"],
        steps: &[ADVERTISE, APACHE_RUN],
        ready: STARTED,
        check: "",
    },
];

pub fn run() -> Result<(), String> {
    prerequisites::root()?;
    let temp_dir = milena_testkit::temp_dir();
    let root = build_root(temp_dir.path())?;
    let secrets = root.join("etc/kafka/secrets");
    run_checked(Command::new("sh").args(["-c", KEY_STORE]).arg(secrets))?;
    MODULES.iter().try_for_each(|module| replay(&root, module))
}

pub fn replay(root: &Path, module: &Module) -> Result<(), String> {
    let Module {
        name, ready, check, ..
    } = module;
    clear_data(root)?;
    let script = format!("exec > /tmp/stdout\n{}\n", module.steps.join("\n"));
    fs::write(root.join("tmp/start"), script).map_err(|error| error.to_string())?;
    let variables = module.variables.iter().flat_map(|group| {
        let count = if *group == SCRAM_LOGIN { 1 } else { usize::MAX };
        group.splitn(count, ' ')
    });
    let wait =
        format!("timeout 60 sh -c 'until grep -qs \"{ready}\" /tmp/stdout; do sleep .05; done'");
    let checks = format!("set -ex\n{wait}\n{CHECK_SCRIPT}\n{check}\n{MAPPED}");
    let output = run_container(
        root,
        "sh /tmp/start",
        &checks,
        &variables.collect::<Vec<_>>(),
    )?;
    // The module has edited the image's scripts.
    run_checked(
        Command::new(milena()?)
            .args(["install-tools", "--image"])
            .arg(root),
    )?;
    if !output.contains("used: 0\n") {
        return Err(format!("Testcontainers for {name}: {output}"));
    }
    println!("  Testcontainers for {name}: the node starts and serves");
    Ok(())
}
