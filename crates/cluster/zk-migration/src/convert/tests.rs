//! Tests the conversion of ZooKeeper trees written by Apache Kafka 2.5.0.

use std::collections::BTreeMap;

use milena_base::{BrokerId, Timestamp};
use milena_config::Secret;
use milena_metadata::{ConfigResource, Image, NO_LEADER, Partition};

use super::rollback::{FOLDERS, nodes_of};
use super::tree::OldNode;
use super::{MigratedMetadata, OldTree, Options, features, metadata};

const TREE: &str = r#"
/cluster/id {"version":"1","id":"264ArAIOSASfhPoEOzGEVA"}
/brokers/topics/plain {"version":2,"partitions":{"0":[2,3,1],"1":[3,1,2]},"adding_replicas":{"1":[2]},"removing_replicas":{"1":[1]},"new":{}}
/brokers/topics/plain/partitions/0/state {"controller_epoch":7,"leader":1,"version":1,"leader_epoch":4,"isr":[1]}
/brokers/topics/named {"version":3,"topic_id":"T_oMDxF5R_6I84KrvSkDbQ","partitions":{"0":[1]},"adding_replicas":{},"removing_replicas":{}}
/brokers/topics/doomed {"version":1,"partitions":{"0":[1]}}
/admin/delete_topics/doomed
/config/topics/plain {"version":1,"config":{"cleanup.policy":"compact","message.format.version":"2.3","segment.bytes":14}}
/config/topics/gone {"version":1,"config":{"cleanup.policy":"compact"}}
/config/brokers/<default> {"version":1,"config":{"log.retention.ms":"604800001","listeners":"PLAINTEXT://:9"}}
/config/brokers/1 {"version":1,"config":{"listener.name.internal.ssl.key.password":"encryptedPassword:S5kqbXrtwi/tWi0NrPKLYg==,keyLength:128,cipherAlgorithm:AES/CBC/PKCS5Padding,initializationVector:Ep5eB8zK8ZN3uD+48aZZkw==,keyFactoryAlgorithm:PBKDF2WithHmacSHA512,salt:CaI2W6RLSHBIFmoAowJ3eT0HRh06Tq5tfiuBKNaVeeXLRr/rYbHigb4N7U+Nq/ThaHDuwqnM05suEw4DypBbYt46a9aK9IebZXgmpXgHWfIEGb/+eftUC2bP+bI6f8DYt3Q7io9euDnLvTZSyDeEqw5WP/JPmn1i15owOSlbi7Oa6L281Qz3vASpV+8qZYiNiz4Lyk5Igfcls1Mj1igvkQwzFqd5ctYZ6bRJY52l1tz7+8pKwpWzf4uEhsnuFarjF7O8uxcWi6Iqfaf49sCor1AAQ9SMTYuQEE9nJkPrr3In+xjAz0ypICO+z3pYlBcRTSM2mB+fO+jWFrZlryPtRA==,iterations:4096,passwordLength:6"}}
/config/users/<default> {"version":1,"config":{"request_percentage":"150"}}
/config/users/alice {"version":1,"config":{"SCRAM-SHA-256":"salt=cmtuMmM1MXkyZnUxZDdsYmR0bTcwd252eg==,stored_key=bnatyO6cA5T83jqc7PPVzZ9NIM2LIwXBp53QQ64WzWM=,server_key=VZJ4wGmhd07pPtoYVSZHTs79sUhNtLHrdcWZ3o5/aOI=,iterations=4096","producer_byte_rate":"1048576"}}
/config/users/b%40b%20c
/config/users/b%40b%20c/clients/c%2A1 {"version":1,"config":{"consumer_byte_rate":"2048"}}
/config/ips/10.0.0.7 {"version":1,"config":{"connection_creation_rate":"5"}}
/kafka-acl/Topic/plain {"version":1,"acls":[{"principal":"User:alice","permissionType":"Allow","operation":"DescribeConfigs","host":"*"}]}
/kafka-acl-extended/prefixed/TransactionalId/con {"version":1,"acls":[{"principal":"User:alice","permissionType":"Deny","operation":"All","host":"*"}]}
/latest_producer_id_block {"version":1,"broker":1,"block_start":"2000","block_end":"2999"}
/consumers/old/offsets/plain
"#;

const TOKEN: &str = r#"/delegation_token/tokens/X6IY7d {"version":1,"owner":"User%3Aalice","renewers":[],"issueTimestamp":1,"maxTimestamp":900,"expiryTimestamp":500,"tokenId":"X6IY7d"}"#;

fn tree(text: &str) -> OldTree {
    let nodes = text.lines().filter(|line| !line.is_empty()).map(|line| {
        let (path, data) = line.split_once(' ').unwrap_or((line, ""));
        let node = OldNode {
            data: data.into(),
            version: 3,
            created_zxid: 17,
        };
        (path.to_owned(), node)
    });
    OldTree(nodes.collect())
}

