//! The interface of this node for its console.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use milena_auth::{AuditLog, ForwardedClient, LocalBroker};

use crate::context::NodeContext;

pub struct InProcessBroker(pub Arc<NodeContext>);

impl fmt::Debug for InProcessBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InProcessBroker")
    }
}

impl LocalBroker for InProcessBroker {
    fn sign_claim(&self, client: &ForwardedClient) -> Bytes {
        let settings = &self.0.broker.view.settings;
        let now = self.0.clock.now();
        settings
            .forwarding_key
            .sign(settings.node, client, now.wall)
    }

    fn mechanism_for(&self, listener: &str, user: &str, password: &str) -> Option<&'static str> {
        self.0
            .broker
            .security
            .logins
            .mechanism_for(listener, user, password)
    }

    fn token_subject(&self, listener: &str, token: &str) -> Option<String> {
        self.0
            .broker
            .security
            .logins
            .token_subject(listener, token, self.now())
    }

    fn audit_log(&self) -> Option<Arc<AuditLog>> {
        self.0.broker.security.audit_log().cloned()
    }

    fn now(&self) -> milena_base::Now {
        self.0.clock.now()
    }

    fn reaches_every_broker(&self, listener: &str) -> bool {
        self.0.broker.security.logins.reaches_every_broker(listener)
    }

    fn tls_setting(&self, listener: &str, key: &str) -> Result<Option<String>, String> {
        let layers = self.0.broker.view.layers();
        let setting = self.0.certificates.setting(layers.current(), listener, key);
        setting.map_err(|error| error.to_string())
    }
}
