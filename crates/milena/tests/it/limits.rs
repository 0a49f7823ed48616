//! Tests dynamic changes to connection limits.

use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::{ApiVersionsRequest, IncrementalAlterConfigsRequest};

use crate::node::NodeDir;
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire};

#[test]
fn lowering_max_connections_closes_the_longest_idle_connections() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wires = [(); 5].map(|()| Wire::connect(&node.address));
    for index in [3, 0, 4, 1, 2] {
        wires[index].call(&ApiVersionsRequest::default(), 0);
    }
    let config = AlterableConfig {
        name: "max.connections".into(),
        config_operation: 0,
        value: Some("3".into()),
    };
    let resource = AlterConfigsResource {
        resource_type: 4,
        resource_name: "".into(),
        configs: vec![config],
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    };
    assert_eq!(wires[2].call(&request, 1).responses[0].error_code, 0);
    for index in [3, 0] {
        assert_eq!(wires[index].outcome(RESPONSE_TIMEOUT), Outcome::Closed);
    }
    for index in [4, 1, 2] {
        wires[index].call(&ApiVersionsRequest::default(), 0);
    }
}
