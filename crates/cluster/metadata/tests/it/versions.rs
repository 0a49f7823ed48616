//! Metadata versions and feature levels.

use milena_metadata::{FEATURES, MetadataVersion};

#[test]
fn metadata_version_names_and_releases_match_kafka() {
    assert_eq!(MetadataVersion::LATEST_PRODUCTION.name(), "4.4-IV2");
    assert_eq!(MetadataVersion::parse("4.4").unwrap().level(), 33);
    assert_eq!(MetadataVersion::parse("4.4.1").unwrap().level(), 33);
    assert_eq!(MetadataVersion::parse("3.7").unwrap().level(), 19);
    assert_eq!(MetadataVersion::parse("3.7-IV2").unwrap().level(), 17);
    assert_eq!(MetadataVersion::parse("4.5-IV0"), None);
    assert_eq!(MetadataVersion::parse("3.2"), None);
    assert_eq!(MetadataVersion::from_level(6), None);
    assert_eq!(MetadataVersion::LATEST_TESTING.name(), "4.5-IV0");
}

#[test]
fn a_downgrade_loses_nothing_only_if_no_record_has_changed() {
    let v = |level| MetadataVersion::from_level(level).unwrap();
    assert!(!MetadataVersion::metadata_changed_between(v(33), v(33)));
    assert!(MetadataVersion::metadata_changed_between(v(33), v(32)));
    assert!(!MetadataVersion::metadata_changed_between(v(29), v(23)));
    assert!(MetadataVersion::metadata_changed_between(v(29), v(22)));
    assert!(!MetadataVersion::metadata_changed_between(v(30), v(31)));
}

#[test]
fn record_versions_follow_the_reference_table() {
    let v = |level| MetadataVersion::from_level(level).unwrap();
    let row = |m: MetadataVersion| {
        [
            m.fetch_request_version(),
            m.list_offsets_request_version(),
            m.register_broker_record_version(),
            m.partition_record_version(),
        ]
    };
    assert_eq!(row(v(7)), [13, 7, 1, 0]);
    assert_eq!(row(v(8)), [13, 7, 2, 0]);
    assert_eq!(row(v(10)), [15, 8, 2, 0]);
    assert_eq!(row(v(17)), [15, 8, 3, 1]);
    assert_eq!(row(v(21)), [17, 9, 3, 1]);
    assert_eq!(row(v(23)), [17, 9, 3, 2]);
    assert_eq!(row(v(25)), [17, 10, 3, 2]);
    assert_eq!(row(v(29)), [18, 11, 3, 2]);
    assert_eq!(row(v(33)), [18, 11, 4, 2]);
}

#[test]
fn a_new_cluster_gets_kafkas_feature_levels() {
    let defaults = |level| {
        let version = MetadataVersion::from_level(level).unwrap();
        FEATURES.map(|feature| feature.default_level(version))
    };
    assert_eq!(defaults(7), [0, 0, 0, 0, 0, 0]);
    assert_eq!(defaults(21), [1, 0, 0, 0, 0, 0]);
    assert_eq!(defaults(24), [1, 2, 1, 0, 0, 0]);
    assert_eq!(defaults(28), [1, 2, 1, 1, 1, 0]);
    assert_eq!(defaults(33), [1, 2, 1, 1, 2, 1]);
}
