//! Finds what grows under a constant load. Such a leak can end with its connection or topic, and so leave no trace.

use std::time::Duration;

use super::usage::Sample;

/// With fewer, the median of a half would follow a single outlier.
pub const WINDOWS_MIN: usize = 6;

/// A few seconds of the load.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    pub usage: Sample,
    pub p999: Duration,
}

/// A figure's name, its value, and the percentage by which it may grow.
type Limit = (&'static str, fn(&Window) -> u64, u64);

const LIMITS: [Limit; 4] = [
    ("memory in KiB", |window| window.usage.memory, 10),
    ("open files", |window| window.usage.open_files, 10),
    ("files", |window| window.usage.files, 25),
    ("p99.9 in µs", |window| window.p999.as_micros() as u64, 100),
];

/// Describes each figure whose median has grown too much from the first half of the windows to the second.
pub fn find(windows: &[Window]) -> Vec<String> {
    let (first, second) = windows.split_at(windows.len() / 2);
    let drifted = LIMITS.iter().filter_map(|(name, figure, percent)| {
        let before = median(first, *figure);
        let after = median(second, *figure);
        (after * 100 > before * (100 + percent)).then(|| format!("{name}: {before} became {after}"))
    });
    drifted.collect()
}

fn median(windows: &[Window], figure: fn(&Window) -> u64) -> u64 {
    let mut values: Vec<u64> = windows.iter().map(figure).collect();
    values.sort_unstable();
    values[values.len() / 2]
}

#[test]
fn steady_growth_is_drift_and_one_spike_is_not() {
    let window = |memory| {
        let mut window = Window::default();
        window.usage.memory = memory;
        window
    };
    assert_eq!(
        find(&[100, 104, 108, 112, 116, 120].map(window)),
        ["memory in KiB: 104 became 116"]
    );
    assert!(find(&[100, 104, 100, 104, 900, 100].map(window)).is_empty());
}
