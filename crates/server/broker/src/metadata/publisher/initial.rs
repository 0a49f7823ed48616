//! Publishes the first metadata image after startup.
//!
//! Until the new registration is committed, the metadata describes the roles of the previous process, and assuming them
//! would mean writing under stale epochs. Apache Kafka waits in the same way (`BrokerServer` installs its publishers
//! once the controller considers the broker caught up).

use milena_base::{Now, Offset};
use milena_metadata::{Delta, Image};
use tracing::info;

use super::Publisher;
use crate::events::reply::Outbox;

impl Publisher {
    /// Applies all roles once the broker is ready for them. Until then the image is only available for reading.
    pub(super) fn publish_initial(&mut self, now: Now, out: &mut Outbox) {
        if !self.caught_up || self.loader.image().provenance.offset < Offset::ZERO {
            return;
        }
        if let Some(incarnation) = self.incarnation {
            let registration = self.loader.image().cluster.broker(self.node_id());
            let Some(registration) =
                registration.filter(|broker| broker.incarnation == incarnation)
            else {
                self.broker.publish_image(self.loader.image().clone());
                return;
            };
            // The registration response may not have arrived yet. A fetch without the broker epoch would skip the epoch
            // check, and could let a later incarnation of this broker into the ISR (KAFKA-14617).
            self.broker.view.set_broker_epoch(registration.epoch);
        }
        let full_delta = Delta::between(&Image::default(), self.loader.image());
        self.find_lost_directories(&full_delta);
        self.find_unlocated_replicas(&full_delta);
        self.find_unfinished_moves(full_delta.image());
        self.broker
            .partitions
            .find_unfinished_copies(full_delta.image());
        self.publish(&full_delta, now, out);
        self.retire_stray_dirs(now, out);
        let offset = self.loader.image().provenance.offset.0;
        info!(offset, "metadata caught up");
    }
}
