//! Replays what Strimzi does with a node, without the operator. The interop part `strimzi` runs the real one.

mod api_server;
mod pods;

use std::fs;
use std::process::Command;

use milena_node_dirs::metadata_log::{metadata_partition_dir, read_quorum_state};

use crate::node::{Node, TIMEOUT};
use crate::tls::Authority;
use crate::tools::tool;
use crate::wire::Wire;
use pods::{Cluster, Pod};

const REACHED: &str = "all other nodes reach this controller";

fn start_all(pods: &[Pod]) -> Vec<Node> {
    let starting: Vec<_> = pods.iter().map(|pod| pod.dir.spawn()).collect();
    starting.into_iter().map(|it| it.wait_ready()).collect()
}

fn describe(node: &Node, entity_type: &str) -> String {
    let args = [
        "--describe",
        "--all",
        "--entity-type",
        entity_type,
        "--entity-name",
        "0",
    ];
    let (status, out, err) = tool(node, "kafka-configs", &args);
    assert_eq!(status, 0, "{err}");
    out
}

#[test]
fn a_controller_is_ready_once_all_peers_reach_it_and_keeps_its_vote() {
    let cluster = Cluster::new::<3>();
    let roles = ["controller", "controller", "controller", "broker"];
    let pods = [0, 1, 2, 3].map(|id| cluster.pod(id, roles[id]));
    let mut nodes = start_all(&pods[..2]);
    pods[0]
        .dir
        .wait_until(TIMEOUT, "only node 2 is missing", || {
            let (status, reason) = pods[0].readiness().unwrap();
            status == 503 && reason.contains("nodes [2] have not confirmed")
        });
    nodes.extend(start_all(&pods[2..]));
    pods.iter().for_each(Pod::wait_until_ready);
    let state = cluster.broker_state(&pods[0], Some(&cluster.authority));
    assert_eq!(state.unwrap().0, 404);

    // Running nodes, including the broker, probe a controller's next process.
    nodes.remove(0).stop();
    nodes.push(pods[0].dir.start());
    pods[0].wait_until_ready();
    assert_eq!(pods[0].dir.log().matches(REACHED).count(), 2);

    // Voters that knew nothing of their votes would skip a thousand epochs.
    nodes.into_iter().for_each(Node::kill);
    let dirs = pods
        .each_ref()
        .map(|pod| metadata_partition_dir(&pod.dir.data()));
    for dir in &dirs {
        fs::remove_file(dir.join("quorum-state")).unwrap();
    }
    let _controllers = start_all(&pods[..3]);
    let state = read_quorum_state(&milena_disk::OsDisk, &dirs[0]).unwrap();
    assert!(state.unwrap().epoch.0 < 1000);
}

#[test]
fn a_broker_with_a_host_name_is_ready_once_the_other_brokers_have_probed_it() {
    let cluster = Cluster::new::<1>();
    let mut pods = vec![cluster.pod(0, "controller")];
    for (id, port) in (1..).zip(milena_testkit::free_ports::<2>()) {
        let mut pod = cluster.pod(id, "broker");
        // The resolver accepts this short form of the loopback address, and the broker takes it for a host name.
        pod.dir = pod
            .dir
            .with("listeners", &format!("PLAIN-9092://127.0.0.1:{port}"))
            .with(
                "advertised.listeners",
                &format!("PLAIN-9092://127.1:{port}"),
            )
            .with("inter.broker.listener.name", "PLAIN-9092")
            // Without health probes, these brokers are like two of a large cluster that are not neighbors.
            .with("demotion.mode", "off");
        pods.push(pod);
    }
    let _nodes = start_all(&pods);
    for broker in &pods[1..] {
        broker.wait_until_ready();
        broker.dir.wait_for_log("all other nodes reach this broker");
    }
}

#[test]
fn secrets_are_read_once_despite_an_outage_and_never_shown() {
    let cluster = Cluster::new::<1>();
    let mut pod = cluster.pod(0, "broker,controller");
    cluster.api.put("rack", &[("name", b"hunter2")]);
    pod.dir
        .properties
        .set("client.rack", "${strimzisecrets:kafka/rack:name}");
    pod.dir.properties.set(
        "sasl.kerberos.service.name",
        "${strimzisecrets:kafka/rack:name}",
    );
    cluster.api.state.lock().unwrap().served.clear();
    cluster.api.state.lock().unwrap().outages = 2;
    cluster.api.state.lock().unwrap().token = "the-next-token".into();
    let node = pod.dir.start();
    pod.wait_until_ready();
    pod.dir
        .wait_for_log("secrets/rack: 503 Service Unavailable; retrying");
    pod.dir.wait_for_log("401 Unauthorized; retrying");
    let shown = describe(&node, "brokers") + &pod.dir.log();
    assert!(shown.contains("sasl.kerberos.service.name=null sensitive=true"));
    assert!(!shown.contains("hunter2") && !shown.contains("-----BEGIN"));
    node.stop();
    let mut served = cluster.api.state.lock().unwrap().served.clone();
    served.sort();
    assert_eq!(
        served,
        ["c-cluster-ca-cert", "c-pool-0", "c-trustbundle", "rack"]
    );

    pod.dir
        .properties
        .set("client.rack", "${strimzisecrets:kafka/other:name}");
    let error = pod.dir.start_expecting_failure();
    assert!(
        error.contains("cannot get the Secret kafka/other: 403 Forbidden secrets is forbidden"),
        "{error}"
    );
}

