//! What a search matches.

use bytes::Bytes;
use milena_client::producer::Record;
use milena_console::SchemaSource;
use milena_web::Pairs;

use crate::browser::Browser;
use crate::node::Node;
use crate::paging::produce;

#[test]
fn a_search_finds_the_shown_text_and_an_exact_key() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t")]);
    let contents: [(&[u8], &[u8]); 5] = [
        (b"user-1", br#"{"status":"FAILED","items":[1,2]}"#),
        (b"user-10", b"{ \"status\" :\n\"FAILED\" }"),
        (b"USER-1", b"out of\n  stock"),
        (br#"{"id":"\u00fc"}"#, br#"{"status":"OK"}"#),
        (b"\0\x07", b"\0\xffOK"),
    ];
    let records = contents.map(|(key, value)| Record {
        topic: "t".into(),
        key: Some(Bytes::from_static(key)),
        value: Some(Bytes::from_static(value)),
        ..Record::default()
    });
    produce(&node, records.into());
    for (field, text, exact, offsets) in [
        ("value", r#""status": "FAILED""#, "", "01"),
        ("value", r#""status":"FAILED""#, "on", "01"),
        ("value", r#"LED",   "items": [     1,"#, "", "0"),
        ("value", "of stock", "", "2"),
        ("value", "FAI LED", "", ""),
        ("value", "4f 4b", "", "4"),
        ("contains", "failed", "", "01"),
        ("contains", "-10", "", "1"),
        ("key", "user-1", "", "012"),
        ("key", "user-1", "on", "0"),
        ("key", r#"{ "id": "ü" }"#, "on", "3"),
        ("key", "00 07", "on", "4"),
        ("key", "07", "on", ""),
    ] {
        let query = Pairs(vec![(field.into(), text.into())]).encode();
        let page = browser.get(&format!(
            "/topics/t/records?from=oldest&exact-key={exact}&{query}"
        ));
        let found = String::from_iter(page.rows()[1..].iter().map(|row| row[1].as_str()));
        assert_eq!(found, offsets, "{field} {text} {exact}");
    }
}

#[test]
fn an_exact_key_is_found_first_in_the_partition_of_its_hash_and_then_in_the_others() {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "12")]);
    let now = milena_client::now_millis();
    let records =
        [(Some(1), "moved", now - 1), (None, "hashed", now)].map(|(partition, value, time)| {
            Record {
                topic: "t".into(),
                partition,
                timestamp: Some(time),
                key: Some("order-77".into()),
                value: Some(value.into()),
                ..Record::default()
            }
        });
    produce(&node, records.into());
    for (exact, first, second) in [("on", "hashed", "moved"), ("", "moved", "hashed")] {
        let rows = browser
            .get(&format!(
                "/topics/t/records?from=oldest&key=order-77&exact-key={exact}"
            ))
            .rows();
        assert!(
            rows[1][4].starts_with(first) && rows[2][4].starts_with(second),
            "{rows:?}"
        );
    }

    for (seconds, expected) in [
        (now / 1000 - 60, "2 records found"),
        (now / 1000 + 60, "0 records found"),
    ] {
        let page = browser.get(&format!("/topics/t/records?from=time&at={seconds}"));
        page.assert_contains(expected);
    }
}

#[test]
fn a_value_names_its_schema_or_says_why_it_cannot_be_decoded() {
    let mut node = crate::start_sasl_node();
    let registry = crate::schemas::start_registry(&node);
    node.restart_console(SchemaSource::new(&registry));
    let (admin, _) = crate::admin_and_alice(&node);
    admin.submit_with_token("/new-topic", &[("topic", "t"), ("partitions", "1")]);
    admin.submit_with_token(
        "/new-schema",
        &[("subject", "t-value"), ("schema", "\"int\"")],
    );
    admin.submit_with_token(
        "/topics/t/new-record",
        &[("value-subject", "t-value"), ("value", "4711")],
    );
    admin.submit_with_token("/topics/t/new-record", &[("value", "\0\0\0\0cx")]);

    let link = r#"<a href="/schemas/t-value?version=1">t-value, version 1</a>, schema id 1"#;
    let sentence = "The value names schema id 99, but it cannot be decoded: Schema 99 not found.";
    for (path, expected) in [
        ("records?contains=4711", link),
        (
            "records?contains=4711",
            "1 value with a schema could not be decoded.",
        ),
        ("records/0/0", link),
        ("records", sentence),
        ("records/0/1", sentence),
        ("records", "offset=0&amp;part=decoded-value"),
        (
            "records.jsonl?partition=0&offset=0&part=decoded-value",
            "4711",
        ),
    ] {
        admin
            .get(&format!("/topics/t/{path}"))
            .assert_contains(expected);
    }
}
