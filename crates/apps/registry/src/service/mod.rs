//! The running registry: an HTTP listener, and a thread that reads and writes the topic as a Kafka client.
//!
//! Every node replays the topic into a `Snapshot` and serves reads from it. The node that the topic names as the writer
//! appends, and the others forward their changes to it. A node that cannot reach the writer replaces it. The brokers
//! fence the previous writer, as `topic.rs` explains, so that no decision depends on a timeout.

mod access;
mod audit;
mod audit_events;
mod http;
mod large_requests;
mod local;
mod login;
mod metrics;
mod protection;
mod reading;
mod settings;
pub mod snapshot;
mod store;
mod topic;
mod writing;

use std::sync::Arc;

use milena_base::BytePool;
use milena_http_client::Options as HttpOptions;
use milena_metrics::Sink;
use milena_web::{Address, Options, Server, TrustedProxies};
use tokio::sync::{Mutex, Semaphore};

use access::Logins;
pub use access::{LoginFuture, Users};
pub use audit_events::Audit;
use large_requests::LargeRequests;
pub use local::{Local, LocalUser};
pub use login::{Credentials, Login, has_expired};
pub use settings::{ClusterUsers, Settings};
use snapshot::Writer;
use store::Store;
pub use topic::PRODUCER_ID;
pub use writing::require_same_delete;

const CONNECTIONS_MAX: usize = 2000;
/// Enough for an OAuth token with as many and as long groups as a broker accepts.
const TOKEN_HEAD_BYTES_MAX: usize = 256 * 1024;
/// Small requests that are evaluated at the same time, with a body and without one.
const EVALUATIONS_MAX: usize = 4;
/// The total size of the large request bodies that are in memory at the same time.
const LARGE_BODY_BYTES_MAX: usize = 3 * crate::rest::BODY_BYTES_MAX;
/// The same for request bodies of medium size.
const MEDIUM_BODY_BYTES_MAX: usize = 8 << 20;

/// A running registry. It stops when it is dropped.
pub struct Registry {
    _server: Server,
    service: Arc<Service>,
    /// The URL for clients.
    pub url: String,
}

/// What all requests share.
struct Service {
    store: Store,
    logins: Logins,
    /// Set if passwords arrive from other machines without TLS.
    required_proxies: Option<TrustedProxies>,
    /// How the topic names this node while it is the writer.
    identity: Writer,
    /// Held from the decision about a change until its records have been replayed, or its first append has failed.
    write_lock: Mutex<()>,
    peers: milena_http_client::Client,
    evaluations: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    /// Has a permit for each byte.
    large_bodies: Semaphore,
    medium_bodies: Semaphore,
    /// The responses that their clients have not read. Large ones have their own pool, because one can fill it.
    medium_responses: BytePool,
    large_responses: BytePool,
    large_requests: LargeRequests,
    /// The bytes of memory that a large request may use.
    request_memory_max: usize,
    counters: metrics::Counters,
    audit: Option<Audit>,
}

impl Registry {
    /// Opens the listener. The topic is read in the background, and requests wait for it.
    pub fn start(settings: Settings, users: Arc<dyn Users>) -> Result<Registry, String> {
        let listener = &settings.listener;
        let failed = |error: std::io::Error| format!("{listener}: {error}");
        let socket = listener.bind().map_err(failed)?;
        let bound = socket.local_addr().map_err(failed)?;
        let is_local = bound.ip().to_canonical().is_loopback();
        let needs_proxy = users.has_users() && !is_local && !listener.tls;
        let required_proxies = needs_proxy.then(|| settings.proxies.clone());
        required_proxies
            .iter()
            .try_for_each(|it| it.require("schema.registry.proxies"))?;
        let host = if bound.ip().is_unspecified() {
            settings.host.clone()
        } else {
            listener.host.clone()
        };
        let port = bound.port();
        let tls = listener.tls;
        let url = Address { host, port, tls }.to_string();
        let mut options = Options::named("schema-registry");
        options.connections_max = CONNECTIONS_MAX;
        if users.has_tokens() {
            options.head_bytes_max = TOKEN_HEAD_BYTES_MAX;
        }
        options.tls = settings.server_tls()?;
        // A web page must not reach a private registry through DNS rebinding. Others have names that we cannot know.
        options.hosts = [&settings.hosts[..], std::slice::from_ref(&listener.host)].concat();
        if !is_local || users.has_users() {
            options.checks_host = |_| false;
        }
        let response_bytes_max = settings.request_memory_max as u64 / 8;
        let service = Arc::new(Service {
            identity: Writer {
                id: format!("{:016x}", topic::random()),
                url: settings.advertised.clone().unwrap_or_else(|| url.clone()),
            },
            peers: milena_http_client::Client::new(HttpOptions {
                tls: settings.peer_tls(),
                connect_timeout: writing::CONNECT_TIMEOUT,
                ..HttpOptions::default()
            }),
            store: Store::start(settings.clone()).map_err(failed)?,
            logins: Logins::new(users),
            required_proxies,
            write_lock: Mutex::new(()),
            evaluations: Arc::new(Semaphore::new(EVALUATIONS_MAX)),
            reads: Arc::new(Semaphore::new(EVALUATIONS_MAX)),
            large_bodies: Semaphore::new(LARGE_BODY_BYTES_MAX),
            medium_bodies: Semaphore::new(MEDIUM_BODY_BYTES_MAX),
            medium_responses: BytePool::new(response_bytes_max),
            large_responses: BytePool::new(response_bytes_max),
            large_requests: LargeRequests::start().map_err(failed)?,
            request_memory_max: settings.request_memory_max,
            counters: metrics::Counters::default(),
            audit: settings.audit.clone(),
        });
        let serving = service.clone();
        let site = move |request| http::handle_request(serving.clone(), request);
        Ok(Registry {
            _server: Server::start(socket, options, Arc::new(site)).map_err(failed)?,
            service,
            url,
        })
    }

    /// Returns a function that exports the metrics. It does not keep the registry running.
    pub fn metrics(&self) -> impl Fn(&mut dyn Sink) + Send + Sync + use<> {
        let service = Arc::downgrade(&self.service);
        move |sink| {
            if let Some(service) = service.upgrade() {
                service.export_metrics(sink);
            }
        }
    }

    /// Returns a handle for requests within this process.
    pub fn local(&self) -> Local {
        Local(self.service.clone())
    }
}
