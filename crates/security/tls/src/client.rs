//! The client side of TLS.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use crate::certificate::Certificate;
use crate::error::Error;
use crate::stores::Stores;
use crate::verifier::ServerVerifier;
use crate::{Keys, Read, keys as settings};

/// The configuration for connections to a TLS listener.
pub struct ClientTls {
    config: Arc<ClientConfig>,
    certificates: Vec<Certificate>,
}

impl ClientTls {
    /// Reads the stores. A key store is needed only if the listener requests a client certificate.
    pub fn new(keys: Keys<'_>, read: Read<'_>) -> Result<ClientTls, Error> {
        ClientTls::with_stores(keys, &Stores::new(keys, read)?, read)
    }

    /// Uses stores that are already loaded. `read` is called only for the system's roots.
    pub fn with_stores(
        keys: Keys<'_>,
        stores: &Stores,
        read: Read<'_>,
    ) -> Result<ClientTls, Error> {
        settings::reject_java_classes(keys)?;
        let provider = settings::provider(keys)?;
        let verifier = ServerVerifier {
            verifies_host: verifies_host(keys)?,
            trust: stores.trust_store(read)?,
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&settings::protocols(keys)?)
            .map_err(Error::NoUsableCipherSuite)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let (certificates, config) = match stores.key_store() {
            None => (Vec::new(), builder.with_no_client_auth()),
            Some(store) => (
                store.certificates(),
                builder.with_client_cert_resolver(store),
            ),
        };
        Ok(ClientTls {
            config: Arc::new(config),
            certificates,
        })
    }

    pub fn config(&self) -> Arc<ClientConfig> {
        self.config.clone()
    }

    /// Returns the name that the server's certificate must have. Pass the configured host, never a DNS lookup's result.
    pub fn server_name(host: &str) -> Result<ServerName<'static>, Error> {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.');
        ServerName::try_from(host.to_owned()).map_err(|_| Error::InvalidHost(host.to_owned()))
    }

    /// The certificates that this client can present, starting with a leaf.
    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }
}

/// The default is `https`. Only an explicitly empty value disables host name verification.
fn verifies_host(keys: Keys<'_>) -> Result<bool, Error> {
    const KEY: &str = "ssl.endpoint.identification.algorithm";
    match keys(KEY).as_deref().map(str::trim) {
        None => Ok(true),
        Some("") => Ok(false),
        Some(value) if value.eq_ignore_ascii_case("https") => Ok(true),
        Some(value) => Err(settings::invalid(KEY, value, "https or an empty value")),
    }
}
