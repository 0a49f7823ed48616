//! The requests for OAuth keys and tokens.

use std::sync::Arc;
use std::time::Duration;

use milena_auth::oauth::{Refresher, TokenSource, TokenStatus};
use milena_auth::{Kerberos, NoKerberos, ServerLogins};
use milena_base::{Instant, Now, Timestamp};
use milena_config::{NodeConfig, Properties, SystemProperties};
use milena_http_client::refresh;

use crate::mock::{Identity, OK, REMOTE, accept, respond, scripted, serve};

const NOW: Now = Now {
    mono: Instant::ZERO,
    wall: Timestamp(1_000_000),
};
/// `{"alg":"none"}` and `{"exp":2000}`.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJleHAiOjIwMDB9.";
const ALLOWED: &str = "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls";

/// Starts the request that is due, and waits until `is_done`.
fn run(refresher: Arc<dyn Refresher>, is_done: impl Fn() -> bool) {
    refresh::check(&*refresher).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(async {
        refresh::poll(&refresher, || NOW);
        for _ in 0..4000 {
            if is_done() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("the request did not complete");
    });
}

#[test]
fn a_token_is_fetched_with_the_proxy_and_trust_store_of_java() {
    let identity = Identity::new();
    let store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&store, &identity.certificate).unwrap();
    let (port, server) = serve(move |listener| {
        let mut stream = accept(&listener);
        let connect = respond(&mut stream, "HTTP/1.1 200 Connection established\r\n\r\n");
        let body = format!(r#"{{"access_token":"{TOKEN}"}}"#);
        let response = format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        (connect, respond(&mut identity.secure(stream), &response))
    });
    let url = format!("https://{REMOTE}/token");
    let system = SystemProperties::from_options(&format!(
        "{ALLOWED}={url} -Dhttps.proxyHost=127.0.0.1 -Dhttps.proxyPort={port} -Djavax.net.ssl.trustStore={}",
        store.path().display()
    ));
    let keys = |key: &str| match key {
        "sasl.oauthbearer.token.endpoint.url" => Some(url.clone()),
        "sasl.jaas.config" => {
            Some("OAuthBearerLoginModule required clientId=a clientSecret=b;".into())
        }
        _ => None,
    };
    let source = Arc::new(TokenSource::new(&keys, &system, [0; 32]).unwrap());
    run(source.clone(), || source.status(NOW) == TokenStatus::Ready);
    assert_eq!(source.token(NOW.wall).as_deref(), Ok(TOKEN));
    let (connect, request) = server.join().unwrap();
    assert!(
        connect
            .head
            .starts_with("connect issuer.invalid:443 http/1.1\r\n"),
        "{}",
        connect.head
    );
    assert!(!connect.head.contains("authorization"));
    assert!(request.head.starts_with("post /token http/1.1\r\n"));
    assert!(request.head.contains("authorization: basic ytpi\r\n"));
    assert_eq!(request.body, b"grant_type=client_credentials");
}

// Sees: sasl.oauthbearer.jwks.endpoint.url
#[test]
fn the_request_for_keys_accepts_key_sets_and_has_a_user_agent() {
    let (url, server) = scripted(&[&[OK]]);
    let properties = format!(
        "process.roles=broker\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.voters=2@c:9093\n\
         sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url={url}\n\
         sasl.oauthbearer.expected.issuer=i\nsasl.oauthbearer.expected.audience=a\n\
         listener.name.out.oauthbearer.sasl.jaas.config=OAuthBearerLoginModule required;"
    );
    let (config, _) =
        NodeConfig::from_properties(&Properties::parse(properties.as_bytes()).unwrap()).unwrap();
    let config =
        config.with_system_properties(SystemProperties::from_options(&format!("{ALLOWED}={url}")));
    let kerberos: Arc<dyn Kerberos> = Arc::new(NoKerberos);
    let logins = ServerLogins::new(&config, "OUT", [0; 32], &kerberos).unwrap();
    run(logins.refreshers().next().unwrap(), || server.is_finished());
    let head = &server.join().unwrap()[0].head;
    for part in ["application/jwk-set+json", "*/*", "user-agent: milena/"] {
        assert!(head.contains(part), "{head}");
    }
}
