//! Opens the connections of the pool: a socket, then a proxy tunnel if one applies, then TLS for `https`.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::Uri;
use hyper::header::HOST;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use milena_config::Proxy;
use milena_tls::ClientTls;
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use crate::response::Deadline;
use crate::{Body, Error, Options, connect_tcp};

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

impl tower_service::Service<Uri> for Connector {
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

async fn connect(options: &Options, uri: &Uri) -> Result<Box<dyn Stream>, Error> {
    let is_https = uri.scheme_str() == Some("https");
    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    let proxy = options
        .https_proxy
        .as_ref()
        .filter(|proxy| is_https && proxy.applies_to(host));
    let stream: Box<dyn Stream> = match (&options.unix_socket, proxy) {
        (Some(path), _) => Box::new(UnixStream::connect(path).await.map_err(Error::connect)?),
        (None, Some(proxy)) => {
            let tunnel = tunnel(options, proxy, &format!("{host}:{port}")).await;
            tunnel.map_err(|cause| Error::Proxy {
                proxy: format!("{}:{}", proxy.host, proxy.port),
                cause: Box::new(cause),
            })?
        }
        (None, None) => Box::new(tcp(options, host, port).await?),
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

async fn tcp(options: &Options, host: &str, port: u16) -> Result<TcpStream, Error> {
    let stream = connect_tcp(host.trim_matches(['[', ']']), port, options.connect_timeout).await;
    let stream = stream.map_err(Error::connect)?;
    stream.set_nodelay(true).map_err(Error::connect)?;
    Ok(stream)
}

/// Opens a tunnel to `target` (RFC 9110, section 9.3.6). The proxy resolves the target's name.
async fn tunnel(options: &Options, proxy: &Proxy, target: &str) -> Result<Box<dyn Stream>, Error> {
    let failed = |error: hyper::Error| Error::transfer(&error);
    let request = hyper::Request::connect(target)
        .header(HOST, target)
        .body(Body::default());
    let request = request.map_err(|error| Error::InvalidRequest(error.to_string()))?;
    let socket = TokioIo::new(tcp(options, &proxy.host, proxy.port).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(socket)
        .await
        .map_err(failed)?;
    tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await.map_err(failed)?;
    if !response.status().is_success() {
        return Err(Error::TunnelRefused(response.status().as_u16()));
    }
    let upgraded = hyper::upgrade::on(response).await.map_err(failed)?;
    Ok(Box::new(TokioIo::new(upgraded)))
}
