//! Every client reads logs whose trailing gap a promotion has closed: to their end, and then the records that follow.

use std::time::Duration;

use milena_base::Timestamp;
use milena_records::{BatchBuilder, Compression, NewRecord};

use super::digest::{Digest, Row};
use super::readers::{Client, Route};
use super::writer::{Transaction, Writer};
use crate::parts::node_dir::NodeDir;
use crate::parts::offset_mirror::{Node, SOURCE_ID, TARGET_ID};
use crate::parts::quorum::cluster::tool;
use crate::parts::server::Vendor;
use crate::parts::zookeeper::wait;

use Write::{Aborted, Committed, Plain};

const KEYS: &str = "group.initial.rebalance.delay.ms=0\noffsets.topic.num.partitions=2\n";
/// Lets the readers fetch at the end of the logs before those grow.
const TAIL_PAUSE: Duration = Duration::from_secs(2);

/// A batch of one record. A transaction takes a second offset for its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Write {
    Plain,
    Committed,
    Aborted,
}

/// What each partition of the source has.
const PARTITIONS: [&[Write]; 6] = [
    &[Committed],
    &[Plain, Aborted, Aborted],
    &[Aborted],
    &[Aborted, Committed, Aborted, Plain, Committed],
    &[Plain],
    &[Plain, Aborted, Aborted],
];
/// The last partition gets this log start offset in the target, so that a reader's first fetch is inside the gap.
const TRIMMED_START: i64 = 2;

/// Writes to one topic of a node.
struct Producer {
    topic: &'static str,
    writer: Writer,
    transaction: Transaction,
}

impl Producer {
    fn connect(node: &Node, topic: &'static str) -> Result<Producer, String> {
        let mut writer = Writer::connect(node.dir.port)?;
        let transaction = writer.init_transactions(topic)?;
        Ok(Producer {
            topic,
            writer,
            transaction,
        })
    }

    fn write(&mut self, partition: i32, write: Write) -> Result<Row, String> {
        let now = std::time::SystemTime::UNIX_EPOCH.elapsed();
        let value = format!("{write:?}");
        let record = NewRecord {
            timestamp: Timestamp(now.map_err(|e| e.to_string())?.as_millis() as i64),
            value: Some(value.as_bytes()),
            ..NewRecord::default()
        };
        let mut builder = BatchBuilder::new(Compression::None);
        let transaction = (write != Plain).then_some(&mut self.transaction);
        if let Some(transaction) = &transaction {
            builder = transaction.stamp(builder, partition);
        }
        builder.append(record).map_err(|e| format!("{e:?}"))?;
        let offset = (self.writer).produce(self.topic, partition, builder, transaction)?;
        if write != Plain {
            self.writer.end(&mut self.transaction, write == Committed)?;
        }
        Ok(Row::new(partition, offset, value.as_bytes()))
    }
}

pub fn run() -> Result<(), String> {
    let source = Node::start(Vendor::Milena, SOURCE_ID, NodeDir::standalone()?, KEYS)?;
    let target = Node::start(Vendor::Milena, TARGET_ID, NodeDir::standalone()?, KEYS)?;
    let mut errors = Vec::new();
    for (topic, is_committed) in [("default-isolation", false), ("read-committed", true)] {
        let copied = write_and_promote(&source, &target, topic)?;
        errors.extend(read(&target, topic, is_committed, &copied)?);
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors.join("\n"))
    }
}

/// Returns the records that the target has.
fn write_and_promote(source: &Node, target: &Node, topic: &'static str) -> Result<Digest, String> {
    let create = format!("--create --topic {topic} --partitions {}", PARTITIONS.len());
    source.tool("kafka-topics", &create)?;
    let (mut producer, mut copied) = (Producer::connect(source, topic)?, Digest::default());
    let (trimmed, mut end_offsets) = (PARTITIONS.len() as i32 - 1, String::new());
    for (partition, writes) in (0..).zip(PARTITIONS) {
        for write in writes {
            let row = producer.write(partition, *write)?;
            if *write != Aborted && partition != trimmed {
                copied.add(row);
            }
        }
        let markers = writes.iter().filter(|write| **write != Plain).count();
        end_offsets += &format!("{topic}:{partition}:{}\n", writes.len() + markers);
    }
    let offsets = |node: &Node| node.tool("kafka-get-offsets", &format!("--topic {topic}"));
    wait("the source has all markers", || {
        offsets(source).is_ok_and(|found| found == end_offsets)
    })?;
    let (from, to) = (source.dir.bootstrap(), target.dir.bootstrap());
    tool(
        "mirror",
        &["--from", &from, "--to", &to, "--topics", topic, "--promote"],
    )?;
    let found = offsets(target)?;
    if found != end_offsets {
        return Err(format!(
            "the promoted logs end at\n{found}instead of\n{end_offsets}"
        ));
    }
    Writer::connect(target.dir.port)?.delete_records(topic, trimmed, TRIMMED_START)?;
    Ok(copied)
}

/// Returns the reasons of the clients that failed.
fn read(
    target: &Node,
    topic: &'static str,
    is_committed: bool,
    copied: &Digest,
) -> Result<Vec<String>, String> {
    let route = Route {
        bootstrap: target.dir.bootstrap(),
        ..Route::default()
    };
    let start = |client: Client| client.start(&route, topic, is_committed);
    let start_all = || {
        Client::ALL
            .into_iter()
            .map(start)
            .collect::<Result<Vec<_>, _>>()
    };
    let (mut readers, mut errors) = (start_all()?, Vec::new());
    let mut keep_if = |stage: &str, result: Result<(), String>| {
        let failure = result.map_err(|reason| errors.push(format!("{stage}: {reason}")));
        failure.is_ok()
    };
    readers.retain_mut(|reader| keep_if("up to the gap", reader.expect(copied)));
    std::thread::sleep(TAIL_PAUSE);

    let mut producer = Producer::connect(target, topic)?;
    let (mut later, mut all) = (Digest::default(), copied.clone());
    for write in [Plain, Committed] {
        for partition in 0..PARTITIONS.len() as i32 {
            let row = producer.write(partition, write)?;
            later.add(row);
            all.add(row);
        }
    }
    readers.retain_mut(|reader| keep_if("waiting at the gap", reader.expect(&later)));
    let waiting = readers.len();
    drop(readers);

    let mut readers = start_all()?;
    readers.retain_mut(|reader| keep_if("across the gap", reader.expect(&all)));
    println!(
        "  {topic}: of {} clients, {waiting} continue after waiting at the gaps, and {} read {} records across them",
        Client::ALL.len(),
        readers.len(),
        all.records()
    );
    Ok(errors)
}
