//! `console` shows a cluster in the browser. It is a client of its own node and of the others, over their ordinary listeners, with the login of whoever
//! looks at a page: so it may do no more than that user, and the audit log names them. It has no right of its own.
//!
//! Start at [`Console::start`], then read `site.rs`: what happens before a page sees a request.
//!
//! # A new page
//!
//! A page is one file in `pages/` with a `PAGE`, and a line in the table of `pages/mod.rs`. It gets a [`Visit`]: the user's own client, what stands in the
//! address, and the form that was sent. It returns markup, made of the parts in `parts/`: tables, forms, facts, and the command line that does the same.
//! `maud` escapes whatever it is given. A page changes something only where `visit.form` is there: then the user has pressed a button on this site.
#![forbid(unsafe_code)]

mod ask;
mod pages;
mod parts;
mod proxy;
mod random;
mod schemas;
mod session;
mod site;
mod trouble;
mod visit;
mod way_in;

use std::io;
use std::sync::Arc;

use milena_auth::LocalBroker;
use milena_config::NodeConfig;
use milena_web::{Address, Options, Pairs, Server};

use proxy::Proxies;
pub use schemas::SchemaSource;
use session::Sessions;
use site::Site;
pub use way_in::{Own, WayIn};

/// A running console. It ends when it is dropped.
pub struct Console {
    _server: Server,
    /// The address for browsers. It is logged, so it includes a generated token but never a configured one.
    pub url: String,
}

impl Console {
    /// Starts the console that `console.listener` asks for, if it does. `own` are the node's listeners, once they serve. The error says why there is none.
    pub fn start(
        config: &NodeConfig,
        own: &[Own],
        broker: Arc<dyn LocalBroker>,
        schemas: Option<SchemaSource>,
    ) -> Option<Result<Console, String>> {
        let listener = config.text("console.listener")?.trim();
        if listener.is_empty() {
            return None;
        }
        let started = Console::start_at(listener, config, own, broker, schemas);
        Some(started.map_err(|why| format!("console.listener={listener}: {why}")))
    }

    fn start_at(
        listener: &str,
        config: &NodeConfig,
        own: &[Own],
        broker: Arc<dyn LocalBroker>,
        schemas: Option<SchemaSource>,
    ) -> Result<Console, String> {
        let address: Address = listener.parse()?;
        let way_in = WayIn::of(config, own, broker)?;
        let mut proxies = Proxies::of(config)?;
        let taken = |error: io::Error| error.to_string();
        let socket = address.bind().map_err(taken)?;
        let bound = socket.local_addr().map_err(taken)?;
        let is_open = !bound.ip().to_canonical().is_loopback();
        proxies.is_required = is_open && way_in.has_users() && !address.tls;
        if proxies.is_required && !proxies.has_trusted() {
            return Err("passwords would cross the network in plain text: use https:// or a loopback address, or set \
                        console.proxies to a proxy that terminates TLS".into());
        }
        let configured = configured_token(config, &way_in);
        let needs_token = (is_open || proxies.is_published()) && !way_in.has_users();
        let generated = (needs_token && configured.is_none()).then(random::token);
        let generated = generated.transpose().map_err(taken)?;
        let mut options = Options::named("console");
        options.hosts = [hosts(&address, own), proxies.hosts.clone()].concat();
        if address.tls {
            options.tls = Some(way_in.certificate(config)?);
        }
        let sessions = Sessions::new(configured.or(generated.as_deref()));
        let host = match address.host.as_str() {
            "" | "0.0.0.0" | "::" => "localhost".to_owned(),
            host => host.to_owned(),
        };
        let port = bound.port();
        let mut url = Address {
            host,
            port,
            ..address
        }
        .to_string();
        if let Some(token) = generated {
            let token = Pairs(vec![("token".into(), token)]).encode();
            url += &format!("/login?{token}");
        }
        let site = Arc::new(Site::new(way_in, sessions, proxies, port, schemas)?);
        let answer = move |request| site.clone().answer(request);
        let server = Server::start(socket, options, Arc::new(answer)).map_err(taken)?;
        Ok(Console {
            _server: server,
            url,
        })
    }
}

/// `console.token`, if it applies.
fn configured_token<'a>(config: &'a NodeConfig, way_in: &WayIn) -> Option<&'a str> {
    let token = config.originals().get("console.token")?.trim();
    if token.is_empty() {
        return None;
    }
    if way_in.has_users() {
        tracing::warn!("console.token is ignored: users log in with their passwords");
        return None;
    }
    Some(token)
}

/// The names under which browsers find this node.
fn hosts(address: &Address, own: &[Own]) -> Vec<String> {
    let advertised = own.iter().map(|own| own.advertised.host.clone());
    advertised.chain([address.host.clone()]).collect()
}
