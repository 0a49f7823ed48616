//! The redelivery delays of share groups.

use std::time::Duration;

use crate::own_keys::{
    DELAY, DELAY_MAX, MULTIPLIER, NOT_BEFORE_MAX, ExtensionKey, Owner, millis, number,
};

/// How long a share group delays the redelivery of released records.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReleaseDelays {
    /// The delay after the first delivery; zero disables it.
    pub first: Duration,
    pub multiplier: f64,
    pub max: Duration,
    /// The maximum delay that a `not-before` header may request. If zero, headers are not read.
    pub not_before_max: Duration,
}

impl ReleaseDelays {
    /// A group that sets none of the keys.
    pub const OFF: ReleaseDelays = ReleaseDelays {
        first: Duration::ZERO,
        multiplier: 1.0,
        max: Duration::ZERO,
        not_before_max: Duration::ZERO,
    };

    /// Reads the keys through `value`. Invalid values are treated as unset.
    pub fn of<'a>(value: impl Fn(&str) -> Option<&'a str>) -> ReleaseDelays {
        let of_key = |name: &str| {
            let key = ExtensionKey::of(Owner::Group, name).expect("the table has it");
            let set = value(name).filter(|set| key.check(set).is_ok());
            set.unwrap_or(key.default)
        };
        let span = |name: &str| Duration::from_millis(millis(of_key(name)).unwrap_or(0));
        ReleaseDelays {
            first: span(DELAY),
            multiplier: number(of_key(MULTIPLIER)).unwrap_or(1.0),
            max: span(DELAY_MAX),
            not_before_max: span(NOT_BEFORE_MAX),
        }
    }

    /// Whether all delays are disabled, as in Apache Kafka.
    pub fn is_off(&self) -> bool {
        self.first.is_zero() && self.not_before_max.is_zero()
    }

    /// The delay for a record that has been delivered this many times.
    pub fn after(&self, deliveries: i16) -> Duration {
        let more = i32::from(deliveries.max(1)) - 1;
        let seconds = self.first.as_secs_f64() * self.multiplier.powi(more);
        if seconds < self.max.as_secs_f64() {
            Duration::from_secs_f64(seconds)
        } else {
            self.max
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_grows_up_to_its_maximum() {
        let set = |key: &str| match key {
            DELAY => Some("100"),
            MULTIPLIER => Some("3"),
            DELAY_MAX => Some("1000"),
            _ => None,
        };
        let delays = ReleaseDelays::of(set);
        let millis = [1, 2, 3, 4, i16::MAX].map(|count| delays.after(count).as_millis());
        assert_eq!(millis, [100, 300, 900, 1000, 1000]);
        assert!(ReleaseDelays::of(|_| None).is_off());
        assert!(ReleaseDelays::of(|_| Some("nonsense")).is_off());
    }
}
