//! Handshakes in memory between the configurations that Kafka's keys make. The stores were made by keytool and openssl, see
//! `stores/make`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use milena_tls::{ClientTls, ServerTls};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, date_time_ymd,
};
use rustls::{ClientConnection, NamedGroup, ServerConnection};

/// Keys of a properties file, in which `@` stands for the folder of the stores.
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
        keys.0.insert(format!("ssl.{key}"), value.to_owned());
        keys
    }

    fn server(&self) -> Result<ServerTls, String> {
        ServerTls::new(&|key| self.0.get(key).cloned(), &|path| std::fs::read(path))
    }

    fn client(&self) -> Result<ClientTls, String> {
        ClientTls::new(&|key| self.0.get(key).cloned(), &|path| std::fs::read(path))
    }
}

/// What the server knows of the client after a handshake and a byte in each direction, or what one of them says against it.
fn meet(server: &Keys, client: &Keys, host: &str) -> Result<Option<String>, String> {
    let (server, client) = (server.server()?, client.client()?);
    meet_again(&server, &client, host).map(|(name, _)| name)
}

fn meet_again(
    tls: &ServerTls,
    client: &ClientTls,
    host: &str,
) -> Result<(Option<String>, bool), String> {
    let name = ClientTls::server_name(host)?;
    let mut client = ClientConnection::new(client.config(), name).map_err(|e| e.to_string())?;
    let known = [NamedGroup::X25519, NamedGroup::secp384r1];
    let mut server =
        ServerConnection::new(tls.config_for(Some(&known))).map_err(|e| e.to_string())?;
    for _ in 0..6 {
        let mut wire = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut wire).expect("memory");
        }
        while !wire.is_empty() {
            let count = server.read_tls(&mut &wire[..]).expect("memory");
            wire.drain(..count);
            let processed = server.process_new_packets();
            processed.map_err(|error| format!("server: {error}"))?;
        }
        while server.wants_write() {
            server.write_tls(&mut wire).expect("memory");
        }
        while !wire.is_empty() {
            let count = client.read_tls(&mut &wire[..]).expect("memory");
            wire.drain(..count);
            let processed = client.process_new_packets();
            processed.map_err(|error| format!("client: {error}"))?;
        }
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    let group = server.negotiated_key_exchange_group().map(|g| g.name());
    assert_ne!(group, Some(NamedGroup::secp384r1), "the slow one");
    let is_resumed = server.handshake_kind() == Some(rustls::HandshakeKind::Resumed);
    let shown = server.peer_certificates().unwrap_or_default();
    Ok((tls.principal(shown)?, is_resumed))
}

fn plain_server() -> Keys {
    keys("keystore.location=@server.pem")
}

fn plain_client() -> Keys {
    keys("truststore.location=@trust.jks")
}

#[test]
fn stores_of_every_kind_and_age_are_read() {
    for store in [
        "keystore.location=@server.pem",
        "keystore.location=@server-new.p12\nkeystore.password=secret",
        "keystore.location=@server-old.p12\nkeystore.password=secret",
        "keystore.location=@server.jks\nkeystore.password=secret\nkey.password=other1",
        "keystore.location=@server.jceks\nkeystore.password=secret\nkey.password=other1",
        "keystore.location=@server-encrypted-old.pem\nkey.password=secret",
        "keystore.location=@server-encrypted-new.pem\nkey.password=secret",
    ] {
        let server = keys(store);
        for trust in [
            "truststore.location=@trust.jks",
            "truststore.location=@trust.jks\ntruststore.password=secret",
            "truststore.location=@trust.p12\ntruststore.password=secret",
            "truststore.location=@trust-openssl.p12\ntruststore.password=secret",
            "truststore.location=@ca.pem",
            "truststore.location=@server.jks\ntruststore.password=secret",
        ] {
            assert_eq!(
                meet(&server, &keys(trust), "localhost"),
                Ok(None),
                "{store} {trust}"
            );
        }
    }
    let shown = plain_server().server().expect("good");
    let shown: Vec<_> = shown
        .certificates()
        .iter()
        .map(|c| (&*c.subject, &*c.end_date))
        .collect();
    assert_eq!(shown[0].0, "CN=kafka1,OU=brokers,O=Example,C=DE");
    assert_eq!(shown[1].0, "CN=Between,O=Example", "the root is left out");
}

