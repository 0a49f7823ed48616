//! The names of this machine.

use std::sync::OnceLock;
use std::sync::mpsc::channel;
use std::time::Duration;

use dns_lookup::{AddrInfoHints, getaddrinfo};
use milena_config::NodeConfig;
use tracing::warn;

/// How long startup waits for an unresponsive name server.
const DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// What `hostname` prints.
pub fn name() -> String {
    let name = rustix::system::uname();
    name.nodename().to_string_lossy().into_owned()
}

/// The name for listeners that advertise no host. A name server is asked only if there is such a listener.
pub fn advertised_name(config: &NodeConfig) -> String {
    let brokers = config.advertised_broker_listeners();
    let controllers = config.advertised_controller_listeners();
    if brokers
        .iter()
        .chain(&controllers)
        .any(|endpoint| endpoint.host.is_empty())
    {
        fully_qualified_name()
    } else {
        name()
    }
}

/// The fully qualified name, since machines in other domains cannot resolve the short one.
pub fn fully_qualified_name() -> String {
    static FULLY_QUALIFIED_NAME: OnceLock<String> = OnceLock::new();
    let look_up = || {
        let short = name();
        let Some(canonical) = canonical_name(short.clone()) else {
            warn!(
                "this machine's name {short} does not resolve, so clients and other nodes may be unable to connect: \
                 set a host in advertised.listeners"
            );
            return short;
        };
        // `/etc/hosts` often lists the machine's name as an alias of `localhost`.
        if canonical.starts_with(&format!("{short}.")) {
            canonical
        } else {
            short
        }
    };
    FULLY_QUALIFIED_NAME.get_or_init(look_up).clone()
}

fn canonical_name(name: String) -> Option<String> {
    let look_up = move || {
        let hints = AddrInfoHints {
            flags: libc::AI_CANONNAME,
            ..AddrInfoHints::default()
        };
        let mut found = getaddrinfo(Some(&name), None, Some(hints)).ok()?;
        Some(found.next()?.ok()?.canonname.unwrap_or(name))
    };
    let (sender, found) = channel();
    std::thread::Builder::new()
        .spawn(move || sender.send(look_up()))
        .ok()?;
    found.recv_timeout(DNS_LOOKUP_TIMEOUT).ok()?
}
