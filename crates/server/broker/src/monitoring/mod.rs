//! What a node measures and reports. Code throughout the broker updates the counters, the [`LagSampler`] samples the
//! coordinators into [`lag`], and [`metrics`] exports both.
//!
//! Each subfolder has its own layer in the crate: everything may use `counters`, while `metrics` reads everything.
//!
//! [`LagSampler`]: crate::mailbox::LagSampler

pub(crate) mod counters;
pub mod lag;
pub(crate) mod lag_sampler;
pub mod metrics;

pub use counters::Counts;
pub use counters::activity::{Activity, ActivityReport, DiskUse, STUCK_AFTER, WorkLabel};
pub use counters::certificates::ListenerCertificate;
pub use counters::machine::{ListenerTraffic, PoolUsage, ProcessStats, SystemStats};
pub use counters::requests::{RequestCounts, RequestKind, RequestTimer, RequestTimings};
