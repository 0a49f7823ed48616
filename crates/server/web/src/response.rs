//! HTTP responses.

use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS};

use crate::Body;

/// A response. By default, its headers disable caching and content type sniffing.
#[derive(Debug)]
pub struct Response(pub(crate) hyper::Response<Body>);

impl Response {
    pub fn new(status: u16, content_type: &'static str, body: impl Into<Body>) -> Response {
        let mut inner = hyper::Response::new(body.into());
        *inner.status_mut() = StatusCode::from_u16(status).expect("a status has three digits");
        let headers = inner.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Response(inner)
    }

    /// A plain-text response of one sentence.
    pub fn text(status: u16, text: impl Into<String>) -> Response {
        Response::new(status, "text/plain; charset=utf-8", text.into() + "\n")
    }

    /// Redirects to another page of this listener.
    pub fn see_other(path: &str) -> Response {
        Response::text(303, "Redirecting.").with("location", path)
    }

    /// Sets a header. An invalid value, such as one with a line break, is omitted.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: &str) -> Response {
        if let Ok(value) = HeaderValue::from_str(value) {
            let name = HeaderName::from_static(name);
            self.0.headers_mut().insert(name, value);
        }
        self
    }

    pub fn status(&self) -> u16 {
        self.0.status().as_u16()
    }
}
