//! The first image that this broker acts upon.
//!
//! A process that starts again is a new broker: until its registration is committed, the metadata speaks of the roles of an
//! earlier life, and to take those would be to write under their old epochs. Apache Kafka waits in the same way
//! (`BrokerServer`: publishers are installed once the controller counts the broker as caught up).

use milena_base::{Now, Offset};
use milena_metadata::{Delta, Image};
use tracing::info;

use super::Publisher;
use crate::events::reply::Outbox;

impl Publisher {
    /// Takes all roles at once, where it is time for them. Until then the image can be read, and nothing more.
    pub(super) fn begin(&mut self, now: Now, out: &mut Outbox) {
        if !self.caught_up || self.loader.image().provenance.offset < Offset::ZERO {
            return;
        }
        if let Some(incarnation) = self.incarnation {
            let known = self.loader.image().cluster.broker(self.me().0);
            let Some(known) = known.filter(|broker| broker.incarnation == incarnation) else {
                self.broker.view.set_image(self.loader.image().clone());
                return;
            };
            // The answer to the registration may be on its way yet. A fetch without the epoch would pass for one of a broker
            // that knows of none, and let a later life of this one into the in-sync replicas (KAFKA-14617).
            self.broker.view.set_broker_epoch(known.epoch);
        }
        let all = Delta::between(&Image::default(), self.loader.image());
        self.publish(&all, now, out);
        self.retire_strays(out);
        let offset = self.loader.image().provenance.offset.0;
        info!(offset, "metadata caught up");
    }
}
