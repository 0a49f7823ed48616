//! Line charts of up to an hour.

use std::fmt::Write as _;

use maud::{Html, html};

use super::chart::{time_axis, value_axis};
use super::format_bytes;
use crate::load::{LoadHistory, SAMPLE_INTERVAL_SECONDS};

const WIDTH: i32 = 600;
const HEIGHT: f64 = 100.0;
/// A chart uses the shortest of these windows that holds its data.
const WINDOW_MINUTES: [i32; 5] = [2, 5, 15, 30, 60];

pub struct Series<'a> {
    pub name: &'a str,
    /// Seconds ago and value, newest first.
    pub points: Vec<(i32, i64)>,
    /// The line is interrupted between points that are further apart.
    pub step_seconds: i32,
}

/// `format` writes a value with its unit.
pub fn timeline(title: &str, all: &[Series<'_>], format: fn(i64) -> String) -> Html {
    let points = || all.iter().flat_map(|series| &series.points);
    let peak = points().map(|(_, value)| *value).max();
    let oldest = points().map(|(ago, _)| *ago).max().unwrap_or(0);
    let minutes = WINDOW_MINUTES
        .into_iter()
        .find(|minutes| minutes * 60 >= oldest)
        .unwrap_or(60);
    let peak_label = peak.map_or("no data".to_owned(), |peak| {
        format!("peak {}", format(peak))
    });
    html! {
        figure.chart.timeline {
            figcaption { b { (title) } span.soft { (peak_label) } }
            (value_axis(peak, format))
            svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label={ (title) ": " (peak_label) } {
                @for (index, series) in all.iter().enumerate() {
                    path class={ "series" (index) } d=(svg_path(series, minutes * 60, peak.unwrap_or(0))) {}
                }
            }
            (time_axis(minutes))
            ul.legend {
                @for (index, series) in all.iter().enumerate() {
                    @let current = series.points.first().filter(|(ago, _)| *ago <= series.step_seconds);
                    li class={ "series" (index) } { (series.name) " " b { (current.map_or("–".to_owned(), |(_, value)| format(*value))) } }
                }
            }
        }
    }
}

fn svg_path(series: &Series<'_>, window_seconds: i32, peak: i64) -> String {
    let mut path = String::new();
    let mut previous = None;
    for &(ago, value) in &series.points {
        let x = WIDTH - WIDTH * ago.clamp(0, window_seconds) / window_seconds;
        let y = HEIGHT - HEIGHT * value as f64 / peak.max(1) as f64;
        let is_connected = previous
            .replace(ago)
            .is_some_and(|newer| ago - newer <= series.step_seconds);
        // The line of length zero makes an isolated point visible.
        let _ = if is_connected {
            write!(path, "L{x} {y:.1}")
        } else {
            write!(path, "M{x} {y:.1}h0")
        };
    }
    path
}

pub fn format_byte_rate(bytes_per_second: i64) -> String {
    format!("{}/s", format_bytes(bytes_per_second))
}

/// The bytes that producers wrote and that consumers read, without replication.
pub fn throughput_chart(load: &LoadHistory) -> Html {
    let series = |name, points| Series {
        name,
        points,
        step_seconds: SAMPLE_INTERVAL_SECONDS,
    };
    let all = [
        series(
            "Bytes in",
            load.series(|sample| sample.bytes_in_per_sec, i64::saturating_add),
        ),
        series(
            "Bytes out",
            load.series(|sample| sample.bytes_out_per_sec, i64::saturating_add),
        ),
    ];
    timeline("Throughput", &all, format_byte_rate)
}

pub fn format_latency(micros: i64) -> String {
    if micros < 0 {
        "–".into()
    } else {
        format!("{:.1} ms", micros as f64 / 1000.0)
    }
}

/// The highest 99th percentile among the brokers.
pub fn produce_latency_chart(load: &LoadHistory, name: &str) -> Html {
    let series = Series {
        name,
        points: load.series(|sample| sample.produce_p99_micros, i64::max),
        step_seconds: SAMPLE_INTERVAL_SECONDS,
    };
    timeline("Produce latency (p99)", &[series], format_latency)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_samples_interrupt_the_line() {
        let series = Series {
            name: "",
            points: vec![(0, 4), (10, 2), (60, 0)],
            step_seconds: 10,
        };
        assert_eq!(svg_path(&series, 120, 4), "M600 0.0h0L550 50.0M300 100.0h0");
    }
}
