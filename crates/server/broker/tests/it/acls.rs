//! Tests that a node with an authorizer enforces the ACLs of its metadata.

use milena_auth::Principal;
use milena_base::ErrorCode::{self, ClusterAuthorizationFailed, TopicAuthorizationFailed};
use milena_base::TokenSecret;
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_protocol::*;

use crate::test_node::TestNode;

const PROPERTIES: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
     super.users=User:root;User:ANONYMOUS\ndelegation.token.secret.key=sesame\n";
const CONTROLLER_LISTENER: usize = 1;

fn start() -> TestNode {
    start_with("")
}

fn start_with(extra: &str) -> TestNode {
    let mut node = TestNode::start(&format!("{PROPERTIES}{extra}"));
    log_in_as(&mut node, "root");
    let topic = create_topics_request::CreatableTopic {
        name: "orders".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        ..Default::default()
    };
    assert_eq!(send(&mut node, &request).topics[0].error_code, 0);
    node
}

/// Sets the principal of the following requests.
fn log_in_as(node: &mut TestNode, name: &str) {
    node.principal = Some(Principal::user(name));
}

fn send<R: Request>(node: &mut TestNode, request: &R) -> R::Response {
    let connection = node.connect();
    node.request(connection, R::API_KEY.max_version(), request)
}

fn read_acl_for(principal: &str) -> create_acls_request::AclCreation {
    create_acls_request::AclCreation {
        resource_type: ResourceType::Topic.code(),
        resource_name: "ord".into(),
        resource_pattern_type: PatternType::Prefixed.code(),
        principal: Str::copy(principal),
        host: "*".into(),
        operation: AclOperation::Read.code(),
        permission_type: Permission::Allow.code(),
    }
}

/// The error code that bob receives for the topic.
fn metadata_error_code(node: &mut TestNode) -> i16 {
    log_in_as(node, "bob");
    let topic = metadata_request::MetadataRequestTopic {
        name: Some("orders".into()),
        ..Default::default()
    };
    let request = MetadataRequest {
        topics: Some(vec![topic]),
        ..Default::default()
    };
    send(node, &request).topics[0].error_code
}

// Sees: authorizer.class.name, allow.everyone.if.no.acl.found
#[test]
fn a_topic_without_acls_may_be_open_to_everyone() {
    let mut node = start_with("allow.everyone.if.no.acl.found=true");
    assert_eq!(metadata_error_code(&mut node), 0);
    log_in_as(&mut node, "root");
    let creations = vec![read_acl_for("User:alice")];
    send(&mut node, &CreateAclsRequest { creations });
    assert_eq!(
        metadata_error_code(&mut node),
        TopicAuthorizationFailed.code()
    );
}

#[test]
fn an_acl_grants_access_until_it_is_deleted() {
    let mut node = start();
    let denied = TopicAuthorizationFailed.code();
    assert_eq!(metadata_error_code(&mut node), denied);
    let creations = vec![read_acl_for("User:bob")];
    let request = CreateAclsRequest { creations };
    let code = send(&mut node, &request).results[0].error_code;
    assert_eq!(
        code,
        ClusterAuthorizationFailed.code(),
        "not by bob himself"
    );
    log_in_as(&mut node, "root");
    assert_eq!(send(&mut node, &request).results[0].error_code, 0);
    assert_eq!(metadata_error_code(&mut node), 0);

    log_in_as(&mut node, "root");
    let describe_all = DescribeAclsRequest {
        resource_type_filter: ResourceType::Any.code(),
        pattern_type_filter: PatternType::Any.code(),
        operation: AclOperation::Any.code(),
        permission_type: Permission::Any.code(),
        resource_name_filter: None,
        principal_filter: None,
        host_filter: None,
    };
    let found = send(&mut node, &describe_all).resources;
    assert_eq!((found.len(), &*found[0].acls[0].principal), (1, "User:bob"));
    let filter = delete_acls_request::DeleteAclsFilter {
        resource_type_filter: ResourceType::Topic.code(),
        resource_name_filter: Some("orders".into()),
        pattern_type_filter: PatternType::Match.code(),
        operation: AclOperation::Any.code(),
        permission_type: Permission::Any.code(),
        principal_filter: None,
        host_filter: None,
    };
    let request = DeleteAclsRequest {
        filters: vec![filter],
    };
    let deleted = &send(&mut node, &request).filter_results[0];
    assert_eq!((deleted.error_code, deleted.matching_acls.len()), (0, 1));
    assert!(send(&mut node, &describe_all).resources.is_empty());
    assert_eq!(metadata_error_code(&mut node), denied);
}

