//! Adapts a descriptor that Confluent's registry accepts to the stricter checks of `prost-reflect`. No change affects
//! the binary encoding. Generated names contain `#`, so they cannot collide with declared ones.

use std::collections::BTreeSet;

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto,
    FileDescriptorProto,
};

/// The name of a field as it was declared.
pub fn declared_name(name: &str) -> &str {
    name.split_once('#').map_or(name, |it| it.0)
}

/// Returns the first defect for which protoc would reject the file. A stored file may also use what it has reserved.
pub fn repair(file: &mut FileDescriptorProto, is_stored: bool) -> Option<String> {
    let mut repairs = Repairs {
        is_proto3: file.syntax() == "proto3",
        is_stored,
        defect: None,
    };
    repairs.scope(&mut file.message_type, &mut file.enum_type, &[]);
    repairs.defect
}

/// Undoes [`repair`] in a descriptor whose type names have been resolved since.
pub fn restore(file: &mut FileDescriptorProto, declared: FileDescriptorProto) {
    file.enum_type = declared.enum_type;
    restore_messages(&mut file.message_type, declared.message_type);
}

fn restore_messages(messages: &mut [DescriptorProto], declared: Vec<DescriptorProto>) {
    for (message, declared) in messages.iter_mut().zip(declared) {
        for (field, declared) in message.field.iter_mut().zip(declared.field) {
            field.name = declared.name;
            field.json_name = declared.json_name;
        }
        message.enum_type = declared.enum_type;
        message.reserved_range = declared.reserved_range;
        restore_messages(&mut message.nested_type, declared.nested_type);
    }
}

struct Repairs {
    is_proto3: bool,
    is_stored: bool,
    defect: Option<String>,
}

impl Repairs {
    fn scope(
        &mut self,
        messages: &mut [DescriptorProto],
        enums: &mut [EnumDescriptorProto],
        fields: &[FieldDescriptorProto],
    ) {
        // The values of an enum are in the scope around it.
        let names = messages.iter().map(|it| it.name());
        let names = names.chain(enums.iter().map(|it| it.name()));
        let names = names.chain(fields.iter().map(|it| it.name()));
        let mut used_names: BTreeSet<String> = names.map(Into::into).collect();
        for declared in enums {
            self.value_names(declared, &mut used_names);
            self.value_numbers(declared);
        }
        for message in messages {
            if self.is_stored {
                message.reserved_range.clear();
            }
            self.scope(
                &mut message.nested_type,
                &mut message.enum_type,
                &message.field,
            );
            separate_fields(&mut message.field, self.is_proto3);
        }
    }

    fn report(&mut self, declared: &EnumDescriptorProto, problem: &str) {
        self.defect
            .get_or_insert_with(|| format!("the enum {} {problem}", declared.name()));
    }

    fn value_names(
        &mut self,
        declared: &mut EnumDescriptorProto,
        used_names: &mut BTreeSet<String>,
    ) {
        let names: BTreeSet<String> = declared.value.iter().map(|it| it.name().into()).collect();
        if let Some(name) = names.iter().find(|it| used_names.contains(*it)) {
            self.report(
                declared,
                &format!("has the value {name}, whose name is already used beside the enum"),
            );
        }
        let owner = declared.name().to_owned();
        for value in declared
            .value
            .iter_mut()
            .filter(|it| used_names.contains(it.name()))
        {
            value.name = Some(format!("{}#{owner}", value.name()));
        }
        used_names.extend(names);
    }

    fn value_numbers(&mut self, declared: &mut EnumDescriptorProto) {
        let numbers: BTreeSet<i32> = declared.value.iter().map(|it| it.number()).collect();
        let allows_aliases = declared.options.as_ref().is_some_and(|it| it.allow_alias());
        if numbers.len() < declared.value.len() && !allows_aliases {
            self.report(declared, "repeats a number without allow_alias");
            declared.options.get_or_insert_default().allow_alias = Some(true);
        }
        if self.is_stored {
            declared.reserved_range.clear();
        }
        if declared
            .value
            .first()
            .is_some_and(|it| !self.is_proto3 || it.number() == 0)
        {
            return;
        }
        self.report(declared, "does not start with the value 0");
        let zero = match declared.value.iter().position(|it| it.number() == 0) {
            Some(position) => declared.value.remove(position),
            None => EnumValueDescriptorProto {
                name: Some(format!("{}#0", declared.name())),
                number: Some(0),
                options: None,
            },
        };
        declared.value.insert(0, zero);
        declared.reserved_range.clear();
    }
}

fn json_name(field: &FieldDescriptorProto) -> String {
    field.json_name.clone().unwrap_or_else(|| {
        let mut words = field.name().split('_');
        let first = words.next().unwrap_or_default().to_owned();
        let words = words.filter(|it| !it.is_empty());
        words.fold(first, |all, it| {
            all + &it[..1].to_ascii_uppercase() + &it[1..]
        })
    })
}

/// The pool rejects equal JSON names, and in proto3 also names that differ only in case and underscores.
fn separate_fields(fields: &mut [FieldDescriptorProto], is_proto3: bool) {
    let mut fields: Vec<_> = fields.iter_mut().map(|it| (json_name(it), it)).collect();
    // A field whose name is its JSON name keeps that JSON name. Records can then still name it after it is renamed.
    fields.sort_by_key(|(json_name, field)| json_name != field.name());
    let mut json_names = BTreeSet::new();
    for (json_name, field) in &mut fields {
        if !json_names.insert(json_name.clone()) {
            *json_name = field.name().into();
            field.json_name = Some(json_name.clone());
            json_names.insert(json_name.clone());
        }
    }
    let mut similar = BTreeSet::new();
    for (json_name, field) in fields.into_iter().rev().filter(|_| is_proto3) {
        let folded = field.name().replace('_', "").to_ascii_lowercase();
        if !similar.insert(folded) {
            field.name = Some(format!("{}#{}", field.name(), field.number()));
            field.json_name = Some(json_name);
        }
    }
}
