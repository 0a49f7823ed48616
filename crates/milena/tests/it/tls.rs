//! Tests a node with TLS on all listeners, and certificate changes at run time.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, SystemTime};

use milena_base::ErrorCode;
use milena_connection::call;
use milena_records::Codec;
use milena_testkit::free_ports;
use milena_testkit::layout;
use milena_tls::{Certificate, ClientTls};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::{ClientConnection, StreamOwned};

use crate::fetching::{Topic, bytes, only_partition};
use crate::node::{NodeDir, TIMEOUT};
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire, api_versions, batch, produce};

/// `ResourceType.BROKER`.
const BROKER: i8 = 4;
const KEYSTORE: &str = "listener.name.ssl.ssl.keystore.location";
const DIRECTORY_PROVIDER: &str = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub pem: String,
}

impl Authority {
    pub fn new() -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(DnType::CommonName, "Authority");
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("signed").pem();
        let issuer = Issuer::new(params, key);
        Authority { issuer, pem }
    }

    /// Writes a key and its certificate for localhost, and returns the file name.
    pub fn sign(&self, to: &Path, name: &str) -> String {
        self.sign_until(to, name, SystemTime::now() + Duration::from_hours(2400))
    }

    fn sign_until(&self, to: &Path, name: &str, end: SystemTime) -> String {
        let mut params =
            CertificateParams::new(vec!["localhost".into(), "127.0.0.1".into()]).expect("hosts");
        params.not_after = end.into();
        params.distinguished_name = Default::default();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let signed = params.signed_by(&key, &self.issuer).expect("signed");
        // Replace the file atomically.
        let temp_path = to.with_extension("new");
        fs::write(&temp_path, key.serialize_pem() + &signed.pem()).expect("written");
        fs::rename(&temp_path, to).expect("renamed");
        to.display().to_string()
    }

    pub fn client(&self, store: Option<&str>) -> ClientTls {
        let keys = |key: &str| match key {
            "ssl.truststore.certificates" => Some(self.pem.clone()),
            "ssl.keystore.location" => store.map(str::to_owned),
            _ => None,
        };
        ClientTls::new(&keys, &|path| fs::read(path)).expect("good keys")
    }
}

/// Returns a node with TLS on all listeners, and its certificate file.
fn node_dir(authority: &Authority) -> (NodeDir, String) {
    let node_dir = NodeDir::new();
    let ca = node_dir.path().join("ca.pem");
    fs::write(&ca, &authority.pem).expect("written");
    let keystore = authority.sign(&node_dir.path().join("own.pem"), "node1");
    let node_dir = node_dir
        .with("listeners", "SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0")
        .with("listener.security.protocol.map", "SSL:SSL,CONTROLLER:SSL")
        .with("inter.broker.listener.name", "SSL")
        .with("ssl.client.auth", "required")
        .with("ssl.truststore.location", &ca.display().to_string())
        .with("ssl.keystore.location", &keystore);
    (node_dir, keystore)
}

#[test]
fn records_go_through_tls_and_others_are_refused_with_a_reason() {
    let authority = Authority::new();
    let (node_dir, _) = node_dir(&authority);
    let node = node_dir.start();
    let alice = authority.sign(&node_dir.path().join("alice.pem"), "alice");
    let mut wire = Wire::connect_tls(&node.address, &authority.client(Some(&alice)));
    let topic = Topic::new(&mut wire, "t", 1);
    // Alternate batches that are too large to encrypt in one step with small ones.
    let mut sent = Vec::new();
    for round in 0..6_u8 {
        let large = vec![round; 150_000 * usize::from(round % 2) + 10];
        let records = batch(&[&large], 1_700_000_000_000, Codec::NONE);
        assert_eq!(wire.produce("t", records, -1).error_code, 0);
        sent.push(large);
    }
    let response = wire.call(&topic.fetch(&[(0, 0)]), 16);
    let fetched = bytes(only_partition(&response));
    for value in sent {
        assert!(fetched.windows(value.len()).any(|part| part == value));
    }

    let mut plain = TcpStream::connect(&node.address).expect("the node listens");
    plain.write_all(&[0, 0, 0, 1, 0, 18]).expect("sent");
    plain.set_read_timeout(Some(TIMEOUT)).expect("an option");
    let mut alert = Vec::new();
    plain.read_to_end(&mut alert).expect("it hears at once");
    assert!(alert.starts_with(&[0x15, 0x03]), "{alert:?}");
    node_dir.wait_for_log("it does not speak TLS");
    drop(node);

    let node = node_dir.start();
    let mut anonymous = Wire::connect_tls(&node.address, &authority.client(None));
    assert!(anonymous.try_call(&api_versions(), 3).is_none());
    node_dir.wait_for_log("it sent no certificate");
    node.stop();
}