/// CVE-2026-112375: a client that may not alter a broker learns nothing from how a value is rejected, and a value from
/// the wire is never resolved as a file.
#[test]
fn a_config_is_authorized_before_it_is_validated_and_is_never_resolved() {
    let mut node = start();
    let secret = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(secret.path(), "key=471100\n").expect("it is written");
    let reference = format!("${{file:{}:key}}", secret.path().display());
    let mut alter = |user: &str, key: &'static str| {
        log_in_as(&mut node, user);
        let config = incremental_alter_configs_request::AlterableConfig {
            name: key.into(),
            config_operation: 0,
            value: Some(reference.clone().into()),
        };
        let broker = incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            configs: vec![config],
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![broker],
            ..Default::default()
        };
        let response = send(&mut node, &request).responses.remove(0);
        (
            response.error_code,
            response.error_message.unwrap_or_default().to_string(),
        )
    };
    let denied = ClusterAuthorizationFailed.code();
    for key in ["log.retention.ms", "no.such.key", "node.id"] {
        let (code, reason) = alter("bob", key);
        assert_eq!(code, denied, "{key}: {reason}");
        assert!(!reason.contains("file"), "{key}: {reason}");
    }
    let (code, reason) = alter("root", "log.retention.ms");
    assert_eq!(code, ErrorCode::InvalidRequest.code(), "{reason}");
    assert!(
        reason.contains("${file:") && !reason.contains("471100"),
        "{reason}"
    );
}

/// Sends a request as a broker forwards it for a client.
fn send_forwarded<R: Request>(node: &mut TestNode, user: &Principal, request: &R) -> R::Response {
    let version = R::API_KEY.max_version();
    let header = RequestHeader {
        request_api_key: R::API_KEY.code(),
        request_api_version: version,
        correlation_id: 7,
        client_id: None,
    };
    let frame = milena_connection::call::encode_with_body(header, |w| request.encode(w, version));
    let envelope = EnvelopeRequest {
        request_data: frame.expect("it fits").slice(4..),
        request_principal: Some(user.to_bytes().expect("it is short")),
        client_host_address: vec![10, 0, 0, 7].into(),
    };
    log_in_as(node, "root");
    node.listener = CONTROLLER_LISTENER;
    let response = send(node, &envelope);
    node.listener = 0;
    assert_eq!(response.error_code, 0);
    let bytes = response.response_data.expect("an answer");
    milena_connection::call::decode::<R>(bytes, version).expect("an answer of this kind")
}

#[test]
fn tokens_for_other_users_require_an_acl() {
    let mut node = start();
    let alice = Principal::user("alice");
    let own_token = CreateDelegationTokenRequest {
        max_lifetime_ms: -1,
        ..Default::default()
    };
    let created = send_forwarded(&mut node, &alice, &own_token);
    assert_eq!(created.error_code, 0);
    let secret = TokenSecret::new("sesame");
    assert_eq!(
        *created.hmac,
        secret.hmac(&created.token_id),
        "by the node's key"
    );
    let token_for_bob = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("bob".into()),
        ..own_token.clone()
    };
    let denied = send_forwarded(&mut node, &alice, &token_for_bob);
    let code = ErrorCode::DelegationTokenAuthorizationFailed.code();
    assert_eq!((denied.error_code, &*denied.principal_name), (code, "bob"));
    let root = Principal::user("root");
    assert_eq!(
        send_forwarded(&mut node, &root, &token_for_bob).error_code,
        0
    );

    // A client that authenticated with a token can neither create nor renew tokens.
    let mut by_token = alice.clone();
    by_token.by_token = true;
    let code = ErrorCode::DelegationTokenRequestNotAllowed.code();
    assert_eq!(
        send_forwarded(&mut node, &by_token, &own_token).error_code,
        code
    );
    let renew = RenewDelegationTokenRequest {
        hmac: created.hmac.clone(),
        renew_period_ms: -1,
    };
    assert_eq!(
        send_forwarded(&mut node, &by_token, &renew).error_code,
        code
    );
    let mismatch = ErrorCode::DelegationTokenOwnerMismatch.code();
    assert_eq!(
        send_forwarded(&mut node, &root, &renew).error_code,
        mismatch
    );
    assert_eq!(send_forwarded(&mut node, &alice, &renew).error_code, 0);
}

/// How a request reaches the controller.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Route {
    BrokerListener,
    ControllerListener,
    Envelope,
}

fn send_by<R: Request>(node: &mut TestNode, user: &str, route: Route, request: &R) -> R::Response {
    log_in_as(node, user);
    node.listener = match route {
        Route::BrokerListener => 0,
        Route::ControllerListener => CONTROLLER_LISTENER,
        Route::Envelope => return send_forwarded(node, &Principal::user(user), request),
    };
    send(node, request)
}

