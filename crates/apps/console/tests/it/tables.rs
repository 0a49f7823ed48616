//! Sorting over all pages of a table.

use milena_client::producer::Record;
use milena_client::topics;

use crate::browser::{Browser, Response, link_target};
use crate::node::Node;
use crate::paging::produce;
use crate::values::client;

fn names(page: &Response) -> Vec<String> {
    page.rows()
        .into_iter()
        .skip(1)
        .map(|row| row[0].clone())
        .collect()
}

#[test]
fn a_column_is_sorted_over_all_pages() {
    let node = Node::start(&[
        ("offsets.topic.replication.factor", "1"),
        ("offsets.topic.num.partitions", "1"),
    ]);
    let new =
        Vec::from_iter((0..102).map(|index| topics::new_topic(&format!("t{index:03}"), 1, 1, &[])));
    milena_client::run(async {
        let mut client = client(&node);
        for topic in &new {
            topics::create(&mut client, topic, 30_000).await.unwrap();
        }
    });
    let record = |topic: &'static str| Record {
        topic: topic.into(),
        value: Some(vec![0; 200].into()),
        ..Record::default()
    };
    produce(
        &node,
        [vec![record("t101"); 10], vec![record("t100"); 2]].concat(),
    );

    let browser = Browser::new(&node.console_url());
    let follow = |path: &str, page: &Response, text: &str| {
        let link = link_target(&page.text, text).unwrap();
        browser.get(&format!("{path}{}", link.split('#').next().unwrap()))
    };
    let first = browser.get("/topics");
    assert_eq!(names(&first)[..2], ["t000", "t001"]);
    for heading in ["Size", "Records (at most)", "Records/s"] {
        let descending = follow("/topics", &first, heading);
        assert_eq!(names(&descending)[..2], ["t101", "t100"], "{heading}");
        let ascending = follow("/topics", &descending, heading);
        assert_eq!(
            names(&follow("/topics", &ascending, "Next 2")),
            ["t100", "t101"],
            "{heading}"
        );
    }

    for (group, topic) in [("a", "t100"), ("b", "t101")] {
        browser.submit_and_confirm(
            &format!("/groups/{group}/offsets"),
            &[("topic", topic), ("to", "earliest")],
        );
    }
    assert_eq!(
        names(&follow("/groups", &browser.get("/groups"), "Lag")),
        ["b", "a"]
    );
}
