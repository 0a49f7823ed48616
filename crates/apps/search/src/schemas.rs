//! Converts the keys and values that name a schema to JSON.

use bytes::Bytes;
use milena_client::consumer::ConsumerRecord;
use milena_records::Header;
use milena_registry::resolver::Resolver;
use milena_schemas::wire::{self, SchemaId};

use crate::{Call, ValueSchema};

/// The schema that a key or value names, in its first bytes or in the value of its header.
pub fn named_id(content: &[u8], header: Option<&[u8]>) -> Option<SchemaId> {
    match header {
        Some(header) => wire::split_header(header).ok().map(|(id, _)| id),
        // This check avoids building an error for each ordinary record.
        None if content.first() != Some(&0) => None,
        None => wire::split(content).ok().map(|(id, _)| SchemaId::Id(id)),
    }
}

/// Registries count from 1, and every small long begins like the id 0.
pub fn is_plausible(id: SchemaId) -> bool {
    !matches!(id, SchemaId::Id(..=0))
}

/// Replaces a key or value that names a schema with its JSON. Whatever cannot be decoded keeps its bytes.
pub fn decode<'a>(
    resolver: &'a mut Resolver,
    record: &'a mut ConsumerRecord,
) -> Call<'a, Option<ValueSchema>> {
    Box::pin(async move {
        let topic = &record.topic;
        let header = header_value(&record.headers, wire::KEY_HEADER);
        decode_part(resolver, (topic, "key"), &mut record.key, header).await;

        let header = header_value(&record.headers, wire::VALUE_HEADER);
        let schema = decode_part(resolver, (topic, "value"), &mut record.value, header).await;
        schema.filter(|it| it.failure.is_none() || is_plausible(it.id))
    })
}

fn header_value<'a>(headers: &'a [Header], name: &str) -> Option<&'a [u8]> {
    let header = headers.iter().rfind(|it| it.key == name.as_bytes())?;
    header.value.as_deref()
}

async fn decode_part(
    resolver: &mut Resolver,
    (topic, suffix): (&str, &str),
    part: &mut Option<Bytes>,
    header: Option<&[u8]>,
) -> Option<ValueSchema> {
    let bytes = part.as_mut()?;
    let id = named_id(bytes, header)?;
    let subject = format!("{topic}-{suffix}");
    let decoded = resolver.decode(&subject, bytes, header).await?;
    let failure = decoded.map(|json| *bytes = json.into()).err();
    Some(ValueSchema { id, failure })
}
