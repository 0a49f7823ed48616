//! Checks of invariants at the places where state changes. Each check takes constant time.
//!
//! Tests and the simulator panic on a violation. A release logs and counts it, because the same records would otherwise
//! stop every replica.

use std::fmt::Arguments;
use std::sync::atomic::{AtomicU64, Ordering};

static VIOLATIONS: AtomicU64 = AtomicU64::new(0);

/// Checks a condition. The other arguments format the description of its violation.
#[macro_export]
macro_rules! invariant {
    ($condition:expr, $($description:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            $crate::report_violation(format_args!($($description)+));
        }
    };
}

/// The number of violations in this process.
pub fn invariant_violations() -> u64 {
    VIOLATIONS.load(Ordering::Relaxed)
}

/// Only [`invariant!`] calls this.
#[cold]
#[track_caller]
pub fn report_violation(description: Arguments<'_>) {
    let count = VIOLATIONS.fetch_add(1, Ordering::Relaxed) + 1;
    // A violation can recur with every request.
    if count <= 100 || count.is_power_of_two() {
        let location = std::panic::Location::caller();
        tracing::error!(%location, count, "an invariant is violated, which is a bug: {description}");
    }
    if cfg!(debug_assertions) {
        panic!("an invariant is violated: {description}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_is_counted_and_panics_in_tests() {
        invariant!(invariant_violations() == 0, "it holds");
        let violate = || {
            invariant!(invariant_violations() > 0, "it does not hold");
        };
        assert_eq!(
            std::panic::catch_unwind(violate).is_err(),
            cfg!(debug_assertions)
        );
        assert_eq!(invariant_violations(), 1);
    }
}
