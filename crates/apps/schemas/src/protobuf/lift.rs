//! Converts a `FileDescriptorProto` to a syntax tree. It reads the descriptor as a dynamic message, because the
//! generated types drop custom options.

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{DynamicMessage, Value};

use super::lexer::Lexer;
use super::names::scalar_name;
use super::options;
use super::syntax::{
    Block, Constant, Enum, Field, File, Message, Method, Opt, Range, Ranges, Service, Types,
};
use crate::error::{Limit, Result, invalid};

fn get(proto: &DynamicMessage, field: &str) -> Option<Value> {
    let value = proto
        .get_field_by_name(field)
        .filter(|_| proto.has_field_by_name(field));
    value.map(|it| it.into_owned())
}

fn text(proto: &DynamicMessage, field: &str) -> Option<String> {
    get(proto, field)?
        .as_str()
        .filter(|it| !it.is_empty())
        .map(Into::into)
}

fn name(proto: &DynamicMessage) -> String {
    text(proto, "name").unwrap_or_default()
}

fn number(proto: &DynamicMessage, field: &str) -> Option<i32> {
    get(proto, field).and_then(|it| it.as_i32().or(it.as_enum_number()))
}

fn flag(proto: &DynamicMessage, field: &str) -> bool {
    get(proto, field) == Some(Value::Bool(true))
}

fn list(proto: &DynamicMessage, field: &str) -> Vec<Value> {
    match get(proto, field) {
        Some(Value::List(items)) => items,
        _ => Vec::new(),
    }
}

fn children(proto: &DynamicMessage, field: &str) -> impl Iterator<Item = DynamicMessage> + use<> {
    list(proto, field)
        .into_iter()
        .filter_map(|item| match item {
            Value::Message(message) => Some(message),
            _ => None,
        })
}

pub fn file(proto: &DynamicMessage) -> Result<File> {
    let mut file = File {
        syntax: text(proto, "syntax"),
        package: text(proto, "package"),
        options: options::read(proto),
        ..File::default()
    };
    let imports = list(proto, "dependency");
    let public = list(proto, "public_dependency");
    Limit::References.check(imports.len().max(public.len()))?;
    for (index, import) in imports.iter().enumerate() {
        let is_public = public.contains(&Value::I32(index as i32));
        let target = if is_public {
            &mut file.public_imports
        } else {
            &mut file.imports
        };
        target.extend(import.as_str().map(String::from));
    }
    file.types = types(proto, "message_type", file.is_proto3(), 0)?;
    file.services = children(proto, "service").map(|it| service(&it)).collect();
    Ok(file)
}

/// A descriptor's group becomes a message field, whose encoding differs.
pub fn has_groups(proto: &DynamicMessage) -> bool {
    let fields = ["message_type", "nested_type", "field", "extension"];
    number(proto, "type") == Some(Type::Group.into())
        || fields
            .iter()
            .any(|field| children(proto, field).any(|it| has_groups(&it)))
}

fn types(proto: &DynamicMessage, messages: &str, is_proto3: bool, depth: usize) -> Result<Types> {
    Limit::DeclarationDepth.check(depth)?;
    let mut extends: Vec<Block> = Vec::new();
    for extension in children(proto, "extension") {
        let name = text(&extension, "extendee").unwrap_or_default();
        let field = field(&extension, is_proto3)?;
        match extends.last_mut().filter(|last| last.name == name) {
            Some(last) => last.fields.push(field),
            None => extends.push(Block {
                name,
                options: Vec::new(),
                fields: vec![field],
            }),
        }
    }
    Ok(Types {
        messages: children(proto, messages)
            .map(|it| message(&it, is_proto3, depth + 1))
            .collect::<Result<_>>()?,
        enums: children(proto, "enum_type")
            .map(|it| enumeration(&it))
            .collect(),
        extends,
    })
}

