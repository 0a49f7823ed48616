//! In-memory handshakes between configurations built from Kafka settings. `stores/make` created the stores with keytool
//! and OpenSSL.

mod chains;

use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use milena_tls::{ClientTls, Error, Rejection, ServerTls, Stores};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, date_time_ymd,
};
use rustls::{CertificateError, ClientConnection, NamedGroup, ServerConnection};

/// Settings, whose `ssl.` prefix may be omitted. In [`keys`], `@` stands for the directory of the stores.
#[derive(Clone, Default)]
struct Keys(BTreeMap<String, String>);

fn keys(lines: &str) -> Keys {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stores/");
    let line = |line: &str| {
        let (key, value) = line.trim().split_once('=').expect("key=value");
        (format!("ssl.{key}"), value.replace('@', folder))
    };
    let lines = lines.lines().filter(|line| !line.trim().is_empty());
    Keys(lines.map(line).collect())
}

impl Keys {
    fn with(&self, key: &str, value: &str) -> Keys {
        let mut keys = self.clone();
        let key = key.strip_prefix("ssl.").unwrap_or(key);
        keys.0.insert(format!("ssl.{key}"), value.to_owned());
        keys
    }

    fn server(&self) -> Result<ServerTls, Error> {
        ServerTls::new(&|key| self.0.get(key).cloned(), &|path| std::fs::read(path))
    }

    fn client(&self) -> Result<ClientTls, Error> {
        ClientTls::new(&|key| self.0.get(key).cloned(), &|path| std::fs::read(path))
    }
}

/// Which step of a connection failed.
#[derive(Debug, PartialEq)]
enum Failure {
    Setup(Error),
    Server(rustls::Error),
    Client(rustls::Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Setup(error)
    }
}

/// Performs a handshake and returns the client's principal.
fn handshake(server: &Keys, client: &Keys, host: &str) -> Result<Option<String>, Failure> {
    let (server, client) = (server.server()?, client.client()?);
    handshake_with(&server, &client, host).map(|(name, _)| name)
}

fn handshake_with(
    tls: &ServerTls,
    client: &ClientTls,
    host: &str,
) -> Result<(Option<String>, bool), Failure> {
    let name = ClientTls::server_name(host)?;
    let mut client = ClientConnection::new(client.config(), name).expect("a valid configuration");
    let known = [NamedGroup::X25519, NamedGroup::secp384r1];
    let mut server =
        ServerConnection::new(tls.config_for(Some(&known))).expect("a valid configuration");
    for _ in 0..6 {
        let mut wire = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut wire).expect("in-memory I/O succeeds");
        }
        while !wire.is_empty() {
            let count = server
                .read_tls(&mut &wire[..])
                .expect("in-memory I/O succeeds");
            wire.drain(..count);
            let processed = server.process_new_packets();
            processed.map_err(Failure::Server)?;
        }
        while server.wants_write() {
            server.write_tls(&mut wire).expect("in-memory I/O succeeds");
        }
        while !wire.is_empty() {
            let count = client
                .read_tls(&mut &wire[..])
                .expect("in-memory I/O succeeds");
            wire.drain(..count);
            let processed = client.process_new_packets();
            processed.map_err(Failure::Client)?;
        }
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    let group = server.negotiated_key_exchange_group().map(|g| g.name());
    assert_ne!(
        group,
        Some(NamedGroup::secp384r1),
        "the slow group is avoided"
    );
    let is_resumed = server.handshake_kind() == Some(rustls::HandshakeKind::Resumed);
    let presented = server.peer_certificates().unwrap_or_default();
    Ok((tls.principal(presented)?, is_resumed))
}

fn plain_server() -> Keys {
    keys("keystore.location=@server.pem")
}

fn plain_client() -> Keys {
    keys("truststore.location=@trust.jks")
}

