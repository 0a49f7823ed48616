//! Parses the times of the reset flags: `2020-01-31T12:00:00.000`, and ISO 8601 durations.

use milena_base::DateTimeParts;

/// Parses `YYYY-MM-DDThh:mm:ss.sss`, in UTC or with a zone suffix (`Z`, `+hh`, `+hh:mm`), to milliseconds since the
/// epoch. Error messages match Kafka's.
pub fn datetime(text: &str) -> Result<i64, String> {
    let Some((_, time)) = text.split_once('T') else {
        return Err(
            "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format".into(),
        );
    };
    let zoned = time.contains(['+', '-', 'Z']);
    let text = format!("{text}{}", if zoned { "" } else { "Z" });
    parse_datetime(&text).ok_or_else(|| format!("Unparseable date: \"{text}\""))
}

/// Kafka requires the digits after the seconds, and reads them as a number of milliseconds, so `.5` is 5 ms.
fn parse_datetime(text: &str) -> Option<i64> {
    let (_, fraction) = text.split_once('.')?;
    let millis = fraction
        .split(|c: char| !c.is_ascii_digit())
        .next()?
        .parse()
        .ok()?;
    // Java prints the name of a zone in brackets after its offset, and Kafka ignores it.
    let mut parts = DateTimeParts::parse(text.split('[').next()?)?;
    parts.offset?;
    parts.date.filter(|date| date.year() > 0)?;
    parts.time = Some(parts.time?.replace_millisecond(millis).ok()?);
    Some(parts.timestamp().0)
}

/// Parses an ISO 8601 duration to milliseconds. Error messages match Kafka's.
pub fn duration(text: &str) -> Result<i64, String> {
    milena_config::iso_duration_ms(text).ok_or_else(|| "Text cannot be parsed to a Duration".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_in_kafka() {
        let rows = include_str!("../../../tests/kafka_datetimes.txt").lines();
        let mut differences = Vec::new();
        for row in rows.filter(|row| !row.is_empty() && !row.starts_with('#')) {
            let cells = Vec::from_iter(row.split_whitespace());
            let result = datetime(cells[0]).map_or("invalid".into(), |ms| ms.to_string());
            if result != cells[cells.len() - 1] {
                differences.push(format!("{row}: {result}"));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }

    #[test]
    fn the_name_of_a_zone_is_not_taken_for_utc() {
        assert!(datetime("2020-01-01T00:00:00.000[Europe/Paris]").is_err());
    }
}
