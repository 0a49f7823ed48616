//! Tests the container image without Docker. It builds the root file system, starts the entry point with the variables
//! that Compose files set for the four common images, and runs typical health checks and scripts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::release::run_checked;
use milena_xtask::{files, licenses};

use super::server::milena;
use super::{prerequisites, python, testcontainers};

/// Each image with its start command and the variables from its examples.
const IMAGES: &[(&str, &str, &[&str])] = &[
    (
        "wurstmeister/kafka beside wurstmeister/zookeeper",
        "start-kafka.sh",
        &[
            "KAFKA_ADVERTISED_HOST_NAME=127.0.0.1",
            "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181",
        ],
    ),
    (
        "wurstmeister/kafka",
        "start-kafka.sh",
        &[
            "KAFKA_ADVERTISED_HOST_NAME=127.0.0.1",
            "KAFKA_CREATE_TOPICS=waits:1:3,made:2:1:compact",
        ],
    ),
    (
        "bitnami/kafka",
        "/opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh",
        &[
            "KAFKA_CFG_NODE_ID=0",
            "KAFKA_CFG_PROCESS_ROLES=controller,broker",
            "KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093",
            "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093",
            "KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER",
        ],
    ),
    (
        "confluentinc/cp-kafka",
        "/etc/confluent/docker/run",
        &[
            "CLUSTER_ID=MkU3OEVBNTcwNTJENDM2Qk",
            "KAFKA_NODE_ID=1",
            "KAFKA_PROCESS_ROLES=broker,controller",
            "KAFKA_LISTENERS=PLAINTEXT://kafka:29092,CONTROLLER://kafka:29093,PLAINTEXT_HOST://0.0.0.0:9092",
            "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka:29093",
            "KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
            "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1",
            "KAFKA_HEAP_OPTS=-Xmx1g",
        ],
    ),
    ("apache/kafka", "/etc/kafka/docker/run", &[]),
    (
        "apache/kafka with `user: 54321:0`",
        "chroot --userspec=54321:0 / /etc/kafka/docker/run",
        &[],
    ),
    (
        "apache/kafka with `cap_drop: [ALL]`",
        "/etc/kafka/docker/run",
        // `env` runs this after the variables. Only entering the root file system needs a capability.
        &["setpriv", "--bounding-set=-all,+sys_chroot"],
    ),
];

/// The script to run in a started container. It exits at the first failing line.
const CHECK_SCRIPT: &str = r#"set -e
timeout 20 cub kafka-ready -b localhost:9092 1 15
timeout 5 milena container health
grep -q 'BEGIN CERTIFICATE' /etc/ssl/certs/ca-certificates.crt
test -z "$(cat /etc/hostname /etc/resolv.conf)"
at="--bootstrap-server localhost:9092"
timeout 5 milena container health --if-server
test "$(id -u appuser)" = 1000
test "$(LANG=C.UTF-8 bash -c 'a=한글; echo ${#a}')" = 2
{ less --version; vi --version; gzip --version; TERM=xterm clear; } > /dev/null
# Health checks as compose files have them.
nc -z localhost 9092
echo > /dev/tcp/localhost/9092
timeout 10 kafka-broker-api-versions $at > /dev/null
timeout 10 /opt/kafka/bin/kafka-cluster.sh cluster-id $at
ps aux | grep -q '[k]afka'
# An init service runs the image with a shell in place of the server, and asks by the service's name.
timeout 20 /bin/sh -c 'until kafka-topics --bootstrap-server kafka:9092 --list; do sleep 1; done
  kafka-topics --bootstrap-server kafka:9092 --create --if-not-exists --topic init --partitions 1 --replication-factor 1'
timeout 10 kafka-topics.sh --create $at --replication-factor 1 --partitions 1 --topic test
echo it-works | timeout 10 /opt/kafka/bin/kafka-console-producer.sh --broker-list localhost:9092 --topic test
timeout 10 kafka-run-class.sh kafka.tools.GetOffsetShell --broker-list localhost:9092 --topic test | grep -x test:0:1
timeout 20 /opt/bitnami/kafka/bin/kafka-console-consumer.sh $at --topic test --from-beginning --max-messages 1
sleep 1 && timeout 10 kafka-topics $at --list
"#;