fn options(secret: &str) -> Options {
    Options {
        password_secrets: vec![Secret::new("later"), Secret::new(secret)],
        has_token_key: false,
        deletes_topics: true,
        supports_remote_storage: false,
        now: Timestamp(600),
    }
}

fn image(migrated: &MigratedMetadata) -> Image {
    let mut image = Image::default();
    for record in &migrated.records {
        // Round-trip the record through the encoding of the bootstrap snapshot.
        let encoded = record.encode(0).expect("version 0 has room for it");
        let record = milena_protocol::MetadataRecord::decode(&encoded).expect("it is whole");
        image.replay(&record).expect("it is metadata");
    }
    image
}

fn partition(image: &Image, topic: &str, index: i32) -> Partition {
    let topic = image.topics.named(topic).expect("it is taken over");
    Partition::clone(&topic.partitions[&index])
}

#[test]
fn an_old_cluster_becomes_metadata() {
    let migrated = metadata(&tree(TREE), &options("sesame")).expect("nothing is in its way");
    let image = image(&migrated);
    assert_eq!(
        migrated.counts(),
        "2 topics, 3 configs, 2 ACLs, 1 user, 4 quotas"
    );
    let known = partition(&image, "plain", 0);
    assert_eq!(
        (known.leader.0, &*known.isr),
        (NO_LEADER, &[BrokerId(1)][..])
    );
    assert_eq!((known.leader_epoch, known.partition_epoch), (5, 4));
    let moving = partition(&image, "plain", 1);
    assert_eq!(
        (&*moving.adding_replicas, &*moving.removing_replicas),
        (&[BrokerId(2)][..], &[BrokerId(1)][..])
    );
    let id = |name: &str| image.topics.named(name).expect("it is there").id;
    assert_eq!(id("named").to_string(), "T_oMDxF5R_6I84KrvSkDbQ");
    let again = metadata(&tree(TREE), &options("sesame")).expect("nothing is in its way");
    assert_eq!(
        again.records, migrated.records,
        "on every node and at every try"
    );
    assert!(image.topics.named("doomed").is_none());
    assert_eq!(image.next_producer_id, Some(3000));
    let key = "listener.name.internal.ssl.key.password";
    let password = image
        .configs
        .value(&ConfigResource::broker(BrokerId(1)), key);
    assert_eq!(password.map(|value| &**value), Some("geheim"));
    let quotas: Vec<_> = image.quotas.iter().collect();
    let quotas = format!("{quotas:?}");
    for name in ["b@b c", "c*1", "10.0.0.7"] {
        assert!(quotas.contains(name), "{quotas}");
    }
    let omitted: Vec<String> = migrated.omitted.lines().collect();
    let expected = [
        "listeners of broker <default>",
        "message.format.version of topic plain",
        "offsets of clients before Kafka 0.9 of group old",
        "segment.bytes=14, which is no longer valid, of topic plain",
        "the remains of an unfinished deletion of topic doomed",
    ];
    assert_eq!(omitted, expected);
    assert!(features().iter().all(|(_, level)| *level == 0));
}

#[test]
fn users_quotas_acls_and_tokens_survive_a_rollback() {
    let old = || {
        let other_requester = TOKEN.replace("X6IY7d", "other").replace(
            "\"version\":1,",
            "\"version\":3,\"tokenRequester\":\"User%3Abob\",",
        );
        tree(&format!("{TREE}\n{TOKEN}\n{other_requester}"))
    };
    let mut options = options("sesame");
    options.now = Timestamp(400);
    options.has_token_key = true;
    let migrated = metadata(&old(), &options).expect("nothing is in its way");
    let written = nodes_of(&image(&migrated));
    let json = |data: &[u8]| -> serde_json::Value {
        let mut value: serde_json::Value = serde_json::from_slice(data).expect("it is JSON");
        // It does not matter which broker allocated the last producer id block.
        value.as_object_mut().expect("an object").remove("broker");
        value
    };
    let original = old().0.into_iter().filter(|(path, node)| {
        let is_rolled_back = FOLDERS.iter().any(|folder| path.starts_with(folder));
        (is_rolled_back || path.ends_with("_block")) && !node.data.is_empty()
    });
    let original: BTreeMap<_, _> = original
        .map(|(path, node)| (path, json(&node.data)))
        .collect();
    let written: BTreeMap<_, _> = written
        .into_iter()
        .map(|(path, data)| (path, json(&data)))
        .collect();
    assert_eq!(written, original);
}

