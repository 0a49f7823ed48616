//! Tests that every API checks the same ACLs as Apache Kafka, whose responses are in `dev/interop/rights.txt`.

use milena_auth::Principal;
use milena_protocol::Request;

use crate::test_node::TestNode;
use crate::permission_table::{self, Node, Listener};

const KAFKA: &str = include_str!("../../../../../dev/interop/rights.txt");

impl Node for TestNode {
    fn request_as<R: Request>(&mut self, user: &str, on: Listener, version: i16, request: &R) -> R::Response {
        self.principal = Some(Principal::user(user));
        self.listener = on as usize;
        let connection = self.connect();
        let response = TestNode::request(self, connection, version, request);
        self.hang_up(connection);
        response
    }

    fn wait(&mut self) {
        self.pass(100);
    }
}

#[test]
fn each_api_checks_the_same_acls_as_kafka() {
    let mut node = TestNode::start(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:root\noffsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
         transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         transaction.state.log.num.partitions=1\ndelegation.token.secret.key=sesame\n\
         share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
         share.coordinator.state.topic.num.partitions=1\ngroup.consumer.assignment.interval.ms=0\n\
         listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\ninter.broker.listener.name=PLAINTEXT\n",
    );
    let ours = permission_table::of(&mut node);
    let sections = |table: &str| -> Vec<String> {
        let parts = table.split("\n== ").skip(1);
        parts.map(|part| part.trim().to_owned()).collect()
    };
    let (ours, kafka) = (sections(&ours), sections(KAFKA));
    let differing = ours
        .iter()
        .zip(&kafka)
        .filter(|(ours, kafka)| ours != kafka);
    let shown: Vec<String> = differing
        .map(|(ours, kafka)| format!("{ours}\n-- Apache Kafka: --\n{kafka}\n"))
        .collect();
    assert!(
        shown.is_empty(),
        "{} differ:\n{}",
        shown.len(),
        shown.join("\n")
    );
    assert_eq!(
        ours.len(),
        kafka.len(),
        "regenerate the file with `cargo xtask interop rights`"
    );
}
