//! `share.auto.offset.reset`: where a share group begins a partition.

use std::time::Duration;

/// Where a share group begins a partition that it has not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Latest,
    Earliest,
    /// At the first record that is not older than this.
    Ago(Duration),
}

impl OffsetReset {
    /// Parses a validated value. An invalid value gives `Latest`.
    pub fn parse(text: &str) -> OffsetReset {
        match (text, text.strip_prefix("by_duration:").and_then(duration)) {
            (_, Some(duration)) => OffsetReset::Ago(duration),
            ("earliest", None) => OffsetReset::Earliest,
            _ => OffsetReset::Latest,
        }
    }
}

/// An ISO 8601 duration of days, hours, minutes and seconds.
fn duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let mut seconds = 0.0;
    let mut number = String::new();
    for letter in text.strip_prefix('P')?.chars() {
        let unit = match letter {
            '0'..='9' | '.' => {
                number.push(letter);
                continue;
            }
            'T' => continue,
            'D' => 86_400.0,
            'H' => 3_600.0,
            'M' => 60.0,
            'S' => 1.0,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * unit;
        number.clear();
    }
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_days_hours_minutes_and_seconds() {
        for (text, ms) in [
            ("PT0S", 0),
            ("P1DT2H3M4.5S", 93_784_500),
            ("pt90m", 5_400_000),
        ] {
            let reset = OffsetReset::parse(&format!("by_duration:{text}"));
            assert_eq!(reset, OffsetReset::Ago(Duration::from_millis(ms)));
        }
        assert_eq!(OffsetReset::parse("earliest"), OffsetReset::Earliest);
        assert_eq!(OffsetReset::parse("latest"), OffsetReset::Latest);
    }
}