#[test]
fn pipelined_requests_and_responses_of_any_size_pass_through_tls() {
    let authority = Authority::new();
    let (node_dir, keystore) = node_dir(&authority);
    let node = node_dir.start();
    let mut wire = Wire::connect_tls(&node.address, &authority.client(Some(&keystore)));
    // The sizes lie around those of the read buffers, of a TLS record, and of a piece that is encrypted at once.
    let sizes = [1, 500, 16_300, 900_000, 7, 17_400, 131_000, 131_072, 40];
    let topic = Topic::new(&mut wire, "t", sizes.len() as i32);
    let value = |size: usize| -> Vec<u8> { (0..size).map(|at| (at % 251) as u8).collect() };
    let sent = sizes.map(|size| batch(&[&value(size)], 1_700_000_000_000, Codec::NONE));
    let mut requests = Vec::new();
    for (partition, records) in (0..).zip(&sent) {
        let mut request = produce("t", records.clone(), -1);
        request.topic_data[0].partition_data[0].index = partition;
        requests.extend(call::encode(&request, 9, partition, None).expect("a request"));
    }
    wire.send_raw(&requests);
    for partition in 0..sizes.len() as i32 {
        let Outcome::Response(frame) = wire.outcome(RESPONSE_TIMEOUT) else {
            panic!("request {partition} has no response");
        };
        assert_eq!(call::correlation_id(&frame), Some(partition));
    }
    let all: Vec<(i32, i64)> = (0..sizes.len() as i32).map(|index| (index, 0)).collect();
    let response = wire.call(&topic.fetch(&all), 16);
    let partitions = &response.responses[0].partitions;
    assert_eq!(partitions.len(), sizes.len());
    for data in partitions {
        let expected = &sent[data.partition_index as usize];
        // The broker sets the leader epoch.
        assert!(
            bytes(data)[layout::LEADER_EPOCH.end..] == expected[layout::LEADER_EPOCH.end..],
            "{}",
            data.partition_index
        );
    }
    node.stop();
}

// Sees: ssl.enabled.protocols, ssl.cipher.suites, ssl.truststore.password
#[test]
fn configs_restrict_tls_protocols_ciphers_and_hosts() {
    const AES_128: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let authority = Authority::new();
    let (node_dir, keystore) = node_dir(&authority);
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../security/tls/tests/stores");
    let node_dir = node_dir.with("ssl.enabled.protocols", "TLSv1.2").with(
        "ssl.cipher.suites",
        &format!("{AES_128},TLS_AES_128_GCM_SHA256"),
    );
    let node = node_dir.start();
    let is_served = |extra: (&str, &str)| {
        let keys = |key: &str| match key {
            "ssl.truststore.certificates" => Some(authority.pem.clone()),
            "ssl.keystore.location" => Some(keystore.clone()),
            _ => (key == extra.0).then(|| extra.1.to_owned()),
        };
        let client = ClientTls::new(&keys, &|path| fs::read(path)).expect("good keys");
        let mut wire = Wire::connect_tls(&node.address, &client);
        wire.try_call(&api_versions(), 3).is_some()
    };
    assert!(is_served(("ssl.cipher.suites", AES_128)));
    let aes_256 = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    assert!(!is_served(("ssl.cipher.suites", aes_256)));
    assert!(!is_served(("ssl.enabled.protocols", "TLSv1.3")));
    node.stop();
    let node_dir = node_dir.with("ssl.endpoint.identification.algorithm", "ldap");
    assert!(
        node_dir
            .start_expecting_failure()
            .contains("ssl.endpoint.identification.algorithm=ldap")
    );
    let store = stores.join("trust.p12").display().to_string();
    let node_dir = node_dir
        .with("ssl.truststore.location", &store)
        .with("ssl.endpoint.identification.algorithm", "https")
        .with("ssl.truststore.password", "wrong");
    let refused = node_dir.start_expecting_failure();
    assert!(
        refused.contains("ssl.truststore.password is incorrect"),
        "{refused}"
    );
}

