//! Tests the `topic.policy.*` keys on a broker's listener and on a controller's.

use milena_base::ErrorCode;
use milena_protocol::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_protocol::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::*;

use crate::test_node::TestNode;

pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
const BROKER_LISTENER: usize = 0;
const CONTROLLER_LISTENER: usize = 1;

type Verdict = Result<(), String>;

pub fn send<R: Request>(node: &mut TestNode, request: &R) -> R::Response {
    let connection = node.connect();
    node.request(connection, R::API_KEY.max_version(), request)
}

fn verdict(code: i16, message: &Option<Str>) -> Verdict {
    match ErrorCode::from_code(code).unwrap() {
        ErrorCode::None => Ok(()),
        code => Err(format!(
            "{} {}",
            code.name(),
            message.as_deref().unwrap_or_default()
        )),
    }
}

#[track_caller]
fn assert_violation(verdict: Verdict, text: &str) {
    let error = verdict.expect_err(text);
    assert!(
        error.starts_with("POLICY_VIOLATION") && error.contains(text),
        "{error}"
    );
}

/// `configs` has `key=value` to set a key, and `key` to delete it, separated by spaces.
pub fn resource(kind: i8, name: &str, configs: &str) -> AlterConfigsResource {
    let config = |text: &str| {
        let (name, value) = text
            .split_once('=')
            .map_or((text, None), |(name, value)| (name, Some(value)));
        AlterableConfig {
            name: Str::copy(name),
            config_operation: value.is_none().into(),
            value: value.map(Str::copy),
        }
    };
    AlterConfigsResource {
        resource_type: kind,
        resource_name: Str::copy(name),
        configs: configs.split_whitespace().map(config).collect(),
    }
}

fn alter_all(node: &mut TestNode, resources: Vec<AlterConfigsResource>) -> Verdict {
    let response = send(
        node,
        &IncrementalAlterConfigsRequest {
            resources,
            validate_only: false,
        },
    );
    response
        .responses
        .iter()
        .try_for_each(|it| verdict(it.error_code, &it.error_message))
}

pub fn alter(node: &mut TestNode, kind: i8, name: &str, configs: &str) -> Verdict {
    alter_all(node, vec![resource(kind, name, configs)])
}

pub fn topic(name: &str, partitions: i32, configs: &str) -> CreatableTopic {
    let configs = resource(TOPIC, name, configs).configs.into_iter();
    CreatableTopic {
        name: Str::copy(name),
        num_partitions: partitions,
        replication_factor: -1,
        configs: configs
            .map(|it| CreatableTopicConfig {
                name: it.name,
                value: it.value,
            })
            .collect(),
        ..Default::default()
    }
}

fn send_creation(node: &mut TestNode, topic: CreatableTopic, validate_only: bool) -> Verdict {
    let response = send(
        node,
        &CreateTopicsRequest {
            topics: vec![topic],
            validate_only,
            ..Default::default()
        },
    );
    assert_eq!(response.topics.len(), 1);
    verdict(
        response.topics[0].error_code,
        &response.topics[0].error_message,
    )
}

pub fn create(node: &mut TestNode, topic: CreatableTopic) -> Verdict {
    send_creation(node, topic, false)
}

fn add_partitions(node: &mut TestNode, name: &str, count: i32) -> Verdict {
    let topic = create_partitions_request::CreatePartitionsTopic {
        name: Str::copy(name),
        count,
        assignments: None,
    };
    let response = send(
        node,
        &CreatePartitionsRequest {
            topics: vec![topic],
            ..Default::default()
        },
    );
    verdict(
        response.results[0].error_code,
        &response.results[0].error_message,
    )
}

fn reassign(node: &mut TestNode, name: &str, replicas: &[i32]) -> Verdict {
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.into()),
    }];
    let topics = vec![ReassignableTopic {
        name: Str::copy(name),
        partitions,
    }];
    let response = send(
        node,
        &AlterPartitionReassignmentsRequest {
            topics,
            ..Default::default()
        },
    );
    let result = &response.responses[0].partitions[0];
    verdict(result.error_code, &result.error_message)
}

fn delete(node: &mut TestNode, name: &str) -> Verdict {
    let topic_id = node.parts.broker.view.topic_id(name).unwrap();
    let topics = vec![delete_topics_request::DeleteTopicState {
        name: None,
        topic_id,
    }];
    let response = send(
        node,
        &DeleteTopicsRequest {
            topics,
            ..Default::default()
        },
    );
    verdict(
        response.responses[0].error_code,
        &response.responses[0].error_message,
    )
}

