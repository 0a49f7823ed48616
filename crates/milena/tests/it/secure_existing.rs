//! Securing a running cluster with the files of `milena secure --existing`, and adding a broker to a secure one.

use std::fs;
use std::path::Path;
use std::process::Command;

use milena_base::Uuid;
use milena_config::Properties;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::FetchRequest;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_testkit::free_ports;

use crate::cluster::{all_caught_up, node_dir, static_voters, until};
use crate::node::NodeDir;
use crate::recover_quorum::{milena, properties_file, start_all};
use crate::wire::Wire;

/// A client keeps its security protocol when it is sent to the leader, so it needs the port of the same listener.
// Sees: controller.listener.names
#[test]
fn controllers_name_the_leader_on_the_listener_of_the_request() {
    let [first, second] = free_ports::<2>();
    let listeners = format!("CONTROLLER://127.0.0.1:{first},NEW://127.0.0.1:{second}");
    let protocols = "CONTROLLER:PLAINTEXT,NEW:PLAINTEXT";
    let node_dir = node_dir(1, "controller", &[first])
        .with("controller.quorum.voters", &static_voters(&[first]))
        .with("listeners", &listeners)
        .with("listener.security.protocol.map", protocols)
        .with("controller.listener.names", "CONTROLLER,NEW");
    node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
    let _node = node_dir.start();
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![FetchPartition {
                current_leader_epoch: 0,
                last_fetched_epoch: 0,
                ..FetchPartition::default()
            }],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    };
    for port in [first, second] {
        let response = Wire::connect(&format!("127.0.0.1:{port}")).call(&request, 17);
        assert_eq!(response.node_endpoints[0].port, i32::from(port));
    }
}

/// Three nodes on their own loopback addresses. Node 1 is the only voter at first.
fn plaintext_cluster(clients: u16, controllers: u16) -> [NodeDir; 3] {
    let servers = [1, 2, 3].map(|id| format!("127.0.0.{id}:{controllers}"));
    [1, 2, 3].map(|id| {
        let listeners =
            format!("PLAINTEXT://127.0.0.{id}:{clients},CONTROLLER://127.0.0.{id}:{controllers}");
        let node_dir = NodeDir::unformatted()
            .with("node.id", &id.to_string())
            .with("listeners", &listeners)
            .with("controller.quorum.bootstrap.servers", &servers.join(","));
        let voters = match id {
            1 => InitialControllers::Standalone,
            _ => InitialControllers::None,
        };
        node_dir.format_with(&Uuid([7; 16]).to_string(), voters);
        node_dir
    })
}

fn succeed(line: &str) -> String {
    let (succeeded, printed) = milena(&line.split(' ').collect::<Vec<_>>());
    assert!(succeeded, "{line}: {printed}");
    printed
}

#[test]
fn a_running_cluster_is_secured_by_four_rolling_restarts() {
    let [clients, controllers, secured] = free_ports::<3>();
    let mut node_dirs = plaintext_cluster(clients, controllers);
    let mut nodes = start_all(&node_dirs);
    let mut connection = format!("--bootstrap-server {}", nodes[0].address);
    let files = [0, 1, 2].map(|at| properties_file(&node_dirs[at]));
    until("all nodes follow", || all_caught_up(&nodes[0].address, 3));
    for file in &files[1..] {
        succeed(&format!(
            "kafka-metadata-quorum {connection} --command-config {file} add-controller"
        ));
    }
    succeed(&format!(
        "kafka-topics {connection} --create --topic t --replication-factor 3"
    ));
    let dir = node_dirs[0].path().join("secure").display().to_string();
    let files = files.join(",");
    succeed(&format!(
        "secure --existing {files} --port {secured} --directory {dir}"
    ));
    let mut written = 0;
    for step in 1..=4 {
        for (at, node_dir) in node_dirs.iter_mut().enumerate() {
            nodes.remove(at).stop();
            let file = format!("{dir}/node-{}/step-{step}.properties", at + 1);
            node_dir.properties = Properties::parse(&fs::read(file).unwrap()).unwrap();
            nodes.insert(at, node_dir.start());
            until("all replicas are in sync", || {
                let line =
                    format!("kafka-topics {connection} --describe --under-replicated-partitions");
                (!succeed(&line).contains("Topic: t")).then_some(())
            });
        }
        if step == 2 {
            connection = format!(
                "--bootstrap-server 127.0.0.1:{secured} --command-config {dir}/admin.properties"
            );
        }
        let load = "--topic t --num-records 10 --record-size 10 --throughput -1";
        succeed(&format!("kafka-producer-perf-test {connection} {load}"));
        written += 10;
    }
    let offsets = succeed(&format!("kafka-get-offsets {connection} --topic t"));
    assert!(offsets.contains(&format!("t:0:{written}")), "{offsets}");
    assert!(Wire::try_connect(&format!("127.0.0.1:{clients}")).is_none());
    add_again(&node_dirs[2].data(), &dir, secured + 1);
}