/// Additional cases: setup commands, variables, and a script that must succeed.
const CASES: &[(&str, &str, &[&str], &str)] = &[
    (
        "a file and a script of the user set keys, and the file stays",
        "printf 'log.retention.hours=-1\\nlog.dirs=/tmp/never\\n' > opt/kafka/config/server.properties; chmod 666 opt/kafka/config/*",
        &[
            "KAFKA_ADVERTISED_HOST_NAME=127.0.0.1",
            "KAFKA_LOG_DIRS=/kafka/a,/elsewhere/b",
            "CUSTOM_INIT_SCRIPT=echo num.partitions=7 >> /opt/kafka/config/server.properties",
        ],
        "cub kafka-ready -b localhost:9092 1 15
         all=$(kafka-configs --bootstrap-server localhost:9092 --describe --all --broker 1)
         grep -q ' log.retention.hours=-1' <<< $all; grep -q ' num.partitions=7' <<< $all
         grep -q never /opt/kafka/config/server.properties",
    ),
    (
        "bitnami's mounted file applies without any variable",
        "mkdir bitnami/kafka/config; printf '%s\\n' process.roles=broker,controller node.id=1 log.retention.hours=-1 \
         controller.quorum.voters=1@kafka:9093 controller.listener.names=CONTROLLER \
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093 > bitnami/kafka/config/server.properties",
        &[],
        "cub kafka-ready -b localhost:9092 1 15; test -f /bitnami/kafka/data/meta.properties
         grep -q ' log.retention.hours=-1' <<< $(kafka-configs --bootstrap-server localhost:9092 --describe --all --broker 1)",
    ),
    (
        "bitnami's initialization script runs, and variables and files without an effect are named",
        "echo 'echo num.partitions=7 >> /opt/bitnami/kafka/config/server.properties' > docker-entrypoint-initdb.d/a.sh
         mkdir bitnami/kafka/config; : > bitnami/kafka/config/log4j.properties",
        &["KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093"],
        "cub kafka-ready -b localhost:9092 1 15
         grep -q ' num.partitions=7' <<< $(kafka-configs --bootstrap-server localhost:9092 --describe --all --broker 1)
         log=$(KAFKA_CFG_NODE_ID=1 KAFKA_UNKNOWN=1 /etc/confluent/docker/configure 2>&1)
         grep -q KAFKA_UNKNOWN <<< $log; grep -q config/log4j.properties <<< $log",
    ),
    (
        "a stray variable of bitnami's does not hide the settings of a file for Confluent's image",
        "",
        &["ALLOW_PLAINTEXT_LISTENER=yes", "KAFKA_LOG_RETENTION_MS=-1"],
        "cub kafka-ready -b localhost:9092 1 15; test -f /var/lib/kafka/data/meta.properties
         grep -q ' log.retention.ms=-1' <<< $(kafka-configs --bootstrap-server localhost:9092 --describe --all --broker 1)",
    ),
    (
        "the same file keeps its retention and its data if that is in bitnami's directory",
        "mkdir -p bitnami/kafka/data/lost+found; chown -R 1000 bitnami/kafka/data",
        &["ALLOW_PLAINTEXT_LISTENER=yes", "KAFKA_LOG_RETENTION_MS=-1"],
        "cub kafka-ready -b localhost:9092 1 15; test -f /bitnami/kafka/data/meta.properties
         grep -q ' log.retention.ms=-1' <<< $(kafka-configs --bootstrap-server localhost:9092 --describe --all --broker 1)",
    ),
    (
        "the programs for HOSTNAME_COMMAND exist, and /var/lib/kafka can be the log directory",
        "",
        &[
            "HOSTNAME_COMMAND=set -e; { route -n; curl -V; wget -V; jq -V; } > /dev/null; echo localhost",
            "KAFKA_LOG_DIRS=/var/lib/kafka",
        ],
        "cub kafka-ready -b localhost:9092 1 15; test -f /var/lib/kafka/meta.properties",
    ),
    (
        "a file with listeners and a ZooKeeper is wurstmeister's, and an empty JAAS section is no login",
        "rm -r ../root.zookeeper; echo 'Client {};' > tmp/jaas.conf",
        &[
            "KAFKA_OPTS=-Djava.security.auth.login.config=/tmp/jaas.conf",
            "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181",
            "KAFKA_LISTENERS=PLAINTEXT://:9092",
            "CUSTOM_INIT_SCRIPT=echo num.partitions=7 >> /opt/kafka/config/server.properties",
        ],
        "cub kafka-ready -z zookeeper:2181 1 60; test -f /kafka/kafka-logs-kafka/meta.properties
         grep -q ' num.partitions=7' <<< $(kafka-configs --bootstrap-server localhost:9092 --describe --all --broker 1001)",
    ),
    (
        "data that root wrote is used by the server's user",
        "sed 's|/tmp/kraft-combined-logs|var/lib/kafka/data|' etc/kafka/kraft/server.properties > tmp/old
         usr/bin/milena kafka-storage format -t MkU3OEVBNTcwNTJENDM2Qk -c tmp/old > /dev/null && touch tmp/formatted",
        &[
            "CLUSTER_ID=MkU3OEVBNTcwNTJENDM2Qk",
            "KAFKA_NODE_ID=1",
            "KAFKA_PROCESS_ROLES=broker,controller",
            "KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093",
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9093",
            "KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
        ],
        "cub kafka-ready -b localhost:9092 1 15; test -f /tmp/formatted
         test $(stat -c %u /var/lib/kafka/data/meta.properties) = 1000",
    ),
    (
        "a secret of root keeps its mode, and a list may end with a comma",
        "echo sesame > tmp/token; chmod 600 tmp/token",
        &[
            "KAFKA_LISTENERS=PLAINTEXT://:9092,",
            "KAFKA_CONFIG_PROVIDERS=file,",
            "KAFKA_CONFIG_PROVIDERS_FILE_CLASS=org.apache.kafka.common.config.provider.FileConfigProvider",
            "KAFKA_CONSOLE_TOKEN=a-token-that-is-long-enough${file:/tmp/token:sesame}",
        ],
        "cub kafka-ready -b localhost:9092 1 15; test $(stat -c %u:%a /tmp/token) = 0:600",
    ),
    (
        "bitnami's users log in, and the node is healthy and has its full name",
        "echo '127.0.0.1 kafka.example.test kafka localhost' > etc/hosts",
        &[
            "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092",
            "KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_PLAINTEXT",
            "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN",
            "KAFKA_INTER_BROKER_PASSWORD=between",
            "KAFKA_CLIENT_USERS=alice",
            "KAFKA_CLIENT_PASSWORDS=sesame",
        ],
        BITNAMI_LOGINS,
    ),
    (
        "bitnami's users log in beside a ZooKeeper, and its nodes by SCRAM",
        "echo '127.0.0.1 kafka.example.test kafka localhost zookeeper' > etc/hosts; rm -r ../root.zookeeper",
        &[
            "KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181",
            "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092",
            "KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_PLAINTEXT",
            "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-256",
            "KAFKA_INTER_BROKER_PASSWORD=between",
            "KAFKA_CLIENT_USERS=alice",
            "KAFKA_CLIENT_PASSWORDS=sesame",
        ],
        BITNAMI_LOGINS,
    ),
];

