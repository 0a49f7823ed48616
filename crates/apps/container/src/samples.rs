//! The sample properties files that the other images have, and that start commands name or edit.

use crate::variables::Keys;

const ZOOKEEPER: &str = include_str!("../scripts/server.properties");
const KRAFT: &str = include_str!("../scripts/kraft.properties");

/// Each path, relative to the root, with its content.
pub const FILES: [(&str, &str); 3] = [
    ("opt/kafka/config/server.properties", ZOOKEEPER),
    ("opt/kafka/config/kraft/server.properties", KRAFT),
    ("etc/kafka/kraft/server.properties", KRAFT),
];

pub fn is_unchanged(content: &[u8]) -> bool {
    FILES.iter().any(|(_, text)| text.as_bytes() == content)
}

/// If `content` is an edited sample, removes the keys that are not the user's. The image's own defaults apply instead.
pub fn retain_changes(content: &[u8], keys: &mut Keys) {
    let mut lines = ZOOKEEPER.lines();
    if lines
        .next()
        .is_some_and(|it| content.starts_with(it.as_bytes()))
    {
        let defaults: Vec<_> = lines.filter_map(|line| line.split_once('=')).collect();
        keys.retain(|key, value| !defaults.contains(&(key.as_str(), value.as_str())));
    }
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;
    use crate::configure::node_config;
    use crate::variables::pairs;

    #[test]
    fn the_samples_are_valid_and_only_their_changes_count() {
        for (text, uses_zookeeper) in [(ZOOKEEPER, true), (KRAFT, false)] {
            let config = node_config(&Properties::parse(text.as_bytes()).unwrap());
            assert_eq!(config.unwrap().1, uses_zookeeper);
        }
        let mut keys = pairs("zookeeper.connect=localhost:2181 log.dirs=/data");
        retain_changes(b"zookeeper.connect=localhost:2181", &mut keys);
        assert_eq!(keys.len(), 2);
        retain_changes(ZOOKEEPER.as_bytes(), &mut keys);
        assert_eq!(keys, pairs("log.dirs=/data"));
    }
}
