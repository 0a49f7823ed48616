//! A bar chart of the last hour, with one bar per minute.

use maud::{Html, html};

const CHART_MINUTES: i16 = 60;
const HEIGHT: f64 = 100.0;
/// A minute with the value 0 differs from a minute without a value.
const BAR_HEIGHT_MIN: f64 = 2.0;

/// `values` are pairs of minutes ago and value. `format` writes a value with its unit.
pub fn last_hour_chart(title: &str, values: &[(i16, i64)], format: fn(i64) -> String) -> Html {
    let peak = values.iter().map(|(_, value)| *value).max().unwrap_or(0);
    let summary = format!("{title}: peak {}", format(peak));
    let height = |value: i64| {
        (HEIGHT * value as f64 / peak.max(1) as f64)
            .round()
            .max(BAR_HEIGHT_MIN)
    };
    html! {
        figure.chart {
            figcaption { (summary) }
            (value_axis(Some(peak), format))
            svg viewBox={ "0 0 " (CHART_MINUTES + 1) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(summary) {
                @for &(ago, value) in values {
                    rect x=(CHART_MINUTES.saturating_sub(ago)) y=(HEIGHT - height(value)) width="0.8" height=(height(value)) {
                        title { (ago) " min ago: " (format(value)) }
                    }
                }
            }
            (time_axis(CHART_MINUTES.into()))
        }
    }
}

/// The labels of a chart's top, middle and bottom. The middle has none if rounding would make it wrong.
pub fn value_axis(peak: Option<i64>, format: fn(i64) -> String) -> Html {
    let top = peak.filter(|peak| *peak > 0);
    let middle = top
        .filter(|top| top % 2 == 0 || *top >= 100)
        .map(|top| top / 2);
    html! {
        div.axis.soft aria-hidden="true" {
            @for value in [top, middle] { span { (value.map(format).unwrap_or_default()) } }
            span { "0" }
        }
    }
}

pub fn time_axis(minutes: i32) -> Html {
    html! { div.times.soft { span { (minutes) " min ago" } span { (f64::from(minutes) / 2.0) " min ago" } span { "now" } } }
}
