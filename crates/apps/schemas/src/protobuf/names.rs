//! Protobuf's scoping rules.

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::{DescriptorPool, ExtensionDescriptor};

pub fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.into()
    } else {
        format!("{scope}.{name}")
    }
}

/// Looks `name` up in `scope`, and then in each enclosing scope.
fn search<T>(mut scope: &str, name: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
    if let Some(full) = name.strip_prefix('.') {
        return find(full);
    }
    loop {
        let found = find(&join(scope, name));
        if found.is_some() || scope.is_empty() {
            return found;
        }
        scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer);
    }
}

/// The full name of a message or an enum, with a leading dot.
pub fn full_type(pool: &DescriptorPool, scope: &str, name: &str) -> Option<String> {
    if scalar(name).is_some() {
        return None;
    }
    search(scope, name, |full| {
        let exists =
            pool.get_message_by_name(full).is_some() || pool.get_enum_by_name(full).is_some();
        exists.then(|| format!(".{full}"))
    })
}

pub fn extension(pool: &DescriptorPool, scope: &str, name: &str) -> Option<ExtensionDescriptor> {
    search(scope, name, |full| pool.get_extension_by_name(full))
}

pub fn scalar(name: &str) -> Option<Type> {
    let is_lowercase = !name.contains(|c: char| c.is_ascii_uppercase());
    let kind = Type::from_str_name(&format!("TYPE_{}", name.to_ascii_uppercase()))?;
    (is_lowercase && !matches!(kind, Type::Group | Type::Message | Type::Enum)).then_some(kind)
}

pub fn scalar_name(kind: Type) -> String {
    kind.as_str_name()
        .trim_start_matches("TYPE_")
        .to_ascii_lowercase()
}
