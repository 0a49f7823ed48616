//! `cargo xtask interop`: tests Milena against Apache Kafka's published jars. Requires JDK 25 and Maven.

mod acls;
mod aging;
mod archive;
mod avro;
mod backlogs;
mod batches;
mod bytes;
mod chains;
mod class_archive;
mod client_tests;
pub mod configs;
mod console;
mod crashes;
mod damage;
mod dashboards;
mod differential;
mod dirs;
mod doctor;
mod elections;
mod embedded;
mod examples;
mod first_run;
mod flood;
mod form;
mod formats;
mod go;
mod goldens;
mod groups;
mod helm;
mod histories;
mod image;
pub mod java;
mod jmx_rules;
pub mod kafka_diff;
mod kafka_python;
mod kafka_tests;
mod kcat;
mod kerberos;
mod kubelet;
mod librdkafka;
mod logins;
mod logs;
mod manual_policy;
mod metrics;
mod mirror;
mod moves;
mod node_dir;
mod oauth;
mod offset_mirror;
mod older;
mod operations;
mod package;
mod power_cuts;
pub mod prerequisites;
mod python;
mod quorum;
mod quotas;
mod registry;
pub mod replace;
mod responses;
pub mod retriable;
mod rollback;
mod runner;
mod sasl;
mod scaling;
mod secured;
mod selection;
mod server;
mod share_cluster;
mod shared_cluster;
mod shares;
mod silent;
mod storage;
mod streams;
mod takeover;
mod telemetry;
mod testcontainers;
mod tiered;
mod tls;
mod tokens;
mod tool_host;
mod tools;
mod txn;
mod upgrade;
mod usage;
mod walk;
mod zookeeper;
mod zookeeper_login;

use form::Form;

/// The function that runs a part. The tables pair it with a name and a description.
type Part = fn() -> Result<(), String>;

