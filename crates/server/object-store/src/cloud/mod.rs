//! S3, GCS and Azure behind the store port, with retries, timeouts and errors that are safe to log.

mod http;
mod incomplete;
mod providers;
mod streamed;
mod upload;

use std::error::Error;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use milena_tiered::store::{
    ObjectInfo, Selection, Store, StoreError, StoreResult, Upload, is_backup_key,
};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{Attribute, Attributes, GetOptions, ObjectStore, ObjectStoreExt, PutOptions};

use crate::OpenError;
use crate::runtime::random;
use crate::settings::{CloudSettings, Provider};
use http::{BodyLimit, Failure, Http};
use incomplete::IncompleteUploads;
use upload::CloudUpload;

const ATTEMPTS_MAX: u32 = 5;
/// The first back-off. It doubles with each attempt, and up to half of it is added at random.
const BACKOFF: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_mins(3);
/// These are retried whatever their status is. The last three can be in the body of a response with status 200.
const TRANSIENT_CODES: [&str; 6] = [
    "RequestTimeout",
    "ExpiredToken",
    "BadDigest",
    "InternalError",
    "ServiceUnavailable",
    "SlowDown",
];

trait Client: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Client for T {}

#[derive(Clone)]
pub(crate) struct CloudStore(Arc<Bucket>);

struct Bucket {
    client: Arc<dyn Client>,
    /// The client for parts that are streamed from a file; `None` if the options need the bytes of a part in advance.
    streaming: Option<Arc<dyn Client>>,
    /// Whether a streamed part is sent with its MD5, in place of a signature over its bytes.
    sends_md5: bool,
    incomplete: Option<IncompleteUploads>,
    location: String,
    secrets: Vec<String>,
    attributes: Attributes,
    part_bytes: usize,
    parts_max: usize,
    call_timeout: Duration,
    cannot_abort: Once,
}

pub(crate) fn open(settings: &CloudSettings) -> Result<CloudStore, OpenError> {
    let location = settings.location();
    let secrets = providers::secrets(settings);
    let (client, streaming, incomplete) =
        providers::build(settings, Http::new(settings)).map_err(|reason| {
            OpenError(format!(
                "cannot open {location}: {}",
                redacted(reason, &secrets)
            ))
        })?;
    let mut attributes = Attributes::new();
    if let Some(class) = &settings.storage_class {
        attributes.insert(Attribute::StorageClass, class.clone().into());
    }
    Ok(CloudStore(Arc::new(Bucket {
        client,
        streaming,
        sends_md5: settings.provider == Provider::S3,
        incomplete,
        location,
        secrets,
        attributes,
        part_bytes: settings.part_bytes,
        parts_max: match settings.provider {
            Provider::S3 | Provider::Gcs => 10_000,
            Provider::Azure => 50_000,
        },
        call_timeout: settings.call_timeout.unwrap_or(CALL_TIMEOUT),
        cannot_abort: Once::new(),
    })))
}

fn redacted(text: String, secrets: &[String]) -> String {
    secrets
        .iter()
        .fold(text, |text, secret| text.replace(secret, "[hidden]"))
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |error| {
        (*error).source()
    })
}

fn failure(error: &object_store::Error) -> Option<&Failure> {
    causes(error).find_map(|cause| cause.downcast_ref::<Failure>())
}

fn path(key: &str) -> Result<Path, StoreError> {
    let path = Path::parse(key)
        .ok()
        .filter(|path| !key.is_empty() && path.as_ref() == key);
    path.ok_or_else(|| {
        StoreError::Refused(format!(
            "the key {} is not a path inside the store",
            key.escape_debug()
        ))
    })
}

