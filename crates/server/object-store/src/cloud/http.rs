//! Sends the requests of `object_store` through Milena's HTTP client.
//!
//! An error response is reduced to its status and code here, because its body can repeat the request's credentials.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_body_util::BodyExt;
use hyper::{HeaderMap, Method};
use md5::{Digest, Md5};
use milena_http_client::{Client, Error, Options, Request, Response, StatusCode, Tls, Url};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use quick_xml::events::Event;

use super::streamed::StreamedBody;
use crate::settings::{CloudSettings, Provider};

/// Enough for a page of a listing.
const RESPONSE_BYTES_MAX: u64 = 8 << 20;
const ERROR_BYTES_MAX: u64 = 64 << 10;
/// By default an attempt may take this long, plus the time for its bytes at the lowest acceptable rate.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// An extension of a request: the most bytes that its response may have.
#[derive(Clone, Copy)]
pub(super) struct BodyLimit(pub u64);

/// Why a request failed. It contains no URL, header or body.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("status {status}{}", explanation(code, region, *policy))]
    Status {
        status: u16,
        code: String,
        /// The bucket's region, if the server names it.
        region: String,
        /// The rule of the bucket that the error's message names.
        policy: Option<&'static str>,
    },
    #[error("the response is too large")]
    TooLarge,
    #[error("{0}")]
    Misconfigured(String),
    #[error("{0}")]
    Transport(String),
}

const LOCKED: &str =
    "the bucket's retention policy or a legal hold forbids overwriting or deleting the object";

/// Phrases in the messages of errors whose codes are ambiguous, in lower case, with their meanings.
const POLICIES: [(&str, &str); 5] = [
    (
        "content-md5",
        "the bucket requires a checksum; set remote.storage.option.checksum_algorithm=sha256",
    ),
    ("object lock", LOCKED),
    ("worm protected", LOCKED),
    ("kms:", "the credentials may not use the bucket's KMS key"),
    (
        "explicit deny",
        "a policy denies this request explicitly, for example because it requires a kind of encryption",
    ),
];

fn explanation(code: &str, region: &str, policy: Option<&str>) -> String {
    let meaning = match code {
        "" => return String::new(),
        "AccessDenied" | "InvalidRequest" if policy.is_some() => policy.unwrap_or_default(),
        "InvalidObjectState" | "BlobArchived" => {
            "the object is archived; restore it, and remove the lifecycle rule or the storage class that archives objects"
        }
        "BlobImmutableDueToPolicy"
        | "BlobImmutableDueToLegalHold"
        | "RetentionPolicyNotMet"
        | "ObjectUnderActiveHold" => LOCKED,
        _ if code.starts_with("KMS.") => "the bucket's KMS key cannot be used",
        "NoSuchBucket" | "ContainerNotFound" => "the bucket does not exist",
        "InvalidAccessKeyId"
        | "SignatureDoesNotMatch"
        | "AuthenticationFailed"
        | "InvalidToken" => "the credentials are wrong",
        "AccessDenied" | "AuthorizationFailure" | "AuthorizationPermissionMismatch" => {
            "the credentials are wrong or lack a permission"
        }
        "PermanentRedirect" | "AuthorizationHeaderMalformed" if !region.is_empty() => {
            return format!(" ({code}): the bucket is in the region {region}");
        }
        _ => return format!(" ({code})"),
    };
    format!(" ({code}): {meaning}")
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::TooLarge(_) => Failure::TooLarge,
            // The location may contain a signature.
            Error::Redirect { .. } => Failure::Misconfigured(
                "the server redirects; check the endpoint and the region".into(),
            ),
            Error::InvalidRequest(_)
            | Error::TlsConfig(_)
            | Error::UntrustedCertificate
            | Error::NotTls => Failure::Misconfigured(error.to_string()),
            _ => Failure::Transport(error.to_string()),
        }
    }
}

#[derive(Clone)]
pub(super) struct Http {
    client: Client,
    attempt_timeout: Option<Duration>,
    is_s3: bool,
}

impl Http {
    pub fn new(settings: &CloudSettings) -> Http {
        let system = settings.system.clone();
        let ca_bundle = settings.ca_bundle.clone();
        let configured = move |key: &str| match key {
            "ssl.truststore.location" => ca_bundle.clone(),
            "ssl.truststore.type" => ca_bundle.as_ref().map(|_| "PEM".to_owned()),
            _ => None,
        };
        let options = Options {
            tls: Tls::from_keys(move |key| system.tls_value(&configured, key)),
            https_proxy: settings.system.https_proxy.clone(),
            connect_timeout: Duration::from_secs(5),
            idle_connections_max: 64,
            ..Options::default()
        };
        Http {
            client: Client::new(options),
            attempt_timeout: settings.attempt_timeout,
            is_s3: settings.provider == Provider::S3,
        }
    }

    /// A bucket with Object Lock refuses a write without a checksum. A directory bucket does not support MD5.
    fn needs_md5(&self, headers: &HeaderMap) -> bool {
        let replaces_md5 =
            |name: &str| name.starts_with("x-amz-checksum-") || name == "x-amz-s3session-token";
        self.is_s3 && !headers.keys().any(|name| replaces_md5(name.as_str()))
    }