/// Removes voter 3 and adds it again, with the file that `milena secure` writes for that.
fn add_again(data: &Path, dir: &str, port: u16) {
    let meta = Properties::parse(&fs::read(data.join("meta.properties")).unwrap()).unwrap();
    let directory = meta.get("directory.id").unwrap();
    let tool = format!(
        "kafka-metadata-quorum --bootstrap-controller 127.0.0.1:{port} --command-config {dir}/node-3/quorum.properties"
    );
    succeed(&format!(
        "{tool} remove-controller --controller-id 3 --controller-directory-id={directory}"
    ));
    assert!(succeed(&format!("{tool} add-controller")).contains("Added controller 3"));
}

/// Runs the manual's commands with loopback addresses and free ports.
#[test]
fn the_manual_adds_a_broker_to_a_secure_cluster() {
    let [port, metrics] = free_ports();
    let mut node_dirs = [NodeDir::unformatted(), NodeDir::unformatted()];
    let dir = node_dirs[0].path().join("secure").display().to_string();
    let printed = succeed(&format!(
        "secure --nodes 127.0.0.1:{port} --directory {dir}"
    ));
    assert!(printed.contains("Metrics are off"), "{printed}");
    let read = |node: &str| fs::read_to_string(format!("{dir}/{node}/server.properties")).unwrap();
    let with_metrics = read("node-1")
        .replace("#metrics.listener", "metrics.listener")
        .replace(":9404", &format!(":{metrics}"))
        .replace("#metrics.password=", "metrics.password=secret");
    node_dirs[0].properties = Properties::parse(with_metrics.as_bytes()).unwrap();
    let id = Uuid([7; 16]).to_string();
    succeed(&format!(
        "kafka-storage format -t {id} --standalone -c {dir}/node-1/server.properties"
    ));
    let _first = node_dirs[0].start();

    let (_, recipe) = include_str!("../../../../docs/security.md")
        .split_once("## Add a broker")
        .unwrap();
    let script = String::from_iter(
        recipe
            .split("```sh")
            .skip(1)
            .take(2)
            .flat_map(|it| it.split("```").next()),
    )
    .replace("/etc/kafka/secure", &dir)
    .replace("://:", "://kafka4:")
    .replace(":9092", &format!(":{port}"))
    .replace(":9094", &format!(":{}", port + 2))
    .replace("kafka1", "127.0.0.1")
    .replace("kafka4", "127.0.0.4")
    .replace("CLUSTER_ID", &id);
    // The test starts the node itself, so that it also stops it.
    let (script, _) = script.split_once("kafka-server-start.sh").unwrap();
    let bin = node_dirs[0].path().join("bin").display().to_string();
    succeed(&format!("install-tools {bin}"));
    let milena_dir = Path::new(env!("CARGO_BIN_EXE_milena"))
        .parent()
        .unwrap()
        .display();
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("PATH={bin}:{milena_dir}:$PATH\n{script}")]);
    let output = shell.output().unwrap();
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains(&id),
        "{output:?}"
    );
    node_dirs[1].properties = Properties::parse(read("node-4").as_bytes()).unwrap();
    let _added = node_dirs[1].start();

    let admin = format!("{dir}/admin.properties");
    let connection = format!("--bootstrap-server 127.0.0.4:{port} --command-config {admin}");
    succeed(&format!(
        "kafka-topics {connection} --create --topic t --replica-assignment 4:1"
    ));
    let load = "--topic t --num-records 10 --record-size 10 --throughput -1";
    succeed(&format!("kafka-producer-perf-test {connection} {load}"));

    fs::write(
        &admin,
        fs::read_to_string(&admin).unwrap() + "metrics.password=secret\n",
    )
    .unwrap();
    let (_, report) = milena(&["doctor", "--command-config", &admin]);
    let is_unchecked = |it: &str| it.starts_with("NOT CHECKED") && it.contains("of broker 1");
    assert!(report.contains("checked 2 brokers"), "{report}");
    assert!(!report.lines().any(is_unchecked), "{report}");
}
