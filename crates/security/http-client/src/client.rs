//! The async client and its connection pool.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::LOCATION;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use milena_config::Proxy;

use crate::connector::Connector;
use crate::response::Deadline;
use crate::{Body, Error, Request, Response, Tls};

/// The size of a connection's read buffer, which limits the status line and headers of a response.
const HEAD_BYTES_MAX: usize = 32 * 1024;

/// How a client connects.
#[derive(Clone)]
pub struct Options {
    pub tls: Tls,
    /// The proxy for `https` URLs. It is never used for loopback addresses or with a Unix socket.
    pub https_proxy: Option<Proxy>,
    /// If set, all requests go to this socket, and the host of a URL is only used for the `Host` header.
    pub unix_socket: Option<PathBuf>,
    /// Limits the name lookup, the tunnel and the TLS handshake together. The request's own timeout also applies.
    pub connect_timeout: Duration,
    /// How long an unused connection stays in the pool.
    pub idle_timeout: Duration,
    /// How many unused connections the pool keeps for each host.
    pub idle_connections_max: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            tls: Tls::default(),
            https_proxy: None,
            unix_socket: None,
            connect_timeout: Duration::from_secs(30),
            // Shorter than the idle timeouts of common servers and load balancers.
            idle_timeout: Duration::from_secs(15),
            idle_connections_max: 16,
        }
    }
}

/// An HTTP client for use inside a tokio runtime. Clones share one connection pool.
#[derive(Clone)]
pub struct Client(legacy::Client<Connector, Body>);

impl Client {
    pub fn new(options: Options) -> Client {
        let client = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(options.idle_timeout)
            .pool_max_idle_per_host(options.idle_connections_max)
            .http1_max_buf_size(HEAD_BYTES_MAX)
            .http1_title_case_headers(true)
            .build(Connector(Arc::new(options)));
        Client(client)
    }

    /// Sends a request and returns as soon as the headers of the response have arrived.
    pub async fn send(&self, mut request: Request) -> Result<Response, Error> {
        let deadline = Deadline::after(request.timeout);
        // `Request::redirect` limits the number of rounds.
        loop {
            let response = deadline.run(self.exchange(&mut request)).await??;
            let Some(location) = redirect_location(&response) else {
                return Ok(Response::new(
                    response,
                    deadline,
                    request.response_bytes_max,
                ));
            };
            request
                .redirect(&location)
                .map_err(|cause| Error::Redirect { location, cause })?;
        }
    }

    /// A server may close a pooled connection just as it is reused, so an idempotent request is repeated once.
    async fn exchange(&self, request: &mut Request) -> Result<hyper::Response<Incoming>, Error> {
        let may_repeat = request.is_repeatable();
        match self.attempt(request).await {
            Err(Error::Closed) if may_repeat => self.attempt(request).await,
            result => result,
        }
    }

    async fn attempt(&self, request: &mut Request) -> Result<hyper::Response<Incoming>, Error> {
        let response = self.0.request(request.message()?);
        response.await.map_err(|error| Error::transfer(&error))
    }
}

fn redirect_location(response: &hyper::Response<Incoming>) -> Option<String> {
    let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
    let location = response.headers().get(LOCATION).filter(|_| is_redirect)?;
    Some(String::from_utf8_lossy(location.as_bytes()).into_owned())
}
