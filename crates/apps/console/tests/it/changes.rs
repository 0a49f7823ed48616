//! A change that cannot be undone shows what it will do, applies exactly that, and happens once.

use std::io::Write;
use std::net::TcpStream;

use milena_web::Pairs;

use crate::browser::Browser;
use crate::node::Node;

const CONFIGURATION: &str = "/topics/t/configuration";

/// A node whose topic `t` has three records.
fn start() -> (Node, Browser) {
    let node = Node::start(&[
        ("offsets.topic.replication.factor", "1"),
        ("offsets.topic.num.partitions", "1"),
    ]);
    let browser = Browser::new(&node.console_url());
    fill(&browser);
    (node, browser)
}

fn fill(browser: &Browser) {
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "1")]);
    for _ in 0..3 {
        browser.submit_with_token("/topics/t/new-record", &[("value", "v")]);
    }
}

#[test]
fn a_preview_names_the_consequence_and_does_not_apply_to_a_recreated_topic() {
    let (_node, browser) = start();
    browser.submit_and_confirm("/groups/g/offsets", &[("topic", "t"), ("to", "latest")]);
    let set =
        |key, value| browser.submit_with_token(CONFIGURATION, &[("key", key), ("value", value)]);
    let previews = [
        (
            browser.submit_with_token("/topics/t/partitions", &[("partitions", "16")]),
            "15 partitions will be added",
        ),
        (
            set("retention.ms", "1"),
            "This deletes about 3 records, older than 1 ms.",
        ),
        (
            set("retention.bytes", "1 KiB"),
            "from each partition above 1.0 KiB",
        ),
        (set("cleanup.policy", "compact"), "Compaction will delete"),
        (
            browser.get("/topics/t/deletion"),
            "about 3 records in 1 partition",
        ),
        (
            browser.get("/groups/g/offsets?topic=t&to=earliest"),
            "will read about 3 records again",
        ),
    ];
    browser.delete("topics", "t");
    fill(&browser);
    browser.submit_and_confirm("/groups/g/offsets", &[("topic", "t"), ("to", "latest")]);
    for (preview, consequence) in &previews {
        preview.assert_contains(consequence);
        browser
            .confirm(preview, "t")
            .assert_contains("the preview is outdated");
    }
    assert_eq!(browser.get("/topics").row("t")[1], "1");
    assert_eq!(browser.get(CONFIGURATION).row("retention.ms")[2], "default");

    // A longer retention needs no confirmation, but the way back does.
    set("retention.ms", "30 days").assert_contains("was set to 2592000000 (30 days)");
    browser
        .get("/topics/t")
        .assert_contains("<dt>Retention</dt><dd>30 days</dd>");
    let reset =
        browser.submit_with_token(CONFIGURATION, &[("key", "retention.ms"), ("reset", "yes")]);
    reset.assert_contains("once they are older than 7 days");
    assert_eq!(
        browser.get("/topics/__consumer_offsets/deletion").status,
        409
    );
}

#[test]
fn a_reset_uses_its_time_or_refuses_it() {
    let (_node, browser) = start();
    let preview = |query: &str| browser.get(&format!("/groups/g/offsets?topic=t&{query}"));
    let ignored = preview("to=earliest&at=2h");
    assert!(ignored.status == 400 && !ignored.text.contains("name=\"plan\""));
    let in_seconds = preview("to=time&at=4000000000");
    in_seconds.assert_contains("2096-10-02");
    assert_eq!(in_seconds.row("t")[3], "3");
    assert!(!in_seconds.text.contains("<select"));
}

#[test]
fn a_change_without_a_subject_has_no_preview() {
    let (_node, browser) = start();
    let shift = browser.get("/groups/g/offsets?topic=t&to=shift&at=1");
    shift.assert_contains("no committed offset to shift");
    assert_eq!(browser.get("/groups/g/deletion").status, 404);
}

#[test]
fn a_retention_that_the_cleanup_policy_ignores_is_pointed_out() {
    let (_node, browser) = start();
    browser.submit_with_token("/new-topic", &[("topic", "c"), ("cleanup", "compact")]);
    let is_ignored = |path| {
        let fields = [("key", "retention.ms"), ("value", "30 days")];
        browser
            .submit_with_token(path, &fields)
            .text
            .contains("Its retention has no effect")
    };
    assert_eq!(
        [CONFIGURATION, "/topics/c/configuration"].map(is_ignored),
        [false, true]
    );
}

#[test]
fn an_offset_can_be_entered_as_tables_show_it() {
    let (_node, browser) = start();
    let preview = |at: &str| browser.get(&format!("/groups/g/offsets?topic=t&to=offset&at={at}"));
    preview("1,000").assert_contains("--to-offset 1000 ");
    preview("%E2%88%921").assert_contains("--to-offset -1 ");
    assert_eq!(preview("1,5").status, 400);
    let records = browser.get("/topics/t/records?from=offset&at=1,000");
    records.assert_contains("--offset 1000");
}

#[test]
fn a_repeated_form_shows_its_first_result() {
    let (node, browser) = start();
    let new_topic = browser.get("/new-topic");
    for _ in 0..2 {
        browser
            .submit_page("/new-topic", &new_topic, &[("topic", "u")])
            .assert_contains("The topic u was created.");
    }

    // A double click closes the first connection without reading its response.
    let path = "/topics/t/new-record";
    let page = browser.get(path);
    let fields = [page.hidden_fields(), vec![("value", "once")]].concat();
    let body = Pairs(
        fields
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()))
            .collect(),
    )
    .encode();
    let mut first = TcpStream::connect(node.console_url().trim_start_matches("http://")).unwrap();
    write!(
        first,
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    browser.get("/console.css");
    drop(first);
    for _ in 0..2 {
        browser
            .submit(path, &fields)
            .assert_contains("written at offset 3 ");
    }
    browser
        .submit_page(path, &page, &[("value", "edited")])
        .assert_contains("written at offset 4 ");

    let restarted = node.try_start_console("127.0.0.1:0").unwrap();
    assert_eq!(
        Browser::new(&restarted.url).submit(path, &fields).status,
        403
    );
}