pub fn metadata_error(node: &mut TestNode, name: &str) -> ErrorCode {
    let topic = metadata_request::MetadataRequestTopic {
        name: Some(Str::copy(name)),
        ..Default::default()
    };
    let request = MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    ErrorCode::from_code(send(node, &request).topics[0].error_code).unwrap()
}

/// Runs a test against each of the two checks. The node has the topic `old`, which is older than the rules.
fn on_both_listeners(rules: &str, test: impl Fn(&mut TestNode)) {
    for listener in [BROKER_LISTENER, CONTROLLER_LISTENER] {
        let mut node = TestNode::start("");
        create(&mut node, topic("old", 9, "retention.ms=-1")).unwrap();
        alter(&mut node, BROKER, "", &rules.replace('+', "topic.policy.")).unwrap();
        node.listener = listener;
        test(&mut node);
    }
}

#[test]
fn internal_topics_keep_their_number_of_partitions_without_any_rule() {
    for listener in [BROKER_LISTENER, CONTROLLER_LISTENER] {
        let node = &mut TestNode::start("schema.registry.topic=schemas\n");
        node.listener = listener;
        for (name, reason) in [
            ("__consumer_offsets", "the offsets of a group"),
            ("__transaction_state", "a transactional id"),
            ("__share_group_state", "a share group"),
            ("schemas", "the schema registry"),
        ] {
            create(node, topic(name, 1, "")).unwrap();
            let error = add_partitions(node, name, 2).unwrap_err();
            assert!(
                error.starts_with("INVALID_PARTITIONS") && error.contains(reason),
                "{error}"
            );
            let unchanged = add_partitions(node, name, 1).unwrap_err();
            assert!(unchanged.contains("already has 1 partition"), "{unchanged}");
        }

        create(node, topic("__other", 1, "")).unwrap();
        add_partitions(node, "__other", 2).unwrap();
    }
}

// Sees: topic.policy.name.pattern, topic.policy.exempt.pattern, topic.policy.partitions.min
// Sees: topic.policy.partitions.max
#[test]
fn names_and_partitions_are_checked() {
    let rules = "+name.pattern=[a-z]{3}|t-.* +exempt.pattern=.*-changelog +partitions.min=2 +partitions.max=4";
    on_both_listeners(rules, |node| {
        assert_violation(
            create(node, topic("abcd", 2, "")),
            "name.pattern: the name abcd must match [a-z]{3}|t-.*",
        );
        assert_violation(
            send_creation(node, topic("abc", 5, ""), true),
            "partitions of abc must be from 2 to 4, not 5",
        );
        assert_violation(
            create(node, topic("abc", -1, "")),
            "topic.policy.partitions.min",
        );
        let assignment = |partition_index| CreatableReplicaAssignment {
            partition_index,
            broker_ids: vec![1],
        };
        let assigned = CreatableTopic {
            assignments: (0..5).map(assignment).collect(),
            ..topic("abc", -1, "")
        };
        assert_violation(create(node, assigned), "topic.policy.partitions.max");
        create(node, topic("abc", 2, "")).unwrap();
        assert_violation(
            add_partitions(node, "abc", 5),
            "topic.policy.partitions.max",
        );
        add_partitions(node, "abc", 4).unwrap();
        for exempt in ["app-changelog", "_schemas", "__consumer_offsets"] {
            create(node, topic(exempt, 1, "")).unwrap();
        }
        assert!(
            create(node, topic("old", 9, ""))
                .unwrap_err()
                .starts_with("TOPIC_ALREADY_EXISTS")
        );
    });
}

// Sees: topic.policy.replication.factor.min, topic.policy.replication.factor.max
#[test]
fn the_replication_factor_is_checked_unless_a_reassignment_keeps_it() {
    on_both_listeners(
        "+replication.factor.min=2 +replication.factor.max=3",
        |node| {
            assert_violation(
                create(node, topic("new", 1, "")),
                "must be from 2 to 3, not 1",
            );
            assert_violation(
                reassign(node, "old", &[1, 2, 3, 4]),
                "replication.factor.max",
            );
            reassign(node, "old", &[1]).unwrap();
        },
    );
}

