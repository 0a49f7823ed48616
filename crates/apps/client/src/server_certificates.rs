//! Reads the certificates of a server, without checking them. It sends nothing confidential.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use milena_tls::{Certificate, ClientTls};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::Address;
use crate::connect::connect;

/// The certificate chain of a server; the server's own certificate is the first one.
pub async fn certificates(address: &Address, limit: Duration) -> Result<Vec<Certificate>, String> {
    let ordinary = ClientTls::new(&|_| None, &|path| std::fs::read(path))?;
    let provider = ordinary.config().crypto_provider().clone();
    let verifier = Arc::new(AcceptAll {
        provider: provider.clone(),
        presented: Mutex::default(),
    });
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_no_client_auth();
    let name = ClientTls::server_name(&address.host)?;
    let stream = connect(&address.host, address.port, limit).await?;
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
    let failure = match timeout(limit, handshake).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some(error.to_string()),
        Err(_) => Some("no response".into()),
    };
    // A server that requires a client certificate ends the handshake, but only after it has sent its own.
    let presented = verifier
        .presented
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    match (presented.is_empty(), failure) {
        (true, reason) => Err(format!(
            "TLS handshake failed: {}",
            reason.unwrap_or_default()
        )),
        (false, _) => presented
            .iter()
            .map(|der| Ok(Certificate::read(der)?))
            .collect(),
    }
}

/// Accepts and remembers every certificate.
#[derive(Debug)]
struct AcceptAll {
    provider: Arc<CryptoProvider>,
    presented: Mutex<Vec<CertificateDer<'static>>>,
}

impl ServerCertVerifier for AcceptAll {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let all = std::iter::once(leaf).chain(intermediates);
        let all = all.map(|der| der.clone().into_owned()).collect();
        *self
            .presented
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = all;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