const BITNAMI_LOGINS: &str = r#"for mechanism in PLAIN SCRAM-SHA-512; do
  printf '%s\n' security.protocol=SASL_PLAINTEXT sasl.mechanism=$mechanism \
    'sasl.jaas.config=PlainLoginModule required username="alice" password="sesame";' > /tmp/alice
  cub kafka-ready -b localhost:9092 -c /tmp/alice 1 60
done
timeout 5 milena container health
kafka-cluster list-endpoints --bootstrap-server localhost:9092 --command-config /tmp/alice | grep kafka.example.test"#;

/// Isolates a container's processes, mounts, network and host name. Prints the checks' output, then `ended: STATUS`.
const CONTAINER: &str = r#"
root=$1 start=$2 use=$3 zookeeper=$4; shift 4
hostname kafka && ip link set lo up && mount -t proc proc "$root/proc"
[ -c "$root/dev/null" ] || mount --bind /dev "$root/dev"
case "$*" in *ZOOKEEPER*) "$zookeeper" 3.4.13 run 2181 "$root.zookeeper" > /dev/null 2>&1 & esac
path=PATH=/opt/kafka/bin:/usr/sbin:/usr/bin:/sbin:/bin
env -i "$path" HOSTNAME=kafka "$@" chroot "$root" $start &
server=$!
env -i "$path" chroot "$root" bash -c "$use" 2>&1
echo "used: $?"
kill $server
wait $server
echo "ended: $?"
"#;

pub fn run() -> Result<(), String> {
    prerequisites::root()?;
    let temp_dir = milena_testkit::temp_dir();
    let root = build_root(temp_dir.path())?;
    for (image, start, variables) in IMAGES {
        clear_data(&root)?;
        let output = run_container(&root, start, CHECK_SCRIPT, variables)?;
        let has_topics =
            !variables.iter().any(|v| v.contains("CREATE_TOPICS")) || output.contains("\nmade\n");
        let checks = ["it-works\n", "used: 0\n", "ended: 0\n"].map(|text| output.contains(text));
        if checks != [true; 3] || !has_topics {
            return Err(format!("{image}: {output}"));
        }
        println!("  {image}: its variables start a node, and its names are there");
    }
    for (description, setup, variables, script) in CASES {
        clear_data(&root)?;
        python::run(Command::new("sh").args(["-ec", setup]).current_dir(&root))?;
        let output = run_container(
            &root,
            "milena container",
            &format!("set -ex\n{script}"),
            variables,
        )?;
        if !output.contains("used: 0\n") {
            return Err(format!("{description}: {output}"));
        }
        println!("  {description}");
    }
    testcontainers::replay(&root, &testcontainers::GO)?;
    testcontainers::replay(&root, &testcontainers::RUST_CONFLUENT)?;
    time_first_record(&root)
}