// Sees: topic.policy.min.insync.replicas.min, topic.policy.min.insync.replicas.max, topic.policy.retention.ms.min
// Sees: topic.policy.retention.ms.max, topic.policy.retention.bytes.min, topic.policy.retention.bytes.max
#[test]
fn configs_are_checked_if_they_change() {
    let rules = "+min.insync.replicas.min=2 +min.insync.replicas.max=3 +retention.ms.min=10 +retention.ms.max=99 \
                 +retention.bytes.min=10 +retention.bytes.max=99";
    on_both_listeners(rules, |node| {
        assert_violation(create(node, topic("new", 1, "")), "min.insync.replicas.min");
        create(
            node,
            topic(
                "new",
                1,
                "min.insync.replicas=2 retention.ms=50 retention.bytes=50",
            ),
        )
        .unwrap();
        for (change, text) in [
            ("min.insync.replicas=4", "min.insync.replicas.max"),
            ("min.insync.replicas", "min.insync.replicas.min"),
            ("retention.ms=9", "retention.ms.min"),
            ("retention.ms", "must be from 10 to 99, not 604800000"),
            ("retention.bytes=9", "retention.bytes.min"),
            ("retention.bytes=-1", "must be from 10 to 99, not unlimited"),
            ("cleanup.policy=", "retention.ms.max"),
        ] {
            assert_violation(alter(node, TOPIC, "new", change), text);
        }
        create(
            node,
            topic("table", 1, "min.insync.replicas=2 cleanup.policy=compact"),
        )
        .unwrap();
        assert_violation(
            alter(node, TOPIC, "table", "cleanup.policy=delete"),
            "retention.ms.max",
        );
        alter(
            node,
            TOPIC,
            "old",
            "leader.replication.throttled.replicas=0:1",
        )
        .unwrap();
    });
}

// Sees: topic.policy.protected.pattern
#[test]
fn no_change_at_any_level_removes_the_records_of_a_protected_topic_sooner() {
    on_both_listeners("+protected.pattern=old|p-.*", |node| {
        create(node, topic("p-default", 1, "")).unwrap();
        create(node, topic("p-table", 1, "cleanup.policy=compact")).unwrap();
        assert_violation(
            delete(node, "old"),
            "the topic old is protected, so it cannot be deleted",
        );
        for (kind, name, change, text) in [
            (
                TOPIC,
                "old",
                "retention.ms=999999999999",
                "retention.ms must stay -1",
            ),
            (TOPIC, "old", "retention.ms", "retention.ms must stay -1"),
            (TOPIC, "old", "retention.bytes=1", "retention.bytes"),
            (TOPIC, "old", "retention.on.full=true", "retention.on.full"),
            (
                TOPIC,
                "old",
                "cleanup.policy=compact",
                "cleanup.policy must stay delete",
            ),
            (
                TOPIC,
                "old",
                "remote.log.delete.on.disable=true",
                "remote.log.delete.on.disable",
            ),
            (
                TOPIC,
                "p-table",
                "cleanup.policy",
                "cleanup.policy must stay compact",
            ),
            (
                TOPIC,
                "p-table",
                "delete.retention.ms=1",
                "delete.retention.ms",
            ),
            (BROKER, "", "log.retention.ms=1", "p-default is protected"),
            (BROKER, "1", "log.retention.bytes=1", "retention.bytes"),
            (BROKER, "", "log.cleanup.policy=compact", "cleanup.policy"),
        ] {
            assert_violation(alter(node, kind, name, change), text);
        }
        assert_violation(
            create(node, topic("p-new", 1, "retention.on.full=true")),
            "retention.on.full",
        );
        alter(node, BROKER, "", "log.retention.ms=999999999999").unwrap();
        assert_violation(alter(node, BROKER, "", "log.retention.ms"), "p-default");
        // Each of these two changes is harmless alone.
        alter(node, TOPIC, "p-default", "retention.ms=999999999999").unwrap();
        let both = vec![
            resource(TOPIC, "p-default", "retention.ms"),
            resource(BROKER, "", "log.retention.ms=1"),
        ];
        assert_violation(alter_all(node, both), "p-default");
        alter(node, BROKER, "", "topic.policy.protected.pattern").unwrap();
        delete(node, "old").unwrap();
    });
}

/// The dynamic configs of all resources.
fn stored_configs(node: &TestNode) -> String {
    let image = node.parts.broker.view.image();
    format!("{:?}", Vec::from_iter(image.configs.iter()))
}

