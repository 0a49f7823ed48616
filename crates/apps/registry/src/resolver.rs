//! Converts records with the schemas of a registry. The caller supplies the function that sends a GET request.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use milena_schemas::json::Json;
use milena_schemas::wire::{self, SchemaId};
use milena_schemas::{Dependency, Format, Limit, Notation, Schema};

/// The cache is emptied when it has this many schemas, or this many bytes of their texts.
const CACHED_MAX: usize = 1000;
const CACHED_BYTES_MAX: usize = 16 << 20;
/// Makes a reference name its context.
const QUALIFIED: &str = "referenceFormat=qualified";

/// The status and body of a response, or why there is none.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Result<(u16, String), String>>>>;

/// Reads schemas from a registry and caches them. Every error is a sentence for the user.
pub struct Resolver {
    get: Box<dyn Fn(String) -> ResponseFuture>,
    cached: BTreeMap<String, Result<Arc<Schema>, String>>,
    cached_bytes: usize,
    notation: Notation,
}

/// The path of a subject in the REST API.
pub fn subject_path(subject: &str) -> String {
    format!(
        "/subjects/{}",
        utf8_percent_encode(subject, NON_ALPHANUMERIC)
    )
}

impl Resolver {
    /// `get` receives a path and a query.
    pub fn new(get: impl Fn(String) -> ResponseFuture + 'static) -> Resolver {
        Resolver {
            get: Box::new(get),
            cached: BTreeMap::new(),
            cached_bytes: 0,
            notation: Notation::Standard,
        }
    }

    /// Sets the notation of Avro's logical types.
    pub fn with_notation(self, notation: Notation) -> Resolver {
        Resolver { notation, ..self }
    }

    pub fn notation(&self) -> Notation {
        self.notation
    }

    /// Returns the body of a successful response. An error has the HTTP status, which is 502 if there was no response.
    pub async fn get(&self, target: String) -> Result<Json, (u16, String)> {
        let (status, body) = (self.get)(target).await.map_err(|reason| (502, reason))?;
        let json = Json::parse(&body).ok();
        match json.as_ref().and_then(|it| it.text("message")) {
            Some(message) if status != 200 => Err((status, message.into())),
            _ if status != 200 => Err((
                status,
                format!("the schema registry responded with status {status}"),
            )),
            _ => json.ok_or((502, "the schema registry's response is not JSON".into())),
        }
    }

    /// Converts a key or value to JSON. `header` is the record's [`wire::KEY_HEADER`] or [`wire::VALUE_HEADER`].
    /// `subject` is `TOPIC-key` or `TOPIC-value`; the registry uses it to find the context of an id.
    /// Returns `None` if neither the header nor the bytes name a schema.
    pub async fn decode(
        &mut self,
        subject: &str,
        bytes: &[u8],
        header: Option<&[u8]>,
    ) -> Option<Result<String, String>> {
        let (id, payload) = match header.map(wire::split_header) {
            Some(Ok((id, indexes))) => (id, [indexes, bytes].concat()),
            Some(Err(error)) => return Some(Err(error.to_string())),
            None => wire::split(bytes)
                .map(|(id, payload)| (SchemaId::Id(id), payload.to_vec()))
                .ok()?,
        };
        let schema = self.schema(id, subject).await;
        Some(schema.and_then(|it| {
            it.decode_as(&payload, self.notation)
                .map_err(|error| error.to_string())
        }))
    }

    /// Returns the id and the schema of a subject's version, which is a number or `latest`.
    pub async fn version(
        &self,
        subject: &str,
        version: &str,
    ) -> Result<(i32, Schema), (u16, String)> {
        let json = self.get(version_target(subject, version)).await?;
        let id = json.get("id").and_then(Json::number);
        let id = id.ok_or((502, "the schema registry returned no id".into()))?;
        Ok((id, self.parse(json).await?.0))
    }

