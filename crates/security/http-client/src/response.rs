//! A response whose body is read on demand, within the limits of its request.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::{HeaderMap, StatusCode};
use tokio::time::{Instant, timeout};

use crate::Error;

/// The time that a request has left.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    started: Instant,
    timeout: Duration,
}

impl Deadline {
    pub(crate) fn after(timeout: Duration) -> Deadline {
        Deadline {
            started: Instant::now(),
            timeout,
        }
    }

    pub(crate) async fn run<F: Future>(self, future: F) -> Result<F::Output, Error> {
        let expired = || Error::Timeout(self.timeout);
        // Checked first, because tokio does not time out a future that is always ready.
        let remaining = self
            .timeout
            .checked_sub(self.started.elapsed())
            .ok_or_else(expired)?;
        timeout(remaining, future).await.map_err(|_| expired())
    }
}

/// The status and headers of a response, and its unread body. The connection returns to the pool once the body has been
/// read to its end.
#[derive(Debug)]
pub struct Response {
    message: hyper::Response<Incoming>,
    deadline: Deadline,
    bytes_read: u64,
    bytes_max: u64,
}

impl Response {
    pub(crate) fn new(
        message: hyper::Response<Incoming>,
        deadline: Deadline,
        bytes_max: u64,
    ) -> Response {
        Response {
            message,
            deadline,
            bytes_read: 0,
            bytes_max,
        }
    }

    pub fn status(&self) -> StatusCode {
        self.message.status()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.message.headers()
    }

    /// The first value of a header, if it is ASCII text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers().get(name)?.to_str().ok()
    }

    /// Returns the next part of the body, which is never empty, or `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            self.check_size()?;
            let body = self.message.body_mut();
            let Some(frame) = self.deadline.run(body.frame()).await? else {
                return Ok(None);
            };
            // Trailers are ignored.
            let data = frame
                .map_err(|error| Error::transfer(&error))?
                .into_data()
                .unwrap_or_default();
            self.bytes_read += data.len() as u64;
            self.check_size()?;
            if !data.is_empty() {
                return Ok(Some(data));
            }
        }
    }

    /// Reads the rest of the body into memory.
    pub async fn bytes(mut self) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }

    /// Counts what `Content-Length` still announces, so that a large response fails before it is downloaded.
    fn check_size(&self) -> Result<(), Error> {
        let announced = self.message.body().size_hint().lower();
        if self.bytes_read.saturating_add(announced) > self.bytes_max {
            return Err(Error::TooLarge(self.bytes_max));
        }
        Ok(())
    }
}