#[test]
fn a_rejected_change_applies_neither_kafkas_keys_nor_milenas() {
    const GROUP: i8 = 32;
    on_both_listeners("+protected.pattern=old +retention.ms.min=100", |node| {
        create(node, topic("new", 1, "")).unwrap();
        let before = stored_configs(node);
        let on_full =
            |name, other| resource(TOPIC, name, &format!("retention.on.full=true {other}"));
        for resources in [
            vec![on_full("old", "segment.ms=9")],
            vec![on_full("new", "retention.ms=9")],
            vec![on_full("new", "retention.ms=soon")],
            vec![on_full("new", ""), resource(TOPIC, "new", "segment.ms=9")],
            vec![
                on_full("new", "segment.ms=9"),
                resource(BROKER, "", "log.retention.bytes=1"),
            ],
            vec![resource(
                GROUP,
                "g",
                "share.release.delay.ms=5 share.auto.offset.reset=never",
            )],
        ] {
            let request = IncrementalAlterConfigsRequest {
                resources,
                validate_only: false,
            };
            let results = send(node, &request).responses;
            assert!(
                !results.is_empty() && results.iter().all(|it| it.error_code != 0),
                "{results:?}"
            );
            assert_eq!(stored_configs(node), before, "{request:?}");
        }
        let both = vec![on_full("old", ""), on_full("new", "segment.ms=9")];
        assert_violation(alter_all(node, both), "old is protected");
        let after = stored_configs(node);
        assert_eq!(after.matches("retention.on.full").count(), 1, "{after}");
        assert!(after.contains("segment.ms"), "{after}");
    });
}

#[test]
fn alter_configs_keeps_the_rules_and_is_checked() {
    on_both_listeners("+protected.pattern=old", |node| {
        let mut replace = |resource_type, name: &'static str| {
            let mut resource = alter_configs_request::AlterConfigsResource {
                resource_type,
                resource_name: name.into(),
                configs: Vec::new(),
            };
            if resource_type == BROKER {
                resource
                    .configs
                    .push(alter_configs_request::AlterableConfig {
                        name: "min.insync.replicas".into(),
                        value: Some("1".into()),
                    });
            }
            let response = send(
                node,
                &AlterConfigsRequest {
                    resources: vec![resource],
                    validate_only: false,
                },
            );
            verdict(
                response.responses[0].error_code,
                &response.responses[0].error_message,
            )
        };
        replace(BROKER, "").unwrap();
        assert_violation(replace(TOPIC, "old"), "retention.ms");
    });
}

#[test]
fn invalid_rules_are_rejected() {
    on_both_listeners("+partitions.max=4", |node| {
        for (name, change, text) in [
            (
                "",
                "topic.policy.name.pattern=a)|(b",
                "not a valid regular expression",
            ),
            ("", "topic.policy.partitions.min=5", "is greater than"),
            ("", "topic.policy.partitions.max=0", "positive"),
            ("", "topic.policy.partition.max=1", "Unknown config"),
            ("1", "topic.policy.partitions.max=1", "whole cluster"),
        ] {
            let error = alter(node, BROKER, name, change).unwrap_err();
            assert!(
                error.starts_with("INVALID_CONFIG") && error.contains(text),
                "{error}"
            );
        }
    });
}

#[test]
fn a_mirror_is_exempt_from_the_bounds_but_not_from_protection() {
    on_both_listeners(
        "+partitions.max=1 +retention.ms.min=100 +protected.pattern=copy",
        |node| {
            let mark = "mirror.source=AAAAAAAAAAAAAAAAAAABqQ/copy/AAAAAAAAAAAAAAAAAAABqQ";
            create(node, topic("copy", 2, mark)).unwrap();
            node.advance_ms(100);
            add_partitions(node, "copy", 3).unwrap();
            alter(node, TOPIC, "copy", "retention.ms=50").unwrap();
            alter(node, TOPIC, "copy", "mirror.started=true").unwrap();
            assert_violation(alter(node, TOPIC, "copy", "retention.ms=49"), "protected");
            assert_violation(delete(node, "copy"), "protected");
            alter(node, TOPIC, "copy", "mirror.promoted=true").unwrap();
            assert_violation(add_partitions(node, "copy", 4), "partitions.max");
        },
    );
}

#[test]
fn automatic_creation_is_checked() {
    let mut node = TestNode::start("auto.create.topics.enable=true");
    alter(&mut node, BROKER, "", "topic.policy.name.pattern=good").unwrap();
    assert_eq!(metadata_error(&mut node, "bad"), ErrorCode::PolicyViolation);
    assert_eq!(
        metadata_error(&mut node, "good"),
        ErrorCode::UnknownTopicOrPartition
    );
    node.advance_ms(100);
    assert_eq!(metadata_error(&mut node, "good"), ErrorCode::None);
    assert_eq!(node.parts.broker.view.topic_id("bad"), None);
    alter(&mut node, BROKER, "", "topic.policy.name.pattern").unwrap();
    assert_eq!(
        metadata_error(&mut node, "bad"),
        ErrorCode::UnknownTopicOrPartition
    );
}
