//! Reads this node's schema registry with the permissions of the logged-in user.

use std::sync::Arc;

use bytes::Bytes;
use milena_client::ClientConfig;
use milena_client::consumer::ConsumerRecord;
use milena_registry::resolver::{Getting, Resolver};
use milena_schemas::{Notation, wire};

use crate::session::Session;
use crate::trouble::Trouble;

/// Handles a GET request of the registry's API as the user that the configuration connects as.
pub type SchemaSource = Arc<dyn Fn(ClientConfig, String) -> Getting + Send + Sync>;

/// `None` if this node has no registry.
pub fn resolver(session: &Session) -> Option<Resolver> {
    let (source, config) = (session.schemas.clone()?, session.config.clone());
    let resolver = Resolver::new(move |target| source(config.clone(), target));
    Some(resolver.with_notation(Notation::Readable))
}

pub fn required(session: &Session) -> Result<Resolver, Trouble> {
    let why = "This node has no schema registry. Set schema.registry.listener, or start it with --schema-registry.";
    resolver(session).ok_or_else(|| Trouble::not_there(why))
}

pub fn trouble((status, why): (u16, String)) -> Trouble {
    Trouble::new(status, why)
}

/// Replaces a key or value that names a schema with its JSON. Whatever cannot be decoded keeps its bytes.
pub async fn decode(resolver: &mut Resolver, record: &mut ConsumerRecord) {
    let parts = [
        (&mut record.key, wire::KEY_HEADER, "key"),
        (&mut record.value, wire::VALUE_HEADER, "value"),
    ];
    for (part, name, suffix) in parts {
        let subject = format!("{}-{suffix}", record.topic);
        let header = record.headers.iter().rfind(|it| it.key == name.as_bytes());
        let header = header.and_then(|it| it.value.as_deref());
        if let Some(bytes) = part
            && let Some(Ok(json)) = resolver.decode(&subject, bytes, header).await
        {
            *bytes = json.into();
        }
    }
}

/// Converts JSON to a key or value with the latest schema of a subject. Without a subject, the text stays as it is.
pub async fn encode(
    session: &Session,
    subject: &str,
    message: &str,
    text: &str,
) -> Result<Bytes, Trouble> {
    if subject.is_empty() {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    }
    let found = required(session)?.version(subject, "latest").await;
    let (id, schema) = found.map_err(trouble)?;
    let message = Some(message).filter(|it| !it.is_empty());
    let payload = schema.encode_as(text, message, Notation::Readable);
    let payload = payload
        .map_err(|why| Trouble::wrong(format!("The JSON does not match {subject}: {why}")))?;
    Ok(wire::join(id, &payload).into())
}
