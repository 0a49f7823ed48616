//! A client of the REST API that Confluent's schema registry defines.
//!
//! The mirror uses this API instead of copying the topic `_schemas`, so the source can be any compatible registry, and
//! the target can have subjects of its own. A listing takes one request for each subject, so several run at a time.
//! Requests that a rate limit rejects are repeated, at the pace that `pacing.rs` sets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::percent;
use milena_http_client::{Client, Method, Request, Response, Url};
use serde_json::Value;
use tokio::task::JoinSet;

use super::pacing::Pacing;
use crate::Error;

const RESPONSE_BYTES_MAX: u64 = 64 << 20;
const REQUESTS_IN_FLIGHT_MAX: usize = 16;
/// A request that is rate-limited this often fails.
const ATTEMPTS_MAX: u32 = 12;
const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// A subject and a version number.
pub(crate) type VersionKey = (String, i64);

pub(super) fn version_path((subject, number): &VersionKey) -> String {
    format!("/subjects/{}/versions/{number}", percent::encode(subject))
}

/// A schema registry.
#[derive(Clone)]
pub struct Registry {
    client: Client,
    url: String,
    authorization: Option<String>,
    pacing: Arc<Pacing>,
}

impl Registry {
    /// `url` has no slash at the end. `authorization` is the value of that header.
    pub fn new(client: Client, url: String, authorization: Option<String>) -> Registry {
        Registry {
            client,
            url,
            authorization,
            pacing: Arc::default(),
        }
    }

    /// Repeats the request while the registry's rate limit rejects it.
    async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response, String> {
        let url = Url::parse(&format!("{}{path}", self.url)).map_err(|error| error.to_string())?;
        let mut attempts = 0;
        loop {
            let mut request =
                Request::new(method.clone(), url.clone()).response_bytes_max(RESPONSE_BYTES_MAX);
            if let Some(authorization) = &self.authorization {
                request = request.secret_header("authorization", authorization);
            }
            if let Some(body) = body {
                request = request
                    .header("content-type", CONTENT_TYPE)
                    .body(body.to_string());
            }
            self.pacing.wait().await;
            let response = self
                .client
                .send(request)
                .await
                .map_err(|error| error.to_string())?;
            let status = response.status().as_u16();
            let retry_after = response.header("retry-after");
            attempts += 1;
            if status != 429 && (status != 503 || retry_after.is_none()) {
                self.pacing.on_served();
                return Ok(response);
            }
            self.pacing.on_limited(retry_after);
            if attempts == ATTEMPTS_MAX {
                return Ok(response);
            }
        }
    }

    /// Returns `None` for the status 404.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, Error> {
        let description = format!("{method} {}{path}", self.url);
        let failed = |reason: String| Error::Registry(format!("{description} failed: {reason}"));
        let response = self.send(&method, path, body).await.map_err(failed)?;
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

    pub(super) async fn get(&self, path: &str) -> Result<Option<Value>, Error> {
        self.call(Method::GET, path, None).await
    }

    pub(super) async fn require(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, Error> {
        let found = self.call(method, path, body).await?;
        found.ok_or_else(|| Error::Registry(format!("{}{path} was not found", self.url)))
    }

    /// A version, also if it is soft-deleted.
    pub(super) async fn version(&self, key: &VersionKey) -> Result<Option<Value>, Error> {
        let found = self
            .get(&format!("{}?deleted=true", version_path(key)))
            .await?;
        // A registry falls back to the subjects of the same name in other contexts.
        Ok(found.filter(|version| {
            version["subject"]
                .as_str()
                .is_none_or(|subject| subject == key.0)
        }))
    }

    /// The versions of a subject, even if an alias hides them.
    pub(super) async fn own_versions(
        &self,
        subject: &str,
    ) -> Result<BTreeMap<VersionKey, Value>, Error> {
        let path = format!(
            "/schemas?deleted=true&subjectPrefix={}",
            percent::encode(subject)
        );
        let listed = self.require(Method::GET, &path, None).await?;
        let own = self
            .items(&listed)?
            .iter()
            .filter(|it| it["subject"] == subject);
        let own =
            own.filter_map(|it| Some(((subject.into(), it["version"].as_i64()?), it.clone())));
        Ok(own.collect())
    }

    /// All versions, including the soft-deleted ones.
    pub(crate) async fn list(&self) -> Result<BTreeSet<VersionKey>, Error> {
        self.versions_of(self.subjects().await?, true).await
    }

    /// All subjects that have a version, even a soft-deleted one.
    pub(super) async fn subjects(&self) -> Result<Vec<String>, Error> {
        let subjects = self
            .require(Method::GET, "/subjects?deleted=true", None)
            .await?;
        let subjects = self.items(&subjects)?.iter().filter_map(Value::as_str);
        Ok(subjects.map(String::from).collect())
    }

    pub(super) async fn versions_of(
        &self,
        subjects: Vec<String>,
        includes_deleted: bool,
    ) -> Result<BTreeSet<VersionKey>, Error> {
        let path = |subject: &String| {
            format!(
                "/subjects/{}/versions?deleted={includes_deleted}",
                percent::encode(subject)
            )
        };
        let lists = self
            .get_all(subjects.iter().map(path).collect(), |list| list)
            .await?;
        let mut all = BTreeSet::new();
        for (subject, list) in subjects.iter().zip(lists) {
            // A subject without such versions is not found.
            let Some(list) = list else { continue };
            let numbers = self.items(&list)?.iter().filter_map(Value::as_i64);
            all.extend(numbers.map(|number| (subject.clone(), number)));
        }
        Ok(all)
    }

    /// Sends concurrent GET requests, and returns what `extract` keeps of each response, in the order of `paths`.
    pub(super) async fn get_all(
        &self,
        paths: Vec<String>,
        extract: fn(Value) -> Value,
    ) -> Result<Vec<Option<Value>>, Error> {
        let mut found = vec![None; paths.len()];
        let mut paths = paths.into_iter().enumerate();
        let mut requests = JoinSet::new();
        loop {
            for (index, path) in paths.by_ref().take(REQUESTS_IN_FLIGHT_MAX - requests.len()) {
                let registry = self.clone();
                requests.spawn(async move { (index, registry.get(&path).await) });
            }
            let Some(joined) = requests.join_next().await else {
                return Ok(found);
            };
            let (index, result) = joined.expect("sending a request does not panic");
            found[index] = result?.map(extract);
        }
    }

    fn items<'a>(&self, list: &'a Value) -> Result<&'a Vec<Value>, Error> {
        list.as_array()
            .ok_or_else(|| Error::Registry(format!("{} is not a schema registry", self.url)))
    }
}
