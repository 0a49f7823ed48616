//! Reads amounts with units, which include everything that the console displays.

/// What a number measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quantity {
    Bytes,
    BytesPerSecond,
    /// In units of this many milliseconds.
    Duration(i64),
}

const SIZE_UNITS: [(&[&str], f64); 11] = [
    (&["b", "byte", "bytes"], 1.0),
    (&["kb"], 1e3),
    (&["mb"], 1e6),
    (&["gb"], 1e9),
    (&["tb"], 1e12),
    (&["pb"], 1e15),
    (&["kib"], (1_u64 << 10) as f64),
    (&["mib"], (1_u64 << 20) as f64),
    (&["gib"], (1_u64 << 30) as f64),
    (&["tib"], (1_u64 << 40) as f64),
    (&["pib"], (1_u64 << 50) as f64),
];
const DURATION_UNITS: [(&[&str], f64); 6] = [
    (&["ms", "millisecond", "milliseconds"], 1.0),
    (&["s", "sec", "secs", "second", "seconds"], 1e3),
    (&["m", "min", "minute", "minutes"], 6e4),
    (&["h", "hour", "hours"], 3.6e6),
    (&["d", "day", "days"], 8.64e7),
    (&["w", "week", "weeks"], 6.048e8),
];

impl Quantity {
    /// The size of a unit, in this quantity's own.
    fn factor(self, unit: &str) -> Option<f64> {
        let unit = unit.to_lowercase();
        let (units, name, own): (&[_], _, _) = match self {
            Quantity::Bytes => (&SIZE_UNITS, &*unit, 1),
            Quantity::BytesPerSecond => (&SIZE_UNITS, unit.trim_end_matches("/s"), 1),
            Quantity::Duration(unit_ms) => (&DURATION_UNITS, &*unit, unit_ms),
        };
        let (_, factor) = units.iter().find(|(names, _)| names.contains(&name))?;
        Some(factor / own as f64)
    }

    pub fn examples(self) -> &'static str {
        match self {
            Quantity::Bytes => "500 MiB, 2 GB",
            Quantity::BytesPerSecond => "10 MiB/s, 500 kB/s",
            Quantity::Duration(_) => "7 days, 1h 30m",
        }
    }
}

/// Splits `1,024.5 MiB and more` into the number, the word after it, and the rest.
fn split_term(text: &str) -> Option<(f64, &str, &str)> {
    let end_of =
        |text: &str, is_part: fn(char) -> bool| text.find(|c| !is_part(c)).unwrap_or(text.len());
    let (number, rest) = text.split_at(end_of(text, |c| c.is_ascii_digit() || ".,".contains(c)));
    // `1,5` is a decimal fraction in many countries, and must not become 15.
    let mut groups = number.split('.').next()?.split(',').skip(1);
    if groups.any(|group| group.len() != 3) {
        return None;
    }
    let rest = rest.trim_start();
    let (unit, rest) = rest.split_at(end_of(rest, |c| c.is_ascii_alphabetic() || c == '/'));
    Some((
        number.replace(',', "").parse().ok()?,
        unit,
        rest.trim_start(),
    ))
}

/// Turns a number as tables show it, such as `−1,000`, into `-1000`. Other texts keep their commas.
pub fn plain_number(text: &str) -> String {
    let text = text.replace('−', "-");
    match split_term(text.trim_start_matches('-')) {
        Some((_, "", "")) => text.replace(',', ""),
        _ => text,
    }
}

/// Parses `1,024`, `1.5 GiB` or `1 day 12 hours`. A number without a unit has the quantity's own.
pub fn parse_amount(text: &str, quantity: Quantity) -> Option<i64> {
    let mut rest = text.trim();
    if let Some((number, "", "")) = split_term(rest) {
        return (number.fract() == 0.0 && number < i64::MAX as f64).then_some(number as i64);
    }
    let mut sum = None;
    while !rest.is_empty() {
        let (number, unit, next) = split_term(rest)?;
        *sum.get_or_insert(0.0) += number * quantity.factor(unit)?;
        rest = next;
    }
    sum.filter(|sum| *sum < i64::MAX as f64)
        .map(|sum| sum.round() as i64)
}

/// The amount with which the text of a table's cell begins, in bytes or milliseconds if it has such a unit.
pub fn leading_amount(text: &str) -> Option<f64> {
    if text.starts_with("less than") {
        return Some(0.0);
    }
    let text = text
        .trim_start_matches("at least ")
        .trim_start_matches("up to ");
    let (sign, text) = text
        .strip_prefix('−')
        .map_or((1.0, text), |rest| (-1.0, rest));
    let first_word = text.split(' ').next()?;
    split_term(first_word.trim_end_matches(','))
        .filter(|(_, unit, rest)| unit.is_empty() && rest.is_empty())?;
    let (number, unit, _) =
        split_term(text).or_else(|| split_term(first_word.trim_end_matches(',')))?;
    let factor = Quantity::BytesPerSecond
        .factor(unit)
        .or_else(|| Quantity::Duration(1).factor(unit));
    Some(sign * number * factor.unwrap_or(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_need_a_unit_of_their_quantity() {
        let duration = |text| parse_amount(text, Quantity::Duration(1));
        assert_eq!(
            ["7", "1h30m", "1 day 12 hours"].map(duration),
            [7, 5_400_000, 129_600_000].map(Some)
        );
        assert_eq!(
            ["", "1,5 h", "1.5", "7 GiB", "1h 30", "days"].map(duration),
            [None; 6]
        );
        let rate = |text| parse_amount(text, Quantity::BytesPerSecond);
        assert_eq!(
            ["1,048,576", "1.0 MiB/s", "1mib"].map(rate),
            [Some(1 << 20); 3]
        );
    }

    #[test]
    fn cells_are_compared_by_their_amounts() {
        let cells = [
            "−10",
            "999 B",
            "1.0 KiB/s",
            "up to 1,800",
            "2 minutes ago",
            "1, 2",
        ];
        assert_eq!(
            cells.map(leading_amount),
            [-10.0, 999.0, 1024.0, 1800.0, 120_000.0, 1.0].map(Some)
        );
        assert_eq!(
            ["2024-orders", "10.0.0.1", "3d", "–"].map(leading_amount),
            [None; 4]
        );
    }
}
