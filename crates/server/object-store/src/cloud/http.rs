//! Sends the requests of `object_store` through Milena's HTTP client.
//!
//! An error response is reduced to its status and code here, because its body can repeat the request's credentials.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt;
use milena_http_client::{Client, Error, Options, Request, Response, StatusCode, Tls, Url};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

use super::streamed::StreamedBody;
use crate::settings::CloudSettings;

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
    #[error("status {status}{}", explanation(code, region))]
    Status {
        status: u16,
        code: String,
        /// The bucket's region, if the server names it.
        region: String,
    },
    #[error("the response is too large")]
    TooLarge,
    #[error("{0}")]
    Misconfigured(String),
    #[error("{0}")]
    Transport(String),
}

fn explanation(code: &str, region: &str) -> String {
    let meaning = match code {
        "" => return String::new(),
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
}

impl Http {
    pub fn new(settings: &CloudSettings) -> Http {
        let (system, ca_bundle) = (settings.system.clone(), settings.ca_bundle.clone());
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
        }
    }

    pub async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let (head, body) = request.into_parts();
        let misconfigured =
            |part: &str| Failure::Misconfigured(format!("the request has an invalid {part}"));
        let url = Url::parse(&head.uri.to_string()).map_err(|_| misconfigured("URL"))?;
        let length = body.content_length();
        let limit = head.extensions.get::<BodyLimit>().map(|limit| limit.0);
        let transfer = (length as u64).saturating_add(limit.unwrap_or(0)) / BYTES_PER_SECOND_MIN;
        let limit = limit.unwrap_or(RESPONSE_BYTES_MAX);
        let timeout = ATTEMPT_TIMEOUT + Duration::from_secs(transfer.min(3600));
        let streamed =
            StreamedBody::replacing(length).filter(|_| head.method == hyper::Method::PUT);
        let request = Request::new(head.method, url);
        let request = match streamed {
            Some(streamed) => streamed.attach_to(request),
            None => request.body(
                body.collect()
                    .await
                    .map_err(|_| misconfigured("body"))?
                    .to_bytes(),
            ),
        };
        let mut request = request
            .timeout(self.attempt_timeout.unwrap_or(timeout))
            .response_bytes_max(limit.max(ERROR_BYTES_MAX));
        for (name, value) in &head.headers {
            let value = value.to_str().map_err(|_| misconfigured("header"))?;
            request = request.secret_header(name.as_str(), value);
        }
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
            });
        }
        let mut converted = HttpResponse::new(bytes.into());
        *converted.status_mut() = response.status();
        *converted.headers_mut() = response.headers().clone();
        Ok(converted)
    }
}

async fn rejection(response: Response) -> Failure {
    let word = |text: Option<&str>| {
        let is_word = |it: &&str| {
            it.len() <= 60 && it.chars().all(|it| it.is_ascii_alphanumeric() || it == '-')
        };
        text.filter(is_word).map(str::to_owned)
    };
    let status = response.status().as_u16();
    let region = word(response.header("x-amz-bucket-region")).unwrap_or_default();
    let azure_code = word(response.header("x-ms-error-code"));
    let body = response.bytes().await.unwrap_or_default();
    let body = String::from_utf8_lossy(&body);
    let code = azure_code.or_else(|| word(elements(&body, "Code").next()));
    Failure::Status {
        status,
        code: code.unwrap_or_default(),
        region,
    }
}

/// The raw contents of the XML elements with this name.
pub(super) fn elements<'a>(xml: &'a str, name: &str) -> std::vec::IntoIter<&'a str> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let parts = xml.split(open.as_str()).skip(1);
    let contents = parts.filter_map(|part| Some(part.split_once(close.as_str())?.0));
    contents.collect::<Vec<_>>().into_iter()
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
