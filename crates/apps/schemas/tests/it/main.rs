//! Tests of the public API.

mod avro;
mod drafts;
mod evolution;
mod json_schema;
mod logical_types;
mod mutations;
mod normalization;
mod patterns;
mod protobuf;
mod protobuf_tolerance;
mod text;

use milena_schemas::{Budget, Format, Schema};

fn parse(format: Format, text: &str) -> Schema {
    Schema::parse(format, text, &[]).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The kinds and paths of the incompatibilities.
fn reasons(reader: &Schema, writer: &Schema) -> String {
    let found = reader
        .check_reads(writer, &mut Budget::for_compatibility())
        .unwrap();
    let found: Vec<String> = found
        .iter()
        .map(|it| format!("{} {}", it.kind, it.path))
        .collect();
    found.join(", ")
}
