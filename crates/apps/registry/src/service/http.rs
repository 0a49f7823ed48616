//! Turns an HTTP request into a read or a change.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Instant;

use milena_metrics::Text;
use milena_web::{Request as HttpRequest, Response as HttpResponse, ResponseFuture};

use super::Service;
use super::access::Access;
use super::audit_events::Origin;
use super::reading::with_timeout;
use super::writing::{CLIENT_HEADER, Change, WRITER_HEADER, WRITER_PREFIX};
use crate::rest::{BODY_BYTES_MAX, MEDIA_TYPE, Request, Response, is_supported_media_type};
use crate::rules::{Error, Result};

/// A larger body, or one of unknown size, waits until the other large bodies leave room for it.
const SMALL_BODY_BYTES: usize = 64 * 1024;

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
        let Response { status, body } = response;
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
    let _room = match body_bytes_max(http) {
        ..=SMALL_BODY_BYTES => None,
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

/// The most bytes that reading the body keeps in memory.
fn body_bytes_max(http: &HttpRequest) -> usize {
    if http.header("transfer-encoding").is_some() {
        return BODY_BYTES_MAX;
    }
    let length = http.header("content-length").map_or(Ok(0), str::parse);
    length.unwrap_or(BODY_BYTES_MAX).min(BODY_BYTES_MAX)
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
