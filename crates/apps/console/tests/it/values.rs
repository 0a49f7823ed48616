//! Compares the numbers on the pages with a node whose contents are known.

use std::collections::BTreeMap;

use milena_base::Prng;
use milena_client::producer::{ProducerConfig, Record};
use milena_client::{Client, ClientConfig, Producer, groups};

use crate::browser::{Browser, link_target};
use crate::node::Node;

pub const INTERNAL_TOPIC_CONFIGS: [(&str, &str); 5] = [
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.num.partitions", "1"),
];

pub fn properties(node: &Node) -> BTreeMap<String, String> {
    BTreeMap::from([("bootstrap.servers".into(), node.address())])
}

pub fn client(node: &Node) -> Client {
    Client::new(ClientConfig::new(&properties(node)).unwrap(), Prng::new(1))
}

pub fn commit(node: &Node, group: &str, topic: &'static str, offset: i64) {
    let offsets = BTreeMap::from([((topic.into(), 0), offset)]);
    milena_client::run(groups::commit(&mut client(node), group, &offsets)).unwrap();
}

/// Writes one record to the topic `t` in a transaction, after aborting the open one.
pub fn produce_in_transaction(node: &Node, value: &'static str, should_commit: bool) {
    let mut properties = properties(node);
    properties.insert("transactional.id".into(), "writer".into());
    milena_client::run(async {
        let mut producer = Producer::new(client(node), ProducerConfig::new(&properties)?);
        producer.init_transactions().await?;
        if value.is_empty() {
            return Ok(());
        }
        producer.begin_transaction()?;
        let record = Record {
            topic: "t".into(),
            value: Some(value.into()),
            ..Record::default()
        };
        producer.append(record).await?;
        producer.flush().await?;
        if should_commit {
            producer.commit_transaction().await
        } else {
            Ok(())
        }
    })
    .unwrap();
}

#[test]
fn sizes_are_those_of_the_files() {
    let node = Node::start(&[("log.retention.hours", "5")]);
    let browser = Browser::new(&node.console_url());
    for (topic, length) in [("a-small", 1), ("b-large", 300)] {
        browser.submit_with_token("/new-topic", &[("topic", topic), ("partitions", "1")]);
        let value = "x".repeat(length);
        browser.submit_with_token(&format!("/topics/{topic}/new-record"), &[("value", &value)]);
    }
    let bytes = |topic: &str| {
        let file = node.log_dir().join(format!("{topic}-0/{:020}.log", 0));
        file.metadata().unwrap().len()
    };
    let (small, large) = (bytes("a-small"), bytes("b-large"));
    let size = format!("{large} B");
    let listed = browser.get("/topics?sort=size").rows();
    assert_eq!(listed[1][..4], ["b-large", "1", "1", &size]);
    assert_eq!(listed[2][..4], ["a-small", "1", "1", &format!("{small} B")]);
    assert_eq!(
        browser.get("/topics/b-large").row("0")[1..6],
        ["1", "1", &size, "0", "1"]
    );

    let dir = node.log_dir().display().to_string();
    let broker = browser.get(&link_target(&browser.get("/brokers").text, "1").unwrap());
    assert_eq!(
        broker.row("b-large")[1..],
        ["0", "leader", "1", &size, &dir]
    );
    assert_eq!(
        broker.row(&dir)[1..3],
        ["2", &format!("{} B", small + large)]
    );
    assert_eq!(
        broker.row("log.retention.hours")[1..],
        ["5", "server.properties", "168 7 days (default)"]
    );
    assert_eq!(broker.row("num.partitions")[1..3], ["1", "default"]);
    assert_eq!(browser.get("/brokers/2").status, 404);
}

#[test]
fn sizes_that_the_user_may_not_see_are_unknown() {
    let node = crate::start_sasl_node();
    let (admin, alice) = crate::admin_and_alice(&node);
    admin.submit_with_token("/new-topic", &[("topic", "t")]);
    crate::allow_alice(&admin, "DESCRIBE", "t");
    let page = alice.get("/topics");
    assert_eq!(page.row("t")[3], "–");
    assert!(page.text.contains("Sizes need DESCRIBE on the cluster."));
}

