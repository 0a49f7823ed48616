//! Authorization of requests that park, resume or use a session.

mod interleaving;
mod mirror;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_auth::Principal;
use milena_base::ErrorCode::{self, FetchSessionIdNotFound, TopicAuthorizationFailed};
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_base::{Timestamp, TopicIdPartition, Uuid};
use milena_broker::requests::{Authorizer, Operation, Resource};
use milena_protocol::*;
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::test_node::TestNode;

const PROPERTIES: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:root;User:ANONYMOUS
offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1
transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=1
share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=1
group.share.assignment.interval.ms=0
";
const TOPICS: [&str; 3] = ["topic-alpha", "topic-beta", "topic-gamma"];
const GROUP: &str = "g";
/// The last version of Fetch that names topics.
const FETCH_BY_NAME_VERSION: i16 = 12;

/// A broker with an authorizer, the topics, and a share group that subscribes to them.
struct AclTestNode {
    inner: TestNode,
    topic_ids: Vec<Uuid>,
}

impl AclTestNode {
    fn start() -> AclTestNode {
        let mut node = AclTestNode {
            inner: TestNode::start(PROPERTIES),
            topic_ids: Vec::new(),
        };
        let topics = TOPICS.map(|name| create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        });
        let request = CreateTopicsRequest {
            topics: topics.into(),
            ..Default::default()
        };
        let created = node.request("root", 7, &request).topics;
        node.topic_ids = created.iter().map(|topic| topic.topic_id).collect();
        let share_key = format!("{GROUP}:{}:0", node.topic_ids[0]);
        for (key_type, key) in [(0, GROUP), (1, GROUP), (2, &share_key)] {
            let request = FindCoordinatorRequest {
                key_type,
                coordinator_keys: vec![Str::copy(key)],
                ..Default::default()
            };
            node.request("root", 6, &request);
        }
        node.inner.advance_ms(1000);
        let join = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "root".into(),
            subscribed_topic_names: Some(TOPICS.map(Str::from).into()),
            ..Default::default()
        };
        assert_eq!(node.request("root", 1, &join).error_code, 0);
        node.inner.advance_ms(1000);
        node
    }

    fn request<R: Request>(&mut self, user: &str, version: i16, request: &R) -> R::Response {
        self.inner.principal = Some(Principal::user(user));
        let connection = self.inner.connect();
        self.inner.request(connection, version, request)
    }

    /// Creates or deletes an ACL that allows the operation.
    fn set_acl(
        &mut self,
        user: &str,
        operation: AclOperation,
        (kind, name): (ResourceType, &'static str),
        exists: bool,
    ) {
        let principal = Str::from(format!("User:{user}"));
        let code = if exists {
            let creations = vec![create_acls_request::AclCreation {
                resource_type: kind.code(),
                resource_name: name.into(),
                resource_pattern_type: PatternType::Literal.code(),
                principal,
                host: "*".into(),
                operation: operation.code(),
                permission_type: Permission::Allow.code(),
            }];
            self.request("root", 3, &CreateAclsRequest { creations })
                .results[0]
                .error_code
        } else {
            let filters = vec![delete_acls_request::DeleteAclsFilter {
                resource_type_filter: kind.code(),
                resource_name_filter: Some(name.into()),
                pattern_type_filter: PatternType::Literal.code(),
                principal_filter: Some(principal),
                host_filter: None,
                operation: operation.code(),
                permission_type: Permission::Allow.code(),
            }];
            self.request("root", 3, &DeleteAclsRequest { filters })
                .filter_results[0]
                .error_code
        };
        assert_eq!(code, 0);
    }

    fn log_end(&self, topic: usize) -> i64 {
        let id = TopicIdPartition::new(self.topic_ids[topic], 0);
        let hosted = self.inner.parts.broker.partitions.hosted(id).unwrap();
        hosted.partition.reader().log_end().0
    }

    /// A fetch that starts at the end of each topic, and waits for up to a second.
    fn fetch_request(
        &self,
        (session_id, session_epoch): (i32, i32),
        topics: &[usize],
    ) -> FetchRequest {
        let topics = topics.iter().map(|&topic| fetch_request::FetchTopic {
            topic: TOPICS[topic].into(),
            topic_id: self.topic_ids[topic],
            partitions: vec![fetch_request::FetchPartition {
                fetch_offset: self.log_end(topic),
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }],
        });
        FetchRequest {
            max_wait_ms: 1000,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_id,
            session_epoch,
            topics: topics.collect(),
            ..Default::default()
        }
    }
}

/// The value of every record of a topic. It does not contain the topic's name.
fn secret_value(topic: usize) -> String {
    format!("secret number {topic}")
}

