//! The calls for sockets, threads and process statistics that differ between operating systems.
//!
//! `linux` and `portable` have the same functions. macOS uses `portable`, and so does Linux with the feature
//! `portable`. Tests always compile it.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(test, not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    const SHORT: Duration = Duration::from_millis(5);
    const LONG: Duration = Duration::from_secs(20);

    fn check_timer(set: impl Fn(Duration) + Sync, wait: impl Fn(Duration) -> bool) {
        set(Duration::ZERO);
        assert!(wait(LONG));
        assert!(!wait(SHORT), "it expires once");
        set(Duration::ZERO);
        set(100 * LONG);
        assert!(!wait(SHORT), "it was postponed");
        std::thread::scope(|scope| {
            scope.spawn(|| set(SHORT));
            assert!(wait(LONG));
        });
    }

    #[test]
    fn timers_expire_once_at_their_latest_deadline() {
        let native = super::Timer::new().unwrap();
        check_timer(|delay| native.set(delay), |timeout| native.wait(timeout));
        let portable = super::portable::Timer::new().unwrap();
        check_timer(
            |delay| portable.set(delay),
            |timeout| portable.wait(timeout),
        );
    }
}
