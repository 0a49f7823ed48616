//! The web console. It is an ordinary client of the cluster that logs in as the user who requests a page, so ACLs apply
//! and the audit log names that user. It has no permissions of its own.
//!
//! Start at [`Console::start`], then read `site.rs`, which handles a request before it reaches a page.
//!
//! # Adding a page
//!
//! A page is one file in `pages/` with a `PAGE` constant, and one entry in `pages/mod.rs`. It receives a `PageContext`: the
//! user's client, the path and query parameters, and the submitted form. It returns markup built from the components in
//! `parts/`; `maud` escapes all text. A page may change something only if `visit.form` is set, which means that the
//! form's token has been verified. If it returns an error for a form, it is shown again below that error, and fills in
//! its fields with `entered`. A form takes effect once (`submissions.rs`), and a change that cannot be undone goes through
//! a preview (`plan.rs`).
#![forbid(unsafe_code)]

mod connector;
mod copy_speeds;
mod lag;
mod load;
mod memory;
mod page;
mod page_error;
mod pages;
mod parts;
mod permissions;
mod plan;
mod proxy;
mod queries;
mod random;
mod record_counts;
mod schemas;
mod session;
mod shared_snapshots;
mod site;
mod submissions;

use std::io;
use std::sync::Arc;

use milena_auth::LocalBroker;
use milena_config::{NodeConfig, keys};
use milena_web::{Address, Options, Pairs, Server};

pub use connector::{Connector, NodeListener};
use memory::ConsoleMemory;
use proxy::Proxies;
pub use schemas::SchemaSource;
use session::Sessions;
use site::Site;

/// A running console. It stops when it is dropped.
pub struct Console {
    _server: Server,
    /// The address for browsers. It is logged, so it includes a generated token but never a configured one.
    pub url: String,
}

impl Console {
    /// Starts the console if `console.listener` is set. `listeners` holds the node's listeners, which must be serving.
    pub fn start(
        config: &NodeConfig,
        listeners: &[NodeListener],
        broker: Arc<dyn LocalBroker>,
        schemas: Option<SchemaSource>,
        memory_budget_bytes: u64,
    ) -> Option<Result<Console, String>> {
        let listener = config.get(keys::CONSOLE_LISTENER)?.trim();
        if listener.is_empty() {
            return None;
        }
        let memory = ConsoleMemory::new(memory_budget_bytes);
        let started = Console::start_at(listener, config, listeners, broker, schemas, memory);
        Some(started.map_err(|reason| format!("console.listener={listener}: {reason}")))
    }

    fn start_at(
        listener: &str,
        config: &NodeConfig,
        listeners: &[NodeListener],
        broker: Arc<dyn LocalBroker>,
        schemas: Option<SchemaSource>,
        memory: ConsoleMemory,
    ) -> Result<Console, String> {
        let address: Address = listener.parse()?;
        let connector = Connector::from_config(config, listeners, broker)?;
        let mut proxies = Proxies::from_config(config)?;
        let to_message = |error: io::Error| error.to_string();
        let socket = address.bind().map_err(to_message)?;
        let bound_address = socket.local_addr().map_err(to_message)?;
        let is_public = !bound_address.ip().to_canonical().is_loopback();
        proxies.is_proxy_required = is_public && connector.requires_login() && !address.tls;
        if proxies.is_proxy_required {
            proxies.trusted.require(keys::CONSOLE_PROXIES.name())?;
        }
        let token_from_config = configured_token(config, &connector);
        let needs_token = (is_public || proxies.is_behind_proxy()) && !connector.requires_login();
        let generated_token = (needs_token && token_from_config.is_none()).then(random::token);
        let generated_token = generated_token.transpose().map_err(to_message)?;
        let mut options = Options::named("console");
        options.hosts = [allowed_hosts(&address, listeners), proxies.hosts.clone()].concat();
        if address.tls {
            options.tls = Some(connector.certificate(config)?);
        }
        let sessions = Sessions::new(token_from_config.or(generated_token.as_deref()));
        let host = match address.host.as_str() {
            "" | "0.0.0.0" | "::" => "localhost".to_owned(),
            host => host.to_owned(),
        };
        let port = bound_address.port();
        let mut url = Address {
            host,
            port,
            ..address
        }
        .to_string();
        if let Some(token) = generated_token {
            let token = Pairs(vec![("token".into(), token)]).encode();
            url += &format!("/login?{token}");
        }
        let site = Arc::new(Site::new(
            config, connector, sessions, proxies, port, schemas, memory,
        )?);
        let handle = move |request| site.clone().handle(request);
        let server = Server::start(socket, options, Arc::new(handle)).map_err(to_message)?;
        Ok(Console {
            _server: server,
            url,
        })
    }
}

/// `console.token`, if it applies.
fn configured_token<'a>(config: &'a NodeConfig, connector: &Connector) -> Option<&'a str> {
    let token = config.originals().get("console.token")?.trim();
    if token.is_empty() {
        return None;
    }
    if connector.requires_login() {
        tracing::warn!("console.token is ignored: users log in with their passwords");
        return None;
    }
    Some(token)
}

/// The host names that browsers may use for this node.
fn allowed_hosts(address: &Address, listeners: &[NodeListener]) -> Vec<String> {
    let advertised_hosts = listeners
        .iter()
        .map(|listeners| listeners.advertised.host.clone());
    advertised_hosts.chain([address.host.clone()]).collect()
}