#[test]
fn tls_on_a_plain_listener_is_named_in_the_log() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect_tls(&node.address, &Authority::new().client(None));
    assert!(wire.try_call(&api_versions(), 3).is_none());
    node_dir.wait_for_log("it speaks TLS, and this listener does not");
}

// Sees: ssl.keystore.location
#[test]
fn a_certificate_is_reloaded_after_a_config_or_file_change() {
    let authority = Authority::new();
    let (node_dir, keystore) = node_dir(&authority);
    let node = node_dir.start();
    let client = authority.client(Some(&keystore));
    let served_certificate = || {
        let mut wire = Wire::connect_tls(&node.address, &client);
        assert!(wire.is_served());
        let certificate = wire.certificate().expect("it has shown one");
        (
            Certificate::read(&certificate)
                .expect("a certificate")
                .subject,
            certificate,
        )
    };
    let first = served_certificate();
    assert_eq!(first.0, "CN=node1");
    let mut wire = Wire::connect_tls(&node.address, &client);
    let file = |name| node_dir.path().join(name);
    let other_name = authority.sign(&file("other.pem"), "node2");
    let untrusted = Authority::new().sign(&file("stranger.pem"), "node1");
    let yesterday = SystemTime::now() - Duration::from_hours(24);
    let expired = authority.sign_until(&file("expired.pem"), "node1", yesterday);
    for (store, expected) in [
        (&*untrusted, "other nodes would refuse"),
        (&*expired, "expired on"),
        ("/no/such/file", "/no/such/file"),
        (&*other_name, "ssl.allow.dn.changes"),
    ] {
        let (code, reason) = wire.alter_config(BROKER, "1", KEYSTORE, Some(store));
        assert_eq!(code, ErrorCode::InvalidRequest.code());
        assert!(reason.expect("a reason").contains(expected));
    }
    assert_eq!(served_certificate(), first, "the earlier one stays");

    let second = authority.sign(&file("second.pem"), "node1");
    let (code, reason) = wire.alter_config(BROKER, "1", KEYSTORE, Some(&second));
    assert_eq!(code, 0, "{reason:?}");
    node_dir.wait_until(TIMEOUT, "a certificate by its key", || {
        served_certificate() != first
    });
    let by_key = served_certificate();

    authority.sign(&file("second.pem"), "node1");
    node_dir.wait_until(TIMEOUT, "a certificate by its file", || {
        served_certificate() != by_key
    });
    let by_file = served_certificate();
    node_dir.wait_for_log("new certificate of CN=node1, valid until");

    fs::write(file("second.pem"), "nothing").expect("written");
    node_dir.wait_for_log("the previous store stays in use");
    assert_eq!(served_certificate(), by_file);
    assert!(wire.is_served(), "an open connection lives on");
    node.stop();
}

/// Returns the certificate that a new connection receives, or `None` if the node rejects the client.
fn presented(address: &str, client: &ClientTls) -> Option<Vec<u8>> {
    let mut wire = Wire::connect_tls(address, client);
    wire.try_call(&api_versions(), 3)?;
    wire.certificate().map(|der| der.to_vec())
}

// Sees: ssl.truststore.location, ssl.client.auth
#[test]
fn a_bad_key_store_does_not_hold_back_a_new_trust_store() {
    let (authority, second, third) = (Authority::new(), Authority::new(), Authority::new());
    let (node_dir, keystore) = node_dir(&authority);
    let node = node_dir.start();
    let file = |name| node_dir.path().join(name);
    let alice = authority.client(Some(&second.sign(&file("alice.pem"), "alice")));
    let bob = authority.client(Some(&third.sign(&file("bob.pem"), "bob")));
    assert_eq!(presented(&node.address, &alice), None);
    fs::write(&keystore, "garbage").expect("the file is written");
    fs::write(file("ca.pem"), authority.pem.clone() + &second.pem).expect("the file is written");
    node_dir.wait_until(TIMEOUT, "the new trust store applies", || {
        presented(&node.address, &alice).is_some()
    });

    let mut wire = Wire::connect_tls(&node.address, &alice);
    fs::write(file("new.pem"), authority.pem.clone() + &third.pem).expect("the file is written");
    let location = file("new.pem").display().to_string();
    let key = "listener.name.ssl.ssl.truststore.location";
    let (code, reason) = wire.alter_config(BROKER, "1", key, Some(&location));
    assert_eq!(code, 0, "{reason:?}");
    node_dir.wait_until(TIMEOUT, "the configured trust store applies", || {
        presented(&node.address, &bob).is_some()
    });
    assert_eq!(presented(&node.address, &alice), None);
}

