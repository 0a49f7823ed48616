//! What is answered.

use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS};

use crate::Body;

/// An answer. Nobody keeps it, and no browser guesses its type, unless its headers say so.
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

    /// One sentence.
    pub fn text(status: u16, text: impl Into<String>) -> Response {
        Response::new(status, "text/plain; charset=utf-8", text.into() + "\n")
    }

    /// Sends a browser to another page of this listener.
    pub fn see_other(path: &str) -> Response {
        Response::text(303, "The page is elsewhere.").with("location", path)
    }

    /// Sets a header. A value that can't stand in one, such as one with a line break, is left out.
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
