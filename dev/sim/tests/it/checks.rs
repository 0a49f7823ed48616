//! Tests of the simulator's own checks.

use bytes::Bytes;
use milena_base::{Offset, TopicIdPartition, Uuid};
use milena_records::{Batch, BatchBuilder, Codec, NewRecord};
use milena_sim::branches::{NEVER, named, names_in};
use milena_sim::delivery_history::{DELIVERIES_MAX, DeliveryHistory, FetchedBy};
use milena_sim::ledger::Ledger;
use milena_sim::partition_checks::PartitionChecks;
use milena_sim::table::{RetainedRecords, Table};

#[test]
fn a_name_is_found_where_its_branch_is_whatever_the_formatter_did() {
    let source = "reached(\"one\");\n// reached(\"none\")\nmilena_base::reached(\n    \"two\",\n);";
    let names: Vec<String> = names_in(source).collect();
    assert_eq!(names, ["one", "two"]);
}

#[test]
fn each_branch_that_is_never_reached_is_in_the_source() {
    let named = named().unwrap();
    for (name, _) in NEVER {
        assert!(named.contains(*name), "{name} is nowhere");
    }
}

#[test]
fn a_commit_without_a_response_counts_once_it_is_read_back() {
    let id = TopicIdPartition::new(Uuid::ZERO, 0);
    let mut ledger = Ledger::default();
    ledger.on_commit_sent(&[(id, 11)]);
    ledger.on_commit_lost(&[(id, 11)]);
    assert_eq!(ledger.acked_offset(id), -1);
    assert!(
        ledger
            .check_fetched_offset(id, ledger.offset_min(id), 11)
            .is_ok()
    );
    assert_eq!(ledger.acked_offset(id), 11);
}

#[test]
fn only_the_member_that_holds_a_record_finishes_it() {
    let (id, checks) = (
        TopicIdPartition::new(Uuid::ONE, 0),
        PartitionChecks::default(),
    );
    let by = |member| FetchedBy {
        member,
        node: 0,
        sent_at: 1,
        leader: None,
    };
    let mut deliveries = DeliveryHistory::default();
    let deliver = |deliveries: &mut DeliveryHistory, member, count| {
        deliveries.on_delivered((id, 7), count, by(member), (2, &checks))
    };
    assert!(deliver(&mut deliveries, 0, 1).is_ok());
    assert!(deliver(&mut deliveries, 1, 2).is_ok());
    assert!(deliver(&mut deliveries, 1, DELIVERIES_MAX + 1).is_err());
    assert!(
        deliveries.on_acknowledged(0, (id, 7), 3).is_err(),
        "another has it"
    );
    assert!(deliveries.on_acknowledged(1, (id, 7), 3).is_ok());
    assert!(
        deliveries.on_acknowledged(0, (id, 7), 4).is_ok(),
        "it is over"
    );
}

#[test]
fn removing_a_tombstone_before_its_value_is_a_violation() {
    let key = Bytes::from_static(b"k");
    let mut table = Table::default();
    for (offset, value) in [(3, Some(&key[..])), (7, None)] {
        let mut builder = BatchBuilder::new(Codec::NONE).base_offset(Offset(offset));
        let record = NewRecord {
            key: Some(&key),
            value,
            ..NewRecord::default()
        };
        builder.append(record).unwrap();
        let batch = Batch::parse(builder.build().to_bytes()).unwrap();
        assert!(table.add_batch(&batch, "").is_ok());
    }
    let all = RetainedRecords::from([(3, (key.clone(), false)), (7, (key.clone(), true))]);
    let only = |offset: i64| {
        let mut remaining = all.clone();
        remaining.retain(|at, _| *at == offset);
        remaining
    };
    assert!(table.check_cleaned(&all, &only(3), "").is_err());
    assert!(table.check_cleaned(&all, &only(7), "").is_ok());
    assert!(
        table
            .check_cleaned(&all, &RetainedRecords::new(), "")
            .is_ok()
    );
}
