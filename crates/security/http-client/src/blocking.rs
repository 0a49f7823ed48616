//! The same client for threads that may block. It must not be used or dropped inside an async task.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use hyper::{HeaderMap, StatusCode};

use crate::{Error, Options, Request};

/// A thread that drives the connections. It also runs between requests, so that the pool notices closed connections.
struct Runtime(Option<tokio::runtime::Runtime>);

impl Runtime {
    fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.0
            .as_ref()
            .expect("only drop takes the runtime")
            .block_on(future)
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // An abandoned name lookup may wait for a silent name server much longer.
            runtime.shutdown_timeout(Duration::from_millis(100));
        }
    }
}

/// A blocking HTTP client. Clones share one connection pool and one background thread, and can be used concurrently.
#[derive(Clone)]
pub struct Client {
    client: crate::Client,
    runtime: Arc<Runtime>,
}

impl Client {
    /// Fails if the background thread cannot be started.
    pub fn new(options: Options) -> io::Result<Client> {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime
            .worker_threads(1)
            .thread_name("http-client")
            .enable_all()
            .build()?;
        Ok(Client {
            client: crate::Client::new(options),
            runtime: Arc::new(Runtime(Some(runtime))),
        })
    }

    /// Sends a request and returns as soon as the headers of the response have arrived.
    pub fn send(&self, request: Request) -> Result<Response, Error> {
        Ok(Response {
            response: self.runtime.block_on(self.client.send(request))?,
            unread: Bytes::new(),
            runtime: self.runtime.clone(),
        })
    }
}

/// A response whose body is streamed through [`Read`]. The errors of `read` wrap an [`Error`].
pub struct Response {
    response: crate::Response,
    unread: Bytes,
    runtime: Arc<Runtime>,
}

impl Response {
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// Reads the rest of the body into memory.
    pub fn bytes(mut self) -> Result<Vec<u8>, Error> {
        let mut bytes = self.unread.to_vec();
        while let Some(chunk) = self.chunk()? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    }

    fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        self.runtime.block_on(self.response.chunk())
    }
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.unread = self.chunk().map_err(io::Error::other)?.unwrap_or_default();
        }
        let count = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
