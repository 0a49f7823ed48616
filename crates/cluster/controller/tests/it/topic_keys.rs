//! Milena's keys of topics are stored as cluster-wide broker configs, and a mirror has several for each topic.

use milena_base::Offset;
use milena_controller::{Controller, Options};
use milena_metadata::ConfigResource;
use milena_protocol::{ConfigRecord, MetadataRecord};
use milena_testkit::peak_memory;

use super::harness::{CLUSTER_ID, config};

#[test]
fn replaying_a_key_does_not_copy_the_stored_ones() {
    let mut controller = Controller::new(Options {
        cluster_id: CLUSTER_ID.to_owned(),
        config: config(""),
        bootstrap: Vec::new(),
        seed: 1,
    });
    let mut replay = |index: i64| {
        let record = MetadataRecord::Config(ConfigRecord {
            resource_type: ConfigResource::BROKER,
            resource_name: "".into(),
            name: format!("mirror.started:{index}").into(),
            value: Some("true".into()),
        });
        controller.replay(&record, Offset(index)).unwrap();
    };
    (0..500).for_each(&mut replay);
    let allocations = peak_memory(|| replay(500)).allocations;
    assert!(allocations < 100, "{allocations}");
}
