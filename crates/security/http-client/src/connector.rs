//! Opens the connections of the pool: a socket, then a proxy tunnel if one applies, then TLS for `https`.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::Uri;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use milena_base::address::trim_brackets;
use milena_config::Proxy;
use milena_tls::ClientTls;
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use tower_service::Service;

use crate::response::Deadline;
use crate::{Error, Options, connect_tcp};

/// The source of the TLS configuration for `https` URLs. The default trusts the system's root certificates.
#[derive(Clone)]
pub struct Tls(Arc<dyn Fn() -> Result<Arc<ClientConfig>, Error> + Send + Sync>);

impl Tls {
    /// Uses the same configuration for all connections.
    pub fn fixed(tls: &ClientTls) -> Tls {
        let config = tls.config();
        Tls(Arc::new(move || Ok(config.clone())))
    }

    /// Reads Kafka's `ssl.*` keys and their files for each new connection, so that renewed certificates take effect.
    pub fn from_keys(keys: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Tls {
        Tls(Arc::new(move || {
            let tls = ClientTls::new(&keys, &|path| std::fs::read(path));
            tls.map(|tls| tls.config())
                .map_err(|error| Error::TlsConfig(error.to_string()))
        }))
    }
}

impl Default for Tls {
    fn default() -> Tls {
        Tls::from_keys(|_| None)
    }
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

#[derive(Clone)]
pub(crate) struct Connector(pub(crate) Arc<Options>);

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let options = self.0.clone();
        Box::pin(async move {
            let deadline = Deadline::after(options.connect_timeout);
            deadline
                .run(connect(&options, &uri))
                .await?
                .map(TokioIo::new)
        })
    }
}

async fn connect(options: &Arc<Options>, uri: &Uri) -> Result<Box<dyn Stream>, Error> {
    let is_https = uri.scheme_str() == Some("https");
    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    let proxy = options
        .https_proxy
        .as_ref()
        .filter(|proxy| is_https && proxy.applies_to(host));
    let stream: Box<dyn Stream> = match (&options.unix_socket, proxy) {
        (Some(path), _) => Box::new(UnixStream::connect(path).await.map_err(Error::connect)?),
        (None, Some(proxy)) => tunnel(options, proxy, uri).await?,
        (None, None) => {
            let stream = connect_tcp(trim_brackets(host), port, options.connect_timeout).await;
            Box::new(stream.map_err(Error::connect)?)
        }
    };
    if !is_https {
        return Ok(stream);
    }
    let name =
        ClientTls::server_name(host).map_err(|error| Error::InvalidRequest(error.to_string()))?;
    let connector = TlsConnector::from((options.tls.0)()?);
    let stream = connector.connect(name, stream).await;
    Ok(Box::new(stream.map_err(Error::handshake)?))
}

/// The proxy resolves the target's name. Its own URL is `http`, so the connector reaches it directly.
async fn tunnel(
    options: &Arc<Options>,
    proxy: &Proxy,
    target: &Uri,
) -> Result<Box<dyn Stream>, Error> {
    let Proxy { host, port, .. } = proxy;
    let address = if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    let failed = |cause| Error::Proxy {
        proxy: address.clone(),
        cause: Box::new(cause),
    };
    let uri = format!("http://{address}").parse::<Uri>();
    let uri = uri.map_err(|error| failed(Error::InvalidRequest(error.to_string())))?;
    if uri.port_u16() != Some(*port) || address.contains('@') {
        return Err(failed(Error::InvalidRequest(
            "it is not a host name".into(),
        )));
    }
    let mut tunnel = Tunnel::new(uri, Connector(options.clone()));
    let stream = tunnel.call(target.clone()).await.map(TokioIo::into_inner);
    stream.map_err(|error| failed(Error::transfer(&error)))
}
