//! Copies schemas with their ids and version numbers, through the REST API that Confluent's registry defines.
//!
//! A subject is in the mode `IMPORT` only while a version is registered, so the target's registry needs no promotion.
//! Soft-deleted versions are copied too, because old records use their ids. No later deletion is followed.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::percent;
use milena_http_client::{Client, Method, Request, Url};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::Error;

const RESPONSE_BYTES_MAX: u64 = 64 << 20;
const REQUESTS_IN_FLIGHT_MAX: usize = 16;
const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The fields of a version that define it.
const FIELDS: [&str; 5] = ["schema", "schemaType", "references", "metadata", "ruleSet"];

/// A schema registry.
#[derive(Clone)]
pub struct Registry {
    pub client: Client,
    /// Without a slash at the end.
    pub url: String,
    /// The value of the `Authorization` header.
    pub authorization: Option<String>,
}

impl Registry {
    /// Returns `None` for the status 404.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, Error> {
        let description = format!("{method} {}{path}", self.url);
        let failed = |reason: String| Error::Registry(format!("{description} failed: {reason}"));
        let url = Url::parse(&format!("{}{path}", self.url))
            .map_err(|error| failed(error.to_string()))?;
        let mut request = Request::new(method, url).response_bytes_max(RESPONSE_BYTES_MAX);
        if let Some(authorization) = &self.authorization {
            request = request.secret_header("authorization", authorization);
        }
        if let Some(body) = body {
            request = request
                .header("content-type", CONTENT_TYPE)
                .body(body.to_string());
        }
        let response = self
            .client
            .send(request)
            .await
            .map_err(|error| failed(error.to_string()))?;
        let status = response.status();
        let bytes = response
            .bytes()
            .await
            .map_err(|error| failed(error.to_string()))?;
        match (status.as_u16(), serde_json::from_slice::<Value>(&bytes)) {
            (404, _) => Ok(None),
            (200..300, Ok(value)) => Ok(Some(value)),
            (_, Ok(error)) => Err(failed(format!(
                "{status}: {}",
                error["message"].as_str().unwrap_or_default()
            ))),
            (_, Err(_)) => Err(failed(format!("{status}, and the response is not JSON"))),
        }
    }

    async fn get(&self, path: &str) -> Result<Option<Value>, Error> {
        self.call(Method::GET, path, None).await
    }

    async fn require(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, Error> {
        let found = self.call(method, path, body).await?;
        found.ok_or_else(|| Error::Registry(format!("{}{path} was not found", self.url)))
    }

    async fn versions(
        &self,
        subject: &str,
        includes_deleted: bool,
    ) -> Result<BTreeSet<i64>, Error> {
        let listed = self
            .get(&format!(
                "/subjects/{subject}/versions?deleted={includes_deleted}"
            ))
            .await?;
        let listed = listed
            .as_ref()
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        Ok(listed.filter_map(Value::as_i64).collect())
    }

    /// All versions, as encoded subjects and numbers.
    pub(crate) async fn list(&self) -> Result<BTreeSet<(String, i64)>, Error> {
        let subjects = self
            .require(Method::GET, "/subjects?deleted=true", None)
            .await?;
        let subjects = subjects
            .as_array()
            .ok_or_else(|| Error::Registry(format!("{} is not a schema registry", self.url)))?;
        let mut all = BTreeSet::new();
        for subjects in subjects.chunks(REQUESTS_IN_FLIGHT_MAX) {
            let mut requests = JoinSet::new();
            for subject in subjects
                .iter()
                .filter_map(Value::as_str)
                .map(percent::encode)
            {
                let registry = self.clone();
                requests.spawn(async move { (registry.versions(&subject, true).await, subject) });
            }
            for (versions, subject) in requests.join_all().await {
                all.extend(
                    versions?
                        .into_iter()
                        .map(|number| (subject.clone(), number)),
                );
            }
        }
        Ok(all)
    }
}

pub(crate) struct SchemaCopier<'a> {
    source: &'a Registry,
    target: &'a Registry,
    /// The versions that the target is known to have with the same id.
    copied: BTreeSet<(String, i64)>,
}