impl Bucket {
    /// Repeats a request while the store is unavailable.
    async fn call<T, F>(&self, key: &str, request: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let attempts = async {
            let mut attempt = 1;
            loop {
                match request().await.map_err(|error| self.classify(key, &error)) {
                    Err(StoreError::Unavailable(_)) if attempt < ATTEMPTS_MAX => {}
                    result => return result,
                }
                let jitter = 1.0 + (random() % 500) as f64 / 1000.0;
                tokio::time::sleep((BACKOFF * (1u32 << (attempt - 1))).mul_f64(jitter)).await;
                attempt += 1;
            }
        };
        let result = tokio::time::timeout(self.call_timeout, attempts).await;
        result.unwrap_or_else(|_| {
            let location = &self.location;
            let seconds = self.call_timeout.as_secs_f64();
            Err(StoreError::Unavailable(format!(
                "{location}: timed out after {seconds} s"
            )))
        })
    }

    fn classify(&self, key: &str, error: &object_store::Error) -> StoreError {
        let failure = failure(error);
        // The outer messages contain URLs, which may contain signatures.
        let innermost = causes(error)
            .last()
            .map(ToString::to_string)
            .unwrap_or_default();
        let reason: String = redacted(innermost, &self.secrets)
            .chars()
            .take(300)
            .collect();
        let text = format!("{}: {reason}", self.location);
        match failure {
            // Any other 404 means that the bucket, the endpoint or the source of credentials is missing.
            Some(Failure::Status { code, .. })
                if ["NoSuchKey", "BlobNotFound"].contains(&code.as_str()) =>
            {
                StoreError::NotFound(key.to_owned())
            }
            Some(Failure::Status { status, code, .. }) => {
                let is_transient = matches!(status, 408 | 409 | 429 | 500 | 502..)
                    || TRANSIENT_CODES.contains(&code.as_str());
                if is_transient {
                    StoreError::Unavailable(text)
                } else {
                    StoreError::Refused(text)
                }
            }
            Some(Failure::TooLarge) => StoreError::Refused(format!("{text} for {key}")),
            Some(Failure::Misconfigured(_)) => StoreError::Refused(text),
            Some(Failure::Transport(_)) => StoreError::Unavailable(text),
            // Azure deletes in a batch, whose results are inside a successful response.
            None => match error {
                object_store::Error::NotFound { .. } => StoreError::NotFound(key.to_owned()),
                _ => StoreError::Unavailable(text),
            },
        }
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let path = path(key)?;
        // The data of a backup is written with uploads. Its other objects, such as heartbeats, are tiny and short-lived,
        // and a colder class bills each write for a minimum size and time.
        let options = if is_backup_key(key) {
            PutOptions::default()
        } else {
            PutOptions::from(self.attributes.clone())
        };
        let request = || {
            self.client
                .put_opts(&path, bytes.clone().into(), options.clone())
        };
        self.call(key, request).await.map(drop)
    }

