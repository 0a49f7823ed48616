//! The meaning of single records, for rules of Kafka that are easy to get wrong.

use milena_base::{BrokerId, Uuid};
use milena_metadata::{Image, LeaderRecoveryState, Loader, MetadataVersion, Provenance};
use milena_protocol::{
    ClearElrRecord, ConfigRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, RemoveTopicRecord, RemoveUserScramCredentialRecord, Str, TopicRecord,
    UnfenceBrokerRecord, UserScramCredentialRecord,
};

const ID: Uuid = Uuid::from_parts(7, 7);

fn image(records: &[MetadataRecord]) -> Image {
    let mut image = Image::default();
    for record in records {
        image.replay(record).unwrap();
    }
    image
}

fn topic() -> MetadataRecord {
    TopicRecord {
        name: "t".into(),
        topic_id: ID,
    }
    .into()
}

fn partition() -> PartitionRecord {
    PartitionRecord {
        partition_id: 0,
        topic_id: ID,
        replicas: vec![1, 2],
        isr: vec![1, 2],
        leader: 1,
        leader_epoch: 4,
        partition_epoch: 9,
        ..PartitionRecord::default()
    }
}

fn change() -> PartitionChangeRecord {
    PartitionChangeRecord {
        partition_id: 0,
        topic_id: ID,
        ..PartitionChangeRecord::default()
    }
}

#[test]
fn naming_a_leader_raises_the_leader_epoch() {
    let same_leader = PartitionChangeRecord {
        leader: 1,
        ..change()
    };
    let shrink = PartitionChangeRecord {
        isr: Some(vec![1]),
        ..change()
    };
    let image = image(&[
        topic(),
        partition().into(),
        same_leader.into(),
        shrink.into(),
    ]);
    let p = image.topics.partition(ID, 0).unwrap();
    assert_eq!((p.leader.0, p.leader_epoch, p.partition_epoch), (1, 5, 11));
    assert_eq!(p.isr, [BrokerId(1)]);
    assert_eq!(p.leader_recovery_state, LeaderRecoveryState::Recovered);
}

#[test]
fn replicas_of_old_records_have_migrating_directories() {
    let image = image(&[topic(), partition().into()]);
    let p = image.topics.partition(ID, 0).unwrap();
    assert_eq!(p.directories, [Uuid::DIRECTORY_MIGRATING; 2]);
    assert_eq!(p.directory(BrokerId(2)), Some(Uuid::DIRECTORY_MIGRATING));
    assert_eq!(p.directory(BrokerId(3)), None);
    let invalid = PartitionChangeRecord {
        directories: Some(vec![ID]),
        ..change()
    };
    assert!(image.clone().replay(&invalid.into()).is_err());
}

#[test]
fn clearing_the_elr_changes_only_partitions_that_have_one() {
    let with_elr = PartitionRecord {
        eligible_leader_replicas: Some(vec![2]),
        ..partition()
    };
    let without = PartitionRecord {
        partition_id: 1,
        ..partition()
    };
    let clear = ClearElrRecord {
        topic_name: "t".into(),
    };
    let image = image(&[topic(), with_elr.into(), without.into(), clear.into()]);
    let epoch = |p| image.topics.partition(ID, p).unwrap().partition_epoch;
    assert_eq!((epoch(0), epoch(1)), (10, 9));
    assert!(image.topics.partition(ID, 0).unwrap().elr.is_empty());
}

#[test]
fn deleting_a_topic_deletes_its_configuration() {
    let config = ConfigRecord {
        resource_type: 2,
        resource_name: "t".into(),
        name: "retention.ms".into(),
        value: Some("1".into()),
    };
    let removal = RemoveTopicRecord { topic_id: ID };
    let image = image(&[topic(), config.into(), removal.into()]);
    assert_eq!(image, Image::default());
}

#[test]
fn records_inconsistent_with_the_metadata_are_errors() {
    let error_of = |records: &[MetadataRecord], last: MetadataRecord| {
        image(records).replay(&last).unwrap_err().to_string()
    };
    assert_eq!(
        error_of(&[topic()], topic()),
        format!("topic t already exists with id {ID}")
    );
    assert_eq!(
        error_of(&[], partition().into()),
        format!("no topic with id {ID}")
    );
    assert_eq!(
        error_of(&[topic()], change().into()),
        format!("no partition 0 of {ID}")
    );
    let register = RegisterBrokerRecord {
        broker_id: 1,
        broker_epoch: 5,
        ..RegisterBrokerRecord::default()
    };
    let unfence = UnfenceBrokerRecord { id: 1, epoch: 4 };
    assert_eq!(
        error_of(&[register.into()], unfence.into()),
        "broker 1 has epoch 5, not 4"
    );
}

#[test]
fn writing_an_image_for_a_lower_level_reports_the_loss() {
    let with_dir = PartitionRecord {
        directories: vec![ID, ID],
        ..partition()
    };
    let image = image(&[topic(), with_dir.into()]);
    let loss = image.to_records(MetadataVersion::V3_6_IV0).unwrap_err();
    assert_eq!(
        loss.to_string(),
        "this metadata.version cannot hold the directory assignment state of one or more replicas"
    );
}

/// In this case Apache Kafka 4.4.0 may lose every user of the mechanism.
#[test]
fn deleting_a_scram_user_leaves_the_others() {
    let user = |name: &'static str, mechanism| UserScramCredentialRecord {
        name: name.into(),
        mechanism,
        ..UserScramCredentialRecord::default()
    };
    let names = ["alice", "bob", "carol", "dave"];
    for deleted in names {
        let mut records: Vec<MetadataRecord> = Vec::new();
        records.extend(names.map(|name| user(name, 1).into()));
        records.push(user(deleted, 2).into());
        let removal = RemoveUserScramCredentialRecord {
            name: deleted.into(),
            mechanism: 1,
        };
        records.push(removal.into());
        let one_by_one = image(&records);
        let remaining: Vec<_> = one_by_one.security.scram.keys().cloned().collect();
        let others = names.into_iter().filter(|name| *name != deleted);
        let others = others.map(|name| (1, Str::from(name)));
        let others: Vec<_> = others.chain([(2, Str::from(deleted))]).collect();
        assert_eq!(remaining, others, "{deleted} was deleted");
        // At startup, the records are replayed in one batch.
        let mut loader = Loader::default();
        let last = Provenance::default();
        loader.load_batch(&records, last).expect("good records");
        assert_eq!(loader.image().security, one_by_one.security);
    }
}