impl<'a> SchemaCopier<'a> {
    pub fn new([source, target]: &'a [Registry; 2]) -> SchemaCopier<'a> {
        SchemaCopier {
            source,
            target,
            copied: BTreeSet::new(),
        }
    }

    /// Returns the number of versions that it registered.
    pub async fn copy(&mut self) -> Result<usize, Error> {
        let listed = self.source.list().await?;
        // A subject that was deleted permanently can use the same numbers again.
        self.copied.retain(|version| listed.contains(version));
        let mut versions = Vec::new();
        for (subject, number) in listed.difference(&self.copied) {
            let version = self.source.get(&version_path(subject, *number)).await?;
            versions.extend(version.map(|version| (subject.clone(), *number, version)));
        }
        // A schema is registered after those that it references, so it has a higher id.
        versions.sort_by_key(|(_, number, version)| (version["id"].as_i64(), *number));
        let (mut imported, mut failure) = (BTreeMap::<&str, Vec<i64>>::new(), None);
        for (subject, number, version) in &versions {
            match self.copy_version(subject, *number, version).await {
                Ok(is_new) => {
                    imported
                        .entry(subject)
                        .or_default()
                        .extend(is_new.then_some(*number));
                    self.copied.insert((subject.clone(), *number));
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        for (subject, numbers) in &imported {
            if let Err(error) = self.finish_subject(subject, numbers).await {
                self.copied.retain(|(other, _)| other != subject);
                failure = failure.or(Some(error));
            }
        }
        failure.map_or(Ok(imported.values().map(Vec::len).sum()), Err)
    }

    /// Returns false if the target already has the version.
    async fn copy_version(
        &self,
        subject: &str,
        number: i64,
        version: &Value,
    ) -> Result<bool, Error> {
        let fields = FIELDS.into_iter().filter(|field| !version[field].is_null());
        let mut body = Value::Object(
            fields
                .map(|field| (field.into(), version[field].clone()))
                .collect(),
        );
        let conflict = || {
            Error::Registry(format!(
                "version {number} of subject {subject} has the id {} in the source, but the target has another schema \
                 or id for it. Delete the subject permanently in the target",
                version["id"]
            ))
        };
        if let Some(existing) = self.target.get(&version_path(subject, number)).await? {
            // Registries format a schema differently, so only a lookup shows whether other text is the same schema.
            let is_same = existing["schema"] == version["schema"] || {
                let path = format!("/subjects/{subject}?deleted=true");
                let found = self.target.call(Method::POST, &path, Some(&body)).await?;
                found.is_some_and(|found| found["id"] == version["id"])
            };
            return if is_same && existing["id"] == version["id"] {
                Ok(false)
            } else {
                Err(conflict())
            };
        }
        (body["id"], body["version"]) = (version["id"].clone(), number.into());
        let import = json!({"mode": "IMPORT"});
        self.target
            .require(
                Method::PUT,
                &format!("/mode/{subject}?force=true"),
                Some(&import),
            )
            .await?;
        let registered = self
            .target
            .require(
                Method::POST,
                &format!("/subjects/{subject}/versions"),
                Some(&body),
            )
            .await;
        self.target
            .call(Method::DELETE, &format!("/mode/{subject}"), None)
            .await?;
        if registered?["id"] == version["id"] {
            Ok(true)
        } else {
            Err(conflict())
        }
    }

    /// Soft-deletes the imported versions that are deleted in the source, and copies the compatibility level.
    async fn finish_subject(&self, subject: &str, imported: &[i64]) -> Result<(), Error> {
        // A mirror that was killed during an import has left this mode behind.
        let mode_path = format!("/mode/{subject}");
        if self
            .target
            .get(&mode_path)
            .await?
            .is_some_and(|mode| mode["mode"] == "IMPORT")
        {
            self.target.call(Method::DELETE, &mode_path, None).await?;
        }
        if imported.is_empty() {
            return Ok(());
        }
        let live = self.source.versions(subject, false).await?;
        for number in imported.iter().filter(|number| !live.contains(number)) {
            // The registry refuses while another schema references the version. Its id is there in any case.
            self.target
                .call(
                    Method::DELETE,
                    &format!("/subjects/{subject}/versions/{number}"),
                    None,
                )
                .await
                .ok();
        }
        let config_path = format!("/config/{subject}");
        let config = self.source.get(&config_path).await?.unwrap_or_default();
        if let Some(level) = config["compatibilityLevel"].as_str() {
            self.target
                .require(
                    Method::PUT,
                    &config_path,
                    Some(&json!({"compatibility": level})),
                )
                .await?;
        }
        Ok(())
    }
}

fn version_path(subject: &str, number: i64) -> String {
    format!("/subjects/{subject}/versions/{number}?deleted=true")
}
