//! Tests nodes that are configured with only a ZooKeeper address. The ZooKeeper is simulated behind a socket.

mod interruptions;
mod restarts;

use std::assert_matches;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use milena_config::Properties;
use milena_protocol::{DescribeUserScramCredentialsRequest, MetadataRequest, MetadataResponse};
use milena_zookeeper::simulated::{Connection, ZooKeeper};
use milena_zookeeper::{Mode, Request};

use crate::cluster::{all_caught_up, create, describe, until};
use crate::node::{NodeDir, TIMEOUT};
use crate::replication::network::{Namespaces, has_run_isolated};
use crate::wire::Wire;

/// How often its connections poll for triggered watches.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Serves a tree until it is dropped. The tree outlives the server, as if it were on disk.
struct Server {
    host: String,
    port: u16,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

type Tree = Arc<Mutex<ZooKeeper>>;

impl Server {
    /// Port 0 selects a free port.
    fn start(tree: &Tree, port: u16) -> Server {
        Server::start_on("127.0.0.1", tree, port)
    }

    fn start_on(host: &str, tree: &Tree, port: u16) -> Server {
        let listener = until("the port is free", || TcpListener::bind((host, port)).ok());
        let host = host.to_owned();
        let port = listener.local_addr().expect("it is bound").port();
        let (tree, is_stopped) = (tree.clone(), Arc::new(AtomicBool::new(false)));
        let stop_flag = is_stopped.clone();
        let serve = move || {
            let mut connections = Vec::new();
            for stream in listener.incoming() {
                if stop_flag.load(Ordering::Relaxed) {
                    break;
                }
                let (tree, stop_flag) = (tree.clone(), stop_flag.clone());
                let stream = stream.expect("a connection");
                connections.push(thread::spawn(move || {
                    serve_connection(stream, &tree, &stop_flag)
                }));
            }
            connections
                .into_iter()
                .for_each(|connection| connection.join().expect("it ends"));
        };
        Server {
            host,
            port,
            is_stopped,
            thread: Some(thread::spawn(serve)),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect((&*self.host, self.port));
        let thread = self.thread.take().expect("it is dropped once");
        let _ = thread.join();
    }
}

fn serve_connection(mut stream: TcpStream, tree: &Tree, stop_flag: &AtomicBool) {
    stream
        .set_read_timeout(Some(POLL_INTERVAL))
        .expect("a time-out");
    let (mut connection, mut bytes) = (Connection::default(), [0; 4096]);
    while !stop_flag.load(Ordering::Relaxed) {
        let read = match stream.read(&mut bytes) {
            Ok(0) => return,
            Ok(count) => &bytes[..count],
            Err(_) => &[],
        };
        let mut tree = tree.lock().expect("no panic while held");
        let response = connection.received(&mut tree, read);
        let response = response.expect("a node says what ZooKeeper reads");
        let events = connection.events(&mut tree);
        drop(tree);
        if stream.write_all(&[events, response].concat()).is_err() {
            return;
        }
    }
}

fn node_dir(port: u16) -> NodeDir {
    let mut node_dir = NodeDir::unformatted();
    let data = node_dir.data().display().to_string();
    let mut properties = Properties::default();
    for (key, value) in [
        ("zookeeper.connect", &*format!("127.0.0.1:{port}/kafka")),
        ("zookeeper.connection.timeout.ms", "20000"),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("log.dirs", &data),
        ("offsets.topic.replication.factor", "1"),
    ] {
        properties.set(key, value);
    }
    node_dir.properties = properties;
    node_dir
}

fn metadata(address: &str) -> MetadataResponse {
    let request = MetadataRequest {
        topics: None,
        ..MetadataRequest::default()
    };
    Wire::connect(address).call(&request, 12)
}

fn has_leader(address: &str, topic: &str) -> bool {
    let topics = metadata(address).topics;
    topics
        .iter()
        .any(|t| t.name.as_deref() == Some(topic) && t.partitions[0].leader_id >= 0)
}

fn znode(tree: &Tree, path: &str) -> Option<String> {
    let tree = tree.lock().expect("no panic while held");
    tree.dump().remove(path)
}

/// The first node creates a cluster and the others discover it. Afterwards, none of them needs ZooKeeper.
#[test]
fn zookeeper_is_needed_only_for_discovery() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let port = zookeeper.port;
    let node_dirs = [node_dir(port), node_dir(port), node_dir(port)];
    let started = node_dirs.each_ref().map(NodeDir::spawn);
    let [first, second, third] = started.map(|node| node.wait_ready());
    until("all three are there", || {
        (metadata(&first.address).brokers.len() == 3).then_some(())
    });
    assert_eq!(create(&first.address, "shown"), 0);
    // Old tools read the topic from ZooKeeper.
    until("the topic is shown", || {
        znode(&tree, "/kafka/brokers/topics/shown/partitions/0/state")
    });
    assert!(znode(&tree, "/kafka/brokers/ids/1003").is_some());
    // Their writes are ignored, and the log reports that.
    let foreign_path = "/kafka/brokers/topics/strange";
    let mut other = tree.lock().expect("no panic while held");
    let session = other.begin_session();
    let request = Request::Create {
        path: foreign_path.into(),
        data: None,
        mode: Mode::Persistent,
    };
    other.call(session, &request).expect("it is made");
    drop(other);
    let is_logged = |node_dir: &NodeDir| node_dir.log().contains("not read: strange.");
    until("the stranger is removed and named", || {
        let is_removed = znode(&tree, foreign_path).is_none();
        (is_removed && node_dirs.iter().any(is_logged)).then_some(())
    });
    drop(zookeeper);
    assert_eq!(create(&second.address, "unseen"), 0);
    third.stop();
    let third = node_dirs[2].start();
    // A node serves only after it has loaded the metadata, so its first response must be correct.
    assert_eq!(metadata(&third.address).topics.len(), 2);
    until("it knows both leaders", || {
        let leaders = ["shown", "unseen"].map(|topic| has_leader(&third.address, topic));
        (leaders == [true, true]).then_some(())
    });
    let _zookeeper = Server::start(&tree, port);
    until("what was missed is shown", || {
        znode(&tree, "/kafka/brokers/topics/unseen")
    });
    let late = node_dir(port);
    assert_eq!(metadata(&late.start().address).topics.len(), 2);
    println!("zookeeper: 4 nodes, 2 topics, 1 absence");
}

#[test]
fn a_second_node_becomes_a_voter_only_with_a_third() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let levels = "info,kafka.request.logger=debug";
    let node_dirs = [(); 3].map(|()| node_dir(zookeeper.port).with_variable("MILENA_LOG", levels));
    let first = node_dirs[0].start();
    let second = node_dirs[1].start();
    until("both have the metadata", || {
        all_caught_up(&first.address, 2)
    });
    let requests = || node_dirs[0].log().matches("api=AddRaftVoter").count();
    let earlier_requests = requests();
    until("the second node has asked to be a voter", || {
        (requests() >= earlier_requests + 2).then_some(())
    });
    assert_eq!(describe(&first.address).current_voters.len(), 1);
    second.kill();
    assert_eq!(create(&first.address, "alone"), 0);
    let _others = [&node_dirs[1], &node_dirs[2]].map(NodeDir::start);
    until("there are three voters", || {
        (describe(&first.address).current_voters.len() == 3).then_some(())
    });
}

