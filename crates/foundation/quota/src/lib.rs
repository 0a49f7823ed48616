//! Measures usage and computes the throttle time when a quota is exceeded. The caller supplies the time; this crate
//! does not depend on clients or configuration keys.
//!
//! Start at [`Rate`], a windowed average of bytes, time or connections. Controller mutations use a [`Bucket`].
//! [`ExpiringMap`] keeps a rate or a bucket per client in bounded memory.
#![forbid(unsafe_code)]

mod bucket;
mod rate;
mod recent;

use std::time::Duration;

pub use bucket::{Allowance, Bucket};
pub use rate::Rate;
pub use recent::ExpiringMap;

/// The sampling windows: `quota.window.num` and `quota.window.size.seconds`, or a similar pair of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    pub count: usize,
    pub size: Duration,
}

impl Windows {
    /// How long recorded usage is retained.
    pub fn total(self) -> Duration {
        self.size * self.count as u32
    }

    /// The shortest time that an average is taken over.
    pub fn shortest(self) -> Duration {
        self.size * self.count_min()
    }

    /// All missing windows but one count as elapsed time, so that an initial burst does not inflate the rate.
    fn count_min(self) -> u32 {
        self.count.max(2) as u32 - 1
    }
}

/// Converts seconds to a duration, saturating at the maximum.
fn seconds(count: f64) -> Duration {
    Duration::try_from_secs_f64(count.max(0.0)).unwrap_or(Duration::MAX)
}
