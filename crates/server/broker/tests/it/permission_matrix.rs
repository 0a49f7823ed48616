//! Tests that every API checks the same ACLs as Apache Kafka, whose responses are in `dev/interop/rights.txt`.

use milena_auth::Principal;
use milena_protocol::Request;

use crate::permission_table::{self, Listener, Node};
use crate::test_node::TestNode;

const KAFKA_PERMISSION_TABLE: &str = include_str!("../../../../../dev/interop/rights.txt");

impl Node for TestNode {
    fn request_as<R: Request>(
        &mut self,
        user: &str,
        listener: Listener,
        version: i16,
        request: &R,
    ) -> R::Response {
        self.principal = Some(Principal::user(user));
        self.listener = listener as usize;
        let connection = self.connect();
        let response = TestNode::request(self, connection, version, request);
        self.disconnect(connection);
        response
    }

    fn wait(&mut self) {
        self.advance_ms(100);
    }
}

// Sees: super.users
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
    let milena = permission_table::build(&mut node);
    let sections = |table: &str| -> Vec<String> {
        let parts = table.split("\n== ").skip(1);
        parts.map(|part| part.trim().to_owned()).collect()
    };
    let (milena, kafka) = (sections(&milena), sections(KAFKA_PERMISSION_TABLE));
    let differing = milena
        .iter()
        .zip(&kafka)
        .filter(|(milena, kafka)| milena != kafka);
    let differences: Vec<String> = differing
        .map(|(milena, kafka)| format!("{milena}\n-- Apache Kafka: --\n{kafka}\n"))
        .collect();
    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        differences.join("\n")
    );
    assert_eq!(
        milena.len(),
        kafka.len(),
        "regenerate the file with `cargo xtask interop rights`"
    );
}
