//! Copies options between a syntax tree and a descriptor that is held as a dynamic message.

use std::collections::BTreeMap;

use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

use super::names::{self, join};
use super::syntax::{Constant, Field, File, Opt, Types, integer, option};

/// The options of one declaration: the standard options in the order of `descriptor.proto`, then the custom options.
pub fn read(declaration: &DynamicMessage) -> Vec<Opt> {
    let value = declaration.get_field_by_name("options");
    let Some(options) = value.as_ref().and_then(|it| it.as_message()) else {
        return Vec::new();
    };
    let mut all = Vec::new();
    for (key, value) in members(options) {
        let name = key.trim_matches(['[', ']']);
        let values = match value {
            Constant::List(items) => items,
            single => vec![single],
        };
        all.extend(values.into_iter().map(|value| Opt {
            is_custom: name != key,
            ..Opt::standard(name, value)
        }));
    }
    all
}

fn members(message: &DynamicMessage) -> Vec<(String, Constant)> {
    let mut fields: Vec<_> = message.fields().collect();
    fields.sort_by(|a, b| a.0.path().cmp(b.0.path()));
    let fields = fields
        .into_iter()
        .map(|(field, value)| (field.name().into(), constant(value, &field.kind())));
    let extensions = message
        .extensions()
        .map(|(it, value)| (format!("[{}]", it.full_name()), constant(value, &it.kind())));
    fields.chain(extensions).collect()
}

fn constant(value: &Value, kind: &Kind) -> Constant {
    Constant::Word(match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => format!("{value:?}").to_lowercase(),
        Value::F64(value) => format!("{value:?}").to_lowercase(),
        Value::EnumNumber(number) => kind
            .as_enum()
            .and_then(|it| it.get_value(*number))
            .map_or_else(|| number.to_string(), |it| it.name().into()),
        Value::String(text) => return Constant::Text(text.clone()),
        Value::Bytes(bytes) => {
            return Constant::Text(bytes.iter().map(|byte| char::from(*byte)).collect());
        }
        Value::Message(message) => return Constant::Message(members(message)),
        Value::List(items) => {
            return Constant::List(items.iter().map(|it| constant(it, kind)).collect());
        }
        Value::Map(map) => {
            let value_kind = kind
                .as_message()
                .map_or(Kind::String, |it| it.map_entry_value_field().kind());
            let sorted: BTreeMap<_, _> = map.iter().collect();
            let entries = sorted.into_iter().map(|(key, value)| {
                let key = constant(&key.clone().into(), &Kind::String);
                Constant::Message(vec![
                    ("key".into(), key),
                    ("value".into(), constant(value, &value_kind)),
                ])
            });
            return Constant::List(entries.collect());
        }
    })
}

/// Adds all options of `file` to its descriptor. A descriptor cannot represent an option that no import declares or
/// whose value has the wrong type, so such an option is omitted.
pub fn write_all(proto: &mut DynamicMessage, file: &File) {
    let scope = file.scope();
    write(proto, &file.options, scope);
    write_types(proto, "message_type", &file.types, scope);
    for (proto, service) in children(proto, "service").zip(&file.services) {
        write(proto, &service.options, scope);
        for (proto, method) in children(proto, "method").zip(&service.methods) {
            write(proto, &method.options, scope);
        }
    }
}

fn children<'a>(
    proto: &'a mut DynamicMessage,
    field: &str,
) -> impl Iterator<Item = &'a mut DynamicMessage> + use<'a> {
    let list = proto
        .get_field_by_name_mut(field)
        .and_then(Value::as_list_mut);
    list.into_iter().flatten().filter_map(Value::as_message_mut)
}

/// Relies on the order in which `lower` emits declarations.
fn write_types(proto: &mut DynamicMessage, messages: &str, types: &Types, outer: &str) {
    for (proto, message) in children(proto, messages).zip(&types.messages) {
        let scope = &join(outer, &message.name);
        write(proto, &message.options, scope);
        let members = message.oneofs.iter().flat_map(|it| &it.fields);
        for (proto, field) in children(proto, "field").zip(message.fields.iter().chain(members)) {
            write_field(proto, field, scope);
        }
        for (proto, oneof) in children(proto, "oneof_decl").zip(&message.oneofs) {
            write(proto, &oneof.options, scope);
        }
        write_types(proto, "nested_type", &message.types, scope);
    }
    for (proto, parsed) in children(proto, "enum_type").zip(&types.enums) {
        write(proto, &parsed.options, outer);
        for (proto, (_, _, value_options)) in children(proto, "value").zip(&parsed.values) {
            write(proto, value_options, outer);
        }
    }
    for (proto, field) in
        children(proto, "extension").zip(types.extends.iter().flat_map(|it| &it.fields))
    {
        write_field(proto, field, outer);
    }
}