// Sees: ssl.keystore.password, ssl.key.password
#[test]
fn stores_in_every_format_are_read() {
    // Each store is read once, because deriving a key from its password is slow.
    let clients = [
        "truststore.location=@trust.jks",
        "truststore.location=@trust.jks\ntruststore.password=secret",
        "truststore.location=@trust.p12\ntruststore.password=secret",
        "truststore.location=@trust-openssl.p12\ntruststore.password=secret",
        "truststore.location=@ca.pem",
        "truststore.location=@server.jks\ntruststore.password=secret",
    ]
    .map(|trust| (trust, keys(trust).client().expect(trust)));
    for store in [
        "keystore.location=@server.pem",
        "keystore.location=@server-new.p12\nkeystore.password=secret",
        "keystore.location=@server-old.p12\nkeystore.password=secret",
        "keystore.location=@server.jks\nkeystore.password=secret\nkey.password=other1",
        "keystore.location=@server.jceks\nkeystore.password=secret\nkey.password=other1",
        "keystore.location=@server-encrypted-old.pem\nkey.password=secret",
        "keystore.location=@server-encrypted-new.pem\nkey.password=secret",
    ] {
        let server = keys(store).server().expect(store);
        for (trust, client) in &clients {
            let name = handshake_with(&server, client, "localhost").map(|(name, _)| name);
            assert_eq!(name, Ok(None), "{store} {trust}");
        }
    }
    let presented = plain_server().server().expect("valid settings");
    let presented: Vec<_> = presented
        .certificates()
        .iter()
        .map(|c| (&*c.subject, &*c.end_date))
        .collect();
    assert_eq!(presented[0].0, "CN=kafka1,OU=brokers,O=Example,C=DE");
    assert_eq!(
        presented[1].0, "CN=Between,O=Example",
        "the root is omitted"
    );
}

#[test]
fn the_slow_key_exchange_remains_available() {
    let server = plain_server().server().expect("valid settings");
    let config = server.config_for(Some(&[NamedGroup::secp384r1]));
    let mut groups = config.crypto_provider().kx_groups.iter();
    assert!(groups.any(|group| group.name() == NamedGroup::secp384r1));
}

#[test]
fn keys_and_certificates_can_be_inline() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores");
    let text = std::fs::read_to_string(folder.join("server.pem")).expect("a file");
    let (key, chain) = text.split_at(text.find("-----BEGIN CERT").expect("a certificate"));
    let server = Keys::default()
        .with("keystore.key", &key.replace('\n', " "))
        .with("keystore.certificate.chain", &chain.replace('\n', "\\n"));
    let ca = std::fs::read_to_string(folder.join("ca.pem")).expect("a file");
    let client = Keys::default().with("truststore.certificates", &ca);
    assert_eq!(handshake(&server, &client, "127.0.0.1"), Ok(None));
}

// Sees: ssl.endpoint.identification.algorithm, ssl.principal.mapping.rules
#[test]
fn self_signed_and_version_1_certificates_are_accepted() {
    // Self-signed certificates: one is marked as a CA and two come from keytool. The host is only in the common name.
    for settings in [
        "keystore.location=@self.pem\ntruststore.location=@self.pem",
        "keystore.location=@keytool.jks\nkeystore.password=secret\ntruststore.location=@keytool.jks",
        "keystore.location=@keytool.p12\nkeystore.password=secret\ntruststore.location=@keytool.p12\ntruststore.password=secret",
    ] {
        let settings = keys(settings);
        let server = settings.with("client.auth", "required");
        let name = handshake(&server, &settings, "localhost").expect("a handshake");
        assert!(name.is_some_and(|name| name.starts_with("CN=localhost")));
        assert!(
            handshake(&server, &settings, "127.0.0.1").is_err(),
            "an IP address never matches the common name"
        );
        let anywhere = settings.with("endpoint.identification.algorithm", "");
        assert!(handshake(&server, &anywhere, "127.0.0.1").is_ok());
        assert!(
            handshake(&server, &plain_client(), "localhost").is_err(),
            "its issuer is not trusted"
        );
    }
    // A version 1 client certificate, with both TLS versions.
    let alice = plain_client().with("keystore.location", &keys("x=@alice.pem").0["ssl.x"]);
    let server = plain_server()
        .with("client.auth", "required")
        .with("truststore.location", &keys("x=@ca.pem").0["ssl.x"]);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = server.with("enabled.protocols", version);
        assert_eq!(
            handshake(&server, &alice, "localhost"),
            Ok(Some("CN=alice,OU=dev,O=Example,C=DE".into()))
        );
        let server = server.with("principal.mapping.rules", "RULE:CN=(.*?),.*/$1/U");
        assert_eq!(
            handshake(&server, &alice, "localhost"),
            Ok(Some("ALICE".into()))
        );
        let server = server.with("principal.mapping.rules", "RULE:CN=(b.*?),.*/$1/");
        assert!(
            handshake(&server, &alice, "localhost").is_err(),
            "no rule matches"
        );
        let other = server.with("truststore.location", &keys("x=@self.pem").0["ssl.x"]);
        assert!(
            handshake(&other, &alice, "localhost").is_err(),
            "its CA is not trusted"
        );
    }
}

