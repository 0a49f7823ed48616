//! Tests of how the service replays its topic and repeats a forwarded request.

use milena_base::Uuid;
use milena_records::{Batch, BatchBuilder, Codec, Compression, NewRecord, batches};
use milena_registry::rest::{Request, handle};
use milena_registry::rules::{Options, State};
use milena_registry::service::snapshot::{RECORD_BYTES_MAX, RECOVERY_EPOCHS, Snapshot, Writer};
use milena_registry::service::{PRODUCER_ID, require_same_delete};

#[test]
fn a_record_that_decompresses_beyond_the_limit_is_skipped() {
    let mut builder = BatchBuilder::new(Codec::of(Compression::Zstd));
    for (id, padding) in [(1, RECORD_BYTES_MAX), (2, 0)] {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{id}}}"#);
        let value = format!(r#"{{"id":{id},"schema":"\"int\""}}"#) + &" ".repeat(padding);
        let record = NewRecord {
            key: Some(key.as_bytes()),
            value: Some(value.as_bytes()),
            ..NewRecord::default()
        };
        builder.append(record).unwrap();
    }
    let batch = batches(builder.build().to_bytes()).next().unwrap().unwrap();
    let mut snapshot = Snapshot::default();
    snapshot.replay(&batch).unwrap();
    let exists = |id| snapshot.state.by_id(id, None).is_ok();
    assert_eq!([exists(1), exists(2)], [false, true]);
    assert_eq!((snapshot.skipped, snapshot.next_offset), (1, 2));
}

#[test]
fn a_mirrored_or_restored_topic_names_no_writer() {
    let writer = Writer {
        id: "1".into(),
        url: "http://source:8081".into(),
    };
    let replayed = |builder: BatchBuilder| {
        let (mut builder, record) = (builder, writer.record());
        let record = NewRecord {
            key: Some(&record.key),
            value: record.value.as_deref(),
            ..NewRecord::default()
        };
        builder.append(record).unwrap();
        let batch = Batch::parse(builder.build().to_bytes()).unwrap();
        let mut snapshot = Snapshot::default();
        snapshot.replay(&batch).unwrap();
        snapshot
    };
    assert_eq!(replayed(BatchBuilder::new(Codec::NONE)).writer, None);
    let mut own = replayed(BatchBuilder::new(Codec::NONE).producer(PRODUCER_ID, 0, 0));
    own.skip_lost_ids(3);
    assert_eq!(own.writer.as_ref(), Some(&writer));
    own.skip_lost_ids(RECOVERY_EPOCHS + 3);
    assert_eq!(own.writer, None);
}

#[test]
fn a_replaced_topic_keeps_its_ids_reserved() {
    let mut snapshot = Snapshot::default();
    let key = br#"{"keytype":"SCHEMA","subject":":.c:s","version":1}"#;
    let value = br#"{"id":7,"schema":"\"int\""}"#;
    snapshot.state.replay(0, key, Some(value)).unwrap();
    snapshot.restart(Options::default(), Uuid::default(), 0);
    assert!(snapshot.state.by_id(7, Some(":.c:s")).is_err());
    assert_eq!(snapshot.state.contexts().collect::<Vec<_>>(), ["."]);
    assert_eq!(snapshot.state.max_id(".c"), 7);
}

#[test]
fn a_delete_that_the_failed_writer_executed_is_not_repeated() {
    let mut state = State::default();
    for (number, name) in [(1, "int"), (2, "long")] {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{number}}}"#);
        let value = format!(r#"{{"id":{number},"schema":"\"{name}\""}}"#);
        state
            .replay(number, key.as_bytes(), Some(value.as_bytes()))
            .unwrap();
    }
    let request = Request {
        method: "DELETE",
        path: "/subjects/s/versions/latest",
        query: "",
        body: &[],
    };
    let decide = |state: &State| handle(state, &request, &|_, _| true).records;
    let forwarded = decide(&state);
    let repeat = |state: &State| require_same_delete(&request, Some(&forwarded), &decide(state));
    assert_eq!(repeat(&state), Ok(()));
    state
        .replay(3, &forwarded[0].key, forwarded[0].value.as_deref())
        .unwrap();
    assert_eq!(repeat(&state).unwrap_err().code(), 50003);
}

#[test]
fn milenas_own_records_keep_the_format_of_earlier_releases() {
    let writer = Writer {
        id: "1".into(),
        url: "http://a:8081".into(),
    };
    assert_eq!(
        writer.record().value.unwrap(),
        br#"{"version":1,"writer":"1","url":"http://a:8081"}"#
    );

    let key = br#"{"keytype":"NOOP","subject":"__milena_max_id","magic":0}"#;
    for (value, expected) in [
        (r#"{"version":1,"maxId":7}"#, Some(7)),
        (r#"{"maxId":"7","new":1}"#, Some(7)),
        (r#"{"version":1}"#, None),
        (r#"{"maxId":2147483648}"#, None),
    ] {
        let mut state = State::default();
        let replayed = state.replay(0, key, Some(value.as_bytes()));
        assert_eq!(
            replayed.ok().map(|()| state.max_id(".")),
            expected,
            "{value}"
        );
    }
}