const PARTS: &[(&str, &str, Part)] = &[
    (
        "bytes",
        "messages and records in every version against Kafka's own classes",
        bytes::run,
    ),
    (
        "configs",
        "configuration keys, values, validation and descriptions against Kafka's classes and a running broker",
        configs::run,
    ),
    (
        "kafka-diff",
        "`cargo xtask kafka-diff` prints nothing for the reference release, and finds what 4.3.1 lacks",
        kafka_diff::run_part,
    ),
    (
        "avro",
        "generated Avro schemas against Java's Avro library: stored text, compatibility and records",
        avro::run,
    ),
    (
        "registry",
        "the schema registry with Confluent's Python client: three formats, references and evolution",
        registry::run,
    ),
    (
        "batches",
        "valid and invalid record batches against Kafka's log; every codec in both directions",
        batches::run,
    ),
    (
        "logs",
        "partition directories: byte-identical files that each implementation can open, also after a crash",
        logs::run,
    ),
    (
        "storage",
        "a formatted directory and its metadata log, exchanged between Milena and Apache Kafka",
        || storage::run(Form::Short),
    ),
    (
        "formats",
        "Apache Kafka 1.0 logs in message formats 0 and 1: dumps, replication, timestamp lookups and compaction",
        || formats::run(Form::Short),
    ),
    (
        "dirs",
        "a node's directories, exchanged between Milena and Apache Kafka after clean shutdowns and kills",
        || dirs::run(Form::Short),
    ),
    (
        "power-cuts",
        "three power cuts of one node on ext4, the last during transactions on flushed topics",
        power_cuts::run,
    ),
    (
        "damage",
        "three damaged files of one broker: the log, the metrics, the doctor and the console; then their repair",
        damage::run,
    ),
    (
        "histories",
        "Java's and librdkafka's clients on three nodes with TLS and tiered topics, under faults; their history is checked",
        histories::run,
    ),
    (
        "walk",
        "a cluster with backups: a kill during writes, milena undo, and a restore, against a model of the manual; routine steps fire no alert",
        walk::run,
    ),
    (
        "quorum",
        "a mixed quorum: Milena and Apache Kafka each act as leader, follower and broker for the other",
        quorum::run,
    ),
    (
        "cluster",
        "rolling replacement of three Apache Kafka nodes with Milena under load, and the rollback",
        replace::run,
    ),
    (
        "doctor",
        "milena doctor on a mixed cluster, and Milena's topic keys under an Apache Kafka controller",
        doctor::run,
    ),
    (
        "moves",
        "replica moves between log directories under load, on Milena and Apache Kafka brokers",
        moves::run,
    ),
    (
        "tiered",
        "a node with the properties of Aiven's tiered storage plugin, swapped from Apache Kafka to Milena and back",
        tiered::run,
    ),
    (
        "operations",
        "the commands of docs/operations against three nodes under load",
        operations::run,
    ),
    (
        "tools",
        "a default broker with Milena's tools and those of Apache Kafka 4.4.0 and 2.5.0",
        tools::run,
    ),
    (
        "first-run",
        "the README's commands with Java's tools and librdkafka, as a user other than root on a dual-stack machine",
        first_run::run,
    ),
    (
        "image",
        "the container's root file system, started with the variables of the four common Kafka images",
        image::run,
    ),
    (
        "helm",
        "the Helm chart: lint, rejected values, and one node under a real Kubernetes control plane",
        helm::run,
    ),
    (
        "package",
        "the Debian package under a private systemd: installation, use, kill, upgrade, removal and purge",
        package::run,
    ),
    (
        "archive",
        "the release archive, unpacked outside the checkout: the README's commands and the sample configuration",
        archive::run,
    ),
    (
        "embedded",
        "the wheel and the npm package, installed outside the checkout: their libraries and the README's commands",
        embedded::run,
    ),
    (
        "zookeeper",
        "a node configured only with a ZooKeeper address: cluster creation, old tools, startup without ZooKeeper",
        zookeeper::run,
    ),
    (
        "way-back",
        "migration of a 2.5.0 broker, and the rollback to it, keeping newer writes",
        rollback::run,
    ),
    (
        "older",
        "a running cluster of Apache Kafka 3.9 moves to Milena and back, node by node, under transactions",
        || older::run("short"),
    ),
    (
        "takeover",
        "migration of a Docker Compose volume from 2.5.0 with ZooKeeper",
        takeover::run,
    ),
    (
        "zookeeper-login",
        "ZooKeeper authentication with a password, a Kerberos ticket or a certificate, and ZooKeeper ACLs",
        zookeeper_login::run,
    ),
    (
        "groups",
        "consumer groups: assignors against Kafka's, behavior with Java clients, and a broker change under load",
        || groups::run(Form::Short),
    ),
    (
        "telemetry",
        "client metrics: responses against Apache Kafka's, and pushes from the Java producer and consumer",
        telemetry::run,
    ),
    (
        "shares",
        "share groups with Java share consumers on Apache Kafka and on Milena, also after a kill",
        || shares::run(Form::Short),
    ),
    (
        "streams",
        "a Kafka Streams word count in a streams group: exactly once while the coordinator is killed",
        streams::run,
    ),
    (
        "quotas",
        "clients that exceed their quotas on Apache Kafka and on Milena: throttle times and throughput",
        quotas::run,
    ),
    (
        "sasl",
        "PLAIN and SCRAM authentication: responses to clients, and between the nodes of a mixed cluster",
        sasl::run,
    ),
    (
        "oauth",
        "OAUTHBEARER with valid and invalid signed tokens from every token source, also in a mixed cluster",
        oauth::run,
    ),
    (
        "kerberos",
        "GSSAPI with a private KDC: accepted logins and their principals, also in a mixed cluster",
        kerberos::run,
    ),
    (
        "tokens",
        "delegation tokens: creation for another user, login, renewal and expiry, with Kafka's and Milena's tools",
        tokens::run,
    ),
    (
        "tls",
        "a mixed cluster with TLS on all listeners, and clients with certificates",
        tls::run,
    ),
    (
        "chains",
        "600 generated certificate chains and host names: Milena's verdicts against the JDK's",
        chains::run,
    ),
    (
        "secured",
        "a mixed cluster with TLS, SASL and ACLs together",
        secured::run,
    ),
    (
        "console",
        "every page of the console in Chromium, and its figures against a known cluster",
        console::run,
    ),
    (
        "dashboards",
        "three nodes export every metric that common dashboards query",
        dashboards::panels::run,
    ),
    (
        "backlogs",
        "Java's consumer, librdkafka and Milena's tool read a backlog above fetch.max.bytes, and aborted transactions",
        backlogs::run,
    ),
    (
        "kcat",
        "librdkafka's kcat: codecs, headers, offsets, groups",
        kcat::run,
    ),
    (
        "client-tests",
        "a few of librdkafka's own tests",
        client_tests::run,
    ),
    (
        "librdkafka",
        "a current librdkafka: codecs, a group, transactions, fencing, a login and client metrics",
        librdkafka::run,
    ),
    (
        "flood",
        "a librdkafka producer outruns replication on a capped link; each record is stored once",
        flood::run,
    ),
    (
        "kafka-python",
        "kafka-python's own integration tests",
        kafka_python::run,
    ),
    (
        "kafka-tests",
        "a sample of Apache Kafka's own JUnit integration tests, with Milena's processes as their nodes",
        kafka_tests::run,
    ),
    (
        "examples",
        "the programs in examples/, and their data loss when the broker is killed",
        || examples::run(Form::Short),
    ),
    (
        "spring",
        "the jar, installed outside the checkout: its JUnit extension, and the tests of the Spring Boot example",
        embedded::run_spring,
    ),
    (
        "java-example",
        "the manual's plain Java producer and consumer, which continues after a restart",
        examples::run_java,
    ),
    (
        "txn",
        "transactions that survive a change of implementation; an exactly-once copy by librdkafka under kills",
        || txn::run(Form::Short),
    ),
    (
        "answers",
        "valid and invalid requests to Apache Kafka and to Milena, with responses compared field by field",
        responses::run,
    ),
    (
        "differential",
        "the same random requests to Apache Kafka and to Milena, from fixed seeds and across a restart",
        differential::run,
    ),
    (
        "goldens",
        "the first commands for each tool, run with Kafka's and Milena's tools on both servers",
        || goldens::run(Form::Short),
    ),
];

