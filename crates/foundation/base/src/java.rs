//! Reproduces Java behaviors. One is the iteration order of `HashMap` and `HashSet`, which determines the results of
//! Kafka's assignors. (Treeified bins, from eight collisions on, are not modeled.) The others are regex replacement,
//! which principal mapping rules rely on, and the text forms of some values.

use ::time::UtcDateTime;
use ::time::macros::format_description;

use crate::Timestamp;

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

    /// Expected values are those of a JVM.
    #[test]
    fn hashes_match_java() {
        assert_eq!(string_hash(""), 0);
        assert_eq!(string_hash("uniform"), -286926412);
        assert_eq!(string_hash("été"), 227742);
    }
}