#[test]
fn a_new_node_does_not_get_the_id_of_a_stopped_broker() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let node_dirs = [(); 3].map(|()| node_dir(zookeeper.port));
    let first = node_dirs[0].start();
    node_dirs[1].start().stop();
    first.stop();
    tree.lock().expect("no panic while held").wipe();
    let _first = node_dirs[0].start();
    let _new = node_dirs[2].start();
    let meta = std::fs::read_to_string(node_dirs[2].data().join("meta.properties"));
    let meta = meta.expect("the directory is formatted");
    assert!(meta.contains("node.id=1003"), "{meta}");
}

#[test]
fn a_new_node_does_not_found_a_cluster_in_a_zookeeper_that_has_just_come_back_empty() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let port = zookeeper.port;
    let (old_dir, new_dir) = (node_dir(port), node_dir(port));
    let old = old_dir.start();
    // The pause makes the new node the first to connect.
    old.pause();
    drop(zookeeper);
    tree.lock().expect("no panic while held").wipe();
    let starting_zookeeper = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
    let new = new_dir.spawn();
    drop(starting_zookeeper.accept().expect("the new node connects"));
    drop(starting_zookeeper);
    let _zookeeper = Server::start(&tree, port);
    new_dir.wait_for_log("existing nodes may still register");
    old.resume();
    let new = new.wait_ready();
    assert_eq!(
        metadata(&new.address).cluster_id,
        metadata(&old.address).cluster_id
    );
}

#[test]
fn a_controller_keeps_its_stored_port() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let [broker, stored] = milena_testkit::free_ports();
    let node_dir =
        node_dir(zookeeper.port).with("listeners", &format!("PLAINTEXT://127.0.0.1:{broker}"));
    let identity = format!("identity=264ArAIOSASfhPoEOzGEVA\ncontroller.port={stored}\n");
    std::fs::write(node_dir.data().join("zookeeper.properties"), identity).expect("it is written");
    let _node = node_dir.start();
    assert!(Wire::connect(&format!("127.0.0.1:{stored}")).is_served());
}

