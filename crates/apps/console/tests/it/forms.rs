//! Forms that keep their input after an error, their optional fields, and the pages of an empty cluster.

use crate::browser::{Browser, Response};
use crate::node::Node;
use crate::{admin_and_alice, start_sasl_node, start_sasl_node_with};

/// Fails unless the page has one error, and shows each field with its value.
#[track_caller]
fn assert_kept(page: &Response, fields: &[(&str, &str)]) {
    assert!(page.status >= 400, "{}", page.text);
    assert_eq!(
        page.text.matches("role=\"alert\"").count(),
        1,
        "{}",
        page.text
    );
    for (name, value) in fields {
        let input = format!("<input name=\"{name}\" value=\"{value}\"");
        let option = format!("<option value=\"{value}\" selected>");
        let is_kept = page.text.contains(&input) || page.text.contains(&option);
        assert!(is_kept, "{name} is not {value} in {}", page.text);
    }
}

#[test]
fn rejected_forms_return_with_their_input_except_passwords() {
    let node = start_sasl_node_with(&[
        ("offsets.topic.replication.factor", "1"),
        ("offsets.topic.num.partitions", "1"),
    ]);
    let (admin, _) = admin_and_alice(&node);
    admin.submit_with_token("/new-topic", &[("topic", "t")]);
    let forms: [(&str, &[(&str, &str)]); 6] = [
        (
            "/new-topic",
            &[
                ("topic", "u"),
                ("replicas", "9"),
                ("cleanup", "compact"),
                ("retention", "-1"),
            ],
        ),
        ("/topics/t/partitions", &[("partitions", "many")]),
        ("/topics/t/new-record", &[("key", "k"), ("partition", "7")]),
        (
            "/topics/gone/new-record",
            &[("key", "k"), ("partition", "1")],
        ),
        (
            "/rights",
            &[
                ("principal", "bob"),
                ("operation", "WRITE"),
                ("name", "t"),
                ("pattern", "prefixed"),
            ],
        ),
        (
            "/quotas",
            &[
                ("client-id", "app"),
                ("key", "request_percentage"),
                ("value", "half"),
            ],
        ),
    ];
    for (path, fields) in forms {
        assert_kept(&admin.submit_with_token(path, fields), fields);
    }
    let config = [("value", "a week"), ("key", "retention.ms")];
    assert_kept(
        &admin.submit_with_token("/topics/t/configuration", &config),
        &config[..1],
    );
    for (path, field) in [
        ("/topics/t/records?from=time&at=soon", ("at", "soon")),
        ("/groups/g/offsets?topic=none&to=latest", ("topic", "none")),
        ("/rights?who=bob&operation=READ&host=here", ("host", "here")),
    ] {
        assert_kept(&admin.get(path), &[field]);
    }

    let login = [("user", "bob"), ("password", "a-secret")];
    let stranger = Browser::new(&node.console_url());
    for page in [
        admin.submit_with_token("/users", &login),
        stranger.submit("/login", &login),
    ] {
        assert_kept(&page, &login[..1]);
        assert!(!page.text.contains("a-secret"));
    }
}

#[test]
fn a_new_topic_gets_its_retention_and_a_new_record_its_partition() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    let topic = [
        ("topic", "t"),
        ("partitions", "4"),
        ("retention", "259200000"),
        ("size", "1073741824"),
    ];
    browser.submit_with_token("/new-topic", &topic);
    let configs = browser.get("/topics/t/configuration");
    assert_eq!(
        configs.row("retention.ms")[1..3],
        ["259200000 3 days", "this topic"]
    );
    assert_eq!(
        configs.row("retention.bytes")[1..3],
        ["1073741824 1.0 GiB", "this topic"]
    );

    for partition in ["3", "0"] {
        let record = [("key", "same"), ("partition", partition)];
        let sent = browser.submit_with_token("/topics/t/new-record", &record);
        sent.assert_contains(&format!("at offset 0 of partition {partition}."));
        let command = browser.submit_with_token("/topics/t/new-record?command=yes", &record);
        assert!(command.text.starts_with('#'), "{}", command.text);
    }

    let compacted = [
        ("topic", "c"),
        ("cleanup", "compact"),
        ("retention", "3600000"),
    ];
    let created = browser.submit_with_token("/new-topic", &compacted);
    created.assert_contains("Its retention has no effect");
    let listed = browser.get("/topics");
    assert_eq!(listed.row("t")[4], "2");
    assert_eq!(listed.row("c compacted")[4], "0");
}

#[test]
fn empty_pages_offer_the_next_step() {
    let node = start_sasl_node();
    let (admin, _) = admin_and_alice(&node);
    admin
        .get("/topics")
        .assert_contains("Create the first topic");
    admin.submit_with_token("/new-topic", &[("topic", "t")]);
    for (path, next_step) in [
        ("/topics?find=none", "Show all"),
        ("/topics/t", "--topic t --group my-group"),
        ("/topics/t/records", "Produce a record"),
        ("/topics/none", "Go to Topics"),
        ("/groups", "kafka-console-consumer.sh"),
        ("/queues", "kafka-console-share-consumer.sh"),
        ("/schemas", "schema.registry.listener"),
        ("/users", "Create the first user"),
        ("/rights", "Add the first ACL"),
        ("/quotas", "Set the first quota"),
    ] {
        admin.get(path).assert_contains(next_step);
    }
    admin.submit_with_token("/topics/t/new-record", &[("value", "v")]);
    admin
        .get("/topics/t/records?value=none")
        .assert_contains("No record matches");
}

#[test]
fn deleting_a_name_with_a_trailing_space_keeps_the_name_without_it() {
    let node = start_sasl_node();
    let (admin, _) = admin_and_alice(&node);
    let user = [
        ("user", "bob"),
        ("password", "pw"),
        ("mechanism", "SCRAM-SHA-256"),
    ];
    admin.submit_with_token("/users", &user);
    assert_eq!(
        admin
            .submit_with_token("/users/bob%20/deletion", &[])
            .status,
        404
    );
    admin.get("/users").assert_contains("1 user with");
}