#[test]
fn only_records_count_as_lag_and_aborted_ones_are_marked() {
    let node = Node::start(&INTERNAL_TOPIC_CONFIGS);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "1")]);
    produce_in_transaction(&node, "kept", true);
    produce_in_transaction(&node, "dropped", false);
    for (group, offset) in [("behind", 0), ("done", 1), ("beyond", 99)] {
        commit(&node, group, "t", offset);
    }
    assert_eq!(browser.get("/groups").row("done")[4], "2");
    assert!(browser.get("/topics/t/records").rows()[1][4].starts_with("undecided dropped"));

    // The log now has a record, a commit marker, an aborted record and an abort marker.
    produce_in_transaction(&node, "", false);
    for page in [browser.get("/groups"), browser.get("/topics/t")] {
        assert_eq!(page.row("done")[3..], ["1", "0", "–"]);
        assert_eq!(page.row("beyond")[4], "offset beyond the end");
        let lagging = page.row("behind");
        assert!(lagging[4] == "4" && lagging[5] != "–", "{lagging:?}");
    }
    assert_eq!(
        browser.get("/groups/done").row("t")[2..6],
        ["1", "4", "0", "–"]
    );
    for path in ["/groups/beyond", "/"] {
        let warning = "Group beyond has an offset beyond the end of 1 partition";
        assert!(browser.get(path).plain_text().contains(warning), "{path}");
    }

    let page = browser.get("/topics/t/records");
    let rows = page.rows();
    assert!(
        rows[1][4].starts_with("aborted dropped") && rows[2][4].starts_with("kept"),
        "{rows:?}"
    );
    produce_in_transaction(&node, "later", true);
    let file = browser
        .get(&link_target(&page.text, "Download").unwrap())
        .text;
    let summary = |line: &str| {
        let record: serde_json::Value = serde_json::from_str(line).unwrap();
        format!("{} {}", record["value"], record["transaction"])
    };
    let lines: Vec<String> = file.lines().map(summary).collect();
    assert_eq!(lines, [r#""dropped" "aborted""#, r#""kept" "committed""#]);
}

#[test]
fn partitions_without_a_commit_count_as_an_upper_bound_on_every_page() {
    let node = Node::start(&INTERNAL_TOPIC_CONFIGS);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "3")]);
    for partition in ["0", "0", "0", "1", "1", "1", "1"] {
        browser.submit_with_token("/topics/t/new-record", &[("partition", partition)]);
    }
    commit(&node, "g", "t", 1);
    for path in ["/groups", "/topics/t"] {
        assert_eq!(
            browser.get(path).row("g")[4],
            "up to 6 1 partition without a commit"
        );
    }
    browser.get("/").assert_contains("g up to <b>6</b>");
    let page = browser.get("/groups/g");
    page.assert_contains("Lag: up to 6 records");
    page.assert_contains("no committed offset in 1 partition with up to 4 records");
    let rows = Vec::from_iter(page.rows()[1..].iter().map(|row| row[1..5].join(" | ")));
    assert_eq!(
        rows,
        [
            "0 | 1 | 3 | 2",
            "1 | none | 4 | up to 4",
            "2 | none | 0 | 0"
        ]
    );
}

#[test]
fn escaped_text_is_shown_and_found_as_people_write_it() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t")]);
    browser.submit_with_token(
        "/topics/t/new-record",
        &[("value", r#"{"city":"Z\u00fcrich"}"#)],
    );
    let found = browser.get("/topics/t/records?value=Z%C3%9CRICH").text;
    assert!(
        found.contains("Zürich") && !found.contains("u00fc"),
        "{found}"
    );
    assert!(
        browser
            .get("/topics/t/records?as=text")
            .text
            .contains("u00fc")
    );
}

#[test]
fn a_mirror_is_marked_until_it_is_promoted() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    for topic in ["copy", "own"] {
        browser.submit_with_token("/new-topic", &[("topic", topic)]);
    }
    let set = |key, value| {
        let fields = [("key", key), ("value", value)];
        browser.submit_with_token("/topics/copy/configuration", &fields);
    };
    let marks = || {
        let names = browser.get("/topics").rows().into_iter().skip(1);
        let is_marked: Vec<bool> = names.map(|row| row[0].ends_with("mirror")).collect();
        let page = browser.get("/topics/copy").text;
        (is_marked, page.contains("a copy of orders in cluster old."))
    };
    set("mirror.source", "old/orders/AAAAAAAAAAAAAAAAAAAAAQ");
    assert_eq!(marks(), (vec![true, false], true));
    assert!(
        browser
            .get("/topics/copy")
            .text
            .contains("Add partitions in the source.")
    );
    assert!(
        !browser
            .get("/topics/copy?refresh=1")
            .text
            .contains("a copy of")
    );
    set("mirror.promoted", "true");
    assert_eq!(marks(), (vec![false, false], false));
}