#[test]
fn ssl_client_auth_controls_client_certificates() {
    let server = plain_server().with("truststore.location", &keys("x=@ca.pem").0["ssl.x"]);
    let client = plain_client();
    let foreign = client.with("keystore.location", &keys("x=@self.pem").0["ssl.x"]);
    for (auth, without, with_foreign) in [
        ("none", true, true),
        ("requested", true, false),
        ("required", false, false),
    ] {
        let server = server.with("client.auth", auth);
        assert_eq!(
            handshake(&server, &client, "localhost").is_ok(),
            without,
            "{auth}"
        );
        assert_eq!(
            handshake(&server, &foreign, "localhost").is_ok(),
            with_foreign,
            "{auth}"
        );
    }
}

/// Returns the settings of a server with a new certificate, and of a client that trusts its issuer.
fn issued(change: impl FnOnce(&mut CertificateParams)) -> (Keys, Keys) {
    issued_by(CertificateParams::default(), change)
}

fn issued_by(
    mut root: CertificateParams,
    change: impl FnOnce(&mut CertificateParams),
) -> (Keys, Keys) {
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    root.distinguished_name.push(DnType::CommonName, "Root");
    let root_key = KeyPair::generate().expect("a key");
    let ca = root.self_signed(&root_key).expect("signed").pem();
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    change(&mut params);
    let key = KeyPair::generate().expect("a key");
    let signed = params
        .signed_by(&key, &Issuer::new(root, root_key))
        .expect("signed");
    let server = Keys::default()
        .with("keystore.key", &key.serialize_pem())
        .with("keystore.certificate.chain", &signed.pem());
    (server, Keys::default().with("truststore.certificates", &ca))
}

// Sees: ssl.truststore.certificates
#[test]
fn dates_names_and_issuers_are_checked_for_every_kind_of_certificate() {
    type Change = fn(&mut CertificateParams);
    let expired: Change = |params| params.not_after = date_time_ymd(2020, 1, 1);
    let early: Change = |params| params.not_before = date_time_ymd(4000, 1, 1);
    let misnamed: Change = |params| params.subject_alt_names.clear();
    let unchanged: Change = |_| {};
    // Java accepts each of these certificates, although webpki does not.
    let authority: Change = |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let any_use: Change = |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
    let policies: Change = |params| params.custom_extensions.push(critical(&POLICIES));
    for (change, works) in [
        (unchanged, true),
        (expired, false),
        (early, false),
        (misnamed, false),
    ] {
        for (number, kind) in [unchanged, authority, any_use, policies].iter().enumerate() {
            let (server, client) = issued(|params| {
                change(params);
                kind(params);
            });
            let result = handshake(&server, &client, "localhost");
            assert_eq!(result.is_ok(), works, "kind {number}: {result:?}");
            assert!(handshake(&server, &client, "elsewhere").is_err());
            let pinned = client.with(
                "truststore.certificates",
                &server.0["ssl.keystore.certificate.chain"],
            );
            assert_eq!(handshake(&server, &pinned, "localhost").is_ok(), works);
            let (_, untrusting) = issued(|_| {});
            assert!(handshake(&server, &untrusting, "localhost").is_err());
        }
    }
}

const POLICIES: [u64; 4] = [2, 5, 29, 32];

/// A critical extension that contains the policy 1.2.3.
fn critical(number: &[u64]) -> CustomExtension {
    let content = vec![0x30, 6, 0x30, 4, 6, 2, 0x2a, 3];
    let mut extension = CustomExtension::from_oid_content(number, content);
    extension.set_criticality(true);
    extension
}

#[test]
fn critical_policies_are_accepted_and_unknown_critical_extensions_are_not() {
    for (number, works) in [(&POLICIES, true), (&[1, 2, 3, 4], false)] {
        let (subject, trust) = issued(|subject| {
            *subject = CertificateParams::new(["127.0.0.1".into(), "::1".into()]).expect("names");
            subject.custom_extensions.push(critical(number));
        });
        let mutual = subject.with(
            "truststore.certificates",
            &trust.0["ssl.truststore.certificates"],
        );
        for version in ["TLSv1.2", "TLSv1.3"] {
            let server = mutual.with("client.auth", "required");
            let server = server.with("enabled.protocols", version);
            for host in ["127.0.0.1", "::1"] {
                let result = handshake(&server, &mutual, host);
                assert_eq!(result.is_ok(), works, "{version} {host}: {result:?}");
            }
            assert!(handshake(&server, &mutual, "127.0.0.2").is_err());
        }
    }
}

