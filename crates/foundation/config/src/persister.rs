//! Whether the state of share groups is stored: `group.share.persister.class.name`.

use crate::node::{NodeConfig, Problem, Warning};

const CLASS: &str = "group.share.persister.class.name";
const STORES_NOTHING: [&str; 2] = [
    "",
    "org.apache.kafka.server.share.persister.NoOpStatePersister",
];

impl NodeConfig {
    /// Otherwise only the leaders of partitions know it, in their memory. Kafka has that for tests.
    pub fn stores_share_state(&self) -> bool {
        !self
            .text(CLASS)
            .is_some_and(|class| STORES_NOTHING.contains(&class))
    }
}

pub(crate) fn check(config: &NodeConfig, warnings: &mut Vec<Warning>, problems: &mut Vec<Problem>) {
    if !config.stores_share_state() {
        warnings.push(Warning(format!(
            "{CLASS} stores nothing: a share group forgets how far it is with each new leader, and when its last member leaves"
        )));
    } else if !config.has_default(CLASS) {
        let message = "a Java class can't be loaded here; leave it out".into();
        problems.push(config.problem(CLASS, message));
    }
}
