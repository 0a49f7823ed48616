//! Tests a listener that requires authentication, on a real node.

use std::os::unix::fs::MetadataExt;

use milena_auth::{GSSAPI, PLAIN};
use milena_base::ErrorCode;
use milena_protocol::{
    ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};

use crate::node::{Node, NodeDir};
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire};

const USERS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required username=node \
                     password=node-pw user_node=node-pw user_alice=alice-pw;";

fn node_dir() -> NodeDir {
    let (clients, controllers) = ("listener.name.clients", "listener.name.controller");
    NodeDir::new()
        .with(
            "listeners",
            "CLIENTS://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        )
        .with(
            "listener.security.protocol.map",
            "CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        )
        .with("inter.broker.listener.name", "CLIENTS")
        .with("sasl.enabled.mechanisms", PLAIN)
        .with("sasl.mechanism.inter.broker.protocol", PLAIN)
        .with("sasl.mechanism.controller.protocol", PLAIN)
        .with(&format!("{clients}.plain.sasl.jaas.config"), USERS)
        .with(&format!("{controllers}.plain.sasl.jaas.config"), USERS)
}

fn handshake(wire: &mut Wire, mechanism: &str, version: i16) -> Option<ErrorCode> {
    let request = SaslHandshakeRequest {
        mechanism: mechanism.to_owned().into(),
    };
    let response = wire.call(&request, version);
    assert_eq!(response.mechanisms, [PLAIN]);
    ErrorCode::from_code(response.error_code)
}

fn message(text: &'static str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest {
        auth_bytes: text.into(),
    }
}

// Sees: listener.security.protocol.map
#[test]
fn nothing_is_served_before_a_login() {
    let node_dir = node_dir();
    let node = node_dir.start();
    let connect = |node: &Node| Wire::connect(&node.address);

    let mut wire = connect(&node);
    wire.call(&ApiVersionsRequest::default(), 0);
    wire.send(&MetadataRequest::default(), 1);
    assert_eq!(wire.outcome(RESPONSE_TIMEOUT), Outcome::Closed);

    // Like any other request, ApiVersions closes the connection if the session does not accept it.
    let mut wire = connect(&node);
    assert_eq!(handshake(&mut wire, PLAIN, 1), Some(ErrorCode::None));
    wire.send(&ApiVersionsRequest::default(), 0);
    assert_eq!(wire.outcome(RESPONSE_TIMEOUT), Outcome::Closed);

    // An unauthenticated client may not send a frame as large as a produce request.
    let mut wire = connect(&node);
    wire.send_raw(&(1_i32 << 20).to_be_bytes());
    assert_eq!(wire.outcome(RESPONSE_TIMEOUT), Outcome::Closed);

    let mut wire = connect(&node);
    let code = handshake(&mut wire, GSSAPI, 1);
    assert_eq!(code, Some(ErrorCode::UnsupportedSaslMechanism));
    assert_eq!(wire.outcome(RESPONSE_TIMEOUT), Outcome::Closed);

    let mut wire = connect(&node);
    assert_eq!(handshake(&mut wire, PLAIN, 1), Some(ErrorCode::None));
    let refused = wire.call(&message("\0alice\0wrong"), 2);
    assert_eq!(
        refused.error_code,
        ErrorCode::SaslAuthenticationFailed.code()
    );
    assert_eq!(wire.outcome(RESPONSE_TIMEOUT), Outcome::Closed);

    let mut wire = connect(&node);
    assert_eq!(handshake(&mut wire, PLAIN, 1), Some(ErrorCode::None));
    let accepted = wire.call(&message("\0alice\0alice-pw"), 2);
    assert_eq!((accepted.error_code, accepted.session_lifetime_ms), (0, 0));
    assert_eq!(wire.call(&MetadataRequest::default(), 1).brokers.len(), 1);
}

#[test]
fn old_clients_log_in_with_raw_sasl_tokens() {
    let node_dir = node_dir();
    let node = node_dir.start();
    let frame = |text: &str| [&(text.len() as i32).to_be_bytes(), text.as_bytes()].concat();

    let mut wire = Wire::connect(&node.address);
    assert_eq!(handshake(&mut wire, PLAIN, 0), Some(ErrorCode::None));
    wire.send_raw(&frame("\0alice\0alice-pw"));
    assert_eq!(
        wire.outcome(RESPONSE_TIMEOUT),
        Outcome::Response(Default::default())
    );
    assert_eq!(wire.call(&MetadataRequest::default(), 1).brokers.len(), 1);

    let mut wire = Wire::connect(&node.address);
    assert_eq!(handshake(&mut wire, PLAIN, 0), Some(ErrorCode::None));
    wire.send_raw(&frame("\0alice\0wrong"));
    assert_eq!(wire.outcome(RESPONSE_TIMEOUT), Outcome::Closed);
}

#[test]
fn the_log_warns_of_unsigned_tokens_and_names_what_was_denied() {
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    let node_dir = node_dir()
        .with(
            "listener.name.clients.sasl.enabled.mechanisms",
            "PLAIN,OAUTHBEARER",
        )
        .with("listener.name.clients.oauthbearer.sasl.jaas.config", module)
        .with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .with("super.users", "User:node");
    let node = node_dir.start();
    let log = node_dir.log();
    let warns = |line: &str| {
        ["WARN", "OAUTHBEARER", "CLIENTS"]
            .iter()
            .all(|word| line.contains(word))
    };
    assert!(log.lines().any(warns), "{log}");
    let mut wire = Wire::connect(&node.address);
    wire.call(
        &SaslHandshakeRequest {
            mechanism: PLAIN.into(),
        },
        1,
    );
    wire.call(&message("\0alice\0alice-pw"), 2);
    let (code, ..) = wire.list_offset("orders", 0, -1);
    assert_eq!(code, ErrorCode::TopicAuthorizationFailed.code());
    node_dir.wait_for_log("User:alice is Denied operation = DESCRIBE from host = 127.0.0.1 on resource = Topic:LITERAL:orders");
}

/// Passwords of dynamic configs are stored there in plain text.
#[test]
fn only_owner_and_group_may_read_the_metadata_log() {
    let node_dir = NodeDir::new();
    node_dir.start().stop();
    let files =
        std::fs::read_dir(node_dir.data().join("__cluster_metadata-0")).expect("it is there");
    let files = files.flatten().filter(|file| {
        let name = file.file_name().to_string_lossy().into_owned();
        name.ends_with(".log") || name.ends_with(".checkpoint")
    });
    let other_permissions =
        |file: std::fs::DirEntry| file.metadata().expect("a file").mode() & 0o007;
    let modes: Vec<u32> = files.map(other_permissions).collect();
    assert!(
        !modes.is_empty() && modes.iter().all(|mode| *mode == 0),
        "{modes:?}"
    );
}

#[test]
fn settings_that_cannot_work_get_a_warning() {
    let node_dir = NodeDir::new()
        .with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .with("super.users", "User:ANONYMOUS")
        .with_variable("KAFKA_OPTS", "-DsocksProxyHost=localhost");
    let node = node_dir.start();
    node_dir.wait_for_log("-DsocksProxyHost in KAFKA_OPTS is ignored");
    let user = "--alter --add-config SCRAM-SHA-256=[password=word] --user";
    let acl =
        "--add --allow-principal User:ann --operation All --resource-pattern-type prefixed --topic";
    for (name, flags, bad) in [("kafka-configs", user, "Zoë"), ("kafka-acls", acl, "*")] {
        for value in ["good", bad] {
            let args: Vec<&str> = flags.split(' ').chain([value]).collect();
            let (status, _, errors) = crate::tools::tool(&node, name, &args);
            assert_eq!(
                (status, errors.contains("WARN")),
                (0, value == bad),
                "{name} {value}: {errors}"
            );
        }
    }
}