    async fn get(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Bytes, StoreError> {
        let path = &path(key)?;
        let mut options = GetOptions {
            range: range.map(Into::into),
            ..GetOptions::default()
        };
        options.extensions.insert(BodyLimit(bytes_max));
        let options = &options;
        let request = move || async move {
            match self.client.get_opts(path, options.clone()).await {
                // The range starts at or after the end of the object.
                Err(error)
                    if matches!(failure(&error), Some(Failure::Status { status: 416, .. })) =>
                {
                    Ok(Bytes::new())
                }
                result => result?.bytes().await,
            }
        };
        self.call(key, request).await
    }

    async fn page(
        &self,
        selection: Selection<'_>,
        page_token: Option<String>,
    ) -> Result<PaginatedListResult, StoreError> {
        let prefix = Some(selection.prefix).filter(|prefix| !prefix.is_empty());
        let options = PaginatedListOptions {
            offset: selection
                .after
                .filter(|_| page_token.is_none())
                .map(str::to_owned),
            delimiter: selection.is_shallow.then(|| "/".into()),
            page_token,
            ..PaginatedListOptions::default()
        };
        let request = || self.client.list_paginated(prefix, options.clone());
        self.call(selection.prefix, request).await
    }

    /// Passes the keys and sizes in a page and in all later ones to `visit`.
    async fn read_pages(
        &self,
        selection: Selection<'_>,
        mut page: PaginatedListResult,
        visit: &mut (dyn FnMut(&str, u64) + Send),
    ) -> Result<(), StoreError> {
        loop {
            for object in &page.result.objects {
                visit(object.location.as_ref(), object.size);
            }
            for directory in &page.result.common_prefixes {
                visit(&format!("{directory}/"), 0);
            }
            let Some(token) = page.page_token.filter(|token| !token.is_empty()) else {
                return Ok(());
            };
            page = self.page(selection, Some(token.clone())).await?;
            if page.page_token == Some(token) {
                let text = format!("{}: a listing repeats its page", self.location);
                return Err(StoreError::Unavailable(text));
            }
        }
    }

    async fn abort(&self, key: &str, id: &str) -> Result<(), StoreError> {
        let path = &path(key)?;
        let id = &id.to_owned();
        let request = move || async move {
            match self.client.abort_multipart(path, id).await {
                Err(error)
                    if matches!(failure(&error), Some(Failure::Status { status: 404, .. })) =>
                {
                    Ok(())
                }
                result => result,
            }
        };
        self.call(key, request).await
    }

    async fn abort_all(&self, key: &str) -> Result<(), StoreError> {
        let Some(incomplete) = &self.incomplete else {
            return Ok(());
        };
        for id in self.call(key, || incomplete.ids(key)).await? {
            self.abort(key, &id).await?;
        }
        Ok(())
    }
}

impl Store for CloudStore {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreResult<'a, ()> {
        Box::pin(self.0.put(key, bytes))
    }

    fn start_upload<'a>(&'a self, key: &'a str) -> StoreResult<'a, Box<dyn Upload>> {
        Box::pin(async move {
            Ok(Box::new(CloudUpload::new(self.0.clone(), path(key)?)) as Box<dyn Upload>)
        })
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreResult<'a, Bytes> {
        Box::pin(self.0.get(key, None, bytes_max))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes> {
        if range.is_empty() {
            return Box::pin(async { Ok(Bytes::new()) });
        }
        let length = range.end - range.start;
        Box::pin(self.0.get(key, Some(range), length))
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        Box::pin(async move {
            let path = path(key)?;
            match self.0.call(key, || self.0.client.delete(&path)).await {
                Err(StoreError::NotFound(_)) => Ok(()),
                result => result,
            }
        })
    }

    fn abort_uploads<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        Box::pin(async move {
            let result = self.0.abort_all(key).await;
            // A policy that was written for the plugin lacks this permission, which must not stop retention.
            let Err(StoreError::Refused(reason)) = result else {
                return result;
            };
            self.0.cannot_abort.call_once(|| {
                tracing::warn!(
                    "cannot discard interrupted uploads ({reason}); permit listing and aborting multipart uploads, \
                     or add a lifecycle rule that aborts them"
                );
            });
            Ok(())
        })
    }

    fn list_selection<'a>(
        &'a self,
        selection: Selection<'a>,
        visit: &'a mut (dyn FnMut(ObjectInfo) + Send),
    ) -> StoreResult<'a, ()> {
        Box::pin(async move {
            // Not every store applies all parameters of a listing, and some refuse them.
            let mut filter =
                |key: &str, size| selection.entry(key, size).into_iter().for_each(&mut *visit);
            let whole = Selection::all(selection.directory());
            let (requested, first) = match self.0.page(selection, None).await {
                Err(StoreError::Refused(_)) if selection != whole => {
                    (whole, self.0.page(whole, None).await?)
                }
                page => (selection, page?),
            };
            self.0.read_pages(requested, first, &mut filter).await
        })
    }
}

impl fmt::Debug for CloudStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.location)
    }
}