#[test]
fn a_dry_run_states_the_limit_of_a_small_cluster() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let id = "264ArAIOSASfhPoEOzGEVA";
    let mut old = tree.lock().expect("no panic while held");
    let session = old.begin_session();
    let cluster_id = Some(milena_zookeeper::nodes::cluster_id(id));
    for (path, data) in [("/cluster", None), ("/cluster/id", cluster_id)] {
        let (path, mode) = (path.to_owned(), Mode::Persistent);
        let request = Request::Create { path, data, mode };
        old.call(session, &request).expect("it is created");
    }
    drop(old);
    let node_dir = NodeDir::unformatted();
    let meta = format!("version=0\nbroker.id=1\ncluster.id={id}\n");
    std::fs::write(node_dir.data().join("meta.properties"), meta).expect("it is written");
    let file = node_dir.path().join("old.properties");
    let text = format!(
        "zookeeper.connect=127.0.0.1:{}\nlisteners=PLAINTEXT://127.0.0.1:0\nlog.dirs={}\n",
        zookeeper.port,
        node_dir.data().display()
    );
    std::fs::write(&file, text).expect("it is written");
    let mut tool = Command::new(env!("CARGO_BIN_EXE_milena"));
    tool.args([
        "kafka-storage",
        "format",
        "--from-zookeeper",
        "--dry-run",
        "-c",
    ]);
    let output = tool.arg(file).output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("Add a third node"), "{output:?}");
    assert!(printed.contains("protocol of Kafka 2.1"), "{output:?}");
}

#[test]
fn nodes_form_a_cluster_over_ipv6() {
    if TcpListener::bind("[::1]:0").is_err() {
        return println!("zookeeper: this machine has no IPv6");
    }
    let tree = Tree::default();
    let zookeeper = Server::start_on("::1", &tree, 0);
    let node_dirs = [(); 3].map(|()| {
        node_dir(0)
            .with("zookeeper.connect", &format!("[::1]:{}", zookeeper.port))
            .with("listeners", "PLAINTEXT://[::1]:0")
    });
    let nodes = node_dirs.each_ref().map(NodeDir::spawn);
    let nodes = nodes.map(|node| node.wait_ready());
    until("all three are there", || {
        (metadata(&nodes[0].address).brokers.len() == 3).then_some(())
    });
    assert_eq!(create(&nodes[1].address, "t"), 0);
    until("each knows the topic", || {
        let mut nodes = nodes.iter();
        nodes
            .all(|node| has_leader(&node.address, "t"))
            .then_some(())
    });
}

#[test]
fn a_new_cluster_begins_with_the_scram_users_of_its_file() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let user = "SCRAM-SHA-256=[name=alice,password=sesame]";
    let node_dir = node_dir(zookeeper.port).with("zookeeper.add.scram.1", user);
    let node = node_dir.start();
    let all = DescribeUserScramCredentialsRequest { users: None };
    let users = Wire::connect(&node.address).call(&all, 0).results;
    assert_matches!(&users[..], [alice] if alice.user == *"alice");
    assert!(!node_dir.log().contains("sesame") && !node_dir.log().contains("obsolete keys"));
    assert!(!node_dir.log().contains("ignoring a stored"));
}

#[test]
fn the_zookeeper_flag_gets_a_hint_to_use_bootstrap_server() {
    let mut tool = Command::new(env!("CARGO_BIN_EXE_milena"));
    let tool = tool.args(["kafka-acls", "--list", "--zookeeper", "localhost:2181"]);
    let output = tool.output().expect("it runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    let first = stderr.lines().next().unwrap_or_default();
    assert!(!output.status.success());
    assert!(first.contains("--bootstrap-server"), "{stderr}");
}

/// ZooKeeper lost its tree and another cluster was founded in it, so one of the two must stop.
#[test]
fn two_clusters_never_share_a_tree() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let (first, second) = (node_dir(zookeeper.port), node_dir(zookeeper.port));
    first.start().stop();
    tree.lock().expect("no panic while held").wipe();
    let other = second.start();
    let refused = first.start_expecting_failure();
    let id = znode(&tree, "/kafka/cluster/id").expect("it is there");
    let id = id.split('"').nth(3).expect("an id");
    assert!(refused.contains(id), "{id}: {refused}");
    assert!(refused.contains("zookeeper.connect"), "{refused}");
    // A running node also stops, once ZooKeeper is available again.
    drop(zookeeper);
    let mut running = first.start();
    let _zookeeper = Server::start(&tree, port_of(&first));
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !first.log().contains("the node stops: ZooKeeper") {
        assert!(std::time::Instant::now() < deadline, "{}", first.log());
        thread::sleep(POLL_INTERVAL);
    }
    assert!(!running.exited_cleanly());
    assert!(metadata(&other.address).cluster_id.is_some());
    println!("zookeeper: 2 refusals");
}