    async fn schema(&mut self, id: SchemaId, subject: &str) -> Result<Arc<Schema>, String> {
        let target = match id {
            SchemaId::Id(id) => {
                let subject = utf8_percent_encode(subject, NON_ALPHANUMERIC);
                format!("/schemas/ids/{id}?subject={subject}&{QUALIFIED}")
            }
            SchemaId::Guid(bytes) => {
                let hex = format!("{:032x}", u128::from_be_bytes(bytes));
                let parts = [
                    &hex[..8],
                    &hex[8..12],
                    &hex[12..16],
                    &hex[16..20],
                    &hex[20..],
                ];
                format!("/schemas/guids/{}?{QUALIFIED}", parts.join("-"))
            }
        };
        if let Some(known) = self.cached.get(&target) {
            return known.clone();
        }
        let loaded = async {
            let json = self.get(target.clone()).await?;
            // A JSON record is readable without its schema, even if that cannot be parsed.
            let accept_all =
                Json::object([("schemaType", "JSON".into()), ("schema", "true".into())]);
            let is_json = json.get("schemaType") == accept_all.get("schemaType");
            self.parse(if is_json { accept_all } else { json }).await
        };
        let (result, bytes) = match loaded.await {
            Ok((schema, bytes)) => (Ok(Arc::new(schema)), bytes),
            Err((500.., reason)) => return Err(reason),
            Err((_, reason)) => (Err(reason), 0),
        };
        if self.cached.len() >= CACHED_MAX || self.cached_bytes >= CACHED_BYTES_MAX {
            self.cached = BTreeMap::new();
            self.cached_bytes = 0;
        }
        self.cached_bytes += bytes;
        self.cached.insert(target, result.clone());
        result
    }

    /// Loads the references of a schema, and returns it with the total size of the texts.
    async fn parse(&self, root: Json) -> Result<(Schema, usize), (u16, String)> {
        let invalid = |error: milena_schemas::Error| (422, error.to_string());
        let text = |json: &Json| json.text("schema").unwrap_or_default().to_owned();
        let format = Format::from_name(root.text("schemaType").unwrap_or("AVRO"));
        let format = format.ok_or((422, "the schema's type is not supported".into()))?;
        let mut bytes = text(&root).len();
        let mut names = BTreeSet::new();
        let mut resolved = Vec::new();
        // Each entry is a schema's name, its JSON, and the index of its next reference.
        let mut stack = vec![(String::new(), root, 0)];
        while let Some((name, json, next)) = stack.pop() {
            let Some(reference) = json
                .get("references")
                .and_then(|it| it.items().get(next))
                .cloned()
            else {
                resolved.push((name, text(&json)));
                continue;
            };
            stack.push((name, json, next + 1));
            let name = reference.text("name").unwrap_or_default().to_owned();
            if names.insert(name.clone()) {
                Limit::References.check(names.len()).map_err(invalid)?;
                let version: i32 = reference
                    .get("version")
                    .and_then(Json::number)
                    .unwrap_or(-1);
                let subject = reference.text("subject").unwrap_or_default();
                let target = version_target(subject, &version.to_string()) + "&deleted=true";
                let json = self.get(target).await?;
                bytes += text(&json).len();
                Limit::ReferenceBytes.check(bytes).map_err(invalid)?;
                stack.push((name, json, 0));
            }
        }
        let (_, root) = resolved.pop().unwrap_or_default();
        let dependencies: Vec<_> = resolved
            .iter()
            .map(|(name, text)| Dependency { name, text })
            .collect();
        let schema = Schema::parse_stored(format, &root, &dependencies);
        Ok((schema.map_err(invalid)?, bytes))
    }
}

fn version_target(subject: &str, version: &str) -> String {
    let version = utf8_percent_encode(version, NON_ALPHANUMERIC);
    format!("{}/versions/{version}?{QUALIFIED}", subject_path(subject))
}