fn produce_request_for(topic: usize, mut batch: BatchBuilder) -> ProduceRequest {
    let value = secret_value(topic);
    let record = NewRecord {
        timestamp: Timestamp(1_795_440_000_000),
        key: None,
        value: Some(value.as_bytes()),
        headers: &[],
    };
    batch.append(record).unwrap();
    ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: 1000,
        topic_data: vec![produce_request::TopicProduceData {
            name: TOPICS[topic].into(),
            partition_data: vec![produce_request::PartitionProduceData {
                index: 0,
                records: Some(Records::Bytes(batch.build().to_bytes())),
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn a_parked_fetch_does_not_read_a_topic_that_another_fetch_added_to_its_session() {
    let mut node = AclTestNode::start();
    node.set_acl(
        "bob",
        AclOperation::Read,
        (ResourceType::Topic, TOPICS[0]),
        true,
    );
    let session = node
        .request(
            "bob",
            FETCH_BY_NAME_VERSION,
            &node.fetch_request((0, 0), &[0]),
        )
        .session_id;
    let (connection, request) = (node.inner.connect(), node.fetch_request((session, 1), &[]));
    let parked = node.inner.send(connection, FETCH_BY_NAME_VERSION, &request);
    node.request(
        "bob",
        FETCH_BY_NAME_VERSION,
        &node.fetch_request((session, 2), &[1]),
    );
    node.request(
        "root",
        9,
        &produce_request_for(1, BatchBuilder::new(Codec::NONE)),
    );
    node.inner.advance_ms(1000);
    let response = node
        .inner
        .response::<FetchRequest>(connection, parked, FETCH_BY_NAME_VERSION);
    let partition = &response.unwrap().responses[0].partitions[0];
    assert_eq!(partition.error_code, TopicAuthorizationFailed.code());
    assert!(partition.records.as_ref().is_none_or(Records::is_empty));
}

#[test]
fn another_principal_can_neither_use_nor_close_a_fetch_session() {
    let mut node = AclTestNode::start();
    let session = node
        .request(
            "root",
            FETCH_BY_NAME_VERSION,
            &node.fetch_request((0, 0), &[0]),
        )
        .session_id;
    let response = node.request(
        "bob",
        FETCH_BY_NAME_VERSION,
        &node.fetch_request((session, 1), &[]),
    );
    assert_eq!(response.error_code, FetchSessionIdNotFound.code());
    for closing_epoch in [-1, 0] {
        node.request(
            "bob",
            FETCH_BY_NAME_VERSION,
            &node.fetch_request((session, closing_epoch), &[]),
        );
    }
    let response = node.request(
        "root",
        FETCH_BY_NAME_VERSION,
        &node.fetch_request((session, 1), &[]),
    );
    assert_eq!((response.error_code, response.session_id), (0, session));
}

/// Behaves as if the ACL for writing to a topic were deleted right after its first use.
#[derive(Debug, Default)]
struct AllowsOneWrite(AtomicBool);

impl Authorizer for AllowsOneWrite {
    fn allows(
        &self,
        _: &Principal,
        _: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let is_write = matches!(
            (operation, resource),
            (Operation::Write, Resource::Topic(_))
        );
        !is_write || !self.0.swap(true, Ordering::Relaxed)
    }
}

#[test]
fn a_produce_is_authorized_again_after_its_transaction_was_verified() {
    let mut node = AclTestNode::start();
    let init = InitProducerIdRequest {
        transactional_id: Some("txn".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let attempts = (0..100).map(|_| {
        node.inner.advance_ms(100);
        node.request("root", 4, &init)
    });
    let producer = { attempts }
        .find(|response| response.error_code == 0)
        .unwrap();
    let attempt = |node: &mut AclTestNode| {
        let batch = BatchBuilder::new(Codec::NONE)
            .producer(producer.producer_id, producer.producer_epoch, 0)
            .transactional(true);
        let request = ProduceRequest {
            transactional_id: Some("txn".into()),
            ..produce_request_for(0, batch)
        };
        let code =
            node.request("root", 12, &request).responses[0].partition_responses[0].error_code;
        (code, node.log_end(0))
    };
    node.inner.authorizer = Some(Arc::new(AllowsOneWrite::default()));
    assert_eq!(attempt(&mut node), (TopicAuthorizationFailed.code(), 0));
    node.inner.authorizer = None;
    assert_eq!(attempt(&mut node), (ErrorCode::None.code(), 1));
}

#[test]
fn naming_a_share_group_twice_does_not_reveal_its_topics() {
    let mut node = AclTestNode::start();
    node.set_acl(
        "bob",
        AclOperation::Read,
        (ResourceType::Group, GROUP),
        true,
    );
    node.set_acl(
        "bob",
        AclOperation::Read,
        (ResourceType::Topic, TOPICS[0]),
        true,
    );
    let response = node.request("bob", 1, &describe_group_twice_request());
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    let names: Vec<&str> = topics.map(|topic| &*topic.topic_name).collect();
    assert_eq!(names, [TOPICS[0]]);
}

/// Names the group twice: for all of its topics, and for none.
fn describe_group_twice_request() -> DescribeShareGroupOffsetsRequest {
    let group =
        |topics| describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
            group_id: GROUP.into(),
            topics,
        };
    DescribeShareGroupOffsetsRequest {
        groups: vec![group(None), group(Some(Vec::new()))],
    }
}
