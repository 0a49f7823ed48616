//! `health` decides whether a log directory, a peer, this node or another broker is well. It does no I/O and reads no
//! clock: its owners pass in counters, responses and the time, and carry out the results.
//!
//! | Question | Type | Owner |
//! |---|---|---|
//! | Was this process paused? | [`PauseDetector`] | Each timer that measures waits |
//! | Does a log directory respond? | [`Directory`] | The watchdog |
//! | Can another replica take over from it? | [`Successors`] | The watchdog |
//! | Which peers are probed, and how are they? | [`Peers`] and [`Voters`] | The lifecycle |
//! | Do the peers reach this node since it started? | [`PeerWait`] | Its [`NodeStatus`] |
//! | Is this node live and ready, and may it act as a leader? | [`NodeStatus`] | All threads |
//! | Which broker is sick? | [`Reports`] and [`Diagnosis`] | The active controller |
//!
//! Start at [`NodeStatus`]. The transcripts in `tests/transcripts` show each of them at work.
#![forbid(unsafe_code)]

mod ack_hold;
mod diagnosis;
mod directory;
mod disk;
mod link;
mod mode;
mod pause;
mod peer_wait;
mod peers;
mod reports;
mod status;
mod successors;
mod thresholds;
mod voters;
mod waits;

pub use ack_hold::{AckHold, Exposure, HoldLimits};
pub use diagnosis::{Diagnosis, Finding};
pub use directory::{DirState, Directory, IoCount, IoSample, STALLED_AFTER};
pub use disk::DiskHistory;
pub use mode::DemotionMode;
pub use pause::PauseDetector;
pub use peer_wait::{PEER_WAIT_MAX, PeerWait, WaitChange};
pub use peers::{Peers, Probe, ProbeKind};
pub use reports::{DAMAGED_PARTITIONS_MAX, Reports, Soundness};
pub use status::{Hang, Liveness, NodeFacts, NodeStatus, NotReady, ThreadFacts};
pub use successors::{DISK_EVIDENCE_AGE_MAX, Successors};
pub use thresholds::{HEALTH_WINDOW, is_suspicious};
pub use voters::Voters;

/// A time in the unit of the reports.
pub fn millis(time: std::time::Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
