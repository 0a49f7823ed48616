//! `cargo xtask interop`: Milena beside Apache Kafka from its published jars. Needs a JDK 17 and Maven.

mod answers;
mod avro;
mod batches;
mod bytes;
mod chains;
mod configs;
mod console;
mod dashboards;
mod dirs;
mod doctor;
mod examples;
mod formats;
mod goldens;
mod groups;
mod image;
mod java;
mod kafka_python;
mod kcat;
mod kerberos;
mod logs;
mod metrics;
mod mirror;
mod moves;
mod oauth;
mod operations;
mod package;
mod place;
mod python;
mod quorum;
mod quotas;
mod registry;
pub mod replace;
mod rights;
mod runner;
mod sasl;
mod scaling;
mod secured;
mod server;
mod share_cluster;
mod shares;
mod silent;
mod storage;
mod streams;
mod takeover;
mod telemetry;
mod testcontainers;
mod tls;
mod tokens;
mod tool_host;
mod tools;
mod txn;
mod usage;
mod way_back;
mod zookeeper;
mod zookeeper_login;

/// A part of the comparison: its name, what it shows, and how it is run.
type Part = fn() -> Result<(), String>;

const PARTS: &[(&str, &str, Part)] = &[
    (
        "bytes",
        "messages and records in every version against Kafka's own classes",
        bytes::run,
    ),
    (
        "configs",
        "keys, values, rules and descriptions against Kafka's own classes and a running broker",
        configs::run,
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
        "record batches, right and wrong, against Kafka's own log; batches of every codec both ways",
        batches::run,
    ),
    (
        "logs",
        "partition directories: the same operations give the same bytes, each opens the other's, also after a crash",
        logs::run,
    ),
    (
        "storage",
        "a formatted directory and its metadata log to and fro between Milena and Apache Kafka",
        storage::run,
    ),
    (
        "formats",
        "logs of an Apache Kafka 1.0 in message formats 0 and 1: shown, copied both ways, found by time, compacted",
        formats::run,
    ),
    (
        "dirs",
        "a node's directories to and fro between Milena and Apache Kafka, after clean stops and kills",
        dirs::run,
    ),
    (
        "quorum",
        "one quorum of Milena and Apache Kafka: each follows and leads the other, brokers of each under the other",
        quorum::run,
    ),
    (
        "cluster",
        "three Apache Kafka nodes under work are replaced by Milena one at a time, and back",
        replace::run,
    ),
    (
        "doctor",
        "milena doctor at a cluster of both programs, and keys of ours at a topic that Apache Kafka's controller changes",
        doctor::run,
    ),
    (
        "moves",
        "replicas of a Milena and an Apache Kafka broker go to other log directories while they are written",
        moves::run,
    ),
    (
        "operations",
        "the commands of docs/operations against three nodes under load",
        operations::run,
    ),
    (
        "tools",
        "a broker with defaults, by our tools and by those of Apache Kafka 4.4.0 and 2.5.0",
        tools::run,
    ),
    (
        "image",
        "the container's root file system, started under the variables of the four images that people's files name",
        image::run,
    ),
    (
        "package",
        "the Debian package under a systemd of its own: installed, used, killed, upgraded, removed, purged",
        package::run,
    ),
    (
        "zookeeper",
        "a node that is told nothing but a ZooKeeper's address: founding, old tools, a start without it",
        zookeeper::run,
    ),
    (
        "way-back",
        "clusters of 1.0.2, 2.5.0 and 3.9.2 that were taken over go back to their old brokers, with all that was written meanwhile",
        way_back::run,
    ),
    (
        "takeover",
        "old clusters with ZooKeeper: the classic compose file's volume from 2.5.0, and three nodes from 3.9.2",
        takeover::run,
    ),
    (
        "zookeeper-login",
        "ZooKeepers that want a password, a Kerberos ticket or a certificate, and rights there",
        zookeeper_login::run,
    ),
    (
        "groups",
        "consumer groups: the assignors against Kafka's own, the facts by Java clients, a group at work that changes brokers",
        groups::run,
    ),
    (
        "telemetry",
        "clients' metrics: answers beside Apache Kafka's, and what Java's producer and consumer push",
        telemetry::run,
    ),
    (
        "shares",
        "share groups: what Java's share consumers see on Apache Kafka and on Milena, and after a kill",
        shares::run,
    ),
    (
        "streams",
        "a Kafka Streams application in a streams group: words counted exactly once while the coordinator is killed",
        streams::run,
    ),
    (
        "quotas",
        "clients that use more than they may, on Apache Kafka and on Milena: what they are told, and what they get",
        quotas::run,
    ),
    (
        "rights",
        "which rights each API of Apache Kafka looks at; Milena's tests compare themselves with the answers",
        rights::run,
    ),
    (
        "sasl",
        "logins by PLAIN and SCRAM: what clients are told, and a cluster of both programs that log in to one another",
        sasl::run,
    ),
    (
        "oauth",
        "logins by signed tokens, right and wrong, by every way to a token; a cluster of both programs that log in by them",
        oauth::run,
    ),
    (
        "kerberos",
        "logins by GSSAPI with a KDC of the part's own: who is let in and as whom, and a cluster of both programs",
        kerberos::run,
    ),
    (
        "tokens",
        "delegation tokens: made for somebody else, logged in by, renewed and ended, by Java's tools and ours",
        tokens::run,
    ),
    (
        "tls",
        "one cluster of Milena and Apache Kafka whose listeners all have TLS, and clients with certificates",
        tls::run,
    ),
    (
        "chains",
        "600 generated certificate chains and host names: Milena's verdicts against the JDK's",
        chains::run,
    ),
    (
        "secured-short",
        "a mixed cluster with TLS, SASL and ACLs together",
        secured::run_short,
    ),
    (
        "console-short",
        "every page of the console in Chromium",
        console::run_short,
    ),
    (
        "dashboards",
        "every metric that people's dashboards ask for is in the metrics of three nodes",
        dashboards::panels::run,
    ),
    (
        "kcat",
        "librdkafka's kcat: codecs, headers, offsets, groups",
        kcat::run,
    ),
    (
        "kafka-python",
        "kafka-python's own integration tests",
        kafka_python::run,
    ),
    (
        "examples",
        "the programs of examples/, and what is lost when servers and the broker die",
        examples::run,
    ),
    (
        "txn",
        "transactions that outlive a change of the program; copies exactly once under kills, by three clients",
        txn::run,
    ),
    (
        "answers",
        "the same requests, right and wrong, to an Apache Kafka and a Milena node: the answers field by field",
        answers::run,
    ),
    (
        "goldens",
        "the same commands by Kafka's tools and ours, on Apache Kafka and on Milena",
        goldens::run,
    ),
];