// Sees: ssl.allow.ca.changes
#[test]
fn the_certificate_and_its_ca_can_change_together() {
    let (first, second) = (Authority::new(), Authority::new());
    let (node_dir, keystore) = node_dir(&first);
    let node_dir = node_dir.with("ssl.allow.ca.changes", "true");
    let node = node_dir.start();
    let file = |name| node_dir.path().join(name);
    let former = second.client(Some(&first.sign(&file("former.pem"), "former")));
    let current = second.client(Some(&second.sign(&file("current.pem"), "current")));
    second.sign(Path::new(&keystore), "node1");
    fs::write(file("ca.pem"), &second.pem).expect("the file is written");
    node_dir.wait_until(TIMEOUT, "both stores apply", || {
        presented(&node.address, &current).is_some()
    });
    assert_eq!(presented(&node.address, &former), None);
}

// Sees: ssl.client.own.subject.only
#[test]
fn a_listener_can_admit_only_its_own_subject() {
    let authority = Authority::new();
    let (node_dir, keystore) = node_dir(&authority);
    let node_dir = node_dir.with("listener.name.ssl.ssl.client.own.subject.only", "true");
    let node = node_dir.start();
    let other = authority.sign(&node_dir.path().join("wiki.pem"), "wiki");
    let is_served =
        |store: &str| presented(&node.address, &authority.client(Some(store))).is_some();
    assert_eq!([is_served(&keystore), is_served(&other)], [true, false]);
}

#[test]
fn a_java_option_for_revocation_prevents_a_start() {
    let (node_dir, _) = node_dir(&Authority::new());
    let node_dir = node_dir.with_variable(
        "JDK_JAVA_OPTIONS",
        "-Xmx1g -Dcom.sun.net.ssl.checkRevocation=true",
    );
    let log = node_dir.start_expecting_failure();
    assert!(
        log.contains("in JDK_JAVA_OPTIONS rejects a revoked certificate"),
        "{log}"
    );
}

#[test]
fn a_dynamic_config_cannot_accept_what_a_java_option_rejects() {
    const OPTION: &str = "-Djdk.tls.disabledAlgorithms=TLSv1.2";
    const REASON: &str = "in KAFKA_OPTS rejects TLSv1.2";
    let authority = Authority::new();
    let (node_dir, keystore) = node_dir(&authority);
    let allow_1_2 = |address: &str, key: &str| {
        let mut wire = Wire::connect_tls(address, &authority.client(Some(&keystore)));
        wire.alter_config(BROKER, "1", key, Some("TLSv1.2,TLSv1.3"))
    };
    let node_dir = node_dir
        .with("ssl.enabled.protocols", "TLSv1.3")
        .with_variable("KAFKA_OPTS", OPTION);
    let node = node_dir.start();
    let keys = [
        "listener.name.ssl.ssl.enabled.protocols",
        "ssl.enabled.protocols",
    ];
    for key in keys {
        let (code, reason) = allow_1_2(&node.address, key);
        assert_eq!(code, ErrorCode::InvalidRequest.code(), "{key}");
        assert!(reason.expect("a reason").contains(REASON));
    }
    node.stop();

    // The config is stored while the option is absent.
    let node_dir = node_dir.with_variable("KAFKA_OPTS", "");
    let node = node_dir.start();
    assert_eq!(allow_1_2(&node.address, keys[0]).0, 0);
    node.stop();
    let log = node_dir
        .with_variable("KAFKA_OPTS", OPTION)
        .start_expecting_failure();
    assert!(
        log.contains("a dynamic config") && log.contains(REASON),
        "{log}"
    );
}

/// Writes `tls.key` and `tls.crt`, as cert-manager does.
fn write_separate_files(authority: &Authority, dir: &Path) {
    let pem = fs::read_to_string(authority.sign(&dir.join("both.pem"), "node1"));
    let pem = pem.expect("the file is read");
    let (key, chain) = pem.split_at(pem.find("-----BEGIN CERT").expect("a certificate"));
    fs::write(dir.join("tls.key"), key).expect("the file is written");
    fs::write(dir.join("tls.crt"), chain).expect("the file is written");
}

