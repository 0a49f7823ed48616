//! Searches of records that span several pages.

use std::fs::File;
use std::os::unix::fs::FileExt;

use milena_base::Prng;
use milena_client::Producer;
use milena_client::producer::{ProducerConfig, Record};
use serde_json::Value;

use crate::browser::{Browser, link_target};
use crate::node::Node;
use crate::values::{client, properties};

pub fn produce(node: &Node, records: Vec<Record>) {
    milena_client::run(async {
        let mut config = ProducerConfig::new(&properties(node))?;
        // The producer overestimates a record with many headers.
        config.request_bytes_max = 2 << 20;
        let mut producer = Producer::new(client(node), config);
        for record in records {
            producer.append(record).await?;
        }
        producer.flush().await
    })
    .unwrap();
}

/// Follows Continue to the end, and returns the key of each row.
fn keys_of_all_pages(browser: &Browser, first: String) -> Vec<String> {
    let (mut keys, mut path) = (Vec::new(), first);
    for _ in 0..100 {
        let page = browser.get(&path);
        keys.extend(page.rows().into_iter().skip(1).map(|row| row[3].clone()));
        match link_target(&page.text, "Continue") {
            Some(next) => path = next,
            None => return keys,
        }
    }
    panic!("{path} does not end");
}

#[test]
fn paging_in_either_direction_yields_each_match_once() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    for seed in 0..4 {
        let (prng, topic) = (&mut Prng::new(seed), format!("t{seed}"));
        browser.submit_with_token("/new-topic", &[("topic", &topic), ("partitions", "5")]);
        let (mut records, mut matches) = (Vec::new(), Vec::new());
        let start = milena_client::now_millis() - 10_000;
        for number in 0..200 + prng.below(200) as i64 {
            let (key, is_match) = (format!("{number:03}"), prng.chance(seed + 1, 4));
            matches.extend(is_match.then(|| key.clone()));
            records.push(Record {
                topic: topic.clone().into(),
                // Partition 0 has most records, and the last one has few or none.
                partition: Some(prng.next_u64().trailing_zeros().min(8) as i32 / 2),
                timestamp: Some(start + number),
                key: Some(key.into()),
                value: Some(if is_match { "wanted" } else { "other" }.into()),
                ..Record::default()
            });
        }
        produce(&node, records);
        let path = |from| format!("/topics/{topic}/records?from={from}&value=wanted");
        let forwards = keys_of_all_pages(&browser, path("oldest"));
        assert_eq!(forwards, matches, "seed {seed}");
        let file = browser
            .get(&path("oldest").replace("records", "records.jsonl"))
            .text;
        let key = |line| serde_json::from_str::<Value>(line).unwrap()["key"].take();
        assert_eq!(
            Vec::from_iter(file.lines().map(key)),
            matches,
            "seed {seed}"
        );
        matches.reverse();
        let backwards = keys_of_all_pages(&browser, path("newest"));
        assert_eq!(backwards, matches, "seed {seed}");
    }
    let second = link_target(&browser.get("/topics/t3/records").text, "Continue").unwrap();
    let second = browser.get(&second).text;
    assert!(second.contains(r#"name="at" value="""#), "{second}");
    assert!(!second.contains(r#"name="positions""#), "{second}");
}

/// A console with the topic `t`, in which each of the first two partitions has `count` records of `bytes` each.
fn start_with_records(partitions: &str, count: usize, bytes: usize) -> (Node, Browser) {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", partitions)]);
    append(&node, count, bytes);
    (node, browser)
}

fn append(node: &Node, count: usize, bytes: usize) {
    let record = |number: usize| Record {
        topic: "t".into(),
        partition: Some(number as i32 % 2),
        key: Some(number.to_string().into()),
        value: Some("x".repeat(bytes).into()),
        ..Record::default()
    };
    produce(node, (0..2 * count).map(record).collect());
}

#[test]
fn a_continued_search_does_not_read_the_newer_records_again() {
    let (node, browser) = start_with_records("2", 1, 10);
    append(&node, 1, 10);
    // Reading the last batch of partition 0 now fails.
    let segment = node.log_dir().join("t-0/00000000000000000000.log");
    let segment = File::options().write(true).open(segment).unwrap();
    let last = segment.metadata().unwrap().len() - 1;
    segment.write_all_at(b"?", last).unwrap();
    let page = browser.get("/topics/t/records").text;
    assert!(page.contains("corrupt"), "{page}");
    let page = browser.get("/topics/t/records?positions=0:1,1:2").text;
    assert!(page.contains("3 records found in 3 scanned"), "{page}");
}

#[test]
fn batches_that_exceed_the_first_fetch_size_are_found() {
    let (_node, browser) = start_with_records("2", 4, 300_000);
    let page = browser.get("/topics/t/records").text;
    assert!(page.contains("8 records found in 8 scanned"), "{page}");
}

#[test]
fn a_partition_that_had_no_leader_is_searched_when_it_returns() {
    let (_node, browser) = start_with_records("2", 3, 10);
    for start in ["oldest", "time&at=1h", "offset&at=0"] {
        let path = format!("/topics/t/records?from={start}&positions=0:3");
        assert_eq!(
            keys_of_all_pages(&browser, path),
            ["1", "3", "5"],
            "{start}"
        );
    }
}

#[test]
fn a_search_that_is_too_long_for_a_link_continues_with_a_form() {
    let (_node, browser) = start_with_records("2", 30, 4000);
    let first = browser.get(&format!("/topics/t/records?value={}", "x".repeat(4000)));
    assert_eq!(link_target(&first.text, "Continue"), None);
    let mut fields = first.hidden_fields();
    // The first form is that of Download, and the last one that of Continue.
    let file = browser.submit("/topics/t/records.jsonl", &fields);
    assert_eq!(file.text.lines().count(), 60);
    fields.reverse();
    let second = browser.submit("/topics/t/records", &fields).text;
    assert!(second.contains("10 records found"), "{second}");
}

#[test]
fn the_page_names_what_it_or_its_command_ignores() {
    let (_node, browser) = start_with_records("2", 3, 10);
    for (query, expected) in [
        (
            "from=offset&at=0:1,1:2&partition=1",
            "--partition 1 --offset 2<",
        ),
        ("from=time&at=1h&contains=x", "--contains x --since 1h<"),
        ("key=k&exact-key=on", "--topic t --key k --newest-first<"),
        ("from=offset&at=0:1,1:2", "The command ignores the offsets"),
        ("value=x", "The command ignores Value contains."),
        ("from=newest&at=1:00", "choose Offset or Time"),
        ("from=newest&at=1:00", "6 records found"),
    ] {
        let page = browser.get(&format!("/topics/t/records?{query}")).text;
        assert!(page.contains(expected), "{query}: {page}");
    }
}

#[test]
fn integers_are_shown_and_searched_as_numbers() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t")]);
    let record = Record {
        topic: "t".into(),
        key: Some("user".into()),
        value: Some(1234_i64.to_be_bytes().to_vec().into()),
        headers: vec![("try".into(), Some(3_i32.to_be_bytes().to_vec().into()))],
        ..Record::default()
    };
    produce(&node, vec![record]);
    let query = "integer-values=on&integer-headers=on&value=1234&header=try:+3";
    let rows = browser.get(&format!("/topics/t/records?{query}")).rows();
    assert_eq!(rows[1][3], "user");
    assert!(rows[1][4].starts_with("1 header 1234"), "{rows:?}");
    let rows = browser.get("/topics/t/records?integer-keys=on").rows();
    assert_eq!(rows[1][3], i32::from_be_bytes(*b"user").to_string());
}

#[test]
fn a_download_without_the_permission_to_read_is_forbidden() {
    let node = crate::start_sasl_node();
    let (admin, alice) = crate::admin_and_alice(&node);
    admin.submit_with_token("/new-topic", &[("topic", "t")]);
    admin.submit_with_token("/topics/t/new-record", &[("value", "secret")]);
    crate::allow_alice(&admin, "DESCRIBE", "t");
    for query in ["", "?from=oldest", "?part=value&offset=0"] {
        let response = alice.get(&format!("/topics/t/records.jsonl{query}"));
        assert_eq!(response.status, 403, "{query}: {}", response.text);
    }
}
