//! The appends of a mirror: who may send them, and in which state of the topic.

use milena_base::ErrorCode::{InvalidConfig, OffsetOutOfRange, PolicyViolation};
use milena_base::{MirrorState, Offset};
use milena_protocol::produce_request::{MirrorPartitionData, MirrorTopicData};
use milena_protocol::produce_response::PartitionProduceResponse;

use super::*;

const SOURCE: &str = "cluster/topic-alpha/AAAAAAAAAAAAAAAAAAAAAA";

impl AclTestNode {
    fn set_config(&mut self, key: &'static str, value: Option<&'static str>) -> i16 {
        let config = incremental_alter_configs_request::AlterableConfig {
            name: key.into(),
            config_operation: i8::from(value.is_none()),
            value: value.map(Str::from),
        };
        let resources = vec![incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPICS[0].into(),
            configs: vec![config],
        }];
        let request = IncrementalAlterConfigsRequest {
            resources,
            validate_only: false,
        };
        let response = self.request("root", 1, &request);
        self.inner.advance_ms(100);
        response.responses[0].error_code
    }

    fn start_mirrored() -> AclTestNode {
        let mut node = AclTestNode::start();
        assert_eq!(node.set_config("mirror.source", Some(SOURCE)), 0);
        assert_eq!(node.set_config("mirror.started", Some("true")), 0);
        node
    }

    /// Appends one record at each offset.
    fn mirror(
        &mut self,
        user: &str,
        source: &'static str,
        expected_end: i64,
        offsets: &[i64],
    ) -> PartitionProduceResponse {
        let batch = |offset: &i64| {
            let mut builder = BatchBuilder::new(Codec::NONE).base_offset(Offset(*offset));
            let record = NewRecord {
                timestamp: Timestamp(i64::MAX / 2),
                value: Some(&[7; 200]),
                ..NewRecord::default()
            };
            builder.append(record).unwrap();
            builder.build().to_bytes()
        };
        let data = MirrorPartitionData {
            index: 0,
            expected_log_end_offset: expected_end,
            batches: offsets.iter().flat_map(batch).collect(),
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 1000,
            mirror_data: vec![MirrorTopicData {
                topic_id: self.topic_ids[0],
                source: source.into(),
                partitions: vec![data],
            }],
            ..Default::default()
        };
        self.request(user, 13, &request)
            .responses
            .remove(0)
            .partition_responses
            .remove(0)
    }

    fn produce_code(&mut self) -> i16 {
        let response = self.request(
            "root",
            3,
            &produce_request_for(0, BatchBuilder::new(Codec::NONE)),
        );
        response.responses[0].partition_responses[0].error_code
    }
}

#[test]
fn only_a_started_mirror_accepts_mirrored_batches_and_promotion_is_permanent() {
    let (mut node, rejected) = (AclTestNode::start(), PolicyViolation.code());
    assert_eq!(node.mirror("root", SOURCE, 0, &[0]).error_code, rejected);
    assert_eq!(
        node.set_config("mirror.promoted", Some("true")),
        InvalidConfig.code()
    );
    assert_eq!(node.set_config("mirror.source", Some(SOURCE)), 0);
    assert_eq!(
        node.mirror("root", "", 0, &[]).mirror_state,
        MirrorState::Marked as i8
    );
    assert_eq!(
        (
            node.produce_code(),
            node.mirror("root", SOURCE, 0, &[0]).error_code
        ),
        (rejected, rejected)
    );
    assert_eq!(node.set_config("mirror.started", Some("true")), 0);
    assert_eq!(
        (
            node.produce_code(),
            node.mirror("root", SOURCE, 0, &[0]).error_code
        ),
        (rejected, 0)
    );
    assert_eq!(
        node.mirror("root", &SOURCE[1..], 1, &[1]).error_code,
        rejected
    );
    assert_eq!(node.set_config("mirror.source", None), InvalidConfig.code());
    assert_eq!(node.set_config("mirror.promoted", Some("true")), 0);
    assert_eq!(
        (
            node.mirror("root", SOURCE, 1, &[1]).error_code,
            node.produce_code()
        ),
        (rejected, 0)
    );
    assert_eq!(
        node.set_config("mirror.promoted", None),
        InvalidConfig.code()
    );
    assert_eq!(node.log_end(0), 2);
}

