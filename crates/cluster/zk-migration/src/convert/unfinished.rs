//! The marker for a migration from ZooKeeper that can still be rolled back: a key in the cluster-wide broker config.
//! While it is `true`, all data is written so that the old brokers can read it. Finalizing the migration sets the
//! key to `false` (with IncrementalAlterConfigs), and deletes it once the features are upgraded.
//!
//! Apache Kafka 3.4 to 3.9 used the same key in the properties file. Apache Kafka 4 preserves it like any unknown key.

use milena_metadata::{ConfigResource, Image, MIGRATION_UNFINISHED};
use milena_protocol::{ConfigRecord, MetadataRecord, Str};

/// The key that marks an unfinalized migration.
pub const KEY: &str = MIGRATION_UNFINISHED;

/// Whether the cluster was migrated and the migration is not finalized.
pub fn is_unfinished(image: &Image) -> bool {
    image.configs.is_migration_unfinished()
}

/// The record that sets the marker in the bootstrap snapshot.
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
