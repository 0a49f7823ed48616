//! Settings for clusters in which all nodes and clients authenticate. Sessions are short, so that many expire or are
//! renewed during requests.

use std::sync::Arc;

use milena_auth::{Kerberos, Logins, NoKerberos, PLAIN};
use milena_base::Now;
use milena_config::NodeConfig;
use milena_connection::Login;

const LISTENERS: &str = "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT";
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const SESSION_MS: &str = "2000";
const USERS: &str = "PlainLoginModule required username=node password=node-pw user_node=node-pw user_client=client-pw user_guest=guest-pw;";
const CLIENT: &str = "PlainLoginModule required username=client password=client-pw;";
/// The one client that needs ACLs.
pub const GUEST: &str = "guest";
const GUEST_LOGIN: &str = "PlainLoginModule required username=guest password=guest-pw;";

/// The additional node configuration.
pub const KEYS: &[(&str, &str)] = &[
    ("listener.security.protocol.map", LISTENERS),
    ("sasl.enabled.mechanisms", PLAIN),
    ("sasl.mechanism.inter.broker.protocol", PLAIN),
    ("sasl.mechanism.controller.protocol", PLAIN),
    ("listener.name.plaintext.plain.sasl.jaas.config", USERS),
    ("listener.name.controller.plain.sasl.jaas.config", USERS),
    ("connections.max.reauth.ms", SESSION_MS),
    ("authorizer.class.name", AUTHORIZER),
    ("super.users", "User:node;User:client"),
];

/// How a client logs in to a node of this configuration.
pub fn client_login(name: &str, config: &NodeConfig, now: Now) -> Option<Box<dyn Login>> {
    if !config.uses_sasl(config.inter_broker_listener()) {
        return None;
    }
    let keys = |key: &str| match key {
        "security.protocol" => Some("SASL_PLAINTEXT".to_owned()),
        "sasl.mechanism" => Some(PLAIN.to_owned()),
        "sasl.jaas.config" => Some(if name == GUEST { GUEST_LOGIN } else { CLIENT }.to_owned()),
        _ => None,
    };
    let kerberos: Arc<dyn Kerberos> = Arc::new(NoKerberos);
    let logins = Logins::new(&keys, [0; 32], &kerberos).expect("the keys are in order");
    logins.map(|logins| logins.begin("", now))
}
