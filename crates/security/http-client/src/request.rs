//! A request, its limits, and the rules for redirects.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, USER_AGENT,
};
use milena_config::Url;

use crate::{Body, Error, RedirectError};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX_DEFAULT: u64 = 1 << 20;
const REDIRECTS_MAX: u32 = 5;
/// Web application firewalls reject requests without a `User-Agent`.
const AGENT: &str = concat!("milena/", env!("CARGO_PKG_VERSION"));

/// An HTTP request. By default it times out after 10 seconds, its response may have 1 MiB, and a redirect is an error.
#[must_use]
pub struct Request {
    method: Method,
    url: Url,
    headers: HeaderMap,
    body: Body,
    /// The first invalid header. It is reported when the request is sent.
    invalid: Option<Error>,
    allowed_redirects: Arc<[String]>,
    redirects: u32,
    pub(crate) timeout: Duration,
    pub(crate) response_bytes_max: u64,
}

impl Request {
    pub fn new(method: Method, url: Url) -> Request {
        Request {
            method,
            url,
            headers: HeaderMap::new(),
            body: Body::default(),
            invalid: None,
            allowed_redirects: Arc::from([]),
            redirects: 0,
            timeout: TIMEOUT_DEFAULT,
            response_bytes_max: RESPONSE_BYTES_MAX_DEFAULT,
        }
    }

    pub fn get(url: Url) -> Request {
        Request::new(Method::GET, url)
    }

    /// Adds a header.
    pub fn header(self, name: &str, value: &str) -> Request {
        self.append(name, value, false)
    }

    /// Adds a header with credentials. Such a request is never redirected. `Authorization` always counts as secret.
    pub fn secret_header(self, name: &str, value: &str) -> Request {
        self.append(name, value, true)
    }

    pub fn body(mut self, body: impl Into<Body>) -> Request {
        self.body = body.into();
        self
    }

    /// Limits the time from the name lookup to the last byte of the response, including redirects.
    pub fn timeout(mut self, timeout: Duration) -> Request {
        self.timeout = timeout;
        self
    }

    /// Limits the size of the response's body.
    pub fn response_bytes_max(mut self, bytes: u64) -> Request {
        self.response_bytes_max = bytes;
        self
    }

    /// Allows up to five redirects to exactly these URLs. Only `GET` and `HEAD` requests without credentials are
    /// redirected, and never from `https` to `http`.
    pub fn allow_redirects_to(mut self, urls: Arc<[String]>) -> Request {
        self.allowed_redirects = urls;
        self
    }

    fn append(mut self, name: &str, value: &str, is_secret: bool) -> Request {
        if let (Ok(name), Ok(mut value)) =
            (HeaderName::try_from(name), HeaderValue::from_str(value))
        {
            value.set_sensitive(is_secret || name == AUTHORIZATION);
            self.headers.append(name, value);
        } else {
            let reason = format!("the header {name:?} contains invalid characters");
            self.invalid.get_or_insert(Error::InvalidRequest(reason));
        }
        self
    }

    /// Whether sending the request a second time is possible and safe.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.method.is_idempotent() && self.body.try_clone().is_some()
    }

    /// Builds the message for one attempt. This consumes a streamed body.
    pub(crate) fn message(&mut self) -> Result<hyper::Request<Body>, Error> {
        if let Some(error) = &self.invalid {
            return Err(error.clone());
        }
        let mut headers = self.headers.clone();
        headers
            .entry(USER_AGENT)
            .or_insert(HeaderValue::from_static(AGENT));
        let body = self
            .body
            .try_clone()
            .unwrap_or_else(|| std::mem::take(&mut self.body));
        // hyper omits the length of an empty body, but servers require it for these methods.
        if body.is_empty() && [Method::POST, Method::PUT].contains(&self.method) {
            headers.insert(CONTENT_LENGTH, 0.into());
        }
        let mut message = hyper::Request::new(body);
        *message.method_mut() = self.method.clone();
        *message.uri_mut() = self.url.uri().clone();
        *message.headers_mut() = headers;
        Ok(message)
    }

    /// Points the request at `location`, if the rules allow that.
    pub(crate) fn redirect(&mut self, location: &str) -> Result<(), RedirectError> {
        let next = self.url.join(location).map_err(RedirectError::InvalidUrl)?;
        let is_public = [Method::GET, Method::HEAD].contains(&self.method)
            && !self.headers.values().any(HeaderValue::is_sensitive);
        if !is_public
            || !self
                .allowed_redirects
                .iter()
                .any(|url| url == next.as_str())
        {
            return Err(RedirectError::NotAllowed);
        }
        if self.url.is_https() && !next.is_https() {
            return Err(RedirectError::Downgrade);
        }
        if self.redirects == REDIRECTS_MAX {
            return Err(RedirectError::TooMany);
        }
        self.redirects += 1;
        self.url = next;
        self.body = Body::default();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn request(method: Method) -> Request {
        let allowed = ["https://b/keys", "https://a/new", "http://a/keys"].map(str::to_owned);
        Request::new(method, Url::parse("https://a/keys").unwrap())
            .allow_redirects_to(allowed.into())
    }

    #[test]
    fn a_redirect_must_be_allowed_and_keep_https() {
        let redirect = |location| request(Method::GET).redirect(location);
        assert_eq!(redirect("https://b/keys"), Ok(()));
        assert_eq!(redirect("/new"), Ok(()));
        assert_eq!(redirect("https://b/keys/"), Err(RedirectError::NotAllowed));
        assert_eq!(redirect("http://a/keys"), Err(RedirectError::Downgrade));
        assert_matches!(redirect("//b/keys"), Err(RedirectError::InvalidUrl(_)));
    }

    #[test]
    fn credentials_and_forms_are_never_redirected() {
        for mut request in [
            request(Method::POST),
            request(Method::GET).header("authorization", "Basic x"),
            request(Method::GET).secret_header("api-key", "x"),
        ] {
            assert_eq!(request.redirect("/new"), Err(RedirectError::NotAllowed));
        }
    }

    #[test]
    fn an_invalid_header_is_reported_without_its_value() {
        let mut request = request(Method::GET).secret_header("api-key", "sesame\r\nX: y");
        let error = request.message().err().unwrap();
        assert_matches!(&error, Error::InvalidRequest(reason) if !reason.contains("sesame"));
    }
}
