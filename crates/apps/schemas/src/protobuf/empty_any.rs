//! Prints an empty `google.protobuf.Any` as `{}`, like Google's libraries.
//!
//! `prost-reflect` cannot print an `Any` without a type, and has no hook for single messages. An empty one therefore
//! gets a placeholder type before it is printed, and the placeholder is then removed from the JSON. This also works
//! inside another `Any`, whose content is decoded only while it is printed.

use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};

/// No declared name can contain `#`.
const NAME: &str = "Any#empty";
pub const TYPE_URL: &str = "/google.protobuf.Any#empty";

/// Adds the placeholder type if this is the well-known file that declares `Any`.
pub fn declare_placeholder(file: &mut FileDescriptorProto) {
    if file.name() == "google/protobuf/any.proto" {
        file.message_type.push(DescriptorProto {
            name: Some(NAME.into()),
            ..DescriptorProto::default()
        });
    }
}

/// The pattern cannot match inside a JSON string, where its quotes would be escaped.
pub fn remove_placeholders(json: String) -> String {
    if !json.contains(TYPE_URL) {
        return json;
    }
    json.replace(&format!(r#"{{"@type":"{TYPE_URL}"}}"#), "{}")
}
