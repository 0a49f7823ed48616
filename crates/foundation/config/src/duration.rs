//! ISO 8601 durations such as `P1DT2H3M4.5S`, as Java's `Duration.parse` reads them: a day has 24 hours, there are no
//! longer units, and each part can have its own sign.
//!
//! Unlike Java, this also accepts `PT.5S` and any number of digits, because a metadata log can contain such values, and
//! one invalid value would discard all the settings of its group.

use std::sync::LazyLock;

use regex_lite::Regex;

const UNIT_SECONDS: [i128; 4] = [86_400, 3_600, 60, 1];

static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    let part = |unit| format!(r"(?:([-+]?\d+){unit})?");
    let [days, hours, minutes] = ['D', 'H', 'M'].map(part);
    let seconds = r"(?:([-+]?(?:\d+(?:[.,]\d*)?|\.\d+))S)?";
    Regex::new(&format!(
        "(?i)^[-+]?P{days}(?:T{hours}{minutes}{seconds})?$"
    ))
    .expect("it is well formed")
});

/// The duration in whole milliseconds. `None` if the text is invalid or the result does not fit.
pub fn iso_duration_ms(text: &str) -> Option<i64> {
    i64::try_from(iso_duration_nanos(text)? / 1_000_000).ok()
}

/// The result saturates.
pub(crate) fn iso_duration_nanos(text: &str) -> Option<i128> {
    if text.ends_with(['P', 'p', 'T', 't']) {
        return None;
    }
    let found = PATTERN.captures(text)?;
    let parts = found.iter().skip(1).zip(UNIT_SECONDS);
    let parts =
        parts.filter_map(|(number, unit)| Some(billionths(number?.as_str()).saturating_mul(unit)));
    Some(
        parts
            .fold(0, i128::saturating_add)
            .saturating_mul(sign(text)),
    )
}

fn billionths(number: &str) -> i128 {
    let digits = number.trim_start_matches(['-', '+']);
    let (whole, fraction) = digits.split_once(['.', ',']).unwrap_or((digits, ""));
    format!("{whole}{fraction:0<9.9}")
        .parse()
        .unwrap_or(i128::MAX)
        * sign(number)
}

fn sign(text: &str) -> i128 {
    if text.starts_with('-') { -1 } else { 1 }
}
