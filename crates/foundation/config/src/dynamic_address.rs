//! `advertised.listeners.dynamic`: a single node whose advertised addresses can be changed while it runs.
//!
//! Kafka allowed this only with ZooKeeper. Testcontainers relies on it, because a container's published port is known
//! only after the start. The broker's registration keeps the addresses of the file, so other brokers would not see it.

use crate::alter::AlterError;
use crate::describe::Layers;
use crate::keys;
use crate::{Endpoint, NodeConfig};

pub const DYNAMIC_ADDRESS: &str = keys::ADVERTISED_LISTENERS_DYNAMIC.name();
pub(crate) const ADVERTISED: &str = keys::ADVERTISED_LISTENERS.name();

impl Layers {
    /// Whether `name` is `advertised.listeners`, and this node allows changing it.
    pub(crate) fn is_dynamic_address(&self, name: &str) -> bool {
        name == ADVERTISED && self.fixed.get(keys::ADVERTISED_LISTENERS_DYNAMIC)
    }

    /// The address of a listener according to the dynamic value of `advertised.listeners`, if there is one.
    pub fn dynamic_address(&self, listener: &str) -> Option<Endpoint> {
        self.dynamic_broker.get(ADVERTISED)?;
        let mut endpoints = self.current.advertised_broker_listeners().into_iter();
        endpoints.find(|endpoint| endpoint.listener == listener && is_complete(endpoint))
    }

    /// Checks that a dynamic value has a complete address for each advertised listener of the file.
    pub(crate) fn check_dynamic_address(&self, new: &NodeConfig) -> Result<(), AlterError> {
        let new = new.advertised_broker_listeners();
        for old in self.fixed.advertised_broker_listeners() {
            if !new
                .iter()
                .any(|new| new.listener == old.listener && is_complete(new))
            {
                return Err(AlterError::request(format!(
                    "{ADVERTISED} must have a host and a port for listener {}",
                    old.listener
                )));
            }
        }
        Ok(())
    }
}

fn is_complete(endpoint: &Endpoint) -> bool {
    !endpoint.host.is_empty() && endpoint.port != 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Properties;
    use crate::alter::{ConfigChanges, ConfigValues};

    const FILE: &str = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
        controller.quorum.voters=1@localhost:9094\nlisteners=A://:9092,B://:9093,C://:9094\n\
        listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT\ninter.broker.listener.name=A\n";
    const ENABLED: &str = "advertised.listeners.dynamic=true\n";
    const CHANGED: &str = "A://localhost:9092,B://127.0.0.1:32768";

    fn layers(extra: &str) -> Option<Layers> {
        let properties = Properties::parse([FILE, extra].concat().as_bytes()).unwrap();
        Some(Layers::new(
            NodeConfig::from_properties(&properties).ok()?.0,
        ))
    }

    fn accepts(extra: &str, per_broker: bool, value: &str) -> bool {
        let changes = ConfigChanges::from([(ADVERTISED.into(), Some(value.into()))]);
        let layers = layers(extra).unwrap();
        layers
            .check_broker_change(per_broker, &ConfigValues::new(), &changes)
            .is_ok()
    }

    #[test]
    fn a_change_needs_the_key_a_broker_id_and_complete_addresses() {
        assert!(accepts(ENABLED, true, CHANGED));
        assert!(!accepts("", true, CHANGED));
        assert!(!accepts(ENABLED, false, CHANGED));
        for value in [
            "A://a:1",
            "A://a:1,B://:2",
            "A://a:1,B://b:0",
            "A://a:1,B://0.0.0.0:2",
            "A://a:1,B://b:2,D://d:3",
            "a",
        ] {
            assert!(!accepts(ENABLED, true, value), "{value}");
        }
    }

    // Sees: advertised.listeners.dynamic
    #[test]
    fn a_stored_value_applies_only_with_the_key() {
        let port = |extra, stored: &ConfigValues| {
            let (layers, _) = layers(extra)
                .unwrap()
                .with_dynamic(&ConfigValues::new(), stored);
            layers.dynamic_address("B").map(|endpoint| endpoint.port)
        };
        let stored = ConfigValues::from([(ADVERTISED.into(), CHANGED.into())]);
        assert_eq!(port(ENABLED, &stored), Some(32768));
        assert_eq!(port("", &stored), None);
        assert_eq!(port(ENABLED, &ConfigValues::new()), None);
    }

    #[test]
    fn a_node_of_a_larger_cluster_refuses_the_key() {
        let voters = "controller.quorum.voters=1@localhost:9094,2@other:9094\n";
        assert!(layers(voters).is_some());
        assert!(layers(&[voters, ENABLED].concat()).is_none());
    }
}
