//! Lists that end with a comma, which Apache Kafka accepted up to 3.9.

use std::collections::BTreeMap;

use milena_config::{Type, broker_key};

/// Keys of the type STRING whose values are lists.
const TEXT_LISTS: [&str; 3] = [
    "listener.security.protocol.map",
    "max.connections.per.ip.overrides",
    "zookeeper.connect",
];

/// Removes the commas at the end of each list. Other values, such as passwords, may end with one.
pub fn trim_lists(keys: &mut BTreeMap<String, String>) {
    for (name, value) in keys {
        let is_list = TEXT_LISTS.contains(&name.as_str())
            || broker_key(name).is_some_and(|key| key.kind == Type::List);
        if is_list && value.trim_end().ends_with(',') {
            let trimmed = value.trim_end_matches(|c: char| c == ',' || c.is_whitespace());
            value.truncate(trimmed.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_lose_their_last_comma() {
        for (key, value, expected) in [
            ("listeners", "A://:1,B://:2, ", "A://:1,B://:2"),
            ("listener.security.protocol.map", "A:SSL,", "A:SSL"),
            ("log.dirs", "/a,", "/a"),
            ("ssl.key.password", "a,", "a,"),
        ] {
            let mut keys = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            trim_lists(&mut keys);
            assert_eq!(keys[key], expected);
        }
    }
}
