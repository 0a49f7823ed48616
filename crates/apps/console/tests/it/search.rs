//! What a search matches.

use bytes::Bytes;
use milena_client::producer::Record;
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