/// Whether the user may add a voter and remove one.
fn may_change_voters(node: &mut TestNode, user: &str, route: Route) -> [bool; 2] {
    let added = send_by(node, user, route, &AddRaftVoterRequest::default());
    let removed = send_by(node, user, route, &RemoveRaftVoterRequest::default());
    [added.error_code, removed.error_code].map(|code| code != ClusterAuthorizationFailed.code())
}

/// The number of these topics that the user may create in one request.
fn creatable_count(node: &mut TestNode, user: &str, route: Route, names: &[&str]) -> usize {
    let topic = |name: &&str| create_topics_request::CreatableTopic {
        name: Str::copy(name),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: names.iter().map(topic).collect(),
        validate_only: true,
        ..Default::default()
    };
    let topics = send_by(node, user, route, &request).topics;
    topics.iter().filter(|topic| topic.error_code == 0).count()
}

#[test]
fn cluster_action_changes_voters_and_creates_internal_topics_only_between_nodes_in_zookeeper_mode()
{
    const INTERNAL: &str = "__transaction_state";
    let mut node = start();
    let cluster_acl = |principal, operation: AclOperation| create_acls_request::AclCreation {
        resource_type: ResourceType::Cluster.code(),
        resource_name: "kafka-cluster".into(),
        resource_pattern_type: PatternType::Literal.code(),
        operation: operation.code(),
        ..read_acl_for(principal)
    };
    let creations = vec![
        cluster_acl("User:node", AclOperation::ClusterAction),
        cluster_acl("User:admin", AclOperation::Alter),
        cluster_acl("User:admin", AclOperation::Create),
    ];
    send(&mut node, &CreateAclsRequest { creations });
    let node = &mut node;
    for is_zookeeper_mode in [false, true] {
        if is_zookeeper_mode {
            node.parts.broker.peers.set_controllers(Default::default());
        }
        for route in [
            Route::BrokerListener,
            Route::ControllerListener,
            Route::Envelope,
        ] {
            let is_peer = is_zookeeper_mode && route == Route::ControllerListener;
            for (user, may) in [("node", is_peer), ("admin", true), ("bob", false)] {
                let case = format!("{user}, {route:?}, ZooKeeper mode: {is_zookeeper_mode}");
                assert_eq!(may_change_voters(node, user, route), [may; 2], "{case}");
                let count = creatable_count(node, user, route, &[INTERNAL]);
                assert_eq!(count, usize::from(may), "{case}");
            }
            for names in [&["other"][..], &[INTERNAL, "other"]] {
                assert_eq!(creatable_count(node, "node", route, names), 0, "{route:?}");
            }
        }
    }
}

#[test]
fn a_deletion_by_name_needs_describe_and_a_denied_one_by_id_names_the_topic() {
    let mut node = start();
    let acl =
        |user, operation: AclOperation, permission: Permission| create_acls_request::AclCreation {
            operation: operation.code(),
            permission_type: permission.code(),
            ..read_acl_for(user)
        };
    let creations = vec![
        read_acl_for("User:alice"),
        acl("User:bob", AclOperation::Delete, Permission::Allow),
        acl("User:bob", AclOperation::Describe, Permission::Deny),
    ];
    send(&mut node, &CreateAclsRequest { creations });
    let all_topics = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let id = send(&mut node, &all_topics).topics[0].topic_id;
    let mut delete = |user, name: Option<&str>, topic_id| {
        log_in_as(&mut node, user);
        let name = name.map(Str::copy);
        let request = DeleteTopicsRequest {
            topics: vec![delete_topics_request::DeleteTopicState { name, topic_id }],
            timeout_ms: 30_000,
            ..Default::default()
        };
        let result = send(&mut node, &request).responses.remove(0);
        (result.error_code, result.name)
    };
    let (denied, name) = (TopicAuthorizationFailed.code(), Some(Str::from("orders")));
    assert_eq!(delete("carol", None, id), (denied, None));
    assert_eq!(delete("alice", None, id), (denied, name.clone()));
    let no_id = Default::default();
    assert_eq!(delete("bob", Some("orders"), no_id), (denied, name.clone()));
    assert_eq!(delete("bob", None, id), (0, name));
}

#[test]
fn many_acls_are_not_described_on_a_network_thread() {
    let mut node = start();
    assert!(node.offload_queue(ApiKey::DescribeAcls).is_none());

    let creations = (0..1001)
        .map(|number| read_acl_for(&format!("User:{number}")))
        .collect();
    send(&mut node, &CreateAclsRequest { creations });
    assert!(node.offload_queue(ApiKey::DescribeAcls).is_some());
}
