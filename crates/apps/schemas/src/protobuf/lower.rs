//! Converts a syntax tree to a descriptor. It keeps only the options that affect encoding or validation.

use std::collections::BTreeSet;

use prost_reflect::prost_types::descriptor_proto::{ExtensionRange, ReservedRange};
use prost_reflect::prost_types::enum_descriptor_proto::EnumReservedRange;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto,
    FieldDescriptorProto, FieldOptions, FileDescriptorProto, MessageOptions, MethodDescriptorProto,
    OneofDescriptorProto, ServiceDescriptorProto,
};

use super::names::{join, scalar};
use super::syntax::{
    Enum, FIELD_NUMBER_MAX, Field, File, Message, Method, Range, Ranges, Service, Types, integer,
    option,
};
use crate::error::{Limit, Result, invalid};

/// The result has no imports. `declarations` is the running count for a schema and all of its imports.
pub fn file(name: &str, file: &File, declarations: &mut usize) -> Result<FileDescriptorProto> {
    let mut lowering = Lowering {
        is_proto3: file.is_proto3(),
        declarations,
    };
    let mut top = DescriptorProto::default();
    lowering.types(&file.types, file.scope(), &mut top)?;
    for service in &file.services {
        lowering.declare(file.scope(), 1 + service.methods.len())?;
    }
    Ok(FileDescriptorProto {
        name: Some(name.into()),
        package: file.package.clone(),
        message_type: top.nested_type,
        enum_type: top.enum_type,
        extension: top.extension,
        service: file.services.iter().map(service).collect(),
        syntax: file.syntax.clone(),
        ..FileDescriptorProto::default()
    })
}

struct Lowering<'a> {
    is_proto3: bool,
    declarations: &'a mut usize,
}

impl Lowering<'_> {
    /// The pool stores the full name of each declaration, so both their number and their length are limited.
    fn declare(&mut self, scope: &str, count: usize) -> Result<()> {
        *self.declarations += count;
        Limit::NameBytes.check(scope.len())?;
        Limit::Declarations.check(*self.declarations)
    }

    fn types(&mut self, types: &Types, scope: &str, parent: &mut DescriptorProto) -> Result<()> {
        for message in &types.messages {
            parent.nested_type.push(self.message(message, scope)?);
        }
        for parsed in &types.enums {
            self.declare(scope, 1 + parsed.values.len())?;
            parent.enum_type.push(enumeration(parsed)?);
        }
        for extend in &types.extends {
            for field in &extend.fields {
                let mut lowered = self.field(field, scope, parent)?;
                lowered.extendee = Some(extend.name.clone());
                lowered.proto3_optional = None;
                parent.extension.push(lowered);
            }
        }
        Ok(())
    }

    fn message(&mut self, message: &Message, outer: &str) -> Result<DescriptorProto> {
        let scope = &join(outer, &message.name);
        self.declare(scope, 1 + message.oneofs.len())?;
        let mut proto = DescriptorProto {
            name: Some(message.name.clone()),
            reserved_name: reserved_names(&message.reserved),
            ..DescriptorProto::default()
        };
        // Declared messages come before generated map entries, so that message indexes count only the former.
        self.types(&message.types, scope, &mut proto)?;
        let members = message.oneofs.iter().enumerate().flat_map(|(index, it)| {
            it.fields
                .iter()
                .map(move |field| (field, Some(index as i32)))
        });
        for (field, oneof_index) in message
            .fields
            .iter()
            .map(|field| (field, None))
            .chain(members)
        {
            let lowered = self.field(field, scope, &mut proto)?;
            proto.field.push(FieldDescriptorProto {
                oneof_index,
                ..lowered
            });
        }
        proto.oneof_decl = message
            .oneofs
            .iter()
            .map(|it| oneof(it.name.clone()))
            .collect();
        add_synthetic_oneofs(&mut proto);
        let exclusive = |last: i32| Some(last.min(FIELD_NUMBER_MAX) + 1);
        for (first, last) in numbers(&message.reserved)? {
            proto.reserved_range.push(ReservedRange {
                start: Some(first),
                end: exclusive(last),
            });
        }
        for (first, last) in numbers(&message.extensions)? {
            proto.extension_range.push(ExtensionRange {
                start: Some(first),
                end: exclusive(last),
                options: None,
            });
        }
        if option(&message.options, "map_entry") == Some("true") {
            mark_map_entry(&mut proto)?;
        }
        Ok(proto)
    }

    fn field(
        &mut self,
        field: &Field,
        scope: &str,
        parent: &mut DescriptorProto,
    ) -> Result<FieldDescriptorProto> {
        self.declare(scope, 1)?;
        let mut proto = self.plain_field(field)?;
        if let Some(members) = &field.group {
            let group = Message {
                name: field.name.clone(),
                fields: members.clone(),
                ..Message::default()
            };
            parent.nested_type.push(self.message(&group, scope)?);
            proto.name = Some(field.name.to_ascii_lowercase());
            proto.type_name = Some(field.name.clone());
            proto.set_type(Type::Group);
        } else if let Some(key) = &field.key {
            let part = |name: &str, kind: &str, number| Field {
                name: name.into(),
                kind: kind.into(),
                number,
                ..Field::default()
            };
            let fields = vec![part("key", key, 1), part("value", &field.kind, 2)];
            let entry = Message {
                name: entry_name(&field.name),
                fields,
                ..Message::default()
            };
            let mut entry = self.message(&entry, scope)?;
            mark_map_entry(&mut entry)?;
            proto.type_name = entry.name.clone();
            proto.set_type(Type::Message);
            proto.set_label(Label::Repeated);
            parent.nested_type.push(entry);
        }
        Ok(proto)
    }

    fn plain_field(&self, field: &Field) -> Result<FieldDescriptorProto> {
        let default = option(&field.options, "default");
        if self.is_proto3 && (field.label == Some("required") || field.group.is_some()) {
            return Err(invalid(format!(
                "the field {} is required or a group, which proto3 does not allow",
                field.name
            )));
        }
        let label = match field.label {
            Some("repeated") => Label::Repeated,
            Some("required") => Label::Required,
            _ => Label::Optional,
        };
        let kind = scalar(&field.kind);
        let default_value = default.filter(|_| !self.is_proto3).map(|text| match kind {
            Some(Type::String) => text.into(),
            Some(Type::Bytes) => text.chars().map(|c| format!("\\{:03o}", c as u8)).collect(),
            _ => integer::<i128>(text).map_or_else(|| text.into(), |it| it.to_string()),
        });
        let packed = option(&field.options, "packed").map(|it| it == "true");
        Ok(FieldDescriptorProto {
            name: Some(field.name.clone()),
            number: Some(field.number),
            label: Some(label.into()),
            r#type: kind.map(Into::into),
            type_name: kind.is_none().then(|| field.kind.clone()),
            default_value,
            json_name: option(&field.options, "json_name").map(Into::into),
            options: packed.map(|_| FieldOptions {
                packed,
                ..FieldOptions::default()
            }),
            proto3_optional: (self.is_proto3 && field.label == Some("optional")).then_some(true),
            ..FieldDescriptorProto::default()
        })
    }
}

