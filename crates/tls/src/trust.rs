//! Whether a certificate that somebody shows is believed. Java's rules where they are wider than webpki's: see `path`.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, IpAddr, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::prelude::{GeneralName, X509Certificate};

use crate::certificate::{alternative_names, key_kind, name_text, parse, value_text};
use crate::path::{self, Use};

/// A trust store.
pub struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    /// Those of them that may have issued others.
    roots: Arc<RootCertStore>,
    /// `None` without roots: only the certificates themselves are trusted.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    subjects: Vec<DistinguishedName>,
    /// Authorities whose signatures can't be checked, each with the kind of its key.
    pub unusable: Vec<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Trust({} certificates)", self.certificates.len())
    }
}

impl Trust {
    pub fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Trust, String> {
        let mut roots = RootCertStore::empty();
        let mut subjects = Vec::new();
        let mut unusable = Vec::new();
        let mut issuers = 0;
        for der in &certificates {
            let certificate = parse(der)?;
            subjects.push(DistinguishedName::in_sequence(contents(
                certificate.subject().as_raw(),
            )));
            if path::may_issue(&certificate) {
                issuers += 1;
                if let (kind, false) = key_kind(&certificate) {
                    let subject = name_text(certificate.subject());
                    unusable.push(format!("{subject} ({kind})"));
                }
                // One that webpki can't read is trusted alone.
                let _ = roots.add(der.clone());
            }
        }
        if issuers > 0 && unusable.len() == issuers {
            let all = unusable.join(", ");
            return Err(format!(
                "signatures by the authorities in the trust store can't be checked here: {all}"
            ));
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        Ok(Trust {
            clients: clients.build().ok(),
            certificates,
            roots,
            subjects,
            unusable,
            algorithms: provider.signature_verification_algorithms,
        })
    }

    pub fn check(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
        shown_for: Use,
    ) -> Result<(), Error> {
        let certificate = read(own)?;
        if self.certificates.contains(own) {
            return Ok(path::check_alone(&certificate, now, shown_for)?);
        }
        // Only webpki checks a root's limits on names, and a peer can make any chain unusual by adding a certificate.
        let limits_names = || {
            self.roots
                .roots
                .iter()
                .any(|root| root.name_constraints.is_some())
        };
        let is_unusual = || path::has_unusual_chain(&certificate, others) && !limits_names();
        if !path::is_ordinary(&certificate) || is_unusual() {
            path::check_alone(&certificate, now, shown_for)?;
            let trusted = &self.certificates;
            return Ok(path::find_issuers(
                &certificate,
                others,
                trusted,
                now,
                shown_for,
            )?);
        }
        match (shown_for, &self.clients) {
            (Use::Client, Some(clients)) => {
                clients.verify_client_cert(own, others, now).map(|_| ())
            }
            (Use::Client, None) => Err(CertificateError::UnknownIssuer.into()),
            (Use::Server, _) => {
                let own = ParsedCertificate::try_from(own)?;
                let algorithms = self.algorithms.all;
                verify_server_cert_signed_by_trust_anchor(
                    &own,
                    &self.roots,
                    others,
                    now,
                    algorithms,
                )
            }
        }
    }

    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
        is_tls13: bool,
    ) -> Result<HandshakeSignatureValid, Error> {
        let parsed = read(certificate)?;
        let key = parsed.public_key();
        let is_read_by_webpki = ParsedCertificate::try_from(certificate).is_ok();
        match (is_read_by_webpki, is_tls13) {
            (true, false) => verify_tls12_signature(message, certificate, signed, &self.algorithms),
            (true, true) => verify_tls13_signature(message, certificate, signed, &self.algorithms),
            (false, true) => {
                let key = SubjectPublicKeyInfoDer::from(key.raw);
                verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            }
            (false, false) => {
                let key = &key.subject_public_key.data;
                let mut known = self.algorithms.mapping.iter();
                let found = known.find(|(scheme, _)| *scheme == signed.scheme);
                let mut fitting = found.map_or(&[][..], |(_, algorithms)| algorithms).iter();
                match fitting.any(|a| a.verify_signature(key, message, signed.signature()).is_ok())
                {
                    true => Ok(HandshakeSignatureValid::assertion()),
                    false => Err(CertificateError::BadSignature.into()),
                }
            }
        }
    }
}

/// What is inside a name's outer sequence.
fn contents(name: &[u8]) -> &[u8] {
    crate::der::take(&mut &*name, crate::der::SEQUENCE).unwrap_or_default()
}

fn read<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    parse(der).map_err(|_| CertificateError::BadEncoding.into())
}

/// Checks a server's certificate for a client.
#[derive(Debug)]
pub struct Servers {
    pub trust: Trust,
    /// `ssl.endpoint.identification.algorithm` is not empty.
    pub checks_names: bool,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.check(own, others, now, Use::Server)?;
        if self.checks_names {
            check_name(own, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust
            .check_signature(message, certificate, signed, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust
            .check_signature(message, certificate, signed, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// The host has to stand among the alternative names. Where these have no host at all, the common name counts, as in Java.
fn check_name(own: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let certificate = read(own)?;
    let names = || alternative_names(&certificate);
    let has_hosts = names().any(|name| matches!(name, GeneralName::DNSName(_)));
    let fits = match (name, ParsedCertificate::try_from(own)) {
        (ServerName::DnsName(host), _) if !has_hosts => {
            let common = certificate.subject().iter_common_name().last();
            let common = common.and_then(value_text);
            common.is_some_and(|common| is_host(&common, host.as_ref()))
        }
        (_, Ok(own)) => return verify_server_name(&own, name),
        (_, Err(_)) => names().any(|alternative| is_name(alternative, name)),
    };
    match fits {
        true => Ok(()),
        false => Err(CertificateError::NotValidForName.into()),
    }
}

/// For certificates that webpki does not read.
fn is_name(alternative: &GeneralName<'_>, name: &ServerName<'_>) -> bool {
    match (alternative, name) {
        (GeneralName::DNSName(own), ServerName::DnsName(host)) => is_host(own, host.as_ref()),
        (GeneralName::IPAddress(own), ServerName::IpAddress(address)) => match address {
            IpAddr::V4(address) => *own == address.as_ref(),
            IpAddr::V6(address) => *own == address.as_ref(),
        },
        _ => false,
    }
}

/// Whether a certificate's name stands for this host. A star stands for the first label.
fn is_host(common: &str, host: &str) -> bool {
    match (common.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => {
            domain.contains('.') && domain.eq_ignore_ascii_case(rest)
        }
        (Some(_), None) => false,
        (None, _) => common.eq_ignore_ascii_case(host),
    }
}

/// Checks clients' certificates for a server.
#[derive(Debug)]
pub struct Clients {
    pub trust: Trust,
    /// `ssl.client.auth=required`.
    pub are_required: bool,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.are_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.subjects
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.check(own, others, now, Use::Client)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust
            .check_signature(message, certificate, signed, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust
            .check_signature(message, certificate, signed, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
