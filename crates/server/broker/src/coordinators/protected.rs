//! The brokers that have reported that they reject a request which arrives after its retry.

use std::collections::BTreeMap;

use milena_base::BrokerId;
use milena_metadata::Image;

/// A report applies to one broker epoch, because the next process may be Apache Kafka.
#[derive(Default)]
pub(super) struct ProtectedBrokers(BTreeMap<BrokerId, i64>);

impl ProtectedBrokers {
    pub fn insert(&mut self, id: BrokerId, image: &Image) {
        if let Some(broker) = image.cluster.broker(id) {
            self.0.insert(id, broker.epoch);
        }
    }

    pub fn contains(&self, id: BrokerId, image: &Image) -> bool {
        let broker = image.cluster.broker(id);
        broker.is_some_and(|it| self.0.get(&id) == Some(&it.epoch))
    }
}
