//! Simulates greedy clients and checks their resulting usage.

use std::time::Duration;

use milena_base::Instant;
use milena_quota::{Allowance, Bucket, ExpiringMap, Rate, Windows};
use proptest::prelude::*;

const KAFKA_WINDOWS: Windows = Windows {
    count: 11,
    size: Duration::from_secs(1),
};
const QUOTA: f64 = 1000.0;

fn ms(millis: u64) -> Instant {
    Instant::from_millis(millis)
}

/// Simulates a client that uses `amount` per request and obeys the throttle time. Returns the request times.
fn greedy(amount: f64, pause: u64, until: u64) -> Vec<u64> {
    let (mut rate, mut at, mut used) = (Rate::default(), 0, Vec::new());
    while at < until {
        rate.record(amount, KAFKA_WINDOWS, ms(at));
        used.push(at);
        let wait = rate.throttle_time(QUOTA, KAFKA_WINDOWS, ms(at));
        at += pause + wait.as_nanos().div_ceil(1_000_000) as u64;
    }
    used
}

#[test]
fn the_first_burst_is_ten_seconds_worth() {
    let mut rate = Rate::default();
    rate.record(10_000.0, KAFKA_WINDOWS, ms(0));
    assert_eq!(
        rate.throttle_time(QUOTA, KAFKA_WINDOWS, ms(0)),
        Duration::ZERO
    );
    rate.record(2_500.0, KAFKA_WINDOWS, ms(0));
    let wait = rate.throttle_time(QUOTA, KAFKA_WINDOWS, ms(0));
    assert_eq!(wait, Duration::from_millis(2_500));
    assert_eq!(
        rate.throttle_time(QUOTA, KAFKA_WINDOWS, ms(11_000)),
        Duration::ZERO
    );
    rate.record(1_000.0, KAFKA_WINDOWS, ms(20_000));
    let refused = rate.take(9_002.0, QUOTA, KAFKA_WINDOWS, ms(20_000));
    assert_eq!(refused, Err(Duration::from_millis(2)));
    let all = rate.take(9_000.0, QUOTA, KAFKA_WINDOWS, ms(20_000));
    assert_eq!(all, Ok(()), "what was refused was not counted");
}

#[test]
fn an_amount_above_all_windows_is_accepted_when_they_are_empty() {
    let mut rate = Rate::default();
    assert_eq!(rate.take(30_000.0, QUOTA, KAFKA_WINDOWS, ms(0)), Ok(()));
    let wait = rate.throttle_time(QUOTA, KAFKA_WINDOWS, ms(0));
    assert_eq!(wait, Duration::from_secs(20), "it is paid for behind");
    assert!(rate.take(1.0, QUOTA, KAFKA_WINDOWS, ms(10_999)).is_err());
}

#[test]
fn a_tiny_quota_saturates_the_throttle_time() {
    let mut rate = Rate::default();
    rate.record(1e9, KAFKA_WINDOWS, ms(0));
    assert_eq!(
        rate.throttle_time(f64::MIN_POSITIVE, KAFKA_WINDOWS, ms(0)),
        Duration::MAX
    );
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// Over 20 seconds, wherever they begin, a client has no more than its quota allows, the first ten seconds' worth, and what it
    /// overdraws in each of the two rounds.
    #[test]
    fn a_greedy_client_stays_within_its_quota(amount in 1.0..5_000.0, pause in 1_u64..400) {
        let used = greedy(amount, pause, 120_000);
        for (first, start) in used.iter().enumerate() {
            let within = used[first..].iter().take_while(|at| **at < start + 20_000);
            let sum = within.count() as f64 * amount;
            prop_assert!(sum <= 30.0 * QUOTA + 2.0 * amount, "{sum} from {start} on");
        }
        let mean = used.len() as f64 * amount / 120.0;
        let overdrawn = amount / KAFKA_WINDOWS.total().as_secs_f64();
        prop_assert!(mean <= QUOTA * 1.1 + overdrawn, "{mean} a second");
        // It also gets its full quota, unless it requests less.
        let requested = amount * 1000.0 / pause as f64;
        prop_assert!(mean >= QUOTA.min(requested) * 0.8, "{mean} a second of {requested}");
    }
}

#[test]
fn a_bucket_may_be_overdrawn_once_and_fills_again() {
    let draw = |bucket, strict, at| Allowance::new(bucket, 2.0, KAFKA_WINDOWS, strict, ms(at));
    let mut first = draw(Bucket::default(), true, 0);
    assert!(first.take(22.0) && first.take(8.0), "11 seconds' worth");
    assert!(!first.take(1.0));
    assert_eq!(first.throttle_time(), Duration::from_secs(4));
    let mut early = draw(first.into_bucket(), true, 3_999);
    assert!(!early.take(1.0));
    let mut old = draw(early.into_bucket(), false, 3_999);
    assert!(old.take(1.0), "an old client is served, and waits then");
    assert_eq!(old.throttle_time().as_millis(), 501);
    let mut late = draw(old.into_bucket(), true, 4_500);
    assert!(late.take(100.0));
    assert_eq!(
        late.throttle_time(),
        Duration::ZERO,
        "it was given what it wanted"
    );
}

#[test]
fn idle_clients_are_evicted_and_their_number_is_bounded() {
    let mut recent = ExpiringMap::<u32, u32>::new(Duration::from_secs(10), 100);
    let count = |recent: &mut ExpiringMap<u32, u32>, key: u32, at| {
        let value = recent.get(&key, ms(at));
        *value += 1;
        *value
    };
    count(&mut recent, 1, 0);
    count(&mut recent, 2, 0);
    for at in [9_000, 18_000, 27_000, 36_000] {
        count(&mut recent, 1, at);
    }
    assert_eq!(count(&mut recent, 1, 36_000), 6);
    assert_eq!(count(&mut recent, 2, 36_000), 1, "the count restarts");
    for key in 0..10_000 {
        count(&mut recent, key, 36_000);
        count(&mut recent, 1, 36_000);
        assert!(recent.len() <= 100);
    }
    assert!(count(&mut recent, 1, 36_000) > 10_000, "it is in use");
}