#[test]
fn a_handshake_enforces_the_name_constraints_of_a_root() {
    let mut root = CertificateParams::default();
    root.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("example.com".into())],
        excluded_subtrees: Vec::new(),
    });
    let (server, client) = issued_by(root, |params| {
        params.custom_extensions.push(critical(&POLICIES))
    });
    let result = handshake(&server, &client, "localhost");
    let Err(Failure::Client(rustls::Error::InvalidCertificate(CertificateError::Other(cause)))) =
        result
    else {
        panic!("{result:?}");
    };
    assert_eq!(cause.0.downcast_ref(), Some(&Rejection::NameConstraints));
}

#[test]
fn session_tickets_are_valid_only_for_their_configuration() {
    let (server, client) = (
        plain_server(),
        plain_client().client().expect("valid settings"),
    );
    let first = server.server().expect("valid settings");
    let handshake = |server| {
        handshake_with(server, &client, "localhost")
            .expect("a handshake")
            .1
    };
    assert_eq!([handshake(&first), handshake(&first)], [false, true]);
    assert!(!handshake(&server.server().expect("valid settings")));
}

#[test]
fn a_resumed_session_keeps_its_principal() {
    let server = plain_server()
        .with("client.auth", "required")
        .with("truststore.location", &keys("x=@ca.pem").0["ssl.x"]);
    let alice = plain_client().with("keystore.location", &keys("x=@alice.pem").0["ssl.x"]);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = server
            .with("enabled.protocols", version)
            .server()
            .expect("valid settings");
        let client = alice.client().expect("valid settings");
        let handshake = || handshake_with(&server, &client, "localhost").expect("a handshake");
        let name = Some("CN=alice,OU=dev,O=Example,C=DE".to_owned());
        assert_eq!(
            [handshake(), handshake()],
            [(name.clone(), false), (name, true)],
            "{version}"
        );
    }
}

macro_rules! assert_rejected {
    ($keys:expr, $pattern:pat) => {
        let error = $keys.server().err();
        std::assert_matches!(error, Some($pattern));
    };
}

#[test]
fn password_errors_name_the_setting_and_not_the_password() {
    let p12 = keys("keystore.location=@server-new.p12");
    let jks = keys("keystore.location=@server.jks\nkeystore.password=secret");
    let pem = keys("keystore.location=@server-encrypted-old.pem");
    assert_rejected!(
        p12,
        Error::MissingPassword {
            key: "ssl.keystore.password",
            ..
        }
    );
    assert_rejected!(
        pem,
        Error::MissingPassword {
            key: "ssl.key.password",
            ..
        }
    );
    for (store, setting) in [
        (&p12, "keystore.password"),
        (&jks, "keystore.password"),
        (&jks, "key.password"),
        (&pem, "key.password"),
    ] {
        let error = store
            .with(setting, "hunter2")
            .server()
            .err()
            .expect("an error");
        assert_matches!(error, Error::WrongPassword { key, .. } if key.ends_with(setting));
        assert!(!format!("{error} {error:?}").contains("hunter2"));
    }
}

#[test]
fn unusable_settings_are_rejected() {
    let server = plain_server();
    assert_rejected!(Keys::default(), Error::NoKeyStore);
    assert_rejected!(
        server.with("keystore.location", "/no/such/file"),
        Error::Unreadable {
            kind: std::io::ErrorKind::NotFound,
            ..
        }
    );
    assert_rejected!(
        server.with("keystore.key", "x"),
        Error::ConflictingSettings(..)
    );
    assert_rejected!(keys("keystore.key=x"), Error::MissingSetting { .. });
    assert_rejected!(keys("keystore.location=@ca.pem"), Error::NoPrivateKey);
    assert_rejected!(
        keys("keystore.location=@p521.pem"),
        Error::UnsupportedKey(_)
    );
    assert_rejected!(
        server.with("ssl.engine.factory.class", "com.example.Engine"),
        Error::JavaClass(_)
    );
    assert_rejected!(
        server.with("ssl.principal.mapping.rules", "RULE:x"),
        Error::InvalidRule(_)
    );
    let p521 = "keystore.location=@server.pem\nclient.auth=required\ntruststore.location=@p521.pem";
    assert_rejected!(keys(p521), Error::UnsupportedAuthorities(_));
    for (setting, value) in [
        ("cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("enabled.protocols", "TLSv1.1,TLSv1"),
        ("client.auth", "yes"),
    ] {
        let error = server.with(setting, value).server().err();
        assert_matches!(error, Some(Error::InvalidValue { key, .. }) if key.ends_with(setting));
    }
    // This was the default up to Kafka 2.4, and many files still set it.
    let server = server.with("enabled.protocols", "TLSv1.2,TLSv1.1,TLSv1");
    let suites = "TLS_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    assert_eq!(
        handshake(
            &server.with("cipher.suites", suites),
            &plain_client(),
            "localhost"
        ),
        Ok(None)
    );
}

