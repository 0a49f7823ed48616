//! Requests that tools send directly to a controller (`--bootstrap-controller`), and requests between controllers.

use milena_protocol::*;

use super::super::{Node, Table};
use super::TOPIC;

pub fn ask_all<N: Node>(table: &mut Table<'_, N>) {
    topics(table);
    let resource = ask!(describe_configs_request::DescribeConfigsResource {
        resource_type: 4,
        resource_name: "1".into(),
        configuration_keys: Some(vec!["none".into()]),
    });
    let request = ask!(DescribeConfigsRequest {
        resources: vec![resource]
    });
    table.ask_controllers(", at a controller", 4, &request);
    for (what, kind, name) in [("topic", 2, TOPIC), ("broker", 4, "1"), ("loggers", 8, "1")] {
        let resource = ask!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
        });
        let request = ask!(IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: true,
        });
        table.ask_controllers(&format!(", {what}, at a controller"), 1, &request);
    }
    let request = ask!(DescribeClusterRequest {
        endpoint_type: 2,
        include_cluster_authorized_operations: true,
    });
    table.ask_controllers(", at a controller", 1, &request);
    let request = ask!(DescribeAclsRequest {
        resource_type_filter: 2,
        resource_name_filter: Some("none".into()),
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
    });
    table.ask_controllers(", at a controller", 3, &request);
    let elsewhere = || Some(Str::from("no-such-cluster"));
    let request = ask!(UpdateRaftVoterRequest {
        cluster_id: elsewhere(),
        voter_id: 99
    });
    table.ask_controllers("", 0, &request);
    others(table);
}

fn others<N: Node>(table: &mut Table<'_, N>) {
    let request = ask!(ControllerRegistrationRequest { controller_id: 99 });
    table.ask_controllers("", 0, &request);
    let request = ask!(UnregisterControllerRequest { controller_id: 99 });
    table.ask_controllers("", 0, &request);
    table.ask_controllers("", 0, &EnvelopeRequest::default());
}

fn topics<N: Node>(table: &mut Table<'_, N>) {
    let topic = ask!(create_topics_request::CreatableTopic {
        name: "t-new".into(),
        num_partitions: 1,
        replication_factor: 1,
    });
    let request = ask!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 1000,
        validate_only: true,
    });
    table.ask_controllers(", at a controller", 7, &request);
    let topic = ask!(delete_topics_request::DeleteTopicState {
        name: Some("t-none".into())
    });
    let request = ask!(DeleteTopicsRequest {
        topics: vec![topic],
        timeout_ms: 1000
    });
    table.ask_controllers(", no such topic, at a controller", 6, &request);
    let topic = ask!(create_partitions_request::CreatePartitionsTopic {
        name: TOPIC.into(),
        count: 2,
    });
    let request = ask!(CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: 1000,
        validate_only: true,
    });
    table.ask_controllers(", at a controller", 3, &request);
}