/// With an old broker's data and a wrong ZooKeeper path, nothing may be created there.
#[test]
fn an_old_broker_with_a_wrong_path_changes_nothing() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let node_dir = node_dir(zookeeper.port);
    let meta = node_dir.data().join("meta.properties");
    let text = "version=0\nbroker.id=1\ncluster.id=264ArAIOSASfhPoEOzGEVA\n";
    std::fs::create_dir_all(node_dir.data()).expect("it is made");
    std::fs::write(&meta, text).expect("it is written");
    let refused = node_dir.start_expecting_failure();
    for word in [
        "264ArAIOSASfhPoEOzGEVA",
        "zookeeper.connect",
        "Nothing was changed",
    ] {
        assert!(refused.contains(word), "{refused}");
    }
    assert!(znode(&tree, "/kafka").is_none());
    assert_eq!(std::fs::read_to_string(&meta).expect("it is there"), text);
    println!("zookeeper: 1 wrong path");
}

/// Returns the port in a node's properties file.
fn port_of(node_dir: &NodeDir) -> u16 {
    let connect = node_dir
        .properties
        .get("zookeeper.connect")
        .expect("it is set");
    let port = connect.split([':', '/']).nth(1);
    port.and_then(|port| port.parse().ok()).expect("a port")
}

/// `milena container` starts the containers of the classic Compose file so that all advertise the host's external
/// address.
#[test]
fn containers_may_all_advertise_the_same_address() {
    if has_run_isolated("zookeeper::containers_may_all_advertise_the_same_address") {
        return;
    }
    let Some(namespaces) = Namespaces::create() else {
        // The test harness captures `eprintln!` but not this, so the skip is visible.
        let notice =
            "SKIPPED: containers_may_all_advertise_the_same_address: it needs root and `ip`\n";
        let _ = std::io::stderr().write_all(notice.as_bytes());
        return;
    };
    let (tree, host_address) = (Tree::default(), namespaces.address(254));
    let zookeeper = Server::start_on(&host_address, &tree, 0);
    let container = |id| {
        let node_dir = node_dir(0)
            .with(
                "zookeeper.connect",
                &format!("{host_address}:{}", zookeeper.port),
            )
            .with("listeners", "PLAINTEXT://:9092,CONTAINERS://:0")
            .with(
                "advertised.listeners",
                "PLAINTEXT://127.0.0.1:9092,CONTAINERS://:0",
            )
            .with(
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTAINERS:PLAINTEXT",
            )
            .with("inter.broker.listener.name", "CONTAINERS");
        namespaces.assign(node_dir, id)
    };
    let node_dirs = [1, 2, 3].map(container);
    let nodes = node_dirs.each_ref().map(NodeDir::spawn);
    let _nodes = nodes.map(|node| node.wait_ready());
    let brokers = || metadata(&format!("{}:9092", namespaces.address(2))).brokers;
    until("all three are there", || {
        (brokers().len() == 3).then_some(())
    });
    // From outside, the address refers to the node that receives the request.
    let hosts = brokers().into_iter().map(|broker| broker.host.to_string());
    let hosts: BTreeSet<String> = hosts.collect();
    let expected = [
        "127.0.0.1".to_owned(),
        namespaces.address(1),
        namespaces.address(3),
    ];
    assert_eq!(hosts, BTreeSet::from(expected));
    // All partitions are reachable from inside each container.
    let create = "kafka-topics --create --topic t --partitions 6 --replication-factor 3";
    run_in_container(&node_dirs[0], create, "");
    let lines: Vec<String> = (100..130).map(|n| n.to_string()).collect();
    run_in_container(
        &node_dirs[1],
        "kafka-console-producer --topic t",
        &(lines.join("\n") + "\n"),
    );
    for node_dir in &node_dirs {
        let read = "kafka-console-consumer --topic t --from-beginning --max-messages 30 --timeout-ms 30000";
        let read = run_in_container(node_dir, read, "");
        let mut read: Vec<&str> = read.lines().collect();
        read.sort_unstable();
        assert_eq!(read, lines);
    }
    println!("zookeeper: 3 containers, 1 address");
}

/// Runs a tool in the network namespace of a node, and returns its output.
fn run_in_container(node_dir: &NodeDir, line: &str, input: &str) -> String {
    let namespace = node_dir.namespace.as_ref().expect("it has one");
    let mut child = Command::new("ip")
        .args(["netns", "exec", namespace, env!("CARGO_BIN_EXE_milena")])
        .args(line.split(' '))
        .args(["--bootstrap-server", "localhost:9092"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("a tool is started");
    let mut stdin = child.stdin.take().expect("it is piped");
    stdin.write_all(input.as_bytes()).expect("it listens");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{line}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
