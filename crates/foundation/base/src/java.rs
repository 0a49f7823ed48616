//! Reproduces Java behaviors. One is the iteration order of `HashMap` and `HashSet`, which determines the results of
//! Kafka's assignors. (Treeified bins, from eight collisions on, are not modeled.) The others are regex replacement,
//! which principal mapping rules rely on, and the text forms of some values.

use std::fmt::{Debug, LowerExp};

use ::time::UtcDateTime;
use ::time::macros::format_description;
use base64::engine::GeneralPurposeConfig;
use base64::engine::general_purpose::NO_PAD_INDIFFERENT;

use crate::Timestamp;

/// As in `java.util.Base64`, decoding requires no padding, and ignores the unused bits of the last character.
pub const LENIENT_BASE64: GeneralPurposeConfig =
    NO_PAD_INDIFFERENT.with_decode_allow_trailing_bits(true);

/// The default initial capacity of a map.
pub const DEFAULT_CAPACITY: usize = 16;

/// `String.hashCode()`.
pub fn string_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

/// `Date.toString()`, such as `Mon Nov 23 13:20:41 UTC 2026`. A time outside the years 1970 to 9999 is printed as 1970.
pub fn date_text(time: Timestamp) -> String {
    let format = format_description!(
        "[weekday repr:short] [month repr:short] [day] [hour]:[minute]:[second] UTC [year]"
    );
    let time =
        UtcDateTime::from_unix_timestamp(time.0.max(0) / 1000).unwrap_or(UtcDateTime::UNIX_EPOCH);
    time.format(format).expect("a time has all these parts")
}

/// `Double.toString` or `Float.toString`.
pub fn double_text(number: impl Copy + Debug + LowerExp + Into<f64>) -> String {
    let value: f64 = number.into();
    if value.is_nan() {
        return "NaN".into();
    }
    if value.is_infinite() {
        return if value > 0.0 {
            "Infinity".into()
        } else {
            "-Infinity".into()
        };
    }
    let size = value.abs();
    if size == 0.0 || (1e-3..1e7).contains(&size) {
        return format!("{number:?}");
    }
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let point = if digits.contains('.') { "" } else { ".0" };
    format!("{digits}{point}E{exponent}")
}

/// The table size after inserting this many entries into a map with the initial `capacity`.
pub fn grown_capacity(capacity: usize, len: usize) -> usize {
    let mut capacity = capacity.max(1);
    while len > capacity * 3 / 4 {
        capacity *= 2;
    }
    capacity
}

/// Reorders keys from insertion order to the iteration order of a map with the initial `capacity`.
///
/// In Java 25, a `HashSet` that copies a collection has the same table as one that grows from the default capacity.
/// Java 17 gives it twice the size for exactly 12, 24, 48, … elements, and so another order.
pub fn in_order<K>(keys: Vec<K>, capacity: usize, hash: impl Fn(&K) -> i32) -> Vec<K> {
    let capacity = grown_capacity(capacity, keys.len());
    let bin = |key: &K| {
        let hash = hash(key) as u32;
        (hash ^ (hash >> 16)) as usize & (capacity - 1)
    };
    let mut keys = keys;
    keys.sort_by_cached_key(bin);
    keys
}

/// Expands a replacement by Java's rules: `$12` is group 12 if it exists, otherwise group 1 followed by a 2; a
/// backslash escapes the next character. `groups` is the number of groups, including the whole match.
pub fn replacement<'a>(
    replacement: &str,
    groups: usize,
    group_text: impl Fn(usize) -> &'a str,
) -> String {
    let mut text = String::new();
    let mut rest = replacement.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\\' => text.extend(rest.next()),
            '$' => {
                let mut group = None;
                while let Some(digit) = rest.peek().and_then(|c| c.to_digit(10)) {
                    let longer = group.unwrap_or(0) * 10 + digit as usize;
                    if group.is_some() && longer >= groups {
                        break;
                    }
                    group = Some(longer);
                    rest.next();
                }
                match group {
                    Some(group) => text.push_str(group_text(group)),
                    None => text.push('$'),
                }
            }
            c => text.push(c),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_print_as_java_prints_them() {
        for (value, text) in [
            (0.0, "0.0"),
            (0.5, "0.5"),
            (100.0, "100.0"),
            (9_999_999.0, "9999999.0"),
            (1e7, "1.0E7"),
            (1e-3, "0.001"),
            (1e-4, "1.0E-4"),
            (f64::MAX, "1.7976931348623157E308"),
            (2_147_483_647.0, "2.147483647E9"),
            (-1.5, "-1.5"),
        ] {
            assert_eq!(double_text(value), text);
        }
    }

    /// Expected values are those of a JVM.
    #[test]
    fn hashes_match_java() {
        assert_eq!(string_hash(""), 0);
        assert_eq!(string_hash("uniform"), -286926412);
        assert_eq!(string_hash("été"), 227742);
    }
}
