//! Emptying a topic: what it deletes, and when it is refused.

use milena_client::Target;
use milena_client::configs::{self, BROKER};

use crate::browser::{Browser, Response};
use crate::node::Node;
use crate::values::client;
use crate::{admin_and_alice, allow_alice, start_sasl_node};

const PAGE: &str = "/topics/t/emptying";

fn produce(browser: &Browser, partition: &str) {
    let record = [("key", "k"), ("value", "v"), ("partition", partition)];
    let sent = browser.submit_with_token("/topics/t/new-record", &record);
    sent.assert_contains("The record was written");
}

/// Creates the topic with two records, and returns the page that empties it.
fn create_and_preview(browser: &Browser) -> Response {
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "3")]);
    produce(browser, "0");
    produce(browser, "2");
    let preview = browser.get(PAGE);
    preview.assert_contains("Up to 2 records in 2 partitions");
    preview
}

fn confirm(browser: &Browser, preview: &Response, name: &str) -> Response {
    browser.submit_page(PAGE, preview, &[("confirm", name)])
}

fn record_count(browser: &Browser) -> usize {
    browser.get("/topics/t/records").rows().len() - 1
}

#[test]
fn only_the_previewed_records_are_deleted_and_only_after_a_confirmation() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    let preview = create_and_preview(&browser);
    let other_tabs = [browser.get(PAGE), browser.get(PAGE)];
    confirm(&browser, &preview, "u").assert_contains("Nothing was deleted");
    assert_eq!(record_count(&browser), 2);
    confirm(&browser, &preview, "t").assert_contains("The topic t was emptied.");
    browser.get(PAGE).assert_contains("already empty");

    produce(&browser, "0");
    confirm(&browser, &other_tabs[0], "t");
    assert_eq!(record_count(&browser), 1);
    assert_eq!(browser.get("/topics").row("t")[4], "1");

    browser.delete("topics", "t");
    create_and_preview(&browser);
    confirm(&browser, &other_tabs[1], "t").assert_contains("changed or recreated");
    assert_eq!(record_count(&browser), 2);
}

#[test]
fn it_needs_the_permissions_to_delete_and_to_read_the_configs() {
    let node = start_sasl_node();
    let (admin, alice) = admin_and_alice(&node);
    let preview = create_and_preview(&admin);
    for operation in ["WRITE", "DESCRIBE_CONFIGS"] {
        allow_alice(&admin, operation, "t");
        assert_eq!(confirm(&alice, &preview, "t").status, 403, "{operation}");
    }
    assert_eq!(record_count(&admin), 2);
    allow_alice(&admin, "DELETE", "t");
    confirm(&alice, &preview, "t").assert_contains("was emptied");
    assert_eq!(record_count(&admin), 0);
}

#[test]
fn a_topic_that_became_compacted_or_a_mirror_after_the_preview_is_kept() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    let preview = create_and_preview(&browser);
    for (key, value, reason) in [
        ("cleanup.policy", "compact", "it is only compacted"),
        (
            "mirror.source",
            "old/t/AAAAAAAAAAAAAAAAAAAAAQ",
            "it is a mirror",
        ),
    ] {
        let set = browser
            .submit_and_confirm("/topics/t/configuration", &[("key", key), ("value", value)]);
        assert_eq!(set.status, 200, "{}", set.text);
        for page in [browser.get(PAGE), confirm(&browser, &preview, "t")] {
            page.assert_contains(reason);
            assert!(!page.text.contains("to confirm"));
        }
    }
    assert_eq!(record_count(&browser), 2);
}

#[track_caller]
fn assert_refused(node: &Node, topic: &str, reason: &str) {
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", topic)]);
    let page =
        browser.submit_with_token(&format!("/topics/{topic}/emptying"), &[("confirm", topic)]);
    assert_eq!(page.status, 409);
    page.assert_contains(reason);
}

#[test]
fn internal_and_protected_topics_and_clusters_without_deletion_are_refused() {
    let node = Node::start(&[("delete.topic.enable", "false")]);
    assert_refused(&node, "t", "delete.topic.enable is false");

    let node = Node::start(&[]);
    assert_refused(&node, "_schemas", "it is internal");
    let pattern = configs::set_or_delete("topic.policy.protected.pattern", Some("t"));
    let resources = vec![configs::resource(BROKER, "", vec![pattern])];
    milena_client::run(configs::alter(
        &mut client(&node),
        Target::Controller,
        resources,
        None,
    ))
    .unwrap();
    assert_refused(&node, "t", "it matches topic.policy.protected.pattern");
}
