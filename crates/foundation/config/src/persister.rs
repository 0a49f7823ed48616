//! Whether the state of share groups is stored: `group.share.persister.class.name`.

use crate::keys;
use crate::node::{NodeConfig, Problem, Warning};
use crate::typed_key::BrokerKey;

const CLASS: BrokerKey<String> = keys::GROUP_SHARE_PERSISTER_CLASS_NAME;
const STORES_NOTHING: [&str; 2] = [
    "",
    "org.apache.kafka.server.share.persister.NoOpStatePersister",
];

impl NodeConfig {
    /// If false, the state exists only in the memory of the partition leaders. Kafka uses this for tests.
    pub fn stores_share_state(&self) -> bool {
        !STORES_NOTHING.contains(&self.get(CLASS))
    }
}

pub(crate) fn check(config: &NodeConfig, warnings: &mut Vec<Warning>, problems: &mut Vec<Problem>) {
    if !config.stores_share_state() {
        warnings.push(Warning(format!(
            "{CLASS} stores nothing: a share group loses its progress on each leader change and when its last \
             member leaves"
        )));
    } else if !config.has_default(CLASS) {
        let message = "Java classes cannot be loaded; remove it".into();
        problems.push(config.problem(CLASS, message));
    }
}
