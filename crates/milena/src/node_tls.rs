//! Keeps the node's own clients on the certificates that its listeners currently use. The node's configuration holds
//! only the text that a config provider returned at startup.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_auth::LocalBroker;
use milena_client::ClientConfig;
use milena_config::TLS_STORES;

/// Makes a client, which was built from `properties`, use the current stores of a listener.
pub fn follow_listener(
    client: &mut ClientConfig,
    properties: BTreeMap<String, String>,
    broker: Arc<dyn LocalBroker>,
    listener: String,
) {
    client.reload_tls(move || {
        let mut properties = properties.clone();
        for key in TLS_STORES {
            match broker.tls_setting(&listener, key)? {
                Some(value) => properties.insert(key.into(), value),
                None => properties.remove(key),
            };
        }
        Ok(properties)
    });
}
