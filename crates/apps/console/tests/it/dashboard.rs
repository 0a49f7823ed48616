//! The charts of the dashboard and of a topic, and who may see them.

use std::time::Duration;

use milena_base::{ErrorCode, Prng};
use milena_client::{Client, ClientConfig, Target};
use milena_protocol::DescribeClusterRequest;

use crate::{admin_and_alice, with_users};

#[test]
fn the_load_is_charted_for_users_that_may_describe_it() {
    let node = with_users();
    let (admin, alice) = admin_and_alice(&node);
    admin.send("/new-topic", &[("topic", "orders")]);
    let has_traffic = |page: &str| page.contains("B/s") && !page.contains("peak 0 B/s");
    // The first sample is taken 15 seconds after the start.
    let is_charted = (0..120).any(|_| {
        admin.send("/topics/orders/new-record", &[("value", "v")]);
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
