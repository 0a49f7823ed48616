//! Reduces a descriptor to what Confluent's registry stores of it, so that both arrive at the same text and GUID.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost_reflect::DescriptorPool;

use super::builtin;
use super::syntax::{Block, Constant, Field, File, Opt, Types};

/// The standard options that are not stored.
const OMITTED: [&str; 7] = [
    "deprecated_legacy_json_field_conflicts",
    "lazy",
    "message_set_wire_format",
    "php_generic_services",
    "uninterpreted_option",
    "unverified_lazy",
    "weak",
];

/// Declares Confluent's own options, which are the only custom options that are stored. Their parameters are a list
/// instead of a map, because the text keeps their order.
pub static OPTIONS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let text = builtin::text("confluent/meta.proto").expect("the file is built in");
    let text = text.replace("map<string, string>", "repeated Entry")
        + "message Entry { string key = 1; string value = 2; }";
    let schema = super::parse(&text, &[], true).expect("the file is valid");
    schema.descriptor.parent_pool().clone()
});

/// `file` must have been decoded with [`OPTIONS`].
pub fn reduce(file: &mut File) {
    options(&mut file.options);
    types(&mut file.types);
    for service in &mut file.services {
        options(&mut service.options);
        service
            .methods
            .iter_mut()
            .for_each(|it| options(&mut it.options));
    }
}

fn types(all: &mut Types) {
    for message in &mut all.messages {
        options(&mut message.options);
        fields(&mut message.fields);
        message
            .oneofs
            .iter_mut()
            .for_each(|it| fields(&mut it.fields));
        types(&mut message.types);
    }
    for declared in &mut all.enums {
        options(&mut declared.options);
        for (_, _, value_options) in &mut declared.values {
            options(value_options);
        }
    }
    let mut blocks: Vec<Block> = Vec::new();
    let mut positions = BTreeMap::new();
    for mut block in std::mem::take(&mut all.extends) {
        fields(&mut block.fields);
        let position = *positions.entry(block.name.clone()).or_insert(blocks.len());
        match blocks.get_mut(position) {
            Some(earlier) => earlier.fields.extend(block.fields),
            None => blocks.push(block),
        }
    }
    all.extends = blocks;
}

fn fields(fields: &mut [Field]) {
    fields.iter_mut().for_each(|it| options(&mut it.options));
}

fn options(options: &mut Vec<Opt>) {
    options.retain_mut(|option| match &mut option.value {
        Constant::Message(members) if option.is_custom => {
            for (key, value) in members.iter_mut() {
                if key == "params"
                    && let Constant::List(entries) = value
                {
                    entries.iter_mut().for_each(parameter);
                }
            }
            !members.is_empty()
        }
        _ => !OMITTED.contains(&option.name.as_str()),
    });
}

/// An empty key or value is printed too, and the parameters of a decimal start with their value.
fn parameter(entry: &mut Constant) {
    let Constant::Message(members) = entry else {
        return;
    };
    let mut complete = ["key", "value"].map(|name| {
        let member = members.iter().find(|it| it.0 == name).cloned();
        member.unwrap_or((name.into(), Constant::Text(String::new())))
    });
    let [(_, key), _] = &complete;
    if matches!(key, Constant::Text(key) if key == "precision" || key == "scale") {
        complete.reverse();
    }
    *members = complete.into();
}
