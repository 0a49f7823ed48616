//! An HTTP listener for `/metrics` and the console. It validates the `Host` header, and limits the size and duration of
//! requests and the number of connections. It is independent of any page, cluster or user.
//!
//! ```no_run
//! use std::sync::Arc;
//! use milena_web::{Address, Body, Login, Options, Request, Response, Server};
//!
//! let address: Address = "localhost:9404".parse()?;
//! // A port that is taken is known here.
//! let socket = address.bind()?;
//! let login = Login::new(None, "a password or token");
//! let site = move |request: Request| -> milena_web::ResponseFuture {
//!     let rejection = login.check(&request, "metrics").err();
//!     Box::pin(async move {
//!         if let Some(rejection) = rejection {
//!             return rejection;
//!         }
//!         match request.path() {
//!             // A thread of its own writes the body while it is sent, and ends with an error where the client has gone.
//!             "/metrics" => Response::new(200, "text/plain", Body::from_writer(|out| out.write_all(b"up 1\n"))),
//!             _ => Response::text(404, "There is no such page."),
//!         }
//!     })
//! };
//! let server = Server::start(socket, Options::named("metrics"), Arc::new(site))?;
//! server.stop();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![forbid(unsafe_code)]

mod address;
mod body;
mod connection;
mod hosts;
mod large_heads;
mod login;
mod paths;
mod reload;
mod request;
mod response;
mod server;
mod slots;
mod sockets;
mod trusted_proxies;
mod write_timeout;

pub use address::Address;
pub use body::{Body, ChunkSender};
pub use hosts::matches_any;
pub use login::{Login, Secret};
pub use paths::path;
pub use reload::reloading_tls;
pub use request::{Pairs, Request};
pub use response::Response;
pub use server::{CurrentTls, Handler, Options, ResponseFuture, Server};
pub use sockets::{Acceptor, Sockets, resolve};
pub use trusted_proxies::TrustedProxies;