/// Runs the classic Compose file's entry point once ZooKeeper is up, and records the start time. A ZooKeeper 3.4
/// that is still starting may never close a connection, so `nc` needs a timeout.
const TIMED_START: &str =
    "until echo srvr | nc -N -w 1 zookeeper 2181 | grep -q Mode; do sleep .1; done
date +%s%3N > /tmp/begun; exec start-kafka.sh";

const FIRST_RECORD: &str = r#"set -e
at="--bootstrap-server localhost:9092"
timeout 120 sh -c 'until nc -z localhost 9092; do sleep .01; done'
timeout 60 kafka-topics.sh --create $at --replication-factor 1 --partitions 1 --topic test
echo first | timeout 60 kafka-console-producer.sh $at --topic test
timeout 60 kafka-console-consumer.sh $at --topic test --from-beginning --max-messages 1
echo "took: $(($(date +%s%3N) - $(cat /tmp/begun))) ms"
"#;

/// Prints the time to the first record, which is meaningful only if `MILENA_BIN` is a release build.
fn time_first_record(root: &Path) -> Result<(), String> {
    clear_data(root)?;
    let _ = fs::remove_dir_all(root.with_extension("zookeeper"));
    fs::write(root.join("timed-start"), TIMED_START).map_err(|error| error.to_string())?;
    let output = run_container(root, "bash /timed-start", FIRST_RECORD, IMAGES[0].2)?;
    let elapsed = output.lines().find_map(|line| line.strip_prefix("took: "));
    let elapsed = elapsed.ok_or_else(|| format!("no first record: {output}"))?;
    println!(
        "  from the entry point on an empty volume to the first record that is read: {elapsed}"
    );
    Ok(())
}

/// Builds the image's root file system, in which the container's and ZooKeeper's host names resolve.
pub fn build_root(temp_dir: &Path) -> Result<PathBuf, String> {
    let root = temp_dir.join("root");
    let binary = milena()?;
    let built = Command::new(files::root().join("docker/image"))
        .args(["--binary".as_ref(), binary.as_os_str(), "--tools".as_ref()])
        .args([binary.as_os_str(), "--root".as_ref(), root.as_os_str()])
        .status();
    if !built.as_ref().is_ok_and(|status| status.success()) {
        return Err(format!("docker/image: {built:?}"));
    }
    let licenses = licenses::check_script("$0/milena") + "test -s $0/libc6/copyright";
    run_checked(
        Command::new("sh")
            .args(["-ec", &licenses])
            .arg(root.join("usr/share/doc")),
    )
    .map_err(|reason| format!("the image lacks a license file: {reason}"))?;
    // Download it now, because a container has no network access.
    run_checked(
        Command::new(files::root().join("dev/interop/zookeeper")).args(["3.4.13", "fetch"]),
    )?;
    let hosts = "127.0.0.1 localhost kafka zookeeper\n";
    let written = fs::write(root.join("etc/hosts"), hosts);
    written.map_err(|error| format!("etc/hosts: {error}"))?;
    Ok(root)
}

/// Gives each container fresh volumes and files.
pub fn clear_data(root: &Path) -> Result<(), String> {
    for dir in [
        "kafka",
        "bitnami/kafka",
        "docker-entrypoint-initdb.d",
        "var/lib/kafka/data",
        "opt/kafka/config",
        "tmp",
    ] {
        let entries = fs::read_dir(root.join(dir)).map_err(|error| format!("{dir}: {error}"))?;
        for path in entries.flatten().map(|entry| entry.path()) {
            let removed = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            removed.map_err(|error| format!("{}: {error}", path.display()))?;
        }
    }
    Ok(())
}

/// Runs a script in a container and returns the output. If ZooKeeper is used, its data is stored next to the root.
pub fn run_container(
    root: &Path,
    start: &str,
    script: &str,
    variables: &[&str],
) -> Result<String, String> {
    let run = Command::new("timeout")
        .args([
            "400", "unshare", "--mount", "--pid", "--fork", "--net", "--uts",
        ])
        .args(["bash", "-c", CONTAINER, "container"])
        .arg(root)
        .args([start, script])
        .arg(files::root().join("dev/interop/zookeeper"))
        .args(variables)
        .output();
    let output = run.map_err(|error| format!("unshare: {error}"))?;
    let text = [output.stdout, output.stderr].concat();
    Ok(String::from_utf8_lossy(&text).into_owned())
}
