//! How a cluster remembers that it was taken over from a ZooKeeper and may still go back: a key among the dynamic defaults of all
//! brokers. While it is `true`, everything is written so that the old brokers can read it; whoever makes the migration final deletes
//! the key (IncrementalAlterConfigs does).
//!
//! Apache Kafka 3.4 to 3.9 said the same by this key, in the properties file. Apache Kafka 4 keeps it as it keeps every key that it
//! does not know.

use milena_metadata::{ConfigResource, Image, MIGRATION_UNFINISHED};
use milena_protocol::{ConfigRecord, MetadataRecord, Str};

/// See the module's words.
pub const KEY: &str = MIGRATION_UNFINISHED;

/// Whether the cluster was taken over, and that is not final yet.
pub fn is_unfinished(image: &Image) -> bool {
    image.configs.is_migration_unfinished()
}

/// Says so from the first snapshot on.
pub fn record() -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: ConfigResource::BROKER,
        resource_name: Str::EMPTY,
        name: Str::from_static(KEY),
        value: Some(Str::from_static("true")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_is_unfinished_until_the_key_is_deleted() {
        let mut image = Image::default();
        assert!(!is_unfinished(&image));
        image.replay(&record()).expect("it is a config");
        assert!(is_unfinished(&image));
        let MetadataRecord::Config(mut deleted) = record() else {
            unreachable!("it is a config");
        };
        deleted.value = None;
        image.replay(&deleted.into()).expect("it is a config");
        assert!(!is_unfinished(&image));
    }
}
