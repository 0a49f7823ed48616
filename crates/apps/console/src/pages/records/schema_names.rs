//! Names the schema of a value by its subject and version.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_schemas::wire::SchemaId;
use milena_search::ValueSchema;
use milena_web::path;

use crate::schemas::RegistryApi;
use crate::session::Session;

/// A live view can show any number of schemas.
const CACHED_MAX: usize = 100;

pub struct SchemaNames {
    api: Option<RegistryApi>,
    /// The subject that Confluent's serializers use by default.
    usual_subject: String,
    /// The subject and the version of each id.
    cached: BTreeMap<i32, Option<(String, String)>>,
}

impl SchemaNames {
    pub fn new(session: &Session, topic: &str) -> SchemaNames {
        SchemaNames {
            api: RegistryApi::for_session(session).ok(),
            usual_subject: format!("{topic}-value"),
            cached: BTreeMap::new(),
        }
    }

    /// A link to the schema, or a sentence if the value could not be decoded.
    pub async fn describe(&mut self, schema: Option<&ValueSchema>) -> Option<Html> {
        let schema = schema?;
        if let Some(failure) = schema.explain_failure() {
            return Some(html! { (failure) });
        }
        let version = match schema.id {
            SchemaId::Id(id) => self.version(id).await,
            SchemaId::Guid(_) => None,
        };
        Some(html! {
            @if let Some((subject, version)) = version {
                a href={ (path(&["schemas", &subject])) "?version=" (version) } { (subject) ", version " (version) } ", "
            }
            (schema.name())
        })
    }

    async fn version(&mut self, id: i32) -> Option<(String, String)> {
        if !self.cached.contains_key(&id) {
            if self.cached.len() >= CACHED_MAX {
                self.cached.clear();
            }
            let version = self.look_up(id).await;
            self.cached.insert(id, version);
        }
        self.cached[&id].clone()
    }

    async fn look_up(&self, id: i32) -> Option<(String, String)> {
        let versions = self
            .api
            .as_ref()?
            .get(&format!("/schemas/ids/{id}/versions"))
            .await
            .ok()?;
        let usual = versions
            .items()
            .iter()
            .find(|it| it.text("subject") == Some(&self.usual_subject));
        let version = usual.or(versions.items().first())?;
        Some((
            version.text("subject")?.to_owned(),
            version.get("version")?.to_string(),
        ))
    }
}
