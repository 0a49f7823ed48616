//! Reading a dead letter, and sending a record again.

use bytes::Bytes;
use milena_client::producer::Record;
use milena_protocol::Str;

use crate::browser::{Browser, link_target};
use crate::node::Node;
use crate::paging::produce;
use crate::{admin_and_alice, allow_alice, start_sasl_node};

type Headers = Vec<(Str, Option<Bytes>)>;

const FIRST: &str = "/topics/dead/records/0/0";

fn origin(prefix: &str, values: [&[u8]; 3]) -> Headers {
    let names = ["topic", "partition", "offset"].map(|name| Str::from(format!("{prefix}{name}")));
    let values = values.map(|value| Some(Bytes::copy_from_slice(value)));
    names.into_iter().zip(values).collect()
}

fn node_with(letters: Vec<Headers>) -> (Node, Browser) {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "dead")]);
    let record = |headers| Record {
        topic: "dead".into(),
        headers,
        ..Record::default()
    };
    produce(&node, letters.into_iter().map(record).collect());
    (node, browser)
}

#[test]
fn the_latest_headers_of_each_framework_link_to_the_original() {
    let binary: [&[u8]; 3] = [b"payments", &2_i32.to_be_bytes(), &4711_i64.to_be_bytes()];
    let text: [&[u8]; 3] = [b"payments", b"2", b"4711"];
    let earlier = origin("__connect.errors.", [b"orders", b"1", b"9"]);
    let (_node, browser) = node_with(vec![
        origin("kafka_dlt-original-", binary),
        origin("kafka_original-", binary),
        [earlier.clone(), origin("__connect.errors.", text)].concat(),
        [earlier, origin("__streams.errors.", text)].concat(),
        origin("__dlq.errors.", text),
        origin("__streams.errors.", [b"payments", b"-1", b"-1"]),
        origin("__dlq.errors.", [b"..", b"2", b"1"]),
    ]);
    for query in [
        "",
        "integer-headers=on",
        "header=offset:+4711",
        "header=offset+4711",
    ] {
        let page = browser.get(&format!("/topics/dead/records?{query}")).text;
        for text in [
            "Original record",
            "\"/topics/payments/records/2/4711\"",
            "<pre>4711</pre>",
        ] {
            assert_eq!(page.matches(text).count(), 5, "{text} with {query}: {page}");
        }
    }
    browser
        .get(FIRST)
        .assert_contains("This dead letter has no value");
    for (position, status) in [("0/7", 404), ("0/-1", 404), ("1/0", 404), ("0/x", 400)] {
        let page = browser.get(&format!("/topics/dead/records/{position}"));
        assert_eq!(page.status, status, "{position}");
    }
}

#[test]
fn a_stack_trace_is_whole_or_can_be_downloaded() {
    let trace = format!(
        "Illegal character \u{1}\n{}Caused by: <Limit>",
        "\tat a.B.c(B.java:1)\n".repeat(5000)
    );
    let header = (
        "__streams.errors.stacktrace".into(),
        Some(trace.clone().into()),
    );
    let (_node, browser) = node_with(vec![vec![header]]);
    browser
        .get(FIRST)
        .assert_contains("Caused by: &lt;Limit&gt;");
    let list = browser.get("/topics/dead/records");
    list.assert_contains("… truncated.");
    let download = link_target(&list.text, "Download 98 KiB").unwrap();
    assert_eq!(browser.get(&download).text, trace);
}

#[test]
fn only_the_shown_record_is_sent_and_only_with_the_users_permissions() {
    let node = start_sasl_node();
    let (admin, alice) = admin_and_alice(&node);
    let create = |topic: &str| {
        admin.submit_with_token("/new-topic", &[("topic", topic)]);
        admin.submit_with_token(&format!("/topics/{topic}/new-record"), &[("value", "v")]);
    };
    for topic in ["dead", "open", "closed", "_schemas"] {
        create(topic);
        allow_alice(&admin, "DESCRIBE", topic);
    }
    let page = admin.get(FIRST);
    let send = |user: &Browser, target: &str| user.submit_page(FIRST, &page, &[("target", target)]);
    allow_alice(&admin, "WRITE", "open");
    assert_eq!(send(&alice, "open").status, 403);
    allow_alice(&admin, "READ", "dead");
    assert_eq!(send(&alice, "closed").status, 403);
    send(&alice, "open").assert_contains("A copy was written to open, at offset 1 of partition 0.");
    send(&alice, "open").assert_contains("at offset 1 of partition 0. The form was sent again");
    let another = alice.submit_page(FIRST, &alice.get(FIRST), &[("target", "open")]);
    another.assert_contains("This record was already sent to open");
    alice
        .confirm(&another, "")
        .assert_contains("A copy was written to open, at offset 2 of partition 0.");

    send(&admin, "_schemas").assert_contains("The topic _schemas is internal");
    send(&admin, "").assert_contains("no topic was entered");
    send(&admin, "opne").assert_contains("value=\"opne\"");
    assert_eq!(admin.get("/topics/opne").status, 404);
    let limit = [("key", "max.message.bytes"), ("value", "62")];
    admin.submit_with_token("/topics/closed/configuration", &limit);
    send(&admin, "closed").assert_contains("max.message.bytes, even after compression");

    admin.delete("topics", "dead");
    create("dead");
    send(&admin, "open").assert_contains("now has another record");
}

#[test]
fn a_typed_target_is_checked_as_in_a_replay() {
    let (node, browser) = node_with(Vec::new());
    browser.submit_with_token("/new-topic", &[("topic", "orders")]);
    browser.submit_with_token("/new-topic", &[("topic", "state"), ("cleanup", "compact")]);
    browser.submit_with_token("/topics/orders/new-record", &[("key", "k"), ("value", "v")]);
    let letter = |offset: &[u8]| Record {
        topic: "dead".into(),
        key: Some("k".into()),
        value: Some("v".into()),
        headers: origin("__connect.errors.", [b"orders", b"0", offset]),
        ..Record::default()
    };
    produce(&node, vec![letter(b"0"), letter(b"99")]);
    let send =
        |path: &str, target| browser.submit_page(path, &browser.get(path), &[("target", target)]);

    send(FIRST, "dead").assert_contains("is the dead-letter topic itself");
    send("/topics/dead/records/0/1", "orders").assert_contains("Send anyway");
    let preview = send(FIRST, "state");
    preview.assert_contains("state is compacted");
    browser
        .confirm(&preview, "")
        .assert_contains("written to state, at offset 0 ");
    send(FIRST, "orders").assert_contains("written to orders, at offset 1 ");
}