#[test]
fn the_operator_sees_a_recovery_and_other_clients_see_nothing() {
    let cluster = Cluster::new::<1>();
    let pod = cluster.pod(0, "broker,controller");
    let node = pod.dir.start();
    Wire::connect(&node.address).create_topic("t", 1, &[]);
    pod.wait_until_ready();
    let state = || cluster.broker_state(&pod, Some(&cluster.authority)).ok();
    assert_eq!(state(), Some((200, r#"{"brokerState":3}"#.into())));
    assert!(cluster.broker_state(&pod, None).is_err());
    assert!(cluster.broker_state(&pod, Some(&Authority::new())).is_err());
    node.stop();

    // Opening a FIFO blocks, so this recovery lasts until the node is killed.
    let file = pod.dir.data().join("t-0/partition.metadata");
    fs::remove_file(&file).unwrap();
    assert!(
        Command::new("mkfifo")
            .arg(&file)
            .status()
            .unwrap()
            .success()
    );
    let _recovering = pod.dir.spawn();
    let recovery = r#"{"brokerState":2,"recoveryState":{"remainingLogsToRecover":1}}"#;
    let is_recovering = || state() == Some((200, recovery.into()));
    pod.dir
        .wait_until(TIMEOUT, "the state is RECOVERY", is_recovering);
    assert_eq!(pod.readiness().unwrap().0, 503);
}

#[test]
fn log_levels_follow_their_file_and_the_demotion_mode_has_another_name() {
    let cluster = Cluster::new::<1>();
    let mut pod = cluster.pod(0, "broker,controller");
    pod.dir.properties.set("demotion.mode", "report");
    let node = pod.dir.start();
    assert!(describe(&node, "brokers").contains("broker.demotion.mode=report"));
    assert!(describe(&node, "broker-loggers").contains("root=INFO"));
    pod.set_logging(
        "rootLogger.level = ERROR\nlogger.a.name = kafka.log.LogCleaner\nlogger.a.level = DEBUG",
    );
    pod.dir
        .wait_for_log("are ignored: kafka.log.LogCleaner=DEBUG");
    let is_applied = || describe(&node, "broker-loggers").contains("root=ERROR");
    pod.dir
        .wait_until(TIMEOUT, "the level is applied", is_applied);
    node.stop();
    assert!(!pod.dir.log().contains("stopping: SIGTERM"));
}

#[test]
fn all_unsupported_plugins_are_named_before_anything_is_read() {
    let cluster = Cluster::new::<1>();
    let mut pod = cluster.pod(0, "broker,controller");
    let reporters = "com.linkedin.kafka.cruisecontrol.metricsreporter.CruiseControlMetricsReporter,\
                     io.strimzi.kafka.metrics.prometheus.ServerKafkaMetricsReporter";
    pod.dir.properties.set("metric.reporters", reporters);
    pod.dir.start().stop();
    assert!(
        pod.dir
            .log()
            .contains("use milena balance and milena decommission")
    );

    for (key, class) in [
        ("client.quota.callback.class", "quotas.StaticQuotaCallback"),
        (
            "authorizer.class.name",
            "oauth.server.authorizer.KeycloakAuthorizer",
        ),
        (
            "listener.name.plain-9092.oauthbearer.sasl.server.callback.handler.class",
            "oauth.server.JaasServerOauthValidatorCallbackHandler",
        ),
    ] {
        pod.dir
            .properties
            .set(key, format!("io.strimzi.kafka.{class}"));
    }
    cluster.api.state.lock().unwrap().served.clear();
    let error = pod.dir.start_expecting_failure();
    for plugin in [
        "Keycloak",
        "OAuth plugin",
        "quota plugin",
        "Cruise Control",
        "metrics reporter",
    ] {
        assert_eq!(error.matches(plugin).count(), 1, "{plugin}: {error}");
    }
    assert!(cluster.api.state.lock().unwrap().served.is_empty());
}