#[test]
fn a_client_that_knows_only_a_slow_key_exchange_gets_it() {
    let server = plain_server().server().expect("good");
    let config = server.config_for(Some(&[NamedGroup::secp384r1]));
    let mut groups = config.crypto_provider().kx_groups.iter();
    assert!(groups.any(|group| group.name() == NamedGroup::secp384r1));
}

#[test]
fn keys_may_stand_in_the_properties() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores");
    let text = std::fs::read_to_string(folder.join("server.pem")).expect("a file");
    let (key, chain) = text.split_at(text.find("-----BEGIN CERT").expect("a certificate"));
    let server = Keys::default()
        .with("keystore.key", &key.replace('\n', " "))
        .with("keystore.certificate.chain", &chain.replace('\n', "\\n"));
    let ca = std::fs::read_to_string(folder.join("ca.pem")).expect("a file");
    let client = Keys::default().with("truststore.certificates", &ca);
    assert_eq!(meet(&server, &client, "127.0.0.1"), Ok(None));
}

#[test]
fn what_works_with_java_works_here() {
    // Certificates that sign themselves: one marked as an authority, one by keytool, and only a common name has the host.
    for own in [
        "keystore.location=@self.pem\ntruststore.location=@self.pem",
        "keystore.location=@keytool.jks\nkeystore.password=secret\ntruststore.location=@keytool.jks",
        "keystore.location=@keytool.p12\nkeystore.password=secret\ntruststore.location=@keytool.p12\ntruststore.password=secret",
    ] {
        let own = keys(own);
        let server = own.with("client.auth", "required");
        let name = meet(&server, &own, "localhost").expect("a handshake");
        assert!(name.is_some_and(|name| name.starts_with("CN=localhost")));
        assert!(
            meet(&server, &own, "127.0.0.1").is_err(),
            "an address is no common name"
        );
        let anywhere = own.with("endpoint.identification.algorithm", "");
        assert!(meet(&server, &anywhere, "127.0.0.1").is_ok());
        assert!(
            meet(&server, &plain_client(), "localhost").is_err(),
            "nobody vouches for it"
        );
    }
    // A client's certificate of version 1, in both versions of TLS.
    let alice = plain_client().with("keystore.location", &keys("x=@alice.pem").0["ssl.x"]);
    let server = plain_server()
        .with("client.auth", "required")
        .with("truststore.location", &keys("x=@ca.pem").0["ssl.x"]);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = server.with("enabled.protocols", version);
        assert_eq!(
            meet(&server, &alice, "localhost"),
            Ok(Some("CN=alice,OU=dev,O=Example,C=DE".into()))
        );
        let server = server.with("principal.mapping.rules", "RULE:CN=(.*?),.*/$1/U");
        assert_eq!(meet(&server, &alice, "localhost"), Ok(Some("ALICE".into())));
        let server = server.with("principal.mapping.rules", "RULE:CN=(b.*?),.*/$1/");
        assert!(
            meet(&server, &alice, "localhost").is_err(),
            "no rule, no login"
        );
        let other = server.with("truststore.location", &keys("x=@self.pem").0["ssl.x"]);
        assert!(
            meet(&other, &alice, "localhost").is_err(),
            "of a foreign authority"
        );
    }
}

#[test]
fn client_certificates_are_asked_for_as_the_key_says() {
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
            meet(&server, &client, "localhost").is_ok(),
            without,
            "{auth}"
        );
        assert_eq!(
            meet(&server, &foreign, "localhost").is_ok(),
            with_foreign,
            "{auth}"
        );
    }
}

/// A server's store with a certificate of its own, signed by an authority that the client trusts.
fn made(change: impl FnOnce(&mut CertificateParams)) -> (Keys, Keys) {
    made_by(CertificateParams::default(), change)
}

