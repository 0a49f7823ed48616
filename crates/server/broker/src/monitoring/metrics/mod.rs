//! The metrics that this node exports, under Kafka's names. Each file covers one subject and has a `collect` function
//! that passes its families to the sink.
//!
//! A family is omitted if its value is unknown. Each series comes from one node: a partition's from its leader, and a
//! group's from its coordinator.

mod alerts;
mod audit;
mod backup;
mod broker_topics;
mod controller;
mod damage;
mod demotions;
mod followers;
mod groups;
mod log_dirs;
mod mailboxes;
mod memory;
mod network;
mod partitions;
mod process;
mod quorum;
mod quotas;
mod remote_reads;
mod replica_manager;
mod replicas;
mod requests;
mod server;
mod shares;
mod status;
mod tiering;
mod topics;
mod waiting;

use milena_base::Now;
use milena_metrics::Sink;

use crate::broker::Broker;
pub use groups::needs_lag_sample;
pub use memory::{broker_pools, report_refusals};
pub use replica_manager::producer_id_count;
pub use status::{LivenessReport, liveness, readiness};

/// Collects all metrics. This never blocks requests: expensive values are computed from copies, without holding locks.
pub fn collect(broker: &Broker, now: Now, sink: &mut dyn Sink) {
    requests::collect(broker, now.mono, sink);
    if let Some(machine) = broker.view.counts.machine.get() {
        network::collect(broker, &machine, sink);
        memory::collect(broker, &machine, sink);
        process::collect(&machine.process, sink);
    }
    server::collect(broker, sink);
    waiting::collect(broker, sink);
    quotas::collect(broker, now.mono, sink);
    broker_topics::collect(broker, sink);
    remote_reads::collect(broker, now.mono, sink);
    log_dirs::collect(broker, now.mono, sink);
    damage::collect(broker, sink);
    let replicas = replicas::snapshot(broker);
    replica_manager::collect(broker, &replicas, sink);
    partitions::collect(&replicas, sink);
    followers::collect(broker, sink);
    quorum::collect(broker, now, sink);
    mailboxes::collect(broker, now.mono, sink);
    controller::collect(broker, now, sink);
    demotions::collect(broker, sink);
    audit::collect(broker, now.mono, sink);
    shares::collect(broker, sink);
    tiering::collect(broker, now.mono, sink);
    backup::collect(broker, now.mono, sink);
    topics::collect(broker, sink);
    groups::collect(broker, now, sink);
    alerts::collect(broker, sink);
    broker.telemetry.clients.collect(now.mono, sink);
}