/// What `--long` runs instead of a part.
const LONG_FORMS: &[(&str, &str, Part)] = &[
    (
        "registry --long",
        "the schema registry with clients for Python, JavaScript and Go",
        registry::run_long,
    ),
    (
        "kafka-tests --long",
        "Apache Kafka's JUnit integration tests of the servers, tools, clients and Streams",
        kafka_tests::run_long,
    ),
    (
        "power-cuts --long",
        "118 power cuts of one and of three nodes under load, some with a late return, on ext4 and XFS, against docs/durability.md",
        power_cuts::run_long,
    ),
    (
        "damage --long",
        "all faults in a replica's files, and no finding in logs of Apache Kafka 1.0 to 4.4. MILENA_DAMAGE selects cases",
        damage::run_long,
    ),
    (
        "histories --long",
        "all faults, on the clusters of ten seeds or of those in MILENA_HISTORIES",
        histories::run_long,
    ),
    (
        "walk --long",
        "random steps of an operator, with losses, restores, mirrors and undo. WALK_SEEDS=1..10 selects the seeds",
        walk::run_long,
    ),
    (
        "tiered --long",
        "tiered storage in a mixed cluster: new replicas, transactions, retention, deletion; then `restore-s3`, `tiered-stores`",
        tiered::run_long,
    ),
    (
        "operations --long",
        "the commands of docs/operations that add and remove a broker, restore a backup, and secure the cluster",
        operations::run_long,
    ),
    (
        "first-run --long",
        "each setting alone: dual stack, no IPv6, unknown host name, limits, proxy, odd paths",
        first_run::run_long,
    ),
    (
        "embedded --long",
        "a broker for each of 100 tests, with confluent-kafka under pytest-xdist and with kafkajs; nothing is left",
        embedded::run_long,
    ),
    (
        "way-back --long",
        "migration and rollback of three 2.5.0 brokers, and of 1.0.2 and 3.9.2",
        rollback::run_long,
    ),
    (
        "takeover --long",
        "migration of three nodes from 3.9.2 with ZooKeeper",
        takeover::run_long,
    ),
    ("storage --long", "also with a dynamic quorum", || {
        storage::run(Form::Long)
    }),
    (
        "formats --long",
        "eight logs with different formats, codecs and timestamp types",
        || formats::run(Form::Long),
    ),
    (
        "dirs --long",
        "static and dynamic quorums, each formatted by either implementation",
        || dirs::run(Form::Long),
    ),
    (
        "older --long",
        "three combined nodes, instead of two brokers with one controller",
        || older::run("long"),
    ),
    (
        "groups --long",
        "600 histories for the assignors instead of 60; then `share-groups`",
        || groups::run(Form::Long),
    ),
    ("shares --long", "also with the clients of 4.3.1", || {
        shares::run(Form::Long)
    }),
    (
        "streams --long",
        "word counts and joins with the clients of two releases, against a run on Apache Kafka alone",
        streams::run_long,
    ),
    (
        "kerberos --long",
        "valid and invalid logins of both tools, against Apache Kafka's results",
        kerberos::run_long,
    ),
    (
        "examples --long",
        "also all patterns of Queues.java, and requests whose server is absent or killed",
        || examples::run(Form::Long),
    ),
    (
        "goldens --long",
        "all commands. GOLDENS selects their files",
        || goldens::run(Form::Long),
    ),
    (
        "chains --long",
        "6,000 certificate chains",
        chains::run_long,
    ),
    (
        "secured --long",
        "mixed clusters with 4.3.1 and 4.4.0 that combine TLS, SASL and ACLs, under either controller",
        secured::run_long,
    ),
    (
        "console --long",
        "the same pages, also with 5,000 and 10,000 topics",
        console::run_long,
    ),
    (
        "backlogs --long",
        "nine clients read nine seeded logs, also over TLS, with a quota, from a follower and from a mirror",
        backlogs::run_long,
    ),
    (
        "client-tests --long",
        "the tests of librdkafka, franz-go, Sarama and kafka-go. MILENA_CLIENT_TESTS selects tests",
        client_tests::run_long,
    ),
    (
        "txn --long",
        "changes in both directions; copies of 100,000 records by three clients, with 4 kills of the node and the copier",
        || txn::run(Form::Long),
    ),
    (
        "differential --long",
        "about 100,000 requests from new seeds, on one node and on three",
        differential::run_long,
    ),
];