fn message(proto: &DynamicMessage, is_proto3: bool, depth: usize) -> Result<Message> {
    let oneof = |it: DynamicMessage| Block {
        name: name(&it),
        options: options::read(&it),
        fields: Vec::new(),
    };
    let mut oneofs: Vec<Block> = children(proto, "oneof_decl").map(oneof).collect();
    let mut fields = Vec::new();
    for member in children(proto, "field") {
        let lifted = field(&member, is_proto3)?;
        match number(&member, "oneof_index").filter(|_| !flag(&member, "proto3_optional")) {
            Some(index) => {
                let oneof = oneofs
                    .get_mut(index as usize)
                    .ok_or_else(|| invalid("a oneof index is out of range"))?;
                oneof.fields.push(Field {
                    label: None,
                    ..lifted
                });
            }
            None => fields.push(lifted),
        }
    }
    oneofs.retain(|it| !it.fields.is_empty());
    Ok(Message {
        name: name(proto),
        reserved: reserved(proto, 1),
        options: options::read(proto),
        fields,
        oneofs,
        extensions: children(proto, "extension_range")
            .map(|it| range(&it, 1))
            .collect(),
        types: types(proto, "nested_type", is_proto3, depth)?,
    })
}

fn field(proto: &DynamicMessage, is_proto3: bool) -> Result<Field> {
    let kind = number(proto, "type").and_then(|it| Type::try_from(it).ok());
    let label = match number(proto, "label").and_then(|it| Label::try_from(it).ok()) {
        Some(Label::Repeated) => Some("repeated"),
        _ if is_proto3 && !flag(proto, "proto3_optional") => None,
        Some(Label::Required) => Some("required"),
        _ => Some("optional"),
    };
    let mut options = options::read(proto);
    if let Some(Value::String(default)) = get(proto, "default_value") {
        let value = match kind {
            Some(Type::String) => Constant::Text(default),
            Some(Type::Bytes) => Constant::Text(Lexer::new(&format!("\"{default}\"")).string()?),
            _ => Constant::Word(default),
        };
        options.push(Opt::standard("default", value));
    }
    options
        .extend(text(proto, "json_name").map(|it| Opt::standard("json_name", Constant::Text(it))));
    Ok(Field {
        label,
        kind: text(proto, "type_name")
            .or(kind.map(scalar_name))
            .unwrap_or_default(),
        name: name(proto),
        number: number(proto, "number").unwrap_or_default(),
        options,
        ..Field::default()
    })
}

/// `end_offset` is the distance from the last number to `end`: 1 in a message, and 0 in an enum.
fn range(proto: &DynamicMessage, end_offset: i32) -> Ranges {
    let first = number(proto, "start").unwrap_or_default();
    let last = number(proto, "end")
        .unwrap_or_default()
        .saturating_sub(end_offset);
    Ranges {
        ranges: vec![Range::Numbers(
            first,
            Some(last).filter(|last| *last != first),
        )],
        options: options::read(proto),
    }
}

fn reserved(proto: &DynamicMessage, end_offset: i32) -> Vec<Ranges> {
    let names = list(proto, "reserved_name")
        .into_iter()
        .filter_map(|it| it.as_str().map(String::from));
    let names = names.map(|name| Ranges {
        ranges: vec![Range::Name(name)],
        options: Vec::new(),
    });
    children(proto, "reserved_range")
        .map(|it| range(&it, end_offset))
        .chain(names)
        .collect()
}

fn enumeration(proto: &DynamicMessage) -> Enum {
    let value = |it: DynamicMessage| {
        (
            name(&it),
            number(&it, "number").unwrap_or_default(),
            options::read(&it),
        )
    };
    Enum {
        name: name(proto),
        reserved: reserved(proto, 0),
        options: options::read(proto),
        values: children(proto, "value").map(value).collect(),
    }
}

fn service(proto: &DynamicMessage) -> Service {
    let method = |it: DynamicMessage| Method {
        name: name(&it),
        message_types: [
            ("client_streaming", "input_type"),
            ("server_streaming", "output_type"),
        ]
        .map(|(stream, kind)| (flag(&it, stream), text(&it, kind).unwrap_or_default())),
        options: options::read(&it),
    };
    Service {
        name: name(proto),
        options: options::read(proto),
        methods: children(proto, "method").map(method).collect(),
    }
}
