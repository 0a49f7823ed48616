//! The memory bounds of the console and of the schema registry's listener.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_client::ClientConfig;
use milena_client::producer::Record;
use milena_registry::service::{ClusterUsers, Registry, Settings};
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::node::Node;
use crate::paging::produce;

fn start_with_record(record: Record) -> (Node, Browser) {
    let node = Node::start(&[]);
    let browser = Browser::new(&node.console_url());
    browser.submit_with_token("/new-topic", &[("topic", "t")]);
    produce(
        &node,
        vec![Record {
            topic: "t".into(),
            ..record
        }],
    );
    (node, browser)
}

/// Sends a request, and reads only the status of its response.
fn leave_unread(url: &str, path: &str) -> (TcpStream, u16) {
    let address = url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_mins(1)))
        .unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).unwrap();
    (
        stream,
        str::from_utf8(&start[9..]).unwrap().parse().unwrap(),
    )
}

fn wait_until_served(url: &str, path: &str) {
    let is_served = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(50));
        leave_unread(url, path).1 == 200
    });
    assert!(is_served, "{path}");
}

#[test]
fn searches_share_a_pool() {
    let (node, browser) = start_with_record(Record::default());
    let url = node.console_url();
    let views = Vec::from_iter((0..16).map(|_| leave_unread(&url, "/topics/t/records?from=live")));
    assert!(views.iter().all(|(_, status)| *status == 200));
    assert_eq!(browser.get("/topics/t/records.jsonl").status, 503);
    assert_eq!(
        browser
            .submit_with_token("/new-topic", &[("topic", "u")])
            .status,
        200
    );
    drop(views);
    wait_until_served(&url, "/topics/t/records.jsonl");
}

#[test]
fn a_line_in_several_pieces_has_the_whole_record() {
    let key = vec![0xff; 100_000];
    let value = "\0€\"".repeat(30_000);
    let (_node, browser) = start_with_record(Record {
        key: Some(key.clone().into()),
        value: Some(value.clone().into()),
        ..Record::default()
    });
    let line: Value = browser.get("/topics/t/records.jsonl").text.parse().unwrap();
    assert!(line["value"] == value && line["key"]["base64"] == STANDARD.encode(key));
}

#[test]
fn empty_headers_and_form_fields_are_limited() {
    let (_node, browser) = start_with_record(Record {
        headers: vec![Default::default(); 140_000],
        ..Record::default()
    });
    assert!(
        browser
            .get("/topics/t/records.jsonl")
            .text
            .contains("omitted_bytes")
    );
    assert_eq!(
        browser
            .submit("/new-topic", &vec![("a", ""); 50_001])
            .status,
        413
    );
}

fn start_registry(node: &Node) -> Registry {
    let keys = BTreeMap::from([
        ("bootstrap.servers".to_owned(), node.address()),
        (
            "schema.registry.listener".to_owned(),
            "127.0.0.1:0".to_owned(),
        ),
    ]);
    let client = ClientConfig::new(&keys).unwrap();
    let settings = Settings::new(&keys, &|_| None, client, "localhost").unwrap();
    let users = Arc::new(ClusterUsers::new(&keys).unwrap());
    Registry::start(settings.with_memory_budget(64 << 20), users).unwrap()
}

#[test]
fn the_registry_limits_lists_and_unread_responses() {
    let node = Node::start(&[]);
    let registry = start_registry(&node);
    let client = Browser::new(&registry.url);
    let schema = json!({ "type": "fixed", "name": "F", "size": 1, "doc": "x".repeat(900_000) });
    let body = json!({ "schema": schema.to_string() }).to_string();
    for subject in 0..10 {
        let response = client.post(&format!("/subjects/s{subject}/versions"), "", &body);
        assert_eq!(response.status, 200, "{}", response.text);
    }
    assert_eq!(client.get("/schemas").status, 400);

    // This list exceeds both the pool and the buffers of its socket.
    let (unread, status) = leave_unread(&registry.url, "/schemas?limit=9");
    assert_eq!(status, 200);
    assert_eq!(client.get("/schemas?limit=2").status, 500);
    assert_eq!(client.get("/schemas/ids/1").status, 200);
    drop(unread);
    wait_until_served(&registry.url, "/schemas?limit=2");
}