fn write_field(proto: &mut DynamicMessage, field: &Field, scope: &str) {
    if option(&field.options, "json_name").is_none() {
        proto.clear_field_by_name("json_name");
    }
    write(proto, &field.options, scope);
}

fn write(declaration: &mut DynamicMessage, options: &[Opt], scope: &str) {
    let Some(field) = declaration.descriptor().get_field_by_name("options") else {
        return;
    };
    let Kind::Message(descriptor) = field.kind() else {
        return;
    };
    for option in options {
        let key = if option.is_custom {
            format!("[{}]", option.name)
        } else {
            option.name.clone()
        };
        let part = message(&descriptor, &[(key, option.nested_value())], scope);
        if let Some(part) = part
            && let Some(all) = declaration.get_field_mut(&field).as_message_mut()
        {
            all.merge(&part.encode_to_vec()[..])
                .expect("both messages have the same descriptor");
        }
    }
}

fn message(
    descriptor: &MessageDescriptor,
    members: &[(String, Constant)],
    scope: &str,
) -> Option<DynamicMessage> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (key, constant) in members {
        if key.starts_with('[') {
            let extension = names::extension(
                descriptor.parent_pool(),
                scope,
                key.trim_matches(['[', ']']),
            );
            let extension =
                extension.filter(|it| it.containing_message() == *descriptor && !it.is_map())?;
            let value = values(&extension.kind(), extension.is_list(), constant, scope)?;
            message.set_extension(&extension, value);
        } else {
            let field = descriptor.get_field_by_name(key)?;
            let mut value = values(
                &field.kind(),
                field.is_list() || field.is_map(),
                constant,
                scope,
            )?;
            if field.is_map() {
                let entry = |it: &Value| {
                    let entry = it.as_message()?;
                    Some((
                        entry.get_field_by_number(1)?.into_owned().into_map_key()?,
                        entry.get_field_by_number(2)?.into_owned(),
                    ))
                };
                value = Value::Map(value.as_list()?.iter().map(entry).collect::<Option<_>>()?);
            }
            message.try_set_field(&field, value).ok()?;
        }
    }
    Some(message)
}

fn values(kind: &Kind, is_repeated: bool, constant: &Constant, scope: &str) -> Option<Value> {
    match constant {
        Constant::List(items) if is_repeated => items
            .iter()
            .map(|it| value(kind, it, scope))
            .collect::<Option<_>>()
            .map(Value::List),
        single if is_repeated => Some(Value::List(vec![value(kind, single, scope)?])),
        single => value(kind, single, scope),
    }
}

fn value(kind: &Kind, constant: &Constant, scope: &str) -> Option<Value> {
    Some(match (kind, constant) {
        (Kind::Message(descriptor), Constant::Message(members)) => {
            Value::Message(message(descriptor, members, scope)?)
        }
        (Kind::String, Constant::Text(text)) => Value::String(text.clone()),
        (Kind::Bytes, Constant::Text(text)) => {
            Value::Bytes(text.chars().map(|c| c as u8).collect())
        }
        (Kind::Enum(values), Constant::Word(word)) => Value::EnumNumber(
            values
                .get_value_by_name(word)
                .map(|it| it.number())
                .or(integer(word))?,
        ),
        (Kind::Bool, Constant::Word(word)) => Value::Bool(word.parse().ok()?),
        (Kind::Float, Constant::Word(word)) => Value::F32(word.parse().ok()?),
        (Kind::Double, Constant::Word(word)) => Value::F64(word.parse().ok()?),
        (Kind::Int32 | Kind::Sint32 | Kind::Sfixed32, Constant::Word(word)) => {
            Value::I32(integer(word)?)
        }
        (Kind::Int64 | Kind::Sint64 | Kind::Sfixed64, Constant::Word(word)) => {
            Value::I64(integer(word)?)
        }
        (Kind::Uint32 | Kind::Fixed32, Constant::Word(word)) => Value::U32(integer(word)?),
        (Kind::Uint64 | Kind::Fixed64, Constant::Word(word)) => Value::U64(integer(word)?),
        _ => return None,
    })
}
