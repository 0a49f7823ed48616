//! Converts between a Protobuf payload and JSON. The payload starts with the path of its message in the file: a count
//! and that many indexes, or a single zero for the first message.

use std::io::{self, Write};

use prost_reflect::prost::Message;
use prost_reflect::prost_types::Any;
use prost_reflect::{
    DescriptorPool, DynamicMessage, MessageDescriptor, ReflectMessage, SerializeOptions, Value,
};

use super::empty_any;
use super::model::Protobuf;
use super::names::join;
use crate::error::{Budget, Error, Limit, Result, bad_data};
use crate::format::Notation;
use crate::wire::{read_size, write_long};

pub fn decode(schema: &Protobuf, mut payload: &[u8], notation: Notation) -> Result<String> {
    let count = read_size(&mut payload)?;
    Limit::DeclarationDepth.check(count)?;
    let missing = || bad_data("the message indexes do not identify a message of the schema");
    let first = if count == 0 {
        0
    } else {
        read_size(&mut payload)?
    };
    let mut descriptor = schema
        .effective_file()
        .messages()
        .nth(first)
        .ok_or_else(missing)?;
    for _ in 1..count {
        let child = descriptor.child_messages().nth(read_size(&mut payload)?);
        descriptor = child.ok_or_else(missing)?;
    }
    let budget = &mut Budget::for_conversion();
    let mut message = decode_message(descriptor, payload, budget)?;
    prepare_message(&mut message, 0, budget)?;
    let mut out = Bounded {
        bytes: Vec::new(),
        is_full: false,
    };
    let result = message.serialize_with_options(
        &mut serde_json::Serializer::new(&mut out),
        &SerializeOptions::new().skip_default_fields(notation == Notation::Standard),
    );
    if out.is_full {
        return Err(Error::Limit(Limit::RecordBytes));
    }
    result.map_err(bad_data)?;
    let json = String::from_utf8(out.bytes).map_err(bad_data)?;
    Ok(empty_any::remove_placeholders(json))
}

/// Two bytes of input can become a message in memory, so the input is charged before it is decoded.
fn decode_message(
    descriptor: MessageDescriptor,
    bytes: &[u8],
    budget: &mut Budget,
) -> Result<DynamicMessage> {
    budget.spend(bytes.len())?;
    DynamicMessage::decode(descriptor, bytes).map_err(bad_data)
}

/// `prost` limits the nesting of one message, but printing an `Any` decodes its content with a new limit. This walk
/// bounds the total nesting first. It also makes each empty `Any` printable.
fn prepare_message(message: &mut DynamicMessage, depth: usize, budget: &mut Budget) -> Result<()> {
    Limit::Depth.check(depth)?;
    let descriptor = message.descriptor();
    if descriptor.full_name() == "google.protobuf.Any"
        && let Ok(mut any) = message.transcode_to::<Any>()
    {
        prepare_any(&mut any, descriptor.parent_pool(), depth, budget)?;
        message.clear();
        return message.transcode_from(&any).map_err(bad_data);
    }

    for (_, value) in message.fields_mut() {
        prepare_value(value, depth + 1, budget)?;
    }
    for (_, value) in message.extensions_mut() {
        prepare_value(value, depth + 1, budget)?;
    }
    Ok(())
}

fn prepare_any(
    any: &mut Any,
    pool: &DescriptorPool,
    depth: usize,
    budget: &mut Budget,
) -> Result<()> {
    if *any == Any::default() {
        any.type_url = empty_any::TYPE_URL.into();
        return budget.spend(any.type_url.len());
    }

    let name = any.type_url.rsplit('/').next().unwrap_or_default();
    if let Some(descriptor) = pool.get_message_by_name(name) {
        let mut content = decode_message(descriptor, &any.value, budget)?;
        prepare_message(&mut content, depth + 1, budget)?;
        any.value = content.encode_to_vec();
    }
    Ok(())
}

fn prepare_value(value: &mut Value, depth: usize, budget: &mut Budget) -> Result<()> {
    match value {
        Value::Message(message) => prepare_message(message, depth, budget),
        Value::List(items) => items
            .iter_mut()
            .try_for_each(|item| prepare_value(item, depth, budget)),
        Value::Map(map) => map
            .values_mut()
            .try_for_each(|item| prepare_value(item, depth, budget)),
        _ => Ok(()),
    }
}

struct Bounded {
    bytes: Vec<u8>,
    is_full: bool,
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.is_full |= self.bytes.len() + bytes.len() > Limit::RecordBytes.max();
        if self.is_full {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub fn encode(schema: &Protobuf, json: &str, name: Option<&str>) -> Result<Vec<u8>> {
    let file = &schema.effective_file();
    let named = |name: &str| {
        file.parent_pool()
            .get_message_by_name(name)
            .filter(|it| it.parent_file() == *file)
    };
    let descriptor = match name {
        Some(name) => named(name)
            .or_else(|| named(&join(file.package_name(), name)))
            .ok_or_else(|| bad_data(format!("the schema has no message {name}")))?,
        None => file
            .messages()
            .next()
            .ok_or_else(|| bad_data("the schema has no message"))?,
    };
    // A descriptor's path alternates between field numbers and indexes.
    let indexes: Vec<i32> = descriptor
        .path()
        .iter()
        .skip(1)
        .step_by(2)
        .copied()
        .collect();
    let mut out = Vec::new();
    if indexes == [0] {
        out.push(0);
    } else {
        write_long(&mut out, indexes.len() as i64);
        indexes
            .into_iter()
            .for_each(|index| write_long(&mut out, index.into()));
    }
    Budget::for_conversion().spend(json.len() / 2)?;
    let mut deserializer = serde_json::Deserializer::from_str(json);
    let message = DynamicMessage::deserialize(descriptor, &mut deserializer).map_err(bad_data)?;
    deserializer.end().map_err(bad_data)?;
    check_required(&message)?;
    out.extend(message.encode_to_vec());
    Ok(out)
}

/// `prost-reflect` does not enforce `required`, but consumers do.
fn check_required(message: &DynamicMessage) -> Result<()> {
    if let Some(missing) = message
        .descriptor()
        .fields()
        .find(|it| it.is_required() && !message.has_field(it))
    {
        return Err(bad_data(format!(
            "the required field {} is missing",
            missing.full_name()
        )));
    }
    let check = |value: &Value| value.as_message().map_or(Ok(()), check_required);
    message.fields().try_for_each(|(_, value)| match value {
        Value::List(items) => items.iter().try_for_each(check),
        Value::Map(map) => map.values().try_for_each(check),
        single => check(single),
    })
}