fn send(url: &str, start: &str, headers: &str, repeats: usize) -> TcpStream {
    let address = url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).unwrap();
    let request = format!("{start} HTTP/1.1\r\nHost: {address}\r\n{headers}\r\n");
    stream
        .write_all(request.repeat(repeats).as_bytes())
        .unwrap();
    stream
}

/// Announces a body. The server responds with status 100 when it begins to read it.
fn announce_body(url: &str, path: &str, bytes: usize) -> TcpStream {
    let headers = format!("Expect: 100-continue\r\nContent-Length: {bytes}\r\n");
    send(url, &format!("POST {path}"), &headers, 1)
}

fn status_within(mut stream: &TcpStream, seconds: u64) -> Option<u16> {
    stream
        .set_read_timeout(Some(Duration::from_secs(seconds)))
        .unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).ok()?;
    str::from_utf8(&start[9..]).unwrap().parse().ok()
}

#[test]
fn large_forms_and_pages_share_the_pool() {
    let (node, browser) = start_with_record(Record::default());
    let url = node.console_url();
    for client in ["a", "b", "c"] {
        let id = "<".repeat(30_000) + client;
        let quota = [
            ("client-id", id.as_str()),
            ("key", "request_percentage"),
            ("value", "1"),
        ];
        browser.submit_with_token("/quotas", &quota);
    }
    assert_eq!(browser.get("/quotas").status, 200);

    let forms = Vec::from_iter((0..16).map(|_| announce_body(&url, "/new-topic", 4 << 20)));
    assert!(forms.iter().all(|it| status_within(it, 60) == Some(100)));
    let refused = announce_body(&url, "/new-topic", 100_000);
    assert_eq!(status_within(&refused, 60), Some(503));
    assert_eq!(browser.get("/quotas").status, 503);
    let small = browser.submit_with_token("/new-topic", &[("topic", "u")]);
    assert_eq!(small.status, 200);
    drop(forms);
    wait_until_served(&url, "/quotas");
}

#[test]
fn a_search_returns_more_matches_than_fit_into_the_pool() {
    let (node, browser) = start_with_record(Record::default());
    let record = Record {
        topic: "t".into(),
        value: Some(vec![b'x'; 900_000].into()),
        ..Record::default()
    };
    produce(&node, vec![record; 80]);
    for from in ["newest", "oldest"] {
        let page = browser.get(&format!("/topics/t/records?from={from}"));
        page.assert_contains("50 records found");
    }
    let rest = browser.get("/topics/t/records?positions=0:40");
    rest.assert_contains("40 records found in 40 scanned");
    let file = browser.get("/topics/t/records.jsonl").text;
    assert_eq!(file.lines().count(), 81);
}

#[test]
fn medium_request_bodies_wait_for_each_other() {
    let node = Node::start(&[]);
    let registry = start_registry(&node);
    let announce = |bytes| announce_body(&registry.url, "/subjects/s/versions", bytes);
    let admitted = Vec::from_iter((0..128).map(|_| announce(64 << 10)));
    assert!(admitted.iter().all(|it| status_within(it, 60) == Some(100)));
    let waiting = announce(10_000);
    assert_eq!(status_within(&waiting, 1), None);
    for bytes in [1000, 100_000] {
        assert_eq!(status_within(&announce(bytes), 60), Some(100));
    }
    drop(admitted);
    assert_eq!(status_within(&waiting, 60), Some(100));
}

#[test]
fn the_registry_limits_unread_medium_responses() {
    let node = Node::start(&[]);
    let registry = start_registry(&node);
    let client = Browser::new(&registry.url);
    let schema = json!({ "type": "fixed", "name": "F", "size": 1, "doc": "x".repeat(900_000) });
    let body = json!({ "schema": schema.to_string() }).to_string();
    assert_eq!(client.post("/subjects/s/versions", "", &body).status, 200);

    // The first responses of each connection fill the buffers of its socket.
    let mut unread = Vec::new();
    let is_refused = (0..200).any(|_| {
        unread.push(send(&registry.url, "GET /schemas/ids/1", "", 10));
        client.get("/schemas/ids/1").status == 500
    });
    assert!(is_refused);
    assert_eq!(client.get("/subjects").status, 200);
    drop(unread);
    wait_until_served(&registry.url, "/schemas/ids/1");
}
