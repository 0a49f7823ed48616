//! The cluster's certificate authority.

use std::time::Duration;

use milena_client::now_millis;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

/// The common name of every node's certificate. Hosts appear only in the subject alternative names, so a new node is a
/// super user without a config change on the others.
pub const NODE: &str = "kafka-node";

const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_DAYS: u32 = 3_650;
/// A node's certificate is valid for this many days.
pub const NODE_DAYS: u32 = 1_825;

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a CA. Returns it with its certificate and key as PEM.
    pub fn new(cluster: &str) -> Result<(Authority, String, String), String> {
        let mut params = params(Vec::new(), &format!("Kafka CA {cluster}"), AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(certificate_error)?;
        let certificate = params.self_signed(&key).map_err(certificate_error)?.pem();
        let key_text = key.serialize_pem();
        let issuer = Issuer::new(params, key);
        Ok((Authority { issuer }, certificate, key_text))
    }

    /// Reads an existing authority.
    pub fn read(certificate: &str, key: &str) -> Result<Authority, String> {
        let key = KeyPair::from_pem(key).map_err(certificate_error)?;
        let issuer = Issuer::from_ca_cert_pem(certificate, key).map_err(certificate_error)?;
        Ok(Authority { issuer })
    }

    /// Generates a key and a certificate for these hosts, as one PEM text. Nodes present it to clients and to each
    /// other.
    pub fn sign(&self, hosts: &[String]) -> Result<String, String> {
        let mut params = params(hosts.to_vec(), NODE, NODE_DAYS)?;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate().map_err(certificate_error)?;
        let certificate = params
            .signed_by(&key, &self.issuer)
            .map_err(certificate_error)?;
        Ok(key.serialize_pem() + &certificate.pem())
    }
}

fn params(hosts: Vec<String>, name: &str, days: u32) -> Result<CertificateParams, String> {
    let mut params = CertificateParams::new(hosts).map_err(certificate_error)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = Duration::from_millis(now_millis().max(0).unsigned_abs());
    // Other machines' clocks may be behind.
    params.not_before = date_time_ymd(1970, 1, 1) + now - DAY;
    params.not_after = params.not_before + DAY * (days + 1);
    Ok(params)
}

fn certificate_error(error: rcgen::Error) -> String {
    format!("cannot create a certificate: {error}")
}