// Sees: ssl.keystore.key, ssl.keystore.certificate.chain
#[test]
fn separate_key_and_certificate_files_are_reloaded() {
    let authority = Authority::new();
    let node_dir = NodeDir::new();
    let dir = node_dir.path().to_owned();
    let renew = || write_separate_files(&authority, &dir);
    renew();
    let reference = |name| format!("${{dir:{}:{name}}}", dir.display());
    let node_dir = node_dir
        .with("listeners", "SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0")
        .with(
            "listener.security.protocol.map",
            "SSL:SSL,CONTROLLER:PLAINTEXT",
        )
        .with("inter.broker.listener.name", "SSL")
        .with("config.providers", "dir")
        .with("config.providers.dir.class", DIRECTORY_PROVIDER)
        .with(
            "ssl.truststore.certificates",
            &authority.pem.replace(['\r', '\n'], " "),
        )
        .with("ssl.keystore.key", &reference("tls.key"))
        .with(
            "listener.name.ssl.ssl.keystore.certificate.chain",
            &reference("tls.crt"),
        );
    let node = node_dir.start();
    let client = authority.client(None);
    let first = presented(&node.address, &client).expect("the node accepts the client");
    renew();
    node_dir.wait_until(TIMEOUT, "the renewed certificate applies", || {
        presented(&node.address, &client).is_some_and(|certificate| certificate != first)
    });
}

/// Whether a client that trusts only `authority` can log in to the console.
fn logs_in_to_console(port: u16, authority: &Authority) -> bool {
    let socket = TcpStream::connect(("127.0.0.1", port)).expect("the console listens");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let name = ClientTls::server_name("localhost").expect("a name");
    let session = ClientConnection::new(authority.client(None).config(), name).expect("a client");
    let mut stream = StreamOwned::new(session, socket);
    let request = b"POST /login HTTP/1.0\r\nContent-Length: 20\r\n\r\nuser=bob&password=pw";
    let mut status = [0; 12];
    let exchange = stream
        .write_all(request)
        .and_then(|()| stream.read_exact(&mut status));
    exchange.is_ok() && &status == b"HTTP/1.0 303"
}