fn oneof(name: String) -> OneofDescriptorProto {
    OneofDescriptorProto {
        name: Some(name),
        options: None,
    }
}

/// Each `optional` field of proto3 is the only member of a generated oneof.
fn add_synthetic_oneofs(proto: &mut DescriptorProto) {
    let oneofs = proto.oneof_decl.iter().map(|it| it.name().to_owned());
    let mut used_names: BTreeSet<String> = proto
        .field
        .iter()
        .map(|it| it.name().into())
        .chain(oneofs)
        .collect();
    for field in proto.field.iter_mut().filter(|it| it.proto3_optional()) {
        let mut name = format!("_{}", field.name());
        while !used_names.insert(name.clone()) && name.len() < Limit::NameBytes.max() {
            name.insert(0, 'X');
        }
        field.oneof_index = Some(proto.oneof_decl.len() as i32);
        proto.oneof_decl.push(oneof(name));
    }
}

/// `prost-reflect` assumes that a map entry has a valid key and value, and panics later if it does not.
fn mark_map_entry(entry: &mut DescriptorProto) -> Result<()> {
    entry.field.sort_by_key(FieldDescriptorProto::number);
    let is_key = |key: &FieldDescriptorProto| {
        key.r#type.is_some()
            && !matches!(
                key.r#type(),
                Type::Float | Type::Double | Type::Bytes | Type::Group
            )
    };
    let is_singular = entry.field.iter().all(|it| it.label() == Label::Optional);
    if !matches!(&entry.field[..], [key, value] if is_key(key) && (key.number(), value.number()) == (1, 2) && is_singular)
    {
        return Err(invalid(format!(
            "{} is not a valid map entry",
            entry.name()
        )));
    }
    entry.options = Some(MessageOptions {
        map_entry: Some(true),
        ..MessageOptions::default()
    });
    Ok(())
}

fn entry_name(field: &str) -> String {
    let capitalized = field
        .split('_')
        .filter(|it| !it.is_empty())
        .map(|it| it[..1].to_ascii_uppercase() + &it[1..]);
    capitalized.collect::<String>() + "Entry"
}

fn numbers(statements: &[Ranges]) -> Result<Vec<(i32, i32)>> {
    let all = statements.iter().flat_map(|it| &it.ranges);
    Limit::Ranges.check(all.clone().count())?;
    let numbers = all.filter_map(|range| match range {
        Range::Numbers(first, last) => Some((*first, last.unwrap_or(*first))),
        Range::Name(_) => None,
    });
    Ok(numbers.collect())
}

fn reserved_names(statements: &[Ranges]) -> Vec<String> {
    let names = statements
        .iter()
        .flat_map(|it| &it.ranges)
        .filter_map(|range| match range {
            Range::Name(name) => Some(name.clone()),
            Range::Numbers(..) => None,
        });
    names.collect()
}

fn enumeration(parsed: &Enum) -> Result<EnumDescriptorProto> {
    let value = |(name, number, _): &(String, i32, _)| EnumValueDescriptorProto {
        name: Some(name.clone()),
        number: Some(*number),
        options: None,
    };
    let range = |(first, last)| EnumReservedRange {
        start: Some(first),
        end: Some(last),
    };
    let allow_alias = option(&parsed.options, "allow_alias").map(|it| it == "true");
    Ok(EnumDescriptorProto {
        name: Some(parsed.name.clone()),
        value: parsed.values.iter().map(value).collect(),
        options: allow_alias.map(|_| EnumOptions {
            allow_alias,
            ..EnumOptions::default()
        }),
        reserved_range: numbers(&parsed.reserved)?.into_iter().map(range).collect(),
        reserved_name: reserved_names(&parsed.reserved),
    })
}

fn service(service: &Service) -> ServiceDescriptorProto {
    let method = |Method {
                      name,
                      message_types: [(streams_requests, request), (streams_responses, response)],
                      ..
                  }: &Method| MethodDescriptorProto {
        name: Some(name.clone()),
        input_type: Some(request.clone()),
        output_type: Some(response.clone()),
        client_streaming: streams_requests.then_some(true),
        server_streaming: streams_responses.then_some(true),
        options: None,
    };
    ServiceDescriptorProto {
        name: Some(service.name.clone()),
        method: service.methods.iter().map(method).collect(),
        options: None,
    }
}
