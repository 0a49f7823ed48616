//! Tests the content of the tree after a rollback.

use std::assert_matches;
use std::path::Path;

use milena_base::{BrokerId, Epoch, Offset, Timestamp};
use milena_config::Secret;
use milena_metadata::Image;
use milena_node_dirs::format::Ensemble;
use milena_protocol::{ConfigRecord, Str};

use super::takeover::{CLUSTER, files, old_machine, old_zookeeper};
use super::*;
use crate::convert::Options;
use crate::membership::mirror::Mirror;
use crate::membership::{DirState, preview, record_rollback, write_final_metadata};
use crate::rollback::roll_back_dirs;

const BROKER: &str = "/config/brokers/1";
const TOPIC: &str = "/config/topics/orders";
const LOGIN: &str = "listener.name.inner.scram-sha-256.sasl.jaas.config";
/// The password `geheim`, encrypted by Apache Kafka 2.5.0 with the secret `sesame`.
const ENCRYPTED: &str = "encryptedPassword:S5kqbXrtwi/tWi0NrPKLYg==,keyLength:128,cipherAlgorithm:AES/CBC/PKCS5Padding,initializationVector:Ep5eB8zK8ZN3uD+48aZZkw==,keyFactoryAlgorithm:PBKDF2WithHmacSHA512,salt:CaI2W6RLSHBIFmoAowJ3eT0HRh06Tq5tfiuBKNaVeeXLRr/rYbHigb4N7U+Nq/ThaHDuwqnM05suEw4DypBbYt46a9aK9IebZXgmpXgHWfIEGb/+eftUC2bP+bI6f8DYt3Q7io9euDnLvTZSyDeEqw5WP/JPmn1i15owOSlbi7Oa6L281Qz3vASpV+8qZYiNiz4Lyk5Igfcls1Mj1igvkQwzFqd5ctYZ6bRJY52l1tz7+8pKwpWzf4uEhsnuFarjF7O8uxcWi6Iqfaf49sCor1AAQ9SMTYuQEE9nJkPrr3In+xjAz0ypICO+z3pYlBcRTSM2mB+fO+jWFrZlryPtRA==,iterations:4096,passwordLength:6";

/// The metadata image after the migration.
pub(super) fn migrated_image(zookeeper: &Shared) -> Image {
    let options = Options {
        password_secrets: vec![Secret::new("sesame")],
        has_token_key: false,
        deletes_topics: true,
        supports_remote_storage: false,
        now: Timestamp(0),
    };
    let migrated = preview(&mut SimClient::new(zookeeper), CLUSTER, &options);
    let mut image = Image::default();
    for record in &migrated.expect("nothing is in its way").records {
        image.replay(record).expect("it is metadata");
    }
    image
}

