//! Fuzzes client certificates in a TLS handshake. The input is a two-byte length, the client certificate, and an
//! intermediate CA certificate.

use std::sync::OnceLock;
use std::time::Duration;

use milena_tls::{Certificate, ServerTls};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, UnixTime};

/// With an RSA key, whose signatures are checked five times as fast as others.
const STORE: &str = include_str!("../../../crates/security/tls/tests/stores/server.pem");
/// A day on which all the certificates are valid.
const NOW: Duration = Duration::from_secs(1_700_000_000);

struct Fixture {
    tls: ServerTls,
    seeds: Vec<Vec<u8>>,
}

fn fixture() -> &'static Fixture {
    static FIXTURE: OnceLock<Fixture> = OnceLock::new();
    FIXTURE.get_or_init(|| {
        let leaf_key = KeyPair::generate().expect("there is randomness");
        let root_key = KeyPair::from_pem(STORE).expect("it has a key");
        let intermediate_key = &root_key;
        let (root, intermediate) = (params(true), params(true));
        let root_pem = root.self_signed(&root_key).expect("signed").pem();
        let root = Issuer::from_params(&root, &root_key);
        let intermediate_cert = intermediate
            .signed_by(intermediate_key, &root)
            .expect("signed");
        let intermediate = Issuer::from_params(&intermediate, intermediate_key);
        let mut seeds = Vec::new();
        for is_authority in [false, true] {
            let leaf = params(is_authority);
            let direct = leaf.signed_by(&leaf_key, &root).expect("signed");
            seeds.push(input(direct.der(), &[]));
            let indirect = leaf.signed_by(&leaf_key, &intermediate).expect("signed");
            seeds.push(input(indirect.der(), intermediate_cert.der()));
        }
        let root_key = root_key.serialize_pem();
        let keys = |key: &str| {
            Some(match key {
                "ssl.keystore.key" => root_key.clone(),
                "ssl.keystore.certificate.chain" => root_pem.clone(),
                "ssl.truststore.certificates" => root_pem.clone(),
                "ssl.client.auth" => "required".into(),
                "ssl.principal.mapping.rules" => "RULE:^CN=(.*?),.*$/$1/L,DEFAULT".into(),
                _ => return None,
            })
        };
        let no_file = |_: &std::path::Path| Err(std::io::ErrorKind::NotFound.into());
        let tls = ServerTls::new(&keys, &no_file).expect("it has what it needs");
        Fixture { tls, seeds }
    })
}

fn input(leaf: &[u8], intermediate: &[u8]) -> Vec<u8> {
    let length = leaf.len() as u16;
    [&length.to_be_bytes(), leaf, intermediate].concat()
}

/// Names of all kinds.
fn params(is_authority: bool) -> CertificateParams {
    let names = ["kafka.example.com", "10.0.0.1", "::1"].map(str::to_owned);
    let mut params = CertificateParams::new(names).expect("they are names");
    let name = &mut params.distinguished_name;
    name.push(DnType::OrganizationName, "Exämple, Inc.");
    name.push(DnType::CustomDnType(vec![1, 2, 3]), "other");
    if is_authority {
        name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    }
    params
}

pub fn seeds() -> Vec<Vec<u8>> {
    fixture().seeds.clone()
}

pub fn verify_chain(input: &[u8]) -> bool {
    let Some((length, rest)) = input.split_first_chunk() else {
        return false;
    };
    let length = usize::from(u16::from_be_bytes(*length));
    let (leaf, intermediate) = rest.split_at(length.min(rest.len()));
    let leaf = CertificateDer::from(leaf);
    drop(Certificate::read(&leaf));
    let chain = [leaf, CertificateDer::from(intermediate)];
    let tls = &fixture().tls;
    drop(tls.principal(&chain[..1]));
    tls.check_client(&chain, UnixTime::since_unix_epoch(NOW))
        .is_ok()
}
