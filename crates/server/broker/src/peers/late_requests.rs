//! Recognizes a request to the controller that arrives after its own retry.
//!
//! These requests have no epoch that orders them. A late heartbeat could unfence a broker that has stopped, and a late
//! Envelope could restore a deleted ACL. But a node of Milena or Apache Kafka has one connection for each of these APIs,
//! and opens the next only after it has abandoned that one. A request is therefore late if its sender has already used
//! a newer connection. If the sender is still there, closing the older one only makes it connect again and retry.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use milena_base::BrokerId;
use milena_protocol::ApiKey;

use crate::events::caller::Caller;
use crate::events::reply::ConnectionId;

/// A request may name any node id.
const SENDERS_MAX: usize = 10_000;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Sender {
    node: BrokerId,
    api: i16,
    /// The request is not authorized yet, so it must not affect those of other principals.
    principal: String,
}

impl Sender {
    fn of(caller: &Caller, api: ApiKey) -> Option<Sender> {
        let is_unordered = matches!(
            api,
            ApiKey::Envelope
                | ApiKey::BrokerHeartbeat
                | ApiKey::BrokerRegistration
                | ApiKey::ControllerRegistration
                | ApiKey::AssignReplicasToDirs
        );
        let client_id = caller.client_id.as_deref().filter(|_| is_unordered)?;
        Some(Sender {
            node: client_id.parse().ok()?,
            api: api.code(),
            principal: caller.principal().to_owned(),
        })
    }
}

#[derive(Default)]
pub(crate) struct NewestConnections(Mutex<BTreeMap<Sender, ConnectionId>>);

impl NewestConnections {
    /// Records the connection of a request. Returns false if the request is late.
    pub fn admit(&self, caller: &Caller, api: ApiKey) -> bool {
        let Some(sender) = Sender::of(caller, api) else {
            return true;
        };
        let connection = caller.to.connection;
        let mut senders = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if senders.len() >= SENDERS_MAX && !senders.contains_key(&sender) {
            return true;
        }
        let newest = senders.entry(sender).or_insert(connection);
        *newest = connection.max(*newest);
        *newest == connection
    }
}
