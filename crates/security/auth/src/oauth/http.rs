//! Requests to an OAuth server and their responses, as plain values.

use std::sync::Arc;
use std::time::Duration;

use milena_config::{Proxy, SystemProperties, Url};

use crate::Secret;
use crate::jaas::Entry;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// How an OAuth server is reached: the `ssl.*` options of the login module, and Java's trust store and proxy.
#[derive(Clone)]
pub struct Transport {
    tls_options: Arc<[(String, Secret)]>,
    system: Arc<SystemProperties>,
}

impl Transport {
    pub(crate) fn new(entry: &Entry, system: &SystemProperties) -> Transport {
        let options = entry
            .options_of("ssl.")
            .map(|(name, value)| (format!("ssl.{name}"), value.clone()));
        // The server's host name is always verified.
        let options = options.filter(|(name, _)| name != "ssl.endpoint.identification.algorithm");
        Transport {
            tls_options: options.collect(),
            system: Arc::new(system.clone()),
        }
    }

    /// The value of one of Kafka's `ssl.*` keys.
    pub fn tls_value(&self, key: &str) -> Option<String> {
        let option = |key: &str| {
            let found = self.tls_options.iter().find(|(name, _)| name == key);
            found.map(|(_, value)| value.reveal().to_owned())
        };
        self.system.tls_value(&option, key)
    }

    /// The proxy of `-Dhttps.proxyHost`.
    pub fn proxy(&self) -> Option<&Proxy> {
        self.system.https_proxy.as_ref()
    }
}

/// A request for signing keys or for a token.
pub struct HttpRequest {
    pub url: Url,
    pub transport: Transport,
    /// The URL-encoded body of a `POST`, or `None` for a `GET`.
    pub form: Option<Secret>,
    /// The value of the `Authorization` header.
    pub authorization: Option<Secret>,
    /// The URLs that the server may redirect to.
    pub allowed_redirects: Arc<[String]>,
    /// From the name lookup to the last byte of the response.
    pub timeout: Duration,
}

impl HttpRequest {
    /// A `GET` that follows no redirects.
    pub(super) fn new(url: &Url, transport: &Transport) -> HttpRequest {
        HttpRequest {
            url: url.clone(),
            transport: transport.clone(),
            form: None,
            authorization: None,
            allowed_redirects: Arc::from([]),
            timeout: TIMEOUT_DEFAULT,
        }
    }
}

/// The response of an OAuth server.
#[derive(Debug, PartialEq)]
pub struct HttpResponse {
    pub status: u16,
    pub body: Vec<u8>,
}
