//! A misconfigured listener that would accept all clients, or none, prevents the node from starting.

use std::assert_matches;
use std::sync::Arc;

use milena_auth::SaslConfigError::{
    Jaas, Missing, NoPlainUsers, RestartRequired, UnsupportedClass,
};
use milena_auth::jaas::JaasError;
use milena_auth::{AuthResult, ServerLogins, Session};
use milena_base::{Instant, Now};
use milena_config::SystemProperties;
use milena_metadata::Security;

use crate::host::{ALL, PEER, config, error, logins};
use crate::kerberos::realm;

#[test]
fn a_listener_without_users_does_not_start() {
    let key = "listener.name.sasl_plaintext.";
    let plain = "sasl.enabled.mechanisms=PLAIN\n";
    let with_line = |line: &str| error(&format!("{plain}{key}plain.sasl.jaas.config={line}"));
    assert_matches!(error(plain), NoPlainUsers { .. });
    assert_matches!(with_line("PlainLoginModule required;"), NoPlainUsers { .. });
    for error in [
        with_line("com.example.Ldap required user_a=b;"),
        with_line("com.example.PlainLoginModule required user_a=b;"),
        error(&format!(
            "{ALL}{key}scram-sha-256.sasl.jaas.config=com.example.Ldap required;"
        )),
    ] {
        assert_matches!(
            error,
            Jaas {
                cause: JaasError::UnknownModule(_),
                ..
            },
            "{error}"
        );
    }
    for extra in [
        format!("{plain}{key}plain.sasl.server.callback.handler.class=a.B"),
        format!("{ALL}sasl.oauthbearer.jwt.validator.class=a.B"),
    ] {
        assert_matches!(error(&extra), UnsupportedClass { class, .. } if class == "a.B");
    }
    let extra = format!(
        "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER\n{key}plain.sasl.jaas.config=PlainLoginModule required user_a=b;"
    );
    assert_matches!(
        error(&extra),
        Jaas {
            cause: JaasError::MissingModule { .. },
            ..
        }
    );
    let extra = format!("{ALL}sasl.oauthbearer.jwks.endpoint.url=https://example.com/keys");
    assert_matches!(
        error(&extra),
        Missing { key, .. } if key == "sasl.oauthbearer.expected.issuer"
    );
    assert!(logins(ALL).is_ok());
    let kafkas = "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler";
    assert!(
        logins(&format!(
            "{ALL}{key}plain.sasl.server.callback.handler.class={kafkas}"
        ))
        .is_ok()
    );
}

// Sees: sasl.enabled.mechanisms
#[test]
fn users_and_mechanisms_change_while_the_node_runs() {
    let key = "listener.name.sasl_plaintext.";
    let line = |user: &str| {
        format!("{key}plain.sasl.jaas.config=PlainLoginModule required user_{user}=pw;\n")
    };
    let with = |mechanisms: &str, user: &str| {
        config(&format!(
            "sasl.enabled.mechanisms={mechanisms}\n{}",
            line(user)
        ))
        .unwrap()
    };
    let before = with("PLAIN", "ann");
    let first = Arc::new(ServerLogins::new(&before, "SASL_PLAINTEXT", [1; 32], &realm()).unwrap());
    let accepts = |logins: &Arc<ServerLogins>, user: &str| {
        let session = Session::with_login(logins.clone(), PEER);
        session.handshake("PLAIN", 1, Instant::ZERO);
        let message = format!("\0{user}\0pw");
        let response =
            session.authenticate(message.as_bytes(), &Security::default(), Now::default());
        matches!(response, AuthResult::Next(..))
    };
    let after = with("PLAIN,SCRAM-SHA-512", "bob");
    let is_same = |other| ServerLogins::is_same_at(first.listener(), &before, other);
    assert!(is_same(&before) && !is_same(&after));
    let second = Arc::new(first.renewed(&after).unwrap());
    let users = ["ann", "bob"];
    assert_eq!(users.map(|user| accepts(&first, user)), [true, false]);
    assert_eq!(users.map(|user| accepts(&second, user)), [false, true]);
    assert_eq!(
        second.mechanisms().collect::<Vec<_>>(),
        ["PLAIN", "SCRAM-SHA-512"]
    );
    let no_users = config(&format!(
        "sasl.enabled.mechanisms=PLAIN\n{key}plain.sasl.jaas.config=PlainLoginModule required;"
    ))
    .unwrap();
    assert_matches!(
        second.renewed(&no_users).unwrap_err().root(),
        NoPlainUsers { .. }
    );
    let tokens = with("PLAIN,OAUTHBEARER", "ann");
    assert_matches!(
        second.renewed(&tokens).unwrap_err().root(),
        RestartRequired { .. }
    );
}

#[test]
fn kafka_opts_allow_and_disallow_login_modules() {
    const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let extra = format!(
        "sasl.enabled.mechanisms=PLAIN\nlistener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN} required user_a=b;"
    );
    for (option, modules, starts) in [
        ("allowed", PLAIN, true),
        ("allowed", "a.B", false),
        ("disallowed", PLAIN, false),
        ("disallowed", "a.B", true),
    ] {
        let options = format!("-Dorg.apache.kafka.{option}.login.modules={modules}");
        let system = SystemProperties::from_options(&options);
        let config = config(&extra).unwrap().with_system_properties(system);
        let result = ServerLogins::new(&config, "SASL_PLAINTEXT", [1; 32], &realm());
        let is_refused = result.err().map(|error| {
            matches!(
                error.root(),
                Jaas {
                    cause: JaasError::DisallowedModule(_),
                    ..
                }
            )
        });
        assert_eq!(is_refused, (!starts).then_some(true), "{options}");
    }
}
