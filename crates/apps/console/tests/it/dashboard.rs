//! The charts of the dashboard and of a topic, and who may see them.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use milena_admin::Snapshot;
use milena_base::{ErrorCode, Prng};
use milena_client::{Client, ClientConfig, Target};
use milena_protocol::{ApiKey, DescribeClusterRequest};

use crate::node::Node;
use crate::{admin_and_alice, start_sasl_node};

/// Forwards one connection, and closes it at its first DescribeConfigs request.
fn proxy_until_describe_configs(listener: &TcpListener, target: &str) -> io::Result<()> {
    let (mut client, mut broker) = (listener.accept()?.0, TcpStream::connect(target)?);
    let (mut broker_reader, mut client_writer) = (broker.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || io::copy(&mut broker_reader, &mut client_writer));
    loop {
        let mut length = [0; 4];
        client.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        client.read_exact(&mut frame)?;
        if frame.starts_with(&ApiKey::DescribeConfigs.code().to_be_bytes()) {
            return client.shutdown(Shutdown::Both);
        }
        broker.write_all(&[&length[..], &frame].concat())?;
    }
}

#[test]
fn a_failed_request_for_configs_is_not_taken_for_a_lost_quorum() {
    let node = Node::start(&[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (proxy, target) = (listener.local_addr().unwrap(), node.address());
    std::thread::spawn(move || proxy_until_describe_configs(&listener, &target));
    let properties = [("bootstrap.servers".to_owned(), proxy.to_string())];
    let mut client = Client::new(ClientConfig::new(&properties.into()).unwrap(), Prng::new(1));
    let snapshot_future = Snapshot::take(&mut client, Duration::from_mins(1));
    let snapshot = milena_client::run(snapshot_future).unwrap();
    assert!(snapshot.default_configs.is_err());
    assert_eq!(snapshot.quorum.unwrap().leader.0, 1);
}

#[test]
fn the_load_is_charted_for_users_that_may_describe_it() {
    let node = start_sasl_node();
    let (admin, alice) = admin_and_alice(&node);
    admin.submit_with_token("/new-topic", &[("topic", "orders")]);
    let has_traffic = |page: &str| page.contains("B/s") && !page.contains("peak 0 B/s");
    // The first sample is taken 15 seconds after the start.
    let is_charted = (0..120).any(|_| {
        admin.submit_with_token("/topics/orders/new-record", &[("value", "v")]);
        std::thread::sleep(Duration::from_millis(500));
        has_traffic(&admin.get("/topics/orders").text)
    });
    assert!(is_charted);
    let page = admin.get("/").text;
    assert!(has_traffic(&page) && page.contains(" ms</b>"), "{page}");

    let page = alice.get("/").text;
    assert!(
        !page.contains("B/s") && !page.contains("No problems found"),
        "{page}"
    );
    let login = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username=alice password="a\"lice\\pw";"#;
    let properties = [
        ("bootstrap.servers", &*node.address()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", login),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let mut client = Client::new(ClientConfig::new(&properties.into()).unwrap(), Prng::new(1));
    let request = DescribeClusterRequest {
        include_load_history: true,
        load_history_topic: "orders".into(),
        ..Default::default()
    };
    let response =
        milena_client::run(client.call("describeCluster", Target::Any, &request)).unwrap();
    assert_eq!(
        response.error_code,
        ErrorCode::TopicAuthorizationFailed.code()
    );
    assert_eq!(response.load_history, []);
}