#[test]
fn beside_client_certificates_an_anonymous_listener_is_used_only_if_it_is_named() {
    let [console, registry] = free_ports();
    let node_dir = node_dir(&Authority::new())
        .0
        .with(
            "listeners",
            "NODES://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        )
        .with(
            "listener.security.protocol.map",
            "NODES:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
        )
        .with("inter.broker.listener.name", "NODES")
        .with("console.listener", &format!("127.0.0.1:{console}"))
        .with("schema.registry.listener", &format!("127.0.0.1:{registry}"));
    let served = || [console, registry].map(|port| TcpStream::connect(("127.0.0.1", port)).is_ok());
    let node = node_dir.start();
    assert_eq!(served(), [false; 2]);
    let reason = "listener SSL authenticates its clients";
    assert_eq!(
        node_dir.log().matches(reason).count(),
        2,
        "{}",
        node_dir.log()
    );
    let file = node_dir
        .path()
        .join("server.properties")
        .display()
        .to_string();
    for args in [
        &["--bootstrap-server", &node.address][..],
        &[&file, "--bootstrap-server", &node.address],
    ] {
        let (findings, status) = crate::doctor::doctor(args);
        let count = findings
            .iter()
            .filter(|finding| finding.text.contains(reason))
            .count();
        assert_eq!((count, status), (2, 1), "{findings:?}");
    }
    node.stop();
    let node_dir = node_dir.with("console.login.listener", "NODES");
    let _node = node_dir.start();
    assert_eq!(served(), [true; 2]);
}

#[test]
fn anonymous_users_are_no_longer_served_when_certificates_become_required() {
    let [console, registry] = free_ports();
    let node_dir = node_dir(&Authority::new())
        .0
        .with(
            "listeners",
            "NODES://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        )
        .with(
            "listener.security.protocol.map",
            "NODES:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
        )
        .with("inter.broker.listener.name", "NODES")
        .with("ssl.client.auth", "none")
        .with("console.listener", &format!("127.0.0.1:{console}"))
        .with("schema.registry.listener", &format!("127.0.0.1:{registry}"));
    let node = node_dir.start();
    let served = || {
        [(console, "GET /topics"), (registry, "GET /subjects")].map(|(port, line)| {
            crate::console::request(port, line, "", "").starts_with("HTTP/1.0 200 ")
        })
    };
    node_dir.wait_until(TIMEOUT, "both serve", || served() == [true; 2]);
    let key = "listener.name.ssl.ssl.client.auth";
    let result = Wire::connect(&node.address).alter_config(BROKER, "1", key, Some("required"));
    assert_eq!(result.0, 0, "{result:?}");
    node_dir.wait_until(TIMEOUT, "both refuse", || served() == [false; 2]);
}

#[test]
fn the_console_follows_separate_key_certificate_and_ca_files() {
    let (first, second) = (Authority::new(), Authority::new());
    let node_dir = NodeDir::new();
    let dir = node_dir.path().to_owned();
    let renew = |authority: &Authority| {
        write_separate_files(authority, &dir);
        fs::write(dir.join("ca.crt"), &authority.pem).expect("the file is written");
    };
    renew(&first);
    let [port] = free_ports();
    let reference = |name| format!("${{dir:{}:{name}}}", dir.display());
    let node_dir = node_dir
        .with(
            "listeners",
            "PLAINTEXT://127.0.0.1:0,USERS://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        )
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,USERS:SASL_SSL,CONTROLLER:PLAINTEXT",
        )
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with(
            "listener.name.users.plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required user_bob=pw;",
        )
        .with("config.providers", "dir")
        .with("config.providers.dir.class", DIRECTORY_PROVIDER)
        .with("ssl.keystore.key", &reference("tls.key"))
        .with("ssl.keystore.certificate.chain", &reference("tls.crt"))
        .with("ssl.truststore.certificates", &reference("ca.crt"))
        .with("console.listener", &format!("https://127.0.0.1:{port}"));
    let _node = node_dir.start();
    assert!(logs_in_to_console(port, &first), "{}", node_dir.log());
    renew(&second);
    node_dir.wait_until(TIMEOUT, "the console uses the new files", || {
        logs_in_to_console(port, &second)
    });
}

#[test]
fn dynamic_key_stores_apply_from_the_first_connection_after_a_restart() {
    let authority = Authority::new();
    let (node_dir, keystore) = node_dir(&authority);
    let node = node_dir.start();
    let mut wire = Wire::connect_tls(&node.address, &authority.client(Some(&keystore)));
    let second = authority.sign(&node_dir.path().join("second.pem"), "node1");
    assert_eq!(wire.alter_config(BROKER, "1", KEYSTORE, Some(&second)).0, 0);
    node.stop();
    authority.sign(Path::new(&second), "renamed");
    let node = node_dir.start();
    let mut wire = Wire::connect_tls(&node.address, &authority.client(Some(&keystore)));
    assert!(wire.is_served());
    let certificate = Certificate::read(&wire.certificate().expect("it has shown one"));
    assert_eq!(certificate.expect("a certificate").subject, "CN=renamed");
}

#[test]
fn session_tickets_do_not_outlive_the_clients_certificate() {
    let authority = Authority::new();
    let (node_dir, _) = node_dir(&authority);
    let node = node_dir.start();
    let expires_at = SystemTime::now() + Duration::from_secs(2);
    let alice = authority.sign_until(&node_dir.path().join("alice.pem"), "alice", expires_at);
    // The shared configuration stores session tickets, so each connection resumes the previous session.
    let client = authority.client(Some(&alice));
    node_dir.wait_until(TIMEOUT, "the client is refused", || {
        let mut wire = Wire::connect_tls(&node.address, &client);
        wire.try_call(&api_versions(), 3).is_none()
    });
    node_dir.wait_for_log("expired");
}

#[test]
fn principal_mapping_rules_do_not_apply_with_sasl() {
    let authority = Authority::new();
    let (node_dir, keystore) = node_dir(&authority);
    let node_dir = node_dir
        .with(
            "listeners",
            "LOGIN://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        )
        .with(
            "listener.security.protocol.map",
            "LOGIN:SASL_SSL,SSL:SSL,CONTROLLER:SSL",
        )
        .with("sasl.enabled.mechanisms", "SCRAM-SHA-256")
        .with("listener.name.login.ssl.client.auth", "required")
        .with(
            "listener.name.login.ssl.principal.mapping.rules",
            "RULE:^OU=(.*)$/$1/",
        );
    let node = node_dir.start();
    assert!(Wire::connect_tls(&node.address, &authority.client(Some(&keystore))).is_served());
}
