//! Confluent's rules for Protobuf. Fields are matched by number, and changes to enums are always compatible.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor, Syntax};

use super::model::Protobuf;
use super::repair::declared_name;
use crate::error::{Budget, Result};
use crate::format::Findings;

pub fn compare(reader: &Protobuf, writer: &Protobuf, budget: &mut Budget) -> Result<Findings> {
    let mut reader_side = reader.effective_file();
    let mut writer_side = writer.effective_file();
    // Confluent's rules apply unless both files stand for their imports, in which case they would compare nothing.
    if reader_side == reader.descriptor || writer_side == writer.descriptor {
        reader_side = reader.descriptor.clone();
        writer_side = writer.descriptor.clone();
    }
    let reader = reader_side;
    let writer = writer_side;
    let mut checker = Checker {
        found: Findings::default(),
        pending: Vec::new(),
        seen: BTreeSet::new(),
    };
    if reader.package_name() != writer.package_name() {
        let reason = format!(
            "the reader's package is '{}' and the writer's is '{}'",
            reader.package_name(),
            writer.package_name()
        );
        checker.found.add("PACKAGE_CHANGED", "#/", reason);
    }
    checker.declared(reader.messages(), writer.messages());
    while let Some((reader, writer)) = checker.pending.pop() {
        budget.spend(4 * (1 + reader.fields().len() + writer.fields().len()))?;
        budget.spend(reader.child_messages().len() + writer.child_messages().len())?;
        checker.message(&reader, &writer);
    }
    Ok(checker.found)
}

struct Checker {
    found: Findings,
    /// Pairs of the reader's and the writer's messages that remain to be compared.
    pending: Vec<(MessageDescriptor, MessageDescriptor)>,
    seen: BTreeSet<(String, String)>,
}

/// The name of a message without its package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

pub fn oneof_of(field: &FieldDescriptor) -> Option<String> {
    let is_declared = !field.field_descriptor_proto().proto3_optional();
    field
        .containing_oneof()
        .filter(|_| is_declared)
        .map(|it| it.name().into())
}

/// The label, if the text has one. Confluent compares labels only if both fields have one.
fn written_label(field: &FieldDescriptor) -> Option<Cardinality> {
    let is_implicit = field.parent_file().syntax() == Syntax::Proto3
        && !field.is_list()
        && !field.field_descriptor_proto().proto3_optional();
    (!is_implicit && oneof_of(field).is_none()).then(|| field.cardinality())
}

/// Scalar types in the same family have the same encoding.
fn family(kind: &Kind) -> &'static str {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
            "a varint"
        }
        Kind::Sint32 | Kind::Sint64 => "a zigzag varint",
        Kind::Fixed32 | Kind::Sfixed32 => "a fixed32",
        Kind::Fixed64 | Kind::Sfixed64 => "a fixed64",
        Kind::Float => "a float",
        Kind::Double => "a double",
        Kind::String | Kind::Bytes => "a string or bytes",
        Kind::Message(message) if message.is_map_entry() => "a map",
        Kind::Message(_) => "a message",
    }
}

impl Checker {
    fn enqueue(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        if self
            .seen
            .insert((reader.full_name().into(), writer.full_name().into()))
        {
            self.pending.push((reader.clone(), writer.clone()));
        }
    }

    fn declared(
        &mut self,
        reader: impl Iterator<Item = MessageDescriptor>,
        writer: impl Iterator<Item = MessageDescriptor>,
    ) {
        let reader: BTreeMap<String, _> = reader.map(|it| (it.name().into(), it)).collect();
        for written in writer.filter(|it| !it.is_map_entry()) {
            match reader.get(written.name()) {
                Some(reader_side) => self.enqueue(reader_side, &written),
                None => {
                    let name = local_name(&written);
                    self.found.add(
                        "MESSAGE_REMOVED",
                        &format!("#/{name}"),
                        format!("the reader lacks the writer's message {name}"),
                    );
                }
            }
        }
    }

    fn report(&mut self, kind: &str, field: &FieldDescriptor, problem: &str) {
        let message = field.parent_message();
        let oneof = oneof_of(field).map(|name| name + "/").unwrap_or_default();
        let path = format!("#/{}/{oneof}{}", local_name(message), field.number());
        self.found.add(
            kind,
            &path,
            format!("the field '{}' {problem}", declared_name(field.name())),
        );
    }