fn made_by(
    mut root: CertificateParams,
    change: impl FnOnce(&mut CertificateParams),
) -> (Keys, Keys) {
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    root.distinguished_name.push(DnType::CommonName, "Root");
    let root_key = KeyPair::generate().expect("a key");
    let ca = root.self_signed(&root_key).expect("signed").pem();
    let mut own = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    change(&mut own);
    let key = KeyPair::generate().expect("a key");
    let signed = own
        .signed_by(&key, &Issuer::new(root, root_key))
        .expect("signed");
    let server = Keys::default()
        .with("keystore.key", &key.serialize_pem())
        .with("keystore.certificate.chain", &signed.pem());
    (server, Keys::default().with("truststore.certificates", &ca))
}

#[test]
fn dates_names_and_issuers_are_checked_whatever_the_certificate() {
    type Change = fn(&mut CertificateParams);
    let expired: Change = |own| own.not_after = date_time_ymd(2020, 1, 1);
    let early: Change = |own| own.not_before = date_time_ymd(4000, 1, 1);
    let misnamed: Change = |own| own.subject_alt_names.clear();
    let fine: Change = |_| {};
    // Each of these is a certificate that Java takes and webpki does not.
    let authority: Change = |own| own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let any_use: Change = |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
    let policies: Change = |own| own.custom_extensions.push(critical(&POLICIES));
    for (change, works) in [
        (fine, true),
        (expired, false),
        (early, false),
        (misnamed, false),
    ] {
        for (number, kind) in [fine, authority, any_use, policies].iter().enumerate() {
            let (server, client) = made(|own| {
                change(own);
                kind(own);
            });
            let met = meet(&server, &client, "localhost");
            assert_eq!(met.is_ok(), works, "kind {number}: {met:?}");
            assert!(meet(&server, &client, "elsewhere").is_err());
            let pinned = client.with(
                "truststore.certificates",
                &server.0["ssl.keystore.certificate.chain"],
            );
            assert_eq!(meet(&server, &pinned, "localhost").is_ok(), works);
            let (_, stranger) = made(|_| {});
            assert!(meet(&server, &stranger, "localhost").is_err());
        }
    }
}

const POLICIES: [u64; 4] = [2, 5, 29, 32];

/// An extension with the policy 1.2.3 in it.
fn critical(number: &[u64]) -> CustomExtension {
    let content = vec![0x30, 6, 0x30, 4, 6, 2, 0x2a, 3];
    let mut extension = CustomExtension::from_oid_content(number, content);
    extension.set_criticality(true);
    extension
}

#[test]
fn critical_policies_are_taken_and_unknown_critical_extensions_are_not() {
    for (number, works) in [(&POLICIES, true), (&[1, 2, 3, 4], false)] {
        let (own, trust) = made(|own| {
            *own = CertificateParams::new(["127.0.0.1".into(), "::1".into()]).expect("names");
            own.custom_extensions.push(critical(number));
        });
        let both = own.with(
            "truststore.certificates",
            &trust.0["ssl.truststore.certificates"],
        );
        for version in ["TLSv1.2", "TLSv1.3"] {
            let server = both.with("client.auth", "required");
            let server = server.with("enabled.protocols", version);
            for host in ["127.0.0.1", "::1"] {
                let met = meet(&server, &both, host);
                assert_eq!(met.is_ok(), works, "{version} {host}: {met:?}");
            }
            assert!(meet(&server, &both, "127.0.0.2").is_err());
        }
    }
}

#[test]
fn an_unusual_extension_does_not_lift_a_roots_limit_on_names() {
    let mut root = CertificateParams::default();
    root.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("example.com".into())],
        excluded_subtrees: Vec::new(),
    });
    let (server, client) = made_by(root, |own| own.custom_extensions.push(critical(&POLICIES)));
    assert!(meet(&server, &client, "localhost").is_err());
}

#[test]
fn tickets_shorten_the_next_handshake_and_end_with_the_configuration() {
    let (server, client) = (plain_server(), plain_client().client().expect("good"));
    let first = server.server().expect("good");
    let meet = |server| {
        meet_again(server, &client, "localhost")
            .expect("a handshake")
            .1
    };
    assert_eq!([meet(&first), meet(&first)], [false, true]);
    assert!(!meet(&server.server().expect("good")));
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
            .expect("good");
        let client = alice.client().expect("good");
        let meet = || meet_again(&server, &client, "localhost").expect("a handshake");
        let name = Some("CN=alice,OU=dev,O=Example,C=DE".to_owned());
        assert_eq!(
            [meet(), meet()],
            [(name.clone(), false), (name, true)],
            "{version}"
        );
    }
}

