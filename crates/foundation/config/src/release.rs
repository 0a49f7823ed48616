//! The redelivery delays of share groups.

use std::time::Duration;

use crate::extension_keys::{
    DELAY, DELAY_MAX, ExtensionKey, MULTIPLIER, NOT_BEFORE_MAX, Owner, millis, number,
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
    pub fn from_config<'a>(value: impl Fn(&str) -> Option<&'a str>) -> ReleaseDelays {
        let value_of = |name: &str| {
            let key = ExtensionKey::find(Owner::Group, name).expect("the table has it");
            let configured = value(name).filter(|configured| key.check(configured).is_ok());
            configured.unwrap_or(key.default)
        };
        let duration = |name: &str| Duration::from_millis(millis(value_of(name)).unwrap_or(0));
        ReleaseDelays {
            first: duration(DELAY),
            multiplier: number(value_of(MULTIPLIER)).unwrap_or(1.0),
            max: duration(DELAY_MAX),
            not_before_max: duration(NOT_BEFORE_MAX),
        }
    }

    /// Whether all delays are disabled, as in Apache Kafka.
    pub fn is_off(&self) -> bool {
        self.first.is_zero() && self.not_before_max.is_zero()
    }

    /// The delay for a record that has been delivered this many times.
    pub fn after(&self, deliveries: i16) -> Duration {
        let exponent = i32::from(deliveries.max(1)) - 1;
        let seconds = self.first.as_secs_f64() * self.multiplier.powi(exponent);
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
        let configured = |key: &str| match key {
            DELAY => Some("100"),
            MULTIPLIER => Some("3"),
            DELAY_MAX => Some("1000"),
            _ => None,
        };
        let delays = ReleaseDelays::from_config(configured);
        let millis = [1, 2, 3, 4, i16::MAX].map(|count| delays.after(count).as_millis());
        assert_eq!(millis, [100, 300, 900, 1000, 1000]);
        assert!(ReleaseDelays::from_config(|_| None).is_off());
        assert!(ReleaseDelays::from_config(|_| Some("nonsense")).is_off());
    }
}
