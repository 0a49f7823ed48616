//! `--schema-registry` of the console consumer and producer: records are read and written as JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use milena_client::producer::Record;
use milena_http_client::{Client, Options as HttpOptions, Request, Tls, Url};
use milena_registry::resolver::Resolver;
use milena_schemas::{Limit, Notation, Schema, wire};

use crate::connect::Properties;
use crate::options::Options;

const USER_INFO: &str = "basic.auth.user.info";
const TLS_PREFIX: &str = "schema.registry.";

/// Connects to the registry that `--schema-registry` names, if any. `properties` are the Kafka client's.
pub fn resolver(options: &Options, properties: &Properties) -> Result<Option<Resolver>, String> {
    let Some(base) = options.value("schema-registry")? else {
        if options.has("logical-types") {
            return Err("--logical-types requires --schema-registry.".into());
        }
        return Ok(None);
    };
    Ok(Some(
        resolver_at(base, properties)?.with_notation(notation(options)),
    ))
}

/// `base` is the value of `--schema-registry`.
pub fn resolver_at(base: &str, properties: &Properties) -> Result<Resolver, String> {
    let base = base.trim_end_matches('/').to_owned();
    Url::parse(&base).map_err(|error| format!("--schema-registry: {error}"))?;
    let (client, authorization) = registry_client(properties);
    let resolver = Resolver::new(move |target| {
        let client = client.clone();
        let base = base.clone();
        let authorization = authorization.clone();
        Box::pin(async move {
            let url = Url::parse(&format!("{base}{target}")).map_err(|error| error.to_string())?;
            let mut request =
                Request::get(url).response_bytes_max(2 * Limit::SchemaBytes.max() as u64);
            if let Some(authorization) = &authorization {
                request = request.secret_header("authorization", authorization);
            }
            let failed = |error| format!("the schema registry at {base} did not respond: {error}");
            let response = client.send(request).await.map_err(failed)?;
            let status = response.status().as_u16();
            let body = response.bytes().await.map_err(failed)?;
            Ok((status, String::from_utf8_lossy(&body).into_owned()))
        })
    });
    Ok(resolver)
}

/// The HTTP client and the `Authorization` header for a registry, from the properties of a Kafka client.
pub fn registry_client(properties: &Properties) -> (Client, Option<String>) {
    let user = properties
        .get(&format!("{TLS_PREFIX}{USER_INFO}"))
        .or(properties.get(USER_INFO));
    let authorization = user.map(|it| format!("Basic {}", STANDARD.encode(it)));
    let has_own_tls = properties
        .keys()
        .any(|it| it.starts_with("schema.registry.ssl."));
    let prefix = if has_own_tls { TLS_PREFIX } else { "" };
    let keys = properties.clone();
    let client = Client::new(HttpOptions {
        tls: Tls::from_keys(move |key| keys.get(&format!("{prefix}{key}")).cloned()),
        ..HttpOptions::default()
    });
    (client, authorization)
}

fn notation(options: &Options) -> Notation {
    if options.has("logical-types") {
        Notation::Readable
    } else {
        Notation::Standard
    }
}

/// The schema of a key or a value.
struct PartSchema {
    id: i32,
    schema: Schema,
    /// The name of a Protobuf message.
    message: Option<String>,
    notation: Notation,
}

impl PartSchema {
    fn encode(&self, json: &Bytes) -> Result<Bytes, String> {
        let json = str::from_utf8(json).map_err(|error| error.to_string())?;
        let encode = |notation| {
            self.schema
                .encode_as(json, self.message.as_deref(), notation)
        };
        let payload = encode(self.notation).map_err(|error| {
            // If the other notation has another result, the error concerns a logical type.
            let hint = if encode(Notation::Readable).as_ref() == Err(&error) {
                ""
            } else {
                ". To write decimals, dates, times and UUIDs as text, add --logical-types."
            };
            format!("it does not match schema {}: {error}{hint}", self.id)
        })?;
        Ok(wire::join(self.id, &payload).into())
    }
}

/// Converts the JSON in records to the format of their schemas.
pub struct Encoder {
    key: Option<PartSchema>,
    value: PartSchema,
}

impl Encoder {
    /// Loads the schemas that the reader's `properties` name. Keys stay text if the subject `TOPIC-key` does not exist.
    pub async fn load(
        resolver: &Resolver,
        topic: &str,
        properties: &Properties,
    ) -> Result<Encoder, String> {
        let load = async |part: &str| {
            let get = |key: &str| properties.get(&format!("{part}.{key}")).cloned();
            let subject = get("subject").unwrap_or_else(|| format!("{topic}-{part}"));
            let version = get("version").unwrap_or_else(|| "latest".into());
            let found = resolver.version(&subject, &version).await;
            let (id, schema) = found.map_err(|(status, reason)| {
                (
                    status,
                    format!("Cannot load the schema of {subject}: {reason}"),
                )
            })?;
            let message = get("message");
            Ok::<_, (u16, String)>(PartSchema {
                id,
                schema,
                message,
                notation: resolver.notation(),
            })
        };
        let value = load("value").await.map_err(|(_, reason)| reason)?;
        let is_named = ["key.subject", "key.version", "key.message"]
            .iter()
            .any(|it| properties.contains_key(*it));
        let key = match load("key").await {
            Err((404, _)) if !is_named => None,
            other => Some(other.map_err(|(_, reason)| reason)?),
        };
        Ok(Encoder { key, value })
    }

    pub fn encode(&self, mut record: Record) -> Result<Record, String> {
        if let (Some(part), Some(json)) = (&self.key, &record.key) {
            record.key = Some(
                part.encode(json)
                    .map_err(|reason| format!("Invalid key: {reason}"))?,
            );
        }
        if let Some(json) = &record.value {
            record.value = Some(
                self.value
                    .encode(json)
                    .map_err(|reason| format!("Invalid value: {reason}"))?,
            );
        }
        Ok(record)
    }
}
