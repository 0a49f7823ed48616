//! Serves one connection: the TLS handshake, its requests, and the checks before a request reaches a page.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{DATE, HOST, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, join, split};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;

use crate::large_heads::HeadMeter;
use crate::slots::{Slot, Slots};
use crate::write_timeout::WriteTimeout;
use crate::{CurrentTls, Handler, Options, Request, Response, hosts};

/// The timeout for the handshake, for request headers, and between requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(20);
/// A client that reads nothing for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const HEADERS_MAX: usize = 64;
/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

/// The state shared by all connections of a listener.
pub struct ListenerState {
    pub options: Options,
    pub handler: Handler,
    pub large_heads: Rc<Slots>,
    pub stopped: watch::Receiver<bool>,
}

/// Serves a connection until either side closes it.
pub async fn serve(stream: TcpStream, peer: IpAddr, slot: &Rc<Slot>, state: &ListenerState) {
    stream.set_nodelay(true).ok();
    let Some(tls) = state.options.tls.clone() else {
        return serve_requests(stream, peer, Transport::Plain, slot, state).await;
    };
    let mut first = [0];
    // A client that disconnects or sends nothing is not worth logging.
    let Ok(Ok(1..)) = timeout(HEAD_TIMEOUT, stream.peek(&mut first)).await else {
        return;
    };
    if first[0] != HANDSHAKE {
        return serve_requests(stream, peer, Transport::RedirectToTls, slot, state).await;
    }
    if let Ok(Some(stream)) = timeout(HEAD_TIMEOUT, handshake(stream, &tls)).await {
        serve_requests(stream, peer, Transport::Tls, slot, state).await;
    }
}

async fn handshake(
    stream: TcpStream,
    tls: &CurrentTls,
) -> Option<impl AsyncRead + AsyncWrite + Unpin + 'static> {
    let started = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
    let started = started.ok()?;
    let config = tls().config_for(started.client_hello().named_groups());
    started.into_stream(config).await.ok()
}

/// The transport of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transport {
    Plain,
    Tls,
    /// Plain HTTP on a TLS listener: the client is redirected to HTTPS.
    RedirectToTls,
}

async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    peer: IpAddr,
    transport: Transport,
    slot: &Rc<Slot>,
    state: &ListenerState,
) {
    let service = service_fn(|request: hyper::Request<Incoming>| async move {
        let in_progress = slot.begin_request();
        let mut response = match reject(&request, transport, &state.options) {
            Some(rejection) => rejection,
            None => {
                let request = Request {
                    inner: request,
                    peer,
                    tls: transport == Transport::Tls,
                };
                (state.handler)(request).await
            }
        };
        response.0.headers_mut().insert(DATE, current_date());
        // The body owns the guard, so the request stays in progress until the body is sent.
        let keep_guard = move |error: std::io::Error| {
            let _guard = &in_progress;
            error
        };
        Ok::<_, Infallible>(response.0.map(|body| body.map_err(keep_guard)))
    });
    let (reader, writer) = split(WriteTimeout::new(stream, WRITE_TIMEOUT));
    let reader = HeadMeter::new(reader, slot.clone(), state.large_heads.clone());
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(state.options.head_bytes_max)
        .max_headers(HEADERS_MAX)
        .serve_connection(TokioIo::new(join(reader, writer)), service);
    let mut connection = pin!(connection);
    let mut stopped = state.stopped.clone();
    // Errors are ignored because clients cause them, by disconnecting or by sending invalid HTTP.
    tokio::select! {
        _ = &mut connection => return,
        _ = stopped.wait_for(|stopped| *stopped) => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = connection.await;
}

/// The doctor reads a node's clock from this header. hyper caches its own value until the clock passes it, so that one
/// stays wrong after a clock is set back.
fn current_date() -> HeaderValue {
    let date = httpdate::fmt_http_date(SystemTime::now());
    HeaderValue::try_from(date).expect("a date is printable ASCII")
}

/// The response for a request that is rejected before it reaches a page.
fn reject(
    request: &hyper::Request<Incoming>,
    transport: Transport,
    options: &Options,
) -> Option<Response> {
    let uri = request.uri();
    let header = request.headers().get(HOST);
    let host = match (uri.authority(), header) {
        (Some(authority), _) => authority.as_str(),
        (None, Some(header)) => header.to_str().unwrap_or_default(),
        // Browsers always send one.
        (None, None) if transport != Transport::RedirectToTls => return None,
        (None, None) => return Some(Response::text(400, "This port requires https://.")),
    };
    if (options.checks_host)(uri.path()) && !hosts::is_known(host, &options.hosts) {
        let reason = "This host name is not allowed. Use the machine's IP address or localhost.";
        return Some(Response::text(421, reason));
    }
    let page = uri.path_and_query().map_or("/", |page| page.as_str());
    (transport == Transport::RedirectToTls).then(|| {
        let redirect = Response::text(308, "This port requires https://.");
        redirect.with("location", &format!("https://{host}{page}"))
    })
}
