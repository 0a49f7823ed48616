//! The broker's budget for read-ahead that may be wasted.
//!
//! A download borrows from the budget, and the reader that receives its bytes repays them. Bytes that lose their lease
//! before that are wasted, and stay charged for a minute. So readers that stop waste at most one budget per minute.

use std::collections::VecDeque;
use std::time::Duration;

use milena_base::Instant;

/// How long wasted bytes stay charged.
const WASTE_CHARGE_TIME: Duration = Duration::from_mins(1);

pub(super) struct Budget {
    bytes_max: usize,
    /// The bytes that are borrowed or wasted.
    charged: usize,
    /// The wasted bytes with the ends of their charges, in ascending order.
    wasted: VecDeque<(Instant, usize)>,
}

impl Budget {
    pub fn new(bytes_max: usize) -> Budget {
        Budget {
            bytes_max,
            charged: 0,
            wasted: VecDeque::new(),
        }
    }

    /// How much a reader may borrow. All charges count against its `window`, so readers that have read little can
    /// together waste only little, and leave the rest of the budget to those that have read more.
    pub fn available(&self, window: usize) -> usize {
        self.bytes_max.min(window).saturating_sub(self.charged)
    }

    pub fn charge(&mut self, bytes: usize) {
        self.charged += bytes;
    }

    pub fn repay(&mut self, bytes: usize) {
        self.charged -= bytes;
    }

    /// Records that borrowed bytes will not be repaid.
    pub fn record_waste(&mut self, bytes: usize, now: Instant) {
        if bytes > 0 {
            self.wasted.push_back((now + WASTE_CHARGE_TIME, bytes));
        }
    }

    pub fn expire_waste(&mut self, now: Instant) {
        while let Some(&(_, bytes)) = self.wasted.front().filter(|(end, _)| *end <= now) {
            self.wasted.pop_front();
            self.charged -= bytes;
        }
    }
}