/// What runs by its name alone: it is the same as another part, but longer, or it needs programs and packages that are not everywhere, or it waits
/// for timeouts.
const MORE_PARTS: &[(&str, &str, Part)] = &[
    (
        "silent",
        "10,000 connections that never log in take under 512 MiB, keep nobody out, and are closed after 30 s",
        silent::run,
    ),
    (
        "registry-clients",
        "the schema registry with clients for Python, JavaScript and Go",
        registry::run_all,
    ),
    (
        "secured",
        "clusters of both programs, 4.3.1 and 4.4.0, with TLS, logins and ACLs at once, under a controller of each",
        secured::run,
    ),
    (
        "testcontainers",
        "the start sequences of Testcontainers' Kafka modules for Java, Go, Python, Node and Rust, in the image's root",
        testcontainers::run,
    ),
    (
        "chains-long",
        "the comparison of chains with 6,000 certificate chains",
        chains::run_long,
    ),
    (
        "exporters",
        "what the libraries of exporters see of groups and topics is what three nodes show by themselves",
        dashboards::exporters::run,
    ),
    (
        "console",
        "the console in Chromium, as somebody uses it, and with 10,000 topics",
        console::run,
    ),
    (
        "share-cluster",
        "share groups in one cluster of both: Java's and librdkafka's share consumers while leaders and coordinators change sides",
        share_cluster::run,
    ),
    (
        "takeover-killed",
        "the node or its ZooKeeper is killed while an old cluster is taken over, a little later each time",
        takeover::killed::run,
    ),
    (
        "takeover-kafka",
        "Apache Kafka 4 on the directories of a broker with ZooKeeper, which our tool has prepared",
        takeover::by_hand::run,
    ),
    (
        "takeover-login",
        "the same where brokers log in to one another and to ZooKeeper, and back; and where ZooKeeper wants a certificate",
        takeover::secured::run,
    ),
    (
        "metrics",
        "names, labels and numbers of /metrics beside those of the JMX exporter, after the same load",
        metrics::run,
    ),
    (
        "exactly-once",
        "the copies of txn with 100,000 records and 4 kills of the node and of the copier for each client",
        txn::copy::whole,
    ),
    (
        "zookeeper-cluster",
        "three such nodes: founders are killed, ZooKeeper goes and comes back under load, all addresses change",
        zookeeper::whole,
    ),
    (
        "share-groups",
        "a share group whose broker changes between Milena and Apache Kafka",
        groups::shares::run,
    ),
    (
        "usage",
        "what users of confluent-kafka, aiokafka and kafkajs do, on Apache Kafka and on Milena",
        usage::run,
    ),
    (
        "mirror",
        "Kafka Connect's MirrorMaker between an Apache Kafka and a Milena node, both ways",
        mirror::run,
    ),
    (
        "scaling",
        "three nodes become five and three again under load, and three Milena nodes replace three of Apache Kafka",
        scaling::run,
    ),
    (
        "older-dirs",
        "directories of Apache Kafka 3.6, 3.7 and 3.9 to Milena and back",
        dirs::run_older,
    ),
];