#[test]
fn data_that_must_not_be_lost_aborts_the_migration() {
    let with = |extra: &str| tree(&format!("{TREE}\n{extra}"));
    let mut valid = options("sesame");
    valid.now = Timestamp(400);
    for (tree, options, word) in [
        (with(""), options("wrong"), "password.encoder.secret"),
        (with(TOKEN), valid, "delegation.token.master.key"),
        (
            with("/brokers/topics/x {"),
            options("sesame"),
            "/brokers/topics/x",
        ),
        (
            with(r#"/brokers/topics/x {"partitions":{"0":["a"]}}"#),
            options("sesame"),
            "/brokers/topics/x",
        ),
        (
            with("/kafka-acl/Moon/x {}"),
            options("sesame"),
            "/kafka-acl/Moon",
        ),
        (
            with(r#"/config/topics/named {"config":{"remote.storage.enable":"true"}}"#),
            options("sesame"),
            "remote storage",
        ),
    ] {
        let errors = metadata(&tree, &options).map(|_| ()).expect_err(word);
        assert!(errors.len() == 1 && errors[0].contains(word), "{errors:?}");
    }
    assert!(
        metadata(&with(TOKEN), &options("sesame")).is_ok(),
        "the token has expired"
    );
}

/// Tools before Kafka 2.4 requested reassignments through a znode.
#[test]
fn ongoing_reassignments_continue() {
    let reassignment = r#"/admin/reassign_partitions {"version":1,"partitions":[{"topic":"named","partition":0,"replicas":[2,3]}]}"#;
    let migrated = metadata(
        &tree(&format!("{TREE}\n{reassignment}")),
        &options("sesame"),
    );
    let moving = partition(
        &image(&migrated.expect("nothing is in its way")),
        "named",
        0,
    );
    assert_eq!(moving.replicas, [2, 3, 1].map(BrokerId));
    assert_eq!(
        (&*moving.adding_replicas, &*moving.removing_replicas),
        (&[BrokerId(2), BrokerId(3)][..], &[BrokerId(1)][..])
    );
}

/// Migrates [`TREE`] with one more znode, while [`TOKEN`] is valid.
fn migrated_with(znode: &str) -> Option<MigratedMetadata> {
    let mut options = options("sesame");
    options.now = Timestamp(400);
    options.has_token_key = true;
    metadata(&tree(&format!("{TREE}\n{znode}")), &options).ok()
}

#[test]
fn a_rollback_writes_the_bytes_of_earlier_releases() {
    let written = nodes_of(&image(&migrated_with(TOKEN).unwrap()));
    let text = |path: &str| str::from_utf8(&written[path]).unwrap();
    assert_eq!(
        text("/kafka-acl/Topic/plain"),
        concat!(
            r#"{"acls":[{"host":"*","operation":"DescribeConfigs","permissionType":"Allow","#,
            r#""principal":"User:alice"}],"version":1}"#
        )
    );
    assert_eq!(
        text("/delegation_token/tokens/X6IY7d"),
        concat!(
            r#"{"expiryTimestamp":500,"issueTimestamp":1,"maxTimestamp":900,"owner":"User%3Aalice","#,
            r#""renewers":[],"tokenId":"X6IY7d","version":1}"#
        )
    );
    assert_eq!(
        text("/latest_producer_id_block"),
        r#"{"block_end":"2999","block_start":"2000","broker":0,"version":1}"#
    );
}

#[test]
fn a_znode_may_lack_a_list_but_may_not_have_a_malformed_item() {
    for znode in [
        "/kafka-acl/Topic/x",
        r#"/kafka-acl/Topic/x {"acls":7}"#,
        r#"/admin/reassign_partitions {"partitions":null}"#,
        r#"/brokers/topics/x {"partitions":{"0":[1]},"topic_id":7,"adding_replicas":null}"#,
        r#"/brokers/topics/plain/partitions/0/state {"leader_epoch":4,"isr":[1],"leader_recovery_state":"x"}"#,
        "/latest_producer_id_block",
        "/latest_producer_id_block null",
        r#"/latest_producer_id_block {"block_end":2999}"#,
        &TOKEN
            .replace("900", r#""900""#)
            .replace("renewers", "other"),
    ] {
        assert!(migrated_with(znode).is_some(), "{znode}");
    }

    for znode in [
        r#"/kafka-acl/Topic/x {"acls":[{"principal":"User:a"}]}"#,
        r#"/admin/reassign_partitions {"partitions":[{"topic":"plain"}]}"#,
        r#"/brokers/topics/x {"partitions":{"0":[1]},"adding_replicas":7}"#,
        r#"/brokers/topics/x {"partitions":{"-1":[1]}}"#,
        "/latest_producer_id_block {}",
        &TOKEN.replace("[]", "[7]"),
    ] {
        assert!(migrated_with(znode).is_none(), "{znode}");
    }
}
