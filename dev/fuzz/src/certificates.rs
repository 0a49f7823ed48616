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
    examples: Vec<Vec<u8>>,
}

fn place() -> &'static Fixture {
    static FIXTURE: OnceLock<Fixture> = OnceLock::new();
    FIXTURE.get_or_init(|| {
        let own_key = KeyPair::generate().expect("there is randomness");
        let root_key = KeyPair::from_pem(STORE).expect("it has a key");
        let between_key = &root_key;
        let (root, between) = (params(true), params(true));
        let root_pem = root.self_signed(&root_key).expect("signed").pem();
        let root = Issuer::from_params(&root, &root_key);
        let above = between.signed_by(between_key, &root).expect("signed");
        let between = Issuer::from_params(&between, between_key);
        let mut examples = Vec::new();
        for is_authority in [false, true] {
            let own = params(is_authority);
            let direct = own.signed_by(&own_key, &root).expect("signed");
            examples.push(input(direct.der(), &[]));
            let below = own.signed_by(&own_key, &between).expect("signed");
            examples.push(input(below.der(), above.der()));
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
        Fixture { tls, examples }
    })
}

fn input(own: &[u8], between: &[u8]) -> Vec<u8> {
    let length = own.len() as u16;
    [&length.to_be_bytes(), own, between].concat()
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

pub fn examples() -> Vec<Vec<u8>> {
    place().examples.clone()
}

pub fn show(input: &[u8]) {
    let Some((length, rest)) = input.split_first_chunk() else {
        return;
    };
    let length = usize::from(u16::from_be_bytes(*length));
    let (own, between) = rest.split_at(length.min(rest.len()));
    let own = CertificateDer::from(own);
    drop(Certificate::read(&own));
    let shown = [own, CertificateDer::from(between)];
    let tls = &place().tls;
    drop(tls.principal(&shown[..1]));
    let _ = tls.check_client(&shown, UnixTime::since_unix_epoch(NOW));
}