// Sees: ssl.allow.dn.changes, ssl.allow.san.changes
#[test]
fn a_replacement_keeps_its_subject_and_its_hosts() {
    let stores = |names: &[&str], common: &str| {
        let (keys, _) = issued(|params| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            *params = CertificateParams::new(names).expect("valid names");
            params.distinguished_name.push(DnType::CommonName, common);
        });
        Stores::new(&|key| keys.0.get(key).cloned(), &|path| std::fs::read(path))
            .expect("valid settings")
    };
    let old = stores(&["a", "b"], "kafka1");
    let check = |new: &Stores, key: &str| {
        new.check_names(&old, &|name| (name == key).then(|| "true".to_owned()))
    };
    assert_eq!(check(&stores(&["a", "b", "c"], "kafka1"), ""), Ok(()));
    let (renamed, narrowed) = (stores(&["a", "b"], "kafka2"), stores(&["a"], "kafka1"));
    assert_matches!(check(&renamed, ""), Err(Error::SubjectChanged { .. }));
    assert_eq!(check(&renamed, "ssl.allow.dn.changes"), Ok(()));
    assert_eq!(
        check(&narrowed, ""),
        Err(Error::NamesRemoved(vec!["DNS:b".into()]))
    );
    assert_eq!(check(&narrowed, "ssl.allow.san.changes"), Ok(()));
}

#[test]
fn each_store_is_read_once() {
    let settings =
        keys("keystore.location=@server.pem\ntruststore.location=@ca.pem\nclient.auth=required");
    let keys = |key: &str| settings.0.get(key).cloned();
    let paths = RefCell::new(Vec::new());
    let read = |path: &Path| {
        paths.borrow_mut().push(path.to_owned());
        std::fs::read(path)
    };
    let stores = Stores::new(&keys, &read).expect("valid settings");
    ServerTls::with_stores(&keys, &stores, &read).expect("valid settings");
    ClientTls::with_stores(&keys, &stores, &read).expect("valid settings");
    assert_eq!(paths.borrow().len(), 2, "{paths:?}");
}

#[test]
fn the_key_with_the_requested_issuer_and_the_right_purpose_is_presented() {
    let authority = |name: &str| {
        let mut root = CertificateParams::default();
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        root.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        (
            root.self_signed(&key).expect("signed").pem(),
            Issuer::new(root, key),
        )
    };
    let ((trusted_pem, trusted), (_, untrusted)) = (authority("Trusted"), authority("Untrusted"));
    let (mut private_keys, mut certificates) = (String::new(), String::new());
    for (name, issuer, purpose) in [
        ("stranger", &untrusted, ExtendedKeyUsagePurpose::ClientAuth),
        ("server", &trusted, ExtendedKeyUsagePurpose::ServerAuth),
        ("client", &trusted, ExtendedKeyUsagePurpose::ClientAuth),
    ] {
        let mut leaf = CertificateParams::new(["localhost".into()]).expect("a valid name");
        leaf.distinguished_name.push(DnType::CommonName, name);
        leaf.extended_key_usages = vec![purpose];
        let key = KeyPair::generate().expect("a key");
        private_keys += &key.serialize_pem();
        certificates += &leaf.signed_by(&key, issuer).expect("signed").pem();
    }
    let mutual = keys("client.auth=required")
        .with("keystore.key", &private_keys)
        .with("keystore.certificate.chain", &certificates)
        .with("truststore.certificates", &trusted_pem);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let mutual = mutual.with("enabled.protocols", version);
        assert_eq!(
            handshake(&mutual, &mutual, "localhost"),
            Ok(Some("CN=client".into()))
        );
    }
}

/// Truncated and corrupted stores must not cause a panic.
#[test]
fn corrupt_stores_never_panic() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores");
    for name in [
        "server.jks",
        "server-new.p12",
        "server-encrypted-old.pem",
        "keytool.jks",
    ] {
        let whole = Arc::new(std::fs::read(folder.join(name)).expect("a file"));
        for at in (0..whole.len()).step_by(whole.len() / 40).chain(20..24) {
            for cut in [true, false] {
                let mut file = whole.to_vec();
                if cut {
                    file.truncate(at);
                } else {
                    file[at] ^= 0x81;
                }
                let keys = |key: &str| match key {
                    "ssl.keystore.location" => Some("x".to_owned()),
                    "ssl.keystore.password" if at % 2 == 0 => None,
                    "ssl.keystore.password" | "ssl.key.password" => Some("secret".to_owned()),
                    _ => None,
                };
                let _ = ServerTls::new(&keys, &|_| Ok(file.clone()));
            }
        }
    }
}
