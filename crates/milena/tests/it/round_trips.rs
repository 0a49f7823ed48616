//! Tests that the requests of tools and console pages do not grow with the number of groups, topics or ACLs.

use milena_protocol::{ShareGroupHeartbeatRequest, Str};
use milena_testkit::free_ports;

use crate::console::{request, with_console};
use crate::metrics::{LOCAL, address, get};
use crate::node::{Node, NodeDir, TIMEOUT};
use crate::tools::tool;
use crate::wire::Wire;

const ITEMS: usize = 40;
/// For each API. It leaves room for retries while a coordinator loads.
const REQUESTS_MAX: usize = ITEMS / 2;
/// The APIs that can name many items. The node does not send them to itself.
const BATCHED_APIS: [&str; 13] = [
    "ConsumerGroupDescribe",
    "CreateAcls",
    "DeleteAcls",
    "DeleteGroups",
    "DescribeConfigs",
    "DescribeGroups",
    "DescribeShareGroupOffsets",
    "FindCoordinator",
    "ListGroups",
    "ListOffsets",
    "Metadata",
    "OffsetFetch",
    "ShareGroupDescribe",
];

struct Cluster {
    node: Node,
    node_dir: NodeDir,
}

impl Cluster {
    fn requests(&self) -> [usize; BATCHED_APIS.len()] {
        let (_, page) = get(&address(&self.node_dir), "/metrics", LOCAL);
        BATCHED_APIS.map(|api| {
            let prefix = format!("kafka_network_requestmetrics_requests_total{{request=\"{api}\"");
            let series = page.lines().filter(|line| line.starts_with(&prefix));
            let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok());
            values.sum()
        })
    }

    fn with_few_requests<T>(&self, name: &str, action: impl FnOnce() -> T) -> T {
        let before = self.requests();
        let result = action();
        let after = self.requests();
        assert_ne!(before, after, "no request of {name} was counted");
        for (index, api) in BATCHED_APIS.iter().enumerate() {
            let count = after[index] - before[index];
            assert!(count <= REQUESTS_MAX, "{name} sent {count} {api} requests");
        }
        result
    }

    /// Runs a command line, in which a word with `#` is repeated for each item. Returns its output.
    fn run(&self, line: &str, expected_status: i32) -> String {
        let mut words = Vec::new();
        for word in line.split(' ') {
            let count = if word.contains('#') { ITEMS } else { 1 };
            words.extend((0..count).map(|item| word.replace('#', &format!("{item:02}"))));
        }
        let words = Vec::from_iter(words.iter().map(String::as_str));
        let run = || tool(&self.node, words[0], &words[1..]);
        let (status, out, errors) = self.with_few_requests(line, run);
        assert_eq!(status, expected_status, "{line}: {out}{errors}");
        out
    }

    /// Checks that the output has `text` once for each item.
    fn check(&self, line: &str, text: &str) {
        let out = self.run(line, 0);
        assert_eq!(out.matches(text).count(), ITEMS, "{line}: {out}");
    }

    /// Joins (0) or leaves (−1) a share group. Returns whether the member has its assignment or has left.
    fn heartbeat(&self, group: &str, epoch: i32) -> bool {
        let request = ShareGroupHeartbeatRequest {
            group_id: Str::copy(group),
            member_id: "member".into(),
            member_epoch: epoch,
            subscribed_topic_names: (epoch == 0).then(|| vec!["topic-00".into()]),
            ..Default::default()
        };
        let response = Wire::connect(&self.node.address).call(&request, 1);
        let is_assigned = response
            .assignment
            .is_some_and(|it| !it.topic_partitions.is_empty());
        response.error_code == 0 && (epoch < 0 || is_assigned)
    }
}

#[test]
fn commands_and_pages_batch_their_requests() {
    let [console_port] = free_ports();
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node_dir = with_console(NodeDir::new(), console_port)
        .with("console.token", "sesame")
        .with("metrics.listener", "127.0.0.1:0")
        .with("authorizer.class.name", authorizer)
        .with("allow.everyone.if.no.acl.found", "true")
        .with("group.share.assignment.interval.ms", "0")
        .with("share.coordinator.state.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.min.isr", "1")
        .with("share.coordinator.state.topic.num.partitions", "2");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    for item in 0..ITEMS {
        wire.create_topic(&format!("topic-{item:02}"), 1, &[]);
    }
    let cluster = Cluster { node, node_dir };

    check_consumer_groups(&cluster);
    check_share_groups(&cluster, console_port);
    cluster.check(
        "kafka-configs --describe --entity-type topics",
        "for topic topic-",
    );
    cluster.run("kafka-transactions find-hanging --broker-id 1", 0);
    let acls = "--allow-principal User:a --operation Read --topic=other-#";
    cluster.check(&format!("kafka-acls --add {acls}"), "Adding ACLs");
    cluster.run(&format!("kafka-acls --remove --force {acls}"), 0);
}

fn check_consumer_groups(cluster: &Cluster) {
    let reset = "kafka-consumer-groups --reset-offsets --execute";
    cluster.check(
        &format!("{reset} --to-earliest --topic topic-00 --group=group-#"),
        "topic-00",
    );
    cluster.check(
        &format!("{reset} --shift-by 0 --all-topics --all-groups"),
        "topic-00",
    );
    cluster.check("kafka-consumer-groups --describe --all-groups", "topic-00");
    cluster.check(
        "kafka-consumer-groups --describe --all-groups --state",
        "Empty",
    );

    // One group's failure does not affect the others.
    let out = cluster.run(
        "kafka-consumer-groups --delete --group=absent --group=group-#",
        0,
    );
    assert!(
        out.contains("* Group 'absent' could not be deleted"),
        "{out}"
    );
    assert!(
        out.contains("successfully: 'group-00', 'group-01', "),
        "{out}"
    );
    assert_eq!(cluster.run("kafka-consumer-groups --list", 0), "");
}

fn check_share_groups(cluster: &Cluster, console_port: u16) {
    for epoch in [0, -1] {
        for item in 0..ITEMS {
            let group = format!("queue-{item:02}");
            let has_succeeded = || cluster.heartbeat(&group, epoch);
            cluster
                .node_dir
                .wait_until(TIMEOUT, "a heartbeat", has_succeeded);
        }
    }
    cluster.check("kafka-share-groups --describe --all-groups", "topic-00");
    cluster.check(
        "kafka-share-groups --describe --all-groups --backlog",
        "topic-00",
    );

    let login = request(console_port, "POST /login", "", "token=sesame");
    let (_, cookie) = login.split_once("set-cookie: ").expect("a session");
    let (cookie, _) = cookie.split_once(';').expect("attributes");
    for path in ["/queues", "/topics/topic-00"] {
        let show = || request(console_port, &format!("GET {path}"), cookie, "");
        // A page that times out on a busy machine is requested again.
        let has_all_groups = || {
            let page = cluster.with_few_requests(path, show);
            page.matches("href=\"/queues/queue-").count() == ITEMS
        };
        cluster.node_dir.wait_until(TIMEOUT, path, has_all_groups);
    }
    cluster.check("kafka-share-groups --delete --all-groups", "'queue-");
}