#[test]
fn mirrored_batches_keep_their_offsets_whatever_the_limits_of_the_topic() {
    let mut node = AclTestNode::start_mirrored();
    for (key, value) in [
        ("max.message.bytes", "100"),
        ("message.timestamp.type", "LogAppendTime"),
        ("compression.type", "gzip"),
    ] {
        assert_eq!(node.set_config(key, Some(value)), 0);
    }
    let offsets = [5_000_000_000, 5_000_000_002, 9_000_000_000];
    assert_eq!(
        node.mirror("root", SOURCE, 0, &offsets).high_watermark,
        9_000_000_001
    );
    let repeated = node.mirror("root", SOURCE, 0, &offsets);
    assert_eq!(
        (repeated.error_code, repeated.log_end_offset),
        (OffsetOutOfRange.code(), 9_000_000_001)
    );
    let (mut next, mut found) = (0, Vec::new());
    for _ in 0..3 {
        let mut request = node.fetch_request((0, -1), &[0]);
        request.topics[0].partitions[0].fetch_offset = next;
        let response = node.request("root", FETCH_BY_NAME_VERSION, &request);
        let Some(Records::Bytes(records)) = response.responses[0].partitions[0].records.clone()
        else {
            panic!("{response:?}");
        };
        for header in milena_records::batches(records).map(|batch| *batch.unwrap().header()) {
            assert_eq!((header.attributes(), header.leader_epoch().0), (0, 0));
            found.push((header.base_offset().0, header.max_timestamp().0));
            next = header.next_offset().0;
        }
    }
    // The empty batch starts the leader epoch at the same offset on every replica.
    assert_eq!(found.remove(0), (0, -1));
    assert_eq!(found, offsets.map(|offset| (offset, i64::MAX / 2)));
}

#[test]
fn a_mirrored_append_needs_write_and_alter() {
    let (mut node, topic) = (
        AclTestNode::start_mirrored(),
        (ResourceType::Topic, TOPICS[0]),
    );
    let denied = node.mirror("bob", SOURCE, 0, &[]);
    assert_eq!(
        (denied.error_code, denied.log_end_offset),
        (TopicAuthorizationFailed.code(), -1)
    );
    for (user, operation) in [
        ("writer", AclOperation::Write),
        ("admin", AclOperation::Alter),
    ] {
        node.set_acl(user, operation, topic, true);
        node.set_acl("bob", operation, topic, true);
        assert_eq!(
            node.mirror(user, SOURCE, 0, &[0]).error_code,
            TopicAuthorizationFailed.code()
        );
    }
    assert_eq!(node.mirror("bob", SOURCE, 0, &[0]).error_code, 0);
}

#[test]
fn the_cluster_wide_config_cannot_remove_a_mark() {
    let mut node = AclTestNode::start_mirrored();
    assert_eq!(node.set_config("retention.on.full", Some("true")), 0);
    let resources = vec![alter_configs_request::AlterConfigsResource {
        resource_type: 4,
        // The controller does not allow this key to be removed.
        configs: vec![alter_configs_request::AlterableConfig {
            name: "min.insync.replicas".into(),
            value: Some("1".into()),
        }],
        ..Default::default()
    }];
    let replace = AlterConfigsRequest {
        resources,
        validate_only: false,
    };
    assert_eq!(node.request("root", 2, &replace).responses[0].error_code, 0);
    node.inner.advance_ms(100);
    let describe = DescribeConfigsRequest {
        resources: vec![describe_configs_request::DescribeConfigsResource {
            resource_type: 2,
            resource_name: TOPICS[0].into(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let configs = node.request("root", 4, &describe).results.remove(0).configs;
    let other_key = configs
        .iter()
        .find(|config| config.name == "retention.on.full");
    assert_eq!(
        other_key.and_then(|config| config.value.as_deref()),
        Some("true")
    );
    let configs = vec![incremental_alter_configs_request::AlterableConfig {
        name: format!("mirror.source:{}", node.topic_ids[0]).into(),
        config_operation: 1,
        value: None,
    }];
    let resources = vec![incremental_alter_configs_request::AlterConfigsResource {
        resource_type: 4,
        configs,
        ..Default::default()
    }];
    let delete = IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    };
    assert_eq!(
        node.request("root", 1, &delete).responses[0].error_code,
        InvalidConfig.code()
    );
    node.inner.advance_ms(100);
    assert_eq!(node.mirror("root", SOURCE, 0, &[0]).error_code, 0);
}