fn put(zookeeper: &Shared, path: &str, config: &str) {
    let mut old = SimClient::new(zookeeper);
    let (parent, _) = path.rsplit_once('/').expect("it is a path");
    old.ensure_path(parent).expect("it is made");
    let text = format!(r#"{{"version":1,"config":{{{config}}}}}"#);
    old.create(path, Some(text.into_bytes()), Mode::Persistent)
        .expect("it is made");
}

fn set(image: &mut Image, name: &str, key: &str, value: Option<&str>) {
    let record = ConfigRecord {
        resource_type: milena_metadata::ConfigResource::BROKER,
        resource_name: Str::copy(name),
        name: Str::copy(key),
        value: value.map(Str::copy),
    };
    image.replay(&record.into()).expect("it is a config");
}

#[test]
fn rollback_keeps_old_passwords_and_keys_but_not_deleted_ones() {
    let zookeeper = old_zookeeper();
    let login = format!(r#""{LOGIN}":"{ENCRYPTED}","log.cleaner.threads":"2""#);
    put(&zookeeper, BROKER, &login);
    put(
        &zookeeper,
        TOPIC,
        r#""message.format.version":"0.10.2","segment.bytes":"1048576""#,
    );
    let mut image = migrated_image(&zookeeper);
    let mut mirror = Mirror::default();
    let mut sync = |image: &Image| {
        let mut tree = SimClient::new(&zookeeper);
        while mirror.step(&mut tree, image, false).expect("it answers") {}
        let listed = zookeeper.borrow().dump();
        assert!(!format!("{listed:?}").contains("geheim"));
        listed
    };
    let listed = sync(&image);
    assert!(listed[BROKER].contains(ENCRYPTED) && listed[BROKER].contains("log.cleaner.threads"));
    assert!(listed[TOPIC].contains("0.10.2") && listed[TOPIC].contains("1048576"));
    // Apache Kafka 1.0 does not start if this znode exists, and no default was set.
    assert!(!listed.contains_key("/config/brokers/<default>"));

    set(&mut image, "1", "log.cleaner.threads", None);
    set(&mut image, "", "log.cleaner.threads", Some("3"));
    let listed = sync(&image);
    assert!(listed[BROKER].contains(ENCRYPTED) && !listed[BROKER].contains("log.cleaner.threads"));
    assert!(listed["/config/brokers/<default>"].contains("log.cleaner.threads"));

    set(&mut image, "1", LOGIN, None);
    set(&mut image, "", "log.cleaner.threads", None);
    let listed = sync(&image);
    let remaining = listed
        .keys()
        .filter(|path| path.starts_with("/config/brokers/"));
    assert_eq!(remaining.count(), 0);
}

/// An old controller manages only partitions last changed in a lower epoch, and allocates producer ids after the last
/// block.
#[test]
fn epochs_and_producer_ids_never_decrease() {
    let zookeeper = old_zookeeper();
    let mut image = migrated_image(&zookeeper);
    old_machine(1).run(&zookeeper);
    image.provenance.epoch = Epoch(40);
    image.provenance.offset = Offset(1000);
    let result = write_final_metadata(
        &mut SimClient::new(&zookeeper),
        CLUSTER,
        Some(&image),
        DirState::Used,
    );
    assert_matches!(result, Err(MembershipError::Retriable(_)));
    zookeeper.borrow_mut().end_all_sessions();
    let mut tree = SimClient::new(&zookeeper);
    let before = zookeeper.borrow().dump();
    for (cluster, image) in [("another", Some(&image)), (CLUSTER, None)] {
        let result = write_final_metadata(&mut tree, cluster, image, DirState::Used);
        assert_matches!(result, Err(MembershipError::Rejected(_)));
    }
    assert_eq!(zookeeper.borrow().dump(), before);
    write_final_metadata(&mut tree, CLUSTER, Some(&image), DirState::Used)
        .expect("no node is running");
    // A node that stopped earlier has older metadata.
    let mut older = image.clone();
    older.provenance.offset = Offset(999);
    older.next_producer_id = Some(0);
    write_final_metadata(&mut tree, CLUSTER, Some(&older), DirState::Used)
        .expect("no node is running");
    assert_eq!(
        record_rollback(&mut tree, BrokerId(1), false).ok(),
        Some(vec![BrokerId(2)])
    );
    // The other node is lost, and this one has already deleted its metadata.
    write_final_metadata(&mut tree, CLUSTER, None, DirState::Unused).expect("the tree has it");
    assert_eq!(
        record_rollback(&mut tree, BrokerId(1), true).ok(),
        Some(vec![])
    );
    let listed = zookeeper.borrow().dump();
    let number = |path: &str, key: &str| -> i64 {
        let found = listed[path].split_once(&format!("\"{key}\":"));
        let (_, value) = found.expect("the key is there");
        let digits = value
            .trim_start_matches('"')
            .split(|c: char| !c.is_ascii_digit());
        let mut digits = digits.map(str::parse);
        digits.next().expect("a piece").expect("it is a number")
    };
    let state = "/brokers/topics/orders/partitions/0/state";
    assert!(number(state, "leader_epoch") > 4);
    let controller: i64 = listed[nodes::CONTROLLER_EPOCH].parse().expect("a number");
    assert!(controller >= number(state, "controller_epoch") && controller >= 40);
    assert!(number("/latest_producer_id_block", "block_end") >= 999);
    for removed in [nodes::CONTROLLER, nodes::CLUSTER] {
        assert!(!listed.contains_key(removed), "{removed}");
    }
}

#[test]
fn rollback_removes_topic_ids_on_migrated_and_added_nodes() {
    let zookeeper = old_zookeeper();
    let old = old_machine(1);
    let added = Machine::new(2);
    let before = files(&old);
    old.run(&zookeeper);
    added.run(&zookeeper);
    let id = Path::new("/b/orders-0/partition.metadata");
    milena_disk::replace(&old.disk, id, b"an id").expect("it is written");
    // The second pass simulates a retry after an interruption.
    for machine in [&old, &added, &old, &added] {
        let ensemble = Ensemble::load(&machine.disk, &["/a".into(), "/b".into()]);
        let ensemble = ensemble.expect("it can be read");
        roll_back_dirs(&machine.disk, &ensemble, Path::new("/a")).expect("it goes back");
    }
    assert_eq!(files(&old), before);
    let meta = format!("version=0\nbroker.id=1001\ncluster.id={CLUSTER}\n").into_bytes();
    assert_eq!(
        Vec::from_iter(files(&added).into_values()),
        [meta.clone(), meta]
    );
}