/// Parts that run only if named, because they are slow or have uncommon dependencies.
const MORE_PARTS: &[(&str, &str, Part)] = &[
    (
        "silent",
        "10,000 unauthenticated connections use under 512 MiB, block no client, and are closed after 30 s",
        silent::run,
    ),
    (
        "rights",
        "the ACLs that each Apache Kafka API checks, recorded as a reference for Milena's tests",
        acls::run,
    ),
    (
        "aging",
        "months of load, weeks of tiering and of backups with restarts, and an old standby, on stepped clocks. MILENA_AGING selects scenes",
        aging::run,
    ),
    (
        "shared-cluster",
        "the topic policy, groups in ACLs and the audit log with Java's admin client and librdkafka, in a mixed cluster",
        shared_cluster::run,
    ),
    (
        "overload",
        "floods, cold reads and rebuilds on capped links and disks, beside Apache Kafka; needs cgroup v1 and FUSE",
        flood::run_beside_kafka,
    ),
    (
        "manual-policy",
        "the manual's topic policy with Kafka Streams, Kafka Connect, Spring's retry topics and dead letters",
        manual_policy::run,
    ),
    (
        "testcontainers",
        "the start sequences of Testcontainers' Kafka modules for Java, Go, Python, Node and Rust, in the image's root",
        testcontainers::run,
    ),
    (
        "kubernetes",
        "the Helm chart on real kubelets: upgrades, rollbacks, lost volumes, scaling, CA rotation and declared ACLs",
        kubelet::run_scenarios,
    ),
    (
        "differential-cluster",
        "the same random requests to three nodes of each, while leaders, replicas and coordinators move",
        differential::run_cluster,
    ),
    (
        "elections",
        "idempotent librdkafka, Java and franz-go producers through 500 elections and 200 clean restarts",
        elections::run,
    ),
    (
        "kubelet",
        "the image and the chart on real kubelets: new and reused addresses, evictions, full volumes and signals",
        kubelet::run,
    ),
    (
        "strimzi",
        "Strimzi's operator swaps a cluster to Milena and back under load, scales it and renews its CA; needs MILENA_STRIMZI_DIR",
        kubelet::run_strimzi,
    ),
    (
        "exporters",
        "the group and topic data that exporter libraries read matches the metrics of three nodes",
        dashboards::exporters::run,
    ),
    (
        "share-cluster",
        "Java and librdkafka share consumers in a mixed cluster while leaders and coordinators move",
        share_cluster::run,
    ),
    (
        "older-3.5",
        "the roll of `older` with 3.5 at metadata.version 3.3; then to Milena again, where the levels are raised",
        || older::run("3.5"),
    ),
    (
        "older-3.7",
        "the roll of `older` with 3.7 and separate controllers, brokers first",
        || older::run("3.7"),
    ),
    (
        "older-3.9",
        "the roll of `older` with 3.9 after its own migration from ZooKeeper, controller first",
        || older::run("3.9"),
    ),
    (
        "older-4.0",
        "the roll of `older` with 4.0 and mutual TLS between the nodes, active controller first",
        || older::run("4.0"),
    ),
    (
        "older-4.1",
        "the roll of `older` with 4.1 and a dynamic quorum",
        || older::run("4.1"),
    ),
    (
        "takeover-killed",
        "the node or ZooKeeper is killed at successively later points of a migration",
        takeover::killed::run,
    ),
    (
        "takeover-kafka",
        "Apache Kafka 4 on the directories of a ZooKeeper-mode broker, prepared by Milena's tool",
        takeover::manual::run,
    ),
    (
        "takeover-login",
        "migration and rollback with inter-broker and ZooKeeper authentication, including certificates; needs Java 17",
        takeover::secured::run,
    ),
    (
        "metrics",
        "names, labels and values of /metrics against those of the JMX exporter, after the same load",
        metrics::run,
    ),
    (
        "jmx-rules",
        "the JMX exporter's rules against Apache Kafka with two versions of the agent. JMX_RULES_DIR adds rule files",
        jmx_rules::run,
    ),
    (
        "zookeeper-cluster",
        "three nodes with ZooKeeper: founders are killed, ZooKeeper restarts under load, all addresses change",
        zookeeper::run_long,
    ),
    (
        "share-groups",
        "a share group whose broker changes between Milena and Apache Kafka",
        groups::shares::run,
    ),
    (
        "usage",
        "typical uses of confluent-kafka, aiokafka and kafkajs, on Apache Kafka and on Milena",
        usage::run,
    ),
    (
        "mirror",
        "Kafka Connect's MirrorMaker between an Apache Kafka and a Milena node, both ways",
        mirror::run,
    ),
    (
        "offset-mirror",
        "milena mirror from Apache Kafka 4.4.0 with TLS and SCRAM: a group and Kafka Streams move under load",
        offset_mirror::run,
    ),
    (
        "offset-mirror-drill",
        "the commands of docs/mirror.md for a standby, twice: fail over, work, fail back and protect again",
        offset_mirror::drill::run,
    ),
    (
        "offset-mirror-old",
        "the part `offset-mirror` from Apache Kafka 2.5.0",
        offset_mirror::run_old,
    ),
    (
        "offset-mirror-readers",
        "nine clients read promoted logs that end in a closed gap, and the records that follow it",
        backlogs::promoted::run,
    ),
    (
        "offset-mirror-tiered",
        "milena mirror into a tiered topic, which is then verified from the bucket",
        offset_mirror::run_tiered,
    ),
    (
        "offset-mirror-wide",
        "milena mirror copies, promotes and verifies 5,000 partitions",
        offset_mirror::run_wide,
    ),
    (
        "scaling",
        "three nodes become five and three again under load, and three Milena nodes replace three of Apache Kafka",
        scaling::run,
    ),
    (
        "tiered-stores",
        "the object store tests on MinIO and Azurite, and a node on MinIO during an outage",
        tiered::stores::run,
    ),
    (
        "restore-s3",
        "an ordinary topic is restored from MinIO, and Apache Kafka opens the result",
        tiered::restore::run,
    ),
    (
        "older-dirs",
        "directories of Apache Kafka 3.6, 3.7 and 3.9, moved to Milena and back",
        dirs::run_older,
    ),
    (
        "upgrade",
        "an upgrade from MILENA_PREVIOUS_BIN and back, with load, kills, TLS, separate controllers and a bucket",
        upgrade::run,
    ),
];

/// Runs the parts that the arguments select. `--list` only prints the arguments of each run that CI leaves out.
pub fn run(arguments: &[String]) -> Result<(), String> {
    if arguments == ["--list"] {
        for (name, _, _) in LONG_FORMS.iter().chain(MORE_PARTS) {
            println!("{name}");
        }
        return Ok(());
    }
    let selection = selection::parse(arguments)?;
    java::check_prerequisites()?;
    class_archive::prepare()?;
    runner::run_all(&selection.parts, selection.jobs)
}

/// Runs one part in this process.
pub fn run_part(name: &str) -> Result<(), String> {
    let (name, description, part) = selection::find(name)?;
    println!("interop {name}: {description}");
    crashes::apply(part()).map_err(|reason| format!("{}{reason}", runner::ERROR_PREFIX))
}
