//! This crate is Milena's only HTTP client. It speaks HTTP/1.1 over TCP, TLS, a Unix socket or a proxy's `CONNECT`
//! tunnel, pools connections, and streams bodies in both directions. Every request has a timeout and a limit on the
//! size of its response, and redirects are followed only to URLs that the caller has allowed. It never reads proxy
//! settings from the environment.
//!
//! Start at [`Client`] and [`Request`], or at [`blocking::Client`] on a thread without an async runtime. [`refresh`]
//! sends the requests that `auth` needs, [`kubernetes`] those of a pod to its API server, and [`connect_tcp`] also
//! opens the Kafka connections of nodes and tools.
#![forbid(unsafe_code)]

pub mod blocking;
mod body;
mod client;
mod connector;
mod error;
pub mod kubernetes;
pub mod refresh;
mod request;
mod response;
mod system;
mod tcp;
mod threads;

pub use body::Body;
pub use client::{Client, Options};
pub use connector::Tls;
pub use error::{Error, RedirectError};
pub use hyper::header::{self, HeaderMap};
pub use hyper::{Method, StatusCode};
pub use milena_config::{Proxy, Url, UrlError};
pub use request::Request;
pub use response::Response;
pub use system::system_properties;
pub use tcp::{connect_tcp, connect_tcp_with_buffer};
pub use threads::{is_thread_limit_panic, run_on_thread, try_spawn_blocking};