#[test]
fn what_can_not_work_is_refused_at_the_start_by_its_key() {
    let server = plain_server();
    let missing = server.with("keystore.location", "/no/such/file");
    let p12 = keys("keystore.location=@server-new.p12");
    let jks = keys("keystore.location=@server.jks\nkeystore.password=secret");
    let pem = keys("keystore.location=@server-encrypted-old.pem");
    for (keys, sentence) in [
        (Keys::default(), "ssl.keystore.location"),
        (missing, "ssl.keystore.location=/no/such/file can't be read"),
        (p12.clone(), "ssl.keystore.password is not set"),
        (
            p12.with("keystore.password", "wrong"),
            "ssl.keystore.password does not fit",
        ),
        (
            jks.with("keystore.password", "wrong"),
            "ssl.keystore.password does not fit",
        ),
        (
            jks.with("key.password", "wrong"),
            "ssl.key.password does not fit",
        ),
        (pem.clone(), "ssl.key.password is not set"),
        (
            pem.with("key.password", "wrong"),
            "ssl.key.password does not fit",
        ),
        (keys("keystore.location=@ca.pem"), "no private key"),
        (
            server.with("engine.factory.class", "com.example.Engine"),
            "ssl.engine.factory.class=com.example.Engine",
        ),
        (
            server.with("cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
            "TLS_RSA_WITH_AES_128_CBC_SHA",
        ),
        (server.with("enabled.protocols", "TLSv1.1,TLSv1"), "TLSv1.1"),
        (
            keys("keystore.location=@p521.pem"),
            "the private key is one of P-521",
        ),
        (
            keys(
                "keystore.location=@server.pem\nclient.auth=required\ntruststore.location=@p521.pem",
            ),
            "CN=long curve (P-521)",
        ),
        (
            server.with("principal.mapping.rules", "RULE:x"),
            "ssl.principal.mapping.rules",
        ),
        (server.with("client.auth", "yes"), "ssl.client.auth"),
    ] {
        let refused = keys.server().map(|_| ()).expect_err(sentence);
        assert!(refused.contains(sentence), "{refused}");
        assert!(!refused.contains("wrong"), "a password is told to nobody");
    }
    // The default of Kafka 2.4 and before, as files still have it.
    let server = server.with("enabled.protocols", "TLSv1.2,TLSv1.1,TLSv1");
    let suites = "TLS_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    assert_eq!(
        meet(
            &server.with("cipher.suites", suites),
            &plain_client(),
            "localhost"
        ),
        Ok(None)
    );
}

#[test]
fn a_successor_has_the_same_name_and_no_fewer_hosts() {
    let server = |names: &[&str], common: &str| {
        let (keys, _) = made(|own| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            *own = CertificateParams::new(names).expect("names");
            own.distinguished_name.push(DnType::CommonName, common);
        });
        keys.server().expect("good")
    };
    let old = server(&["a", "b"], "kafka1");
    let allowed = |new: &ServerTls, key: &str| {
        new.check_successor_of(&old, &|asked| (asked == key).then(|| "true".to_owned()))
    };
    assert_eq!(allowed(&server(&["a", "b", "c"], "kafka1"), ""), Ok(()));
    for (new, key) in [
        (server(&["a", "b"], "kafka2"), "ssl.allow.dn.changes"),
        (server(&["a"], "kafka1"), "ssl.allow.san.changes"),
    ] {
        assert!(allowed(&new, "").is_err_and(|why| why.contains(key)));
        assert_eq!(allowed(&new, key), Ok(()));
    }
}

/// Bytes of any kind are refused with a sentence.
#[test]
fn broken_stores_never_panic() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores");
    for name in [
        "server.jks",
        "server-new.p12",
        "server-encrypted-old.pem",
        "keytool.jks",
    ] {
        let whole = Arc::new(std::fs::read(folder.join(name)).expect("a file"));
        for at in (0..whole.len()).step_by(whole.len() / 40) {
            for cut in [true, false] {
                let mut file = whole.to_vec();
                match cut {
                    true => file.truncate(at),
                    false => file[at] ^= 0x81,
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