    /// The request for the HTTP client, and the most bytes that its response may have.
    async fn convert(&self, request: HttpRequest) -> Result<(Request, u64), Failure> {
        let (head, body) = request.into_parts();
        let misconfigured =
            |part: &str| Failure::Misconfigured(format!("the request has an invalid {part}"));
        let url = Url::parse(&head.uri.to_string()).map_err(|_| misconfigured("URL"))?;
        let length = body.content_length();
        let limit = head.extensions.get::<BodyLimit>().map(|limit| limit.0);
        let transfer = (length as u64).saturating_add(limit.unwrap_or(0)) / BYTES_PER_SECOND_MIN;
        let limit = limit.unwrap_or(RESPONSE_BYTES_MAX);
        let timeout = ATTEMPT_TIMEOUT + Duration::from_secs(transfer.min(3600));
        let is_put = head.method == Method::PUT;
        let streamed = StreamedBody::replacing(length).filter(|_| is_put);
        let mut request = Request::new(head.method, url);
        let request = match streamed {
            Some(streamed) => streamed.attach_to(request),
            None => {
                let body = body.collect().await.map_err(|_| misconfigured("body"))?;
                let body = body.to_bytes();
                if is_put && self.needs_md5(&head.headers) {
                    request = request.header("content-md5", &STANDARD.encode(Md5::digest(&body)));
                }
                request.body(body)
            }
        };
        let mut request = request
            .timeout(self.attempt_timeout.unwrap_or(timeout))
            .response_bytes_max(limit.max(ERROR_BYTES_MAX));
        for (name, value) in &head.headers {
            let value = value.to_str().map_err(|_| misconfigured("header"))?;
            request = request.secret_header(name.as_str(), value);
        }
        Ok((request, limit))
    }

    pub async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let is_post = request.method() == Method::POST;
        let (request, limit) = self.convert(request).await?;
        let mut response = self.client.send(request).await?;
        if !response.status().is_success() {
            return Err(rejection(response).await);
        }
        let length = response
            .header("content-length")
            .and_then(|it| it.parse().ok());
        let length: u64 = length.filter(|length| *length <= limit).unwrap_or(0);
        let mut bytes = Vec::with_capacity(length as usize);
        while let Some(chunk) = response.chunk().await? {
            bytes.extend_from_slice(&chunk);
        }
        if bytes.len() as u64 > limit {
            return Err(Failure::TooLarge);
        }
        // Azurite responds like this, instead of with status 416, to a range that starts at the end of the object.
        if bytes.is_empty() && response.status() == StatusCode::PARTIAL_CONTENT {
            return Err(Failure::Status {
                status: 416,
                code: String::new(),
                region: String::new(),
                policy: None,
            });
        }
        // S3 sends the status before it completes a multipart upload, so only the body shows a failure.
        if is_post && is_error_document(&String::from_utf8_lossy(&bytes)) {
            return Err(failure(response.status(), response.headers(), &bytes));
        }
        let mut converted = HttpResponse::new(bytes.into());
        *converted.status_mut() = response.status();
        *converted.headers_mut() = response.headers().clone();
        Ok(converted)
    }
}

fn is_error_document(xml: &str) -> bool {
    let mut tags = xml.split('<').skip(1);
    let root = tags.find(|tag| !tag.starts_with(['?', '!']));
    root.and_then(|tag| tag.split(['>', ' ', '/']).next()) == Some("Error")
}

async fn rejection(response: Response) -> Failure {
    let status = response.status();
    let headers = response.headers().clone();
    failure(
        status,
        &headers,
        &response.bytes().await.unwrap_or_default(),
    )
}

fn failure(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Failure {
    let word = |text: Option<&str>| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-.".contains(it);
        let is_word = |it: &&str| it.len() <= 60 && it.chars().all(is_allowed);
        text.filter(is_word).map(str::to_owned)
    };
    let header = |name: &str| word(headers.get(name).and_then(|it| it.to_str().ok()));
    let body = String::from_utf8_lossy(body);
    let code =
        header("x-ms-error-code").or_else(|| word(elements(&body, "Code").next().as_deref()));
    let message = elements(&body, "Message").next().unwrap_or_default();
    let message = message.to_ascii_lowercase();
    let policy = POLICIES.iter().find(|(phrase, _)| message.contains(phrase));
    Failure::Status {
        status: status.as_u16(),
        code: code.unwrap_or_default(),
        region: header("x-amz-bucket-region").unwrap_or_default(),
        policy: policy.map(|(_, meaning)| *meaning),
    }
}

/// The raw contents of the XML elements with this name, up to the first error.
pub(super) fn elements<'a>(xml: &'a str, name: &'a str) -> impl Iterator<Item = Cow<'a, str>> {
    let mut reader = quick_xml::Reader::from_str(xml);
    // Some gateways do not escape their messages.
    reader.config_mut().allow_dangling_amp = true;
    std::iter::from_fn(move || {
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) if tag.name().0 == name => {
                    return Some(reader.read_text(tag.name()).ok()?.into_inner());
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // `object_store` does not retry this kind. `CloudStore` does, for all providers alike.
        let result = self.send(request).await;
        result.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Http")
    }
}
