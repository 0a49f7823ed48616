//! The payload of an example record.

use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, Value};

use super::model::Protobuf;
use crate::error::{Budget, Result, bad_data};

/// Deeper messages are left out, which ends a recursive type.
const DEPTH_MAX: usize = 3;

/// An example of the file's first message.
pub fn sample(schema: &Protobuf) -> Result<Vec<u8>> {
    let first = schema.effective_file().messages().next();
    let first = first.ok_or_else(|| bad_data("the schema has no message"))?;
    let message = filled(&first, 0, &mut Budget::for_conversion())?;
    Ok([vec![0], message.encode_to_vec()].concat())
}

fn filled(
    descriptor: &MessageDescriptor,
    depth: usize,
    budget: &mut Budget,
) -> Result<DynamicMessage> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields().filter(|field| !field.is_map()) {
        budget.spend(1)?;
        let value = match field.kind() {
            Kind::Message(_) if depth == DEPTH_MAX => continue,
            // These have no JSON form without a content.
            Kind::Message(child)
                if ["google.protobuf.Any", "google.protobuf.Value"]
                    .contains(&child.full_name()) =>
            {
                continue;
            }
            Kind::Message(child) => Value::Message(filled(&child, depth + 1, budget)?),
            scalar => Value::default_value(&scalar),
        };
        let value = if field.is_list() {
            Value::List(vec![value])
        } else {
            value
        };
        message.try_set_field(&field, value).map_err(bad_data)?;
    }
    Ok(message)
}
