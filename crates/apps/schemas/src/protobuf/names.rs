//! Protobuf's scoping rules.

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::{DescriptorPool, ExtensionDescriptor, FileDescriptor};

pub fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.into()
    } else {
        format!("{scope}.{name}")
    }
}

/// Looks `name` up in `scope`, and then in each enclosing scope.
pub fn search<T>(mut scope: &str, name: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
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
        file_of(pool, full).map(|_| format!(".{full}"))
    })
}

/// The file that declares a message or an enum.
pub fn file_of(pool: &DescriptorPool, full_name: &str) -> Option<FileDescriptor> {
    let message = pool
        .get_message_by_name(full_name)
        .map(|it| it.parent_file());
    message.or_else(|| Some(pool.get_enum_by_name(full_name)?.parent_file()))
}

/// Whether protoc would resolve the first part of a full name to something inside `scope`, unless a dot precedes it.
pub fn is_shadowed(pool: &DescriptorPool, scope: &str, full_name: &str) -> bool {
    let (first, rest) = full_name.split_once('.').unwrap_or((full_name, ""));
    let is_package = |name: &str| {
        let mut rests = pool
            .files()
            .filter_map(|it| Some(it.package_name().strip_prefix(name)?.chars().next()));
        rests.any(|next| matches!(next, None | Some('.')))
    };
    let is_field = |name: &str| {
        let message = name
            .rsplit_once('.')
            .and_then(|it| pool.get_message_by_name(it.0));
        message.is_some_and(|it| it.get_field_by_name(first).is_some())
            || pool.get_extension_by_name(name).is_some()
    };
    let shadows = |name: &str| {
        name != first
            && (file_of(pool, name).is_some()
                || is_package(name)
                || (rest.is_empty() && is_field(name)))
    };
    search(scope, first, |name| shadows(name).then_some(())).is_some()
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