/// Programs of the system without which a part can't run. The run of all parts leaves it out then, and says so.
const NEEDED: &[(&str, &str)] = &[
    ("kerberos", "krb5kdc"),
    ("zookeeper-login", "krb5kdc"),
    ("console-short", "chromedriver"),
];

fn missing_program(part: &str) -> Option<&'static str> {
    let is_there = |program: &str| {
        let path = std::env::var("PATH").unwrap_or_default();
        let dirs = path.split(':').chain(["/usr/sbin", "/sbin"]);
        dirs.map(|dir| std::path::Path::new(dir).join(program))
            .any(|file| file.exists())
    };
    let needed = NEEDED.iter().find(|(needs, _)| *needs == part);
    needed
        .map(|(_, program)| *program)
        .filter(|program| !is_there(program))
}

/// Runs the named parts, or those of CI if none is named. `--jobs N` sets how many run at once.
pub fn run(arguments: &[String]) -> Result<(), String> {
    let (jobs, names) = match arguments {
        [flag, jobs, names @ ..] if flag == "--jobs" => {
            let jobs = jobs
                .parse()
                .map_err(|_| "--jobs requires a positive number")?;
            (jobs, names)
        }
        names => (runner::JOBS_DEFAULT, names),
    };
    let named = names.iter().map(|name| Ok(find(name)?.0));
    let mut parts = named.collect::<Result<Vec<_>, String>>()?;
    if parts.is_empty() {
        parts.extend(PARTS.iter().map(|part| part.0).filter(|name| can_run(name)));
    }
    java::needed()?;
    runner::run_all(&parts, jobs)
}

/// Runs one part in this process.
pub fn run_part(name: &str) -> Result<(), String> {
    let (name, description, part) = find(name)?;
    println!("interop {name}: {description}");
    part()
}

fn find(name: &str) -> Result<&'static (&'static str, &'static str, Part), String> {
    let all = || PARTS.iter().chain(MORE_PARTS);
    all().find(|part| part.0 == name).ok_or_else(|| {
        let names: Vec<&str> = all().map(|part| part.0).collect();
        format!("unknown part {name:?}; the parts are {}", names.join(", "))
    })
}

fn can_run(part: &str) -> bool {
    let missing = missing_program(part);
    if let Some(program) = missing {
        println!("interop {part}: skipped, because {program} is not installed");
    }
    missing.is_none()
}
