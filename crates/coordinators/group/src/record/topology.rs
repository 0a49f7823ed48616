//! The topology record of a streams application. In addition to Kafka's fields, it may hold the description that a
//! member sent (KIP-1331), in a tagged field that Kafka does not use. Kafka ignores unknown tagged fields and writes
//! the record once per topology, so the description moves with the group and is deleted with it.

use bytes::Bytes;
use milena_protocol::streams_group_topology_value::Subtopology;
use milena_protocol::{
    DecodeError, Element, EncodeError, Reader, Str, StreamsGroupTopologyValue, Writer,
    encode_versioned,
};

const VERSION: i16 = 0;
const DESCRIPTION_TAG: u32 = 10_000;

/// A topology as it is recorded.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecordedTopology {
    pub epoch: i32,
    pub subtopologies: Vec<Subtopology>,
    /// The description as received, in a form that `streams` can read.
    pub description: Option<Bytes>,
}

impl RecordedTopology {
    pub(crate) fn encode(&self) -> Result<Bytes, EncodeError> {
        let without_description = encode_versioned(&self.to_value(), VERSION)?;
        let Some(description) = &self.description else {
            return Ok(without_description);
        };
        // The number of tagged fields, which is 0, comes last.
        let mut writer = Writer::with_capacity(without_description.len() + description.len() + 8);
        writer.raw(&without_description[..without_description.len() - 1]);
        writer.uvarint(1);
        writer.uvarint(DESCRIPTION_TAG);
        writer.uvarint(description.len() as u32);
        writer.raw(description);
        writer.into_bytes()
    }

    fn to_value(&self) -> StreamsGroupTopologyValue {
        StreamsGroupTopologyValue {
            epoch: self.epoch,
            subtopologies: self.subtopologies.clone(),
        }
    }

    /// `value` holds the standard Kafka fields decoded from `raw`.
    pub(crate) fn from_value(value: StreamsGroupTopologyValue, raw: &Bytes) -> RecordedTopology {
        let description = read_description_tag(raw).ok().flatten();
        RecordedTopology {
            epoch: value.epoch,
            subtopologies: value
                .subtopologies
                .into_iter()
                .map(copy_subtopology)
                .collect(),
            description: description.map(|bytes| Bytes::copy_from_slice(&bytes)),
        }
    }
}

fn read_description_tag(raw: &Bytes) -> Result<Option<Bytes>, DecodeError> {
    let mut reader = Reader::new(raw.clone());
    let _version = reader.i16()?;
    let _epoch = reader.i32()?;
    // A compact array stores its length plus one.
    for _ in 1..reader.uvarint()? {
        Subtopology::read(&mut reader, VERSION, true)?;
    }
    for _ in 0..reader.uvarint()? {
        let tag = reader.uvarint()?;
        let length = reader.uvarint()?;
        let field = reader.take(length as usize)?;
        if tag == DESCRIPTION_TAG {
            return Ok(Some(field));
        }
    }
    Ok(None)
}

/// Copies the data out of the read buffer.
pub(crate) fn copy_subtopology(mut subtopology: Subtopology) -> Subtopology {
    let texts = [
        &mut subtopology.source_topics,
        &mut subtopology.source_topic_regex,
        &mut subtopology.repartition_sink_topics,
    ];
    for text in texts.into_iter().flatten() {
        *text = text.detached();
    }
    let topics = [
        &mut subtopology.state_changelog_topics,
        &mut subtopology.repartition_source_topics,
    ];
    for topic in topics.into_iter().flatten() {
        topic.name = topic.name.detached();
        for config in &mut topic.topic_configs {
            config.key = config.key.detached();
            config.value = config.value.detached();
        }
    }
    Subtopology {
        subtopology_id: Str::detached(&subtopology.subtopology_id),
        ..subtopology
    }
}
