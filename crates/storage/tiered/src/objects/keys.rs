//! The keys of a segment's objects, and the custom metadata that can override them.

use std::collections::BTreeSet;

use bytes::Bytes;
use milena_base::{TopicIdPartition, Uuid, varint};

use super::{Invalid, invalid};
use crate::SegmentMetadata;

pub(crate) const MANIFEST_SUFFIX: &str = ".rsm-manifest";

/// A field of the custom metadata, with its tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CustomField {
    RemoteSize = 0,
    ObjectPrefix = 1,
    ObjectKey = 2,
}

/// The common start of the three keys of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectKeys(String);

impl ObjectKeys {
    /// The keys under the configured prefix.
    pub fn new(prefix: &str, segment: &SegmentMetadata) -> ObjectKeys {
        ObjectKeys(format!("{prefix}{}", main_path(segment)))
    }

    /// The keys that the custom metadata has recorded, so that a segment is found after the prefix has changed.
    pub fn recorded(prefix: &str, segment: &SegmentMetadata) -> Result<ObjectKeys, Invalid> {
        let bytes = segment.custom_metadata.as_deref().unwrap_or_default();
        let Some([recorded_prefix, path]) = recorded_strings(bytes) else {
            return invalid("the custom metadata of its segment is malformed");
        };
        let prefix = recorded_prefix.unwrap_or(prefix);
        let path = path.map_or_else(|| main_path(segment), str::to_owned);
        // Otherwise a forged record could direct a deletion at the objects of another segment.
        if !path.ends_with(&segment.id.id.to_string()) {
            return invalid("the custom metadata of its segment names another segment");
        }
        Ok(ObjectKeys(format!("{prefix}{path}")))
    }

    /// The id of the segment that an object belongs to.
    pub fn segment_id(key: &str) -> Option<Uuid> {
        let (_, name) = key.rsplit_once('/')?;
        let (_, id) = name.split_once('.')?.0.split_once('-')?;
        id.parse().ok()
    }

    pub fn log(&self) -> String {
        format!("{}.log", self.0)
    }

    pub fn indexes(&self) -> String {
        format!("{}.indexes", self.0)
    }

    pub fn manifest(&self) -> String {
        format!("{}{MANIFEST_SUFFIX}", self.0)
    }
}

pub(crate) fn partition_directory(topic: &str, partition: TopicIdPartition) -> String {
    format!("{topic}-{}/{}/", partition.topic_id, partition.partition)
}

fn main_path(segment: &SegmentMetadata) -> String {
    let directory = partition_directory(&segment.id.topic, segment.id.partition);
    format!(
        "{directory}{:020}-{}",
        segment.start_offset.0, segment.id.id
    )
}

/// The chosen fields as a section of tagged fields. `remote_bytes` is the size of all three objects.
pub(crate) fn custom_metadata(
    fields: &BTreeSet<CustomField>,
    prefix: &str,
    segment: &SegmentMetadata,
    remote_bytes: u64,
) -> Option<Bytes> {
    if fields.is_empty() {
        return None;
    }
    let string = |text: &str| [&varint(text.len() as u64 + 1), text.as_bytes()].concat();
    let mut bytes = varint(fields.len() as u64);
    for field in fields {
        let value = match field {
            CustomField::RemoteSize => varint(remote_bytes << 1),
            CustomField::ObjectPrefix => string(prefix),
            CustomField::ObjectKey => string(&main_path(segment)),
        };
        bytes.push(*field as u8);
        bytes.extend(varint(value.len() as u64));
        bytes.extend(value);
    }
    Some(bytes.into())
}

/// The prefix and the path, if they are recorded. Returns `None` if the bytes are malformed.
fn recorded_strings(mut bytes: &[u8]) -> Option<[Option<&str>; 2]> {
    let mut strings = [None, None];
    if bytes.is_empty() {
        return Some(strings);
    }
    for _ in 0..take_varint(&mut bytes)? {
        let tag = take_varint(&mut bytes)?;
        let size = take_varint(&mut bytes)?;
        let mut value = bytes.split_off(..size)?;
        if let 1 | 2 = tag {
            let length = take_varint(&mut value)?.checked_sub(1)?;
            strings[tag - 1] = Some(str::from_utf8(value.get(..length)?).ok()?);
        }
    }
    Some(strings)
}

fn varint(value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    varint::write(&mut bytes, value);
    bytes
}

fn take_varint(bytes: &mut &[u8]) -> Option<usize> {
    varint::take(bytes, 4).map(|value| value as usize)
}