    fn message(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        self.moves_into_oneofs(reader, writer);
        let reader_oneofs = reader.fields().filter_map(|it| oneof_of(&it));
        let shared_fields = writer
            .fields()
            .filter(|it| reader.get_field(it.number()).is_some());
        let surviving: BTreeSet<String> = shared_fields
            .filter_map(|it| oneof_of(&it))
            .chain(reader_oneofs)
            .collect();
        for written in writer.fields() {
            if let Some(reader_side) = reader.get_field(written.number()) {
                self.field(&reader_side, &written, &reader_side);
            } else if oneof_of(&written).is_some_and(|name| surviving.contains(&name)) {
                self.report(
                    "ONEOF_FIELD_REMOVED",
                    &written,
                    "is in a oneof of the writer, and the reader lacks it",
                );
            } else if written.cardinality() == Cardinality::Required {
                self.report(
                    "REQUIRED_FIELD_REMOVED",
                    &written,
                    "is required by the writer, and the reader lacks it",
                );
            }
        }
        for reader_side in reader
            .fields()
            .filter(|it| it.cardinality() == Cardinality::Required)
        {
            if writer.get_field(reader_side.number()).is_none() {
                self.report(
                    "REQUIRED_FIELD_ADDED",
                    &reader_side,
                    "is required by the reader, and the writer lacks it",
                );
            }
        }
        self.declared(reader.child_messages(), writer.child_messages());
    }

    /// A oneof cannot combine fields that the writer can set at the same time.
    fn moves_into_oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for oneof in reader.oneofs() {
            let written = oneof
                .fields()
                .filter_map(|it| writer.get_field(it.number()));
            let origins: Vec<Option<String>> = written.map(|it| oneof_of(&it)).collect();
            let plain = origins.iter().filter(|it| it.is_none()).count();
            if plain + origins.iter().flatten().collect::<BTreeSet<_>>().len() > 1 {
                let kind = if plain > 1 {
                    "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
                } else {
                    "FIELD_MOVED_TO_EXISTING_ONEOF"
                };
                let path = format!("#/{}/{}", local_name(reader), oneof.name());
                self.found.add(
                    kind,
                    &path,
                    format!(
                        "the reader's oneof '{}' contains fields that the writer can set together",
                        oneof.name()
                    ),
                );
            }
        }
    }

    fn report_changed_kind(&mut self, reader: &Kind, writer: &Kind, field: &FieldDescriptor) {
        let is_scalar = reader.as_message().is_none() && writer.as_message().is_none();
        let kind = if is_scalar {
            "FIELD_SCALAR_KIND_CHANGED"
        } else {
            "FIELD_KIND_CHANGED"
        };
        let problem = format!(
            "is {} in the reader and {} in the writer",
            family(reader),
            family(writer)
        );
        self.report(kind, field, &problem);
    }

    /// `reported_field` is the field to report, which differs from `reader` for the key and the value of a map.
    fn field(
        &mut self,
        reader: &FieldDescriptor,
        writer: &FieldDescriptor,
        reported_field: &FieldDescriptor,
    ) {
        let reader_side = reader.kind();
        let writer_side = writer.kind();
        if family(&reader_side) != family(&writer_side) {
            return self.report_changed_kind(&reader_side, &writer_side, reported_field);
        }
        match (&reader_side, &writer_side) {
            (Kind::Message(reader_side), Kind::Message(writer_side))
                if reader_side.is_map_entry() =>
            {
                if reader == reported_field {
                    self.field(
                        &reader_side.map_entry_key_field(),
                        &writer_side.map_entry_key_field(),
                        reported_field,
                    );
                    self.field(
                        &reader_side.map_entry_value_field(),
                        &writer_side.map_entry_value_field(),
                        reported_field,
                    );
                }
            }
            (Kind::Message(reader_side), Kind::Message(writer_side))
                if local_name(reader_side) == local_name(writer_side) =>
            {
                self.enqueue(reader_side, writer_side)
            }
            (Kind::Message(reader_side), Kind::Message(writer_side)) => {
                let problem = format!(
                    "has the type {} in the reader and {} in the writer",
                    reader_side.full_name(),
                    writer_side.full_name()
                );
                self.report("FIELD_NAMED_TYPE_CHANGED", reported_field, &problem);
            }
            (Kind::String | Kind::Bytes, _) => {}
            _ => {
                if written_label(reader)
                    .zip(written_label(writer))
                    .is_some_and(|(reader_side, writer_side)| reader_side != writer_side)
                {
                    self.report(
                        "FIELD_NUMERIC_LABEL_CHANGED",
                        reported_field,
                        "is numeric and has different labels in the reader and the writer",
                    );
                }
            }
        }
    }
}
