//! Rate, average and maximum over roughly the last minute, like Kafka's sensors.

use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;

/// As in Kafka, there are two windows: the current and the previous one.
const WINDOW: Duration = Duration::from_secs(30);

/// A sensor for recent values. It takes a lock, so use it for at most a few thousand events per second.
#[derive(Debug, Default)]
pub struct WindowedStat(Mutex<Windows>);

#[derive(Debug, Default)]
struct Windows {
    current: Window,
    previous: Window,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    started_at: Instant,
    count: u64,
    sum: f64,
    max: f64,
}

impl WindowedStat {
    pub fn record(&self, value: f64, now: Instant) {
        let mut windows = self.0.lock().expect("no panic while held");
        if windows.current.count == 0 || now.since(windows.current.started_at) >= WINDOW {
            windows.previous = windows.current;
            windows.current = Window {
                started_at: now,
                ..Window::default()
            };
        }
        let window = &mut windows.current;
        window.count += 1;
        window.sum += value;
        window.max = match window.count {
            1 => value,
            _ => window.max.max(value),
        };
    }

    /// The sum of the values per second, or zero if there are no recent values.
    pub fn per_second(&self, now: Instant) -> f64 {
        let recent = self.recent(now);
        let Some(first) = recent.first() else {
            return 0.0;
        };
        let span = now.since(first.started_at).max(WINDOW);
        recent.iter().map(|window| window.sum).sum::<f64>() / span.as_secs_f64()
    }

    /// `None` if there are no recent values.
    pub fn average(&self, now: Instant) -> Option<f64> {
        let recent = self.recent(now);
        let count: u64 = recent.iter().map(|window| window.count).sum();
        let sum: f64 = recent.iter().map(|window| window.sum).sum();
        (count > 0).then(|| sum / count as f64)
    }

    /// `None` if there are no recent values.
    pub fn max(&self, now: Instant) -> Option<f64> {
        self.recent(now)
            .iter()
            .map(|window| window.max)
            .reduce(f64::max)
    }

    /// The windows that are not too old, the oldest first.
    fn recent(&self, now: Instant) -> Vec<Window> {
        let windows = self.0.lock().expect("no panic while held");
        let is_recent = |w: &Window| w.count > 0 && now.since(w.started_at) < 2 * WINDOW;
        let all = [windows.previous, windows.current];
        all.into_iter().filter(is_recent).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_expire_after_a_minute() {
        let at = |second: u64| Instant::from_millis(second * 1_000);
        let recent = WindowedStat::default();
        assert_eq!(recent.per_second(at(5)), 0.0);
        assert_eq!((recent.average(at(5)), recent.max(at(5))), (None, None));
        recent.record(30.0, at(10));
        recent.record(60.0, at(20));
        assert_eq!(recent.per_second(at(21)), 3.0, "half a minute at least");
        assert_eq!(recent.average(at(21)), Some(45.0));
        recent.record(0.0, at(45));
        assert_eq!(recent.max(at(46)), Some(60.0));
        assert_eq!(recent.average(at(46)), Some(30.0));
        assert_eq!(recent.average(at(71)), Some(0.0), "the first two are over");
        assert_eq!(recent.average(at(200)), None);
    }
}
