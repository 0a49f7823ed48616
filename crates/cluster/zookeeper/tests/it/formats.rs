//! Addresses, digests and the contents of znodes.

use milena_base::{BrokerId, Uuid};
use milena_zookeeper::Address;
use milena_zookeeper::digest::prove;
use milena_zookeeper::nodes::{Cluster, Listener, Running, State, broker, read_cluster_id};
use serde_json::{Value, json};

#[test]
fn one_chroot_applies_to_all_servers() {
    for (text, expected) in [
        ("zookeeper:2181", "zookeeper:2181"),
        ("zookeeper", "zookeeper:2181"),
        ("a:1, b:2 ,[::1]:3/kafka/one/", "a:1,b:2,[::1]:3/kafka/one"),
        ("a:1/", "a:1"),
    ] {
        assert_eq!(Address::parse(text).unwrap().to_string(), expected);
    }
    for text in ["", "/kafka", "a:b", ":1", "a:70000", "a:1/x//y", "a:1/../x"] {
        assert!(Address::parse(text).is_err(), "{text}");
    }
}

#[test]
fn the_digest_proves_the_password_without_sending_it() {
    let challenge = b"realm=\"zk-sasl-md5\",nonce=\"abc\",charset=utf-8,algorithm=md5-sess,qop=\"auth,auth-int\"";
    let proof = prove(challenge, "kafka", "secret", "xyz").expect("it can be read");
    // Both digests were computed by an independent implementation.
    assert!(
        proof
            .message
            .contains("response=cb3e0d8a5540d09e0b7e565de0d5a878"),
        "{proof:?}"
    );
    assert_eq!(
        proof.expected_reply,
        "rspauth=bfcc75f5ba66583591181b3c8599c255"
    );
    assert!(!proof.message.contains("secret"));
    assert!(prove(b"nonce=\"abc", "a", "b", "c").is_none(), "no end");
    assert!(prove(b"nonce=a,qop=\"auth-conf\"", "a", "b", "c").is_none());
}

#[test]
fn milena_znodes_round_trip() {
    let cluster = Cluster {
        id: "264ArAIOSASfhPoEOzGEVA".into(),
        founder: Uuid::from_parts(1, 2),
        founder_id: BrokerId(1001),
        state: State::Founding,
        only_node: None,
    };
    assert_eq!(Cluster::read(&cluster.write()), Some(cluster));
    let running = Running {
        identity: Uuid::from_parts(3, 4),
        host: "172.18.0.3".into(),
        port: 9093,
    };
    assert_eq!(Running::read(&running.write()), Some(running));
    for text in ["", "{}", "[1]", r#"{"cluster":7}"#] {
        assert_eq!(Cluster::read(text.as_bytes()), None, "{text}");
        assert_eq!(Running::read(text.as_bytes()), None, "{text}");
        assert_eq!(read_cluster_id(text.as_bytes()), None, "{text}");
    }
}

/// The values match a znode written by Apache Kafka 2.5.0.
#[test]
fn a_broker_znode_matches_apache_kafkas() {
    let listener = |name: &str, protocol, port| Listener {
        name: name.into(),
        protocol,
        host: "127.0.0.1".into(),
        port,
    };
    let listeners = [
        listener("LOGIN", "SASL_PLAINTEXT", 35251),
        listener("PLAINTEXT", "PLAINTEXT", 35201),
    ];
    let written = broker(&listeners, Some("r1"), 1_797_738_488_949);
    let written: Value = serde_json::from_slice(&written).unwrap();
    let expected = json!({
        "version": 4, "host": "127.0.0.1", "port": 35201,
        "endpoints": ["LOGIN://127.0.0.1:35251", "PLAINTEXT://127.0.0.1:35201"],
        "listener_security_protocol_map": {"LOGIN": "SASL_PLAINTEXT", "PLAINTEXT": "PLAINTEXT"},
        "rack": "r1", "jmx_port": -1, "timestamp": "1797738488949",
    });
    assert_eq!(written, expected);
}
