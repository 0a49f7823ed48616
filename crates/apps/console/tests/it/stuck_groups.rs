//! Groups that cannot pass a record, or whose records were deleted.

use std::time::Duration;

use milena_admin::doctor::{Level, Report};
use milena_admin::unread_deletions::UnreadDeletions;
use tokio::time::Instant;

use crate::browser::{Browser, link_target};
use crate::node::Node;
use crate::values::{INTERNAL_TOPIC_CONFIGS, client, commit, produce_in_transaction};

const NEXT_RECORD: &str = "/groups/g/next-record/t/0";

/// The topic `t` has records at the offsets 0, 2 and 4, each followed by a marker.
fn node_with_transactions() -> (Node, Browser) {
    let node = Node::start(&INTERNAL_TOPIC_CONFIGS);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t")]);
    // The empty value only waits for the last marker.
    for value in ["first", "poison", "last", ""] {
        produce_in_transaction(&node, value, true);
    }
    (node, browser)
}

#[test]
fn the_record_after_a_marker_is_skipped_once() {
    let (node, browser) = node_with_transactions();
    commit(&node, "g", "t", 1);
    browser.get("/groups/g").assert_contains(NEXT_RECORD);
    let page = browser.get(NEXT_RECORD);
    page.assert_contains("poison");
    page.assert_contains("--topic t:0 --to-offset 3 --execute");
    let other_tab = browser.get(NEXT_RECORD);
    for (page, status) in [(&page, 200), (&page, 200), (&other_tab, 409)] {
        assert_eq!(browser.submit_page(NEXT_RECORD, page, &[]).status, status);
        assert_eq!(browser.get("/groups/g").row("t")[2], "3");
    }
    commit(&node, "g", "t", 5);
    browser
        .get(NEXT_RECORD)
        .assert_contains("has no record at or after the committed offset 5");
    produce_in_transaction(&node, "open", false);
    browser
        .get(NEXT_RECORD)
        .assert_contains("waiting for an open transaction");
}

#[test]
fn the_record_after_aborted_ones_can_be_skipped() {
    let (node, browser) = node_with_transactions();
    for value in ["aborted", "aborted", "blocker", ""] {
        produce_in_transaction(&node, value, value != "aborted");
    }
    commit(&node, "g", "t", 5);
    let link = link_target(&browser.get(NEXT_RECORD).text, "Show their next record").unwrap();
    let page = browser.get(&link);
    page.assert_contains("blocker");
    page.assert_contains(&format!("action=\"{link}\""));
    assert_eq!(browser.submit_page(&link, &page, &[]).row("t")[2], "11");
}

#[test]
fn a_reset_can_be_limited_to_one_partition() {
    let node = Node::start(&INTERNAL_TOPIC_CONFIGS);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "2")]);
    for partition in ["0", "1"] {
        browser.submit_with_token("/topics/t/new-record", &[("partition", partition)]);
    }
    browser.submit_and_confirm("/groups/g/offsets", &[("topic", "t"), ("to", "earliest")]);
    let shift = |scope: &str| browser.get(&format!("/groups/g/offsets?to=shift&at=1&{scope}"));
    shift("partition=1").assert_contains("Enter the topic of the partition.");
    shift("topic=t&partition=2").assert_contains("has no partition 2.");
    let preview = shift("topic=t&partition=1");
    preview.assert_contains("--topic t:1 --shift-by 1");
    let rows = browser
        .submit_page("/groups/g/offsets", &preview, &[])
        .rows();
    assert_eq!([&rows[1][2], &rows[2][2]], ["0", "1"]);
}

fn unread_report(node: &Node) -> Report {
    let mut report = Report::default();
    milena_client::run(async {
        let groups = milena_client::groups::list_all(&mut client(node)).await?;
        // As in the doctor, the check gets a client that has sent no request yet.
        let found = UnreadDeletions::find(
            &mut client(node),
            groups,
            Instant::now() + Duration::from_mins(1),
        )
        .await;
        found.report(&mut report);
        Ok::<(), milena_client::Error>(())
    })
    .unwrap();
    report
}

#[test]
fn deleted_unread_records_are_advice_but_a_deleted_marker_is_not() {
    let (node, browser) = node_with_transactions();
    commit(&node, "slow", "t", 1);
    commit(&node, "done", "t", 5);
    let emptying = "/topics/t/emptying";
    browser.submit_page(emptying, &browser.get(emptying), &[("confirm", "t")]);
    for page in [browser.get("/groups"), browser.get("/topics/t")] {
        assert_eq!(page.row("slow")[4], "5 offset before the start");
        assert_eq!(page.row("done")[4], "0");
    }
    browser
        .get("/groups/slow")
        .assert_contains("Up to 5 records were deleted");

    let report = unread_report(&node);
    assert!(
        report.is_healthy() && report.count(Level::Advice) == 1,
        "{report:?}"
    );
    let message = "Group slow has an offset before the start of 1 partition (t-0): up to 5 records";
    assert!(
        report.findings[0].message.starts_with(message),
        "{report:?}"
    );
    let dashboard = browser.get("/");
    assert!(
        dashboard.plain_text().contains(message),
        "{}",
        dashboard.text
    );
    dashboard.assert_contains(r#"Group <a href="/groups/slow">slow</a>"#);
    dashboard.assert_contains(r#"(<a href="/topics/t">t-0</a>)"#);

    browser.submit_with_token("/topics/t/new-record", &[("value", "unread")]);
    let next = browser.get("/groups/slow/next-record/t/0");
    next.assert_contains("may never have received this record");
}

#[test]
fn only_a_sample_is_requested_if_the_groups_may_not_be_described() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let acl_configs = [
        ("authorizer.class.name", authorizer),
        ("allow.everyone.if.no.acl.found", "true"),
        ("console.login.listener", "PLAINTEXT"),
    ];
    let node = Node::start(&[&INTERNAL_TOPIC_CONFIGS[..], &acl_configs].concat());
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t")]);
    for index in 0..11 {
        commit(&node, &format!("g{index}"), "t", 0);
    }
    assert_eq!(unread_report(&node).unchecked, []);
    let acl = [
        ("principal", "User:other"),
        ("permission", "allow"),
        ("operation", "READ"),
        ("kind", "GROUP"),
        ("name", "*"),
        ("pattern", "literal"),
        ("host", "*"),
    ];
    browser.submit_with_token("/rights", &acl);
    let report = unread_report(&node);
    assert!(report.unchecked[0].reason.contains("groups of a sample"));
    assert_eq!(report.summary(), "No problems found");
}
