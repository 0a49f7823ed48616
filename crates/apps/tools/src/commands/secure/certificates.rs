//! The cluster's certificate authority.

use std::time::Duration;

use milena_client::now_millis;
use milena_tls::Certificate;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

use crate::shared::issuers;

/// The common name of every node's certificate. Hosts appear only in the subject alternative names, so a new node is a
/// super user without a config change on the others.
pub const NODE: &str = "kafka-node";

const DAY: Duration = Duration::from_hours(24);
const AUTHORITY_DAYS: u32 = 3_650;
/// A node's certificate is valid for this many days, unless its CA expires earlier.
const NODE_DAYS: u32 = 1_825;

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: Certificate,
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
        let authority = Authority {
            issuer: Issuer::new(params, key),
            certificate: parse(&certificate)?,
        };
        Ok((authority, certificate, key_text))
    }

    /// Reads an existing authority. Fails if it has expired.
    pub fn read(certificate: &str, key: &str) -> Result<Authority, String> {
        let key = KeyPair::from_pem(key).map_err(certificate_error)?;
        let issuer = Issuer::from_ca_cert_pem(certificate, key).map_err(certificate_error)?;
        let certificate = parse(certificate)?;
        if certificate.expires_at <= now_millis() / 1000 {
            return Err(format!(
                "The CA expired on {}, so clients would reject its certificates. Create a new CA in another \
                 --directory, and add it to the trust stores of all nodes and clients.",
                certificate.end_date
            ));
        }
        Ok(Authority {
            issuer,
            certificate,
        })
    }

    /// How long a new certificate is valid, as the end of a sentence.
    pub fn describe_validity(&self) -> String {
        let remaining_seconds = self.certificate.expires_at - now_millis() / 1000;
        if remaining_seconds < (DAY * NODE_DAYS).as_secs() as i64 {
            format!("until {}, when its CA expires", self.certificate.end_date)
        } else {
            format!("for {NODE_DAYS} days")
        }
    }

    /// Generates a key and a certificate for these hosts, as one PEM text. Nodes present it to clients and to each
    /// other.
    pub fn sign(&self, hosts: &[String]) -> Result<String, String> {
        let mut params = params(hosts.to_vec(), NODE, NODE_DAYS)?;
        let expires_at = Duration::from_secs(self.certificate.expires_at.unsigned_abs());
        params.not_after = params.not_after.min(date_time_ymd(1970, 1, 1) + expires_at);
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

fn parse(pem: &str) -> Result<Certificate, String> {
    let certificates = issuers::trusted(&|key| match key {
        "ssl.truststore.type" => Some("PEM".into()),
        "ssl.truststore.certificates" => Some(pem.into()),
        _ => None,
    });
    let first = certificates.into_iter().next();
    first.ok_or_else(|| "cannot read the certificate of the CA".into())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_certificate_outlasts_its_authority() {
        let key = KeyPair::generate().unwrap();
        let authority = |days| {
            let certificate = params(Vec::new(), "CA", days).unwrap().self_signed(&key);
            Authority::read(&certificate.unwrap().pem(), &key.serialize_pem())
        };
        let end = |authority: &Authority| parse(&authority.sign(&[]).unwrap()).unwrap().expires_at;
        let old = authority(10).unwrap();
        assert_eq!(end(&old), old.certificate.expires_at);
        assert!(old.describe_validity().ends_with("when its CA expires"));
        let new = authority(AUTHORITY_DAYS).unwrap();
        assert!(end(&new) < new.certificate.expires_at);
        assert_eq!(new.describe_validity(), "for 1825 days");
        assert!(authority(0).is_err_and(|error| error.contains("The CA expired")));
    }
}
