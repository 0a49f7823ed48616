//! Turns an HTTP request into a read or a change.

use std::cell::Cell;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use milena_metrics::Text;
use milena_web::{Body, Request as HttpRequest, Response as HttpResponse, ResponseFuture};

use super::Service;
use super::access::Access;
use super::audit_events::Origin;
use super::reading::with_timeout;
use super::writing::{CLIENT_HEADER, Change, WRITER_HEADER, WRITER_PREFIX};
use crate::rest::{BODY_BYTES_MAX, MEDIA_TYPE, Request, Response, is_supported_media_type};
use crate::rules::{Error, Result};

/// Each connection may hold a request body or a response of this size without counting it.
const SMALL_BODY_BYTES: usize = 8 * 1024;
/// Medium and large request bodies wait until the others of their class leave room. One of unknown size is large.
const MEDIUM_BODY_BYTES: usize = 64 * 1024;
const MEDIUM_RESPONSE_BYTES: usize = 1024 * 1024;

const METRICS_PATH: &str = "/metrics";
const METRICS_MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) fn handle_request(service: Arc<Service>, mut request: HttpRequest) -> ResponseFuture {
    Box::pin(async move {
        let start = Instant::now();
        let id = &service.identity.id;
        let rest = request.path().strip_prefix(WRITER_PREFIX);
        let forwarded = rest.and_then(|it| it.strip_prefix(id.as_str()));
        let is_forwarded = forwarded.is_some();
        let path = forwarded.unwrap_or(request.path()).to_owned();
        let mut authenticated = None;
        let result = with_timeout(async {
            check_proxy(&service, request.peer())?;
            let authorization = request.header("authorization").map(str::to_owned);
            let login = service
                .logins
                .authenticate(authorization.as_deref(), request.peer());
            let access = login.await?;
            let origin = authenticated.insert(origin(&request, &access, is_forwarded));
            serve(&service, &mut request, &access, origin, &path, is_forwarded).await
        })
        .await;
        let is_writer = is_forwarded && result != Err(Error::NoLeader);
        let response = result.unwrap_or_else(|error| Response::error(&error));
        // The brokers log failed logins. Without a login, the user's name is only a claim.
        if let Some(origin) = &authenticated
            && !is_forwarded
            && response.status >= 400
            && response.status != 401
        {
            audit_failure(&service, &request, origin, &response);
        }
        let (status, body) = count_until_read(&service, request.method(), response);
        service
            .counters
            .record_request(request.method(), status, start.elapsed());
        let is_metrics = path == METRICS_PATH && status == 200;
        let media_type = if is_metrics {
            METRICS_MEDIA_TYPE
        } else {
            MEDIA_TYPE
        };
        let mut response = HttpResponse::new(status, media_type, body);
        if status == 401 {
            let challenge = "Basic realm=\"schema-registry\", charset=\"UTF-8\"";
            response = response.with("www-authenticate", challenge);
        }
        if is_writer {
            response = response.with(WRITER_HEADER, id);
        }
        response
    })
}

fn check_proxy(service: &Service, peer: IpAddr) -> Result<()> {
    match &service.required_proxies {
        Some(proxies) if !proxies.admits(peer) => Err(Error::Forbidden(format!(
            "Use the registry's proxy: {peer} is not in schema.registry.proxies"
        ))),
        _ => Ok(()),
    }
}

/// Counts a response against its pool, or replaces it with a retriable error if that is full.
fn count_until_read(service: &Service, method: &str, response: Response) -> (u16, Body) {
    let Response { status, mut body } = response;
    let pool = match body.len() {
        bytes if bytes <= SMALL_BODY_BYTES => return (status, body.into()),
        bytes if bytes <= MEDIUM_RESPONSE_BYTES => &service.medium_responses,
        _ => &service.large_responses,
    };
    // A deletion is the only change whose retry has another result.
    let held = if method == "DELETE" && status == 200 {
        Some(pool.hold(body.len()))
    } else {
        pool.hold_unless_full(body.len())
    };
    let Some(held) = held else {
        let reason = "too many responses are waiting to be read; retry the request";
        let refusal = Response::error(&Error::Store(reason.into()));
        return (refusal.status, refusal.body.into());
    };
    body.shrink_to_fit();
    (status, Body::with_guard(body.into(), held))
}

fn origin(http: &HttpRequest, access: &Access, is_forwarded: bool) -> Origin {
    let client = http.header(CLIENT_HEADER).filter(|_| is_forwarded);
    Origin {
        user: access.user.clone(),
        address: http.peer(),
        forwarded_for: client.and_then(|address| address.parse().ok()),
        client_id: None,
        is_repeated: Cell::new(false),
    }
}

fn audit_failure(service: &Service, http: &HttpRequest, origin: &Origin, response: &Response) {
    let request = Request {
        method: http.method(),
        path: http.path(),
        query: &http.query().encode(),
        body: &[],
    };
    service.audit_failure(&request, origin, response);
}

async fn serve(
    service: &Service,
    http: &mut HttpRequest,
    access: &Arc<Access>,
    origin: &Origin,
    path: &str,
    is_forwarded: bool,
) -> Result<Response> {
    let authorization = http.header("authorization").map(str::to_owned);
    let authorization = authorization.as_deref();
    if (http.method(), path) == ("GET", METRICS_PATH) {
        return metrics(service);
    }
    // A foreign web page can post without a media type, but then the browser adds its origin.
    let is_supported = match http.header("content-type") {
        Some(media_type) => is_supported_media_type(media_type),
        None => http.header("origin").is_none(),
    };
    if matches!(http.method(), "POST" | "PUT") && !is_supported {
        return Err(Error::UnsupportedMediaType);
    }
    let _room = match http.body_bytes_max(BODY_BYTES_MAX) {
        ..=SMALL_BODY_BYTES => None,
        bytes if bytes <= MEDIUM_BODY_BYTES => {
            service.medium_bodies.acquire_many(bytes as u32).await.ok()
        }
        bytes => service.large_bodies.acquire_many(bytes as u32).await.ok(),
    };
    let body = http.body(BODY_BYTES_MAX).await.map_err(|rejection| {
        if rejection.status() == 413 {
            Error::BodyTooLarge(BODY_BYTES_MAX)
        } else {
            Error::BadRequest("The request body is incomplete".into())
        }
    })?;
    let request = Request {
        method: http.method(),
        path,
        query: &http.query().encode(),
        body: &body,
    };
    if !request.may_write() {
        return service.read(&request, access).await;
    }
    let change = Change {
        request,
        access,
        authorization,
        is_forwarded,
        origin,
    };
    service.write(&change).await
}

/// A registry that runs without a broker has no other listener for its metrics.
fn metrics(service: &Service) -> Result<Response> {
    let mut bytes = Vec::new();
    let mut text = Text::new(&mut bytes);
    service.export_metrics(&mut text);
    text.end()
        .map_err(|error| Error::Store(error.to_string()))?;
    let body = String::from_utf8_lossy(&bytes).into();
    Ok(Response { status: 200, body })
}
