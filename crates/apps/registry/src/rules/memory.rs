//! Estimates the memory that parsing takes, before anything is parsed.
//!
//! A parsed schema can be a hundred times as large as its text, or hardly larger if the text is mostly documentation.
//! What counts is the number of values and declarations, and each of them comes with a punctuation character. The
//! factors are measured, and the test `memory.rs` compares them with the allocations of dense schemas.

use milena_schemas::Format;

/// A request holds a text as JSON, as a definition, in the parsed schema, and in its printed forms.
const TEXT_COPIES: usize = 12;
/// Python's serializer sends a Protobuf schema as a base64 descriptor, which has no punctuation. This is the length of a
/// short declaration in it.
const DESCRIPTOR_BYTES_PER_VALUE: usize = 10;
/// The members of a Protobuf option need no separators. This much text of them takes the memory of one declaration.
const OPTION_BYTES_PER_VALUE: usize = 40;

/// The bytes of memory that a request needs for a schema, or for a body that contains it.
pub fn memory_to_parse(format: Format, text: &[u8]) -> usize {
    let bytes_per_value = match format {
        Format::Avro => 400,
        Format::Json => 700,
        Format::Protobuf => 2400,
    };
    let is_punctuation = |byte: &&u8| matches!(byte, b',' | b';' | b'{' | b'[' | b'<');
    let values = match text.iter().filter(is_punctuation).count() {
        0 if format == Format::Protobuf => text.len() / DESCRIPTOR_BYTES_PER_VALUE,
        count if format == Format::Protobuf => count.max(text.len() / OPTION_BYTES_PER_VALUE),
        count => count,
    };
    text.len() * TEXT_COPIES + values * bytes_per_value
}
