//! Requests to the Kubernetes API server, as the pod's service account.
//!
//! The variables are those of the Java client that Strimzi's config provider uses.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_config::SecretData;
use serde_json::Value;
use tracing::warn;

use crate::blocking::Client;
use crate::{Error, Method, Options, Request, StatusCode, Tls, Url};

const ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// A Secret has at most 1 MiB. Its JSON is larger, and an annotation may repeat it.
const SECRET_BYTES_MAX: u64 = 4 << 20;
/// After this long the caller fails, and Kubernetes shows the error and restarts the container.
const RETRY_TIME_MAX: Duration = Duration::from_mins(2);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The API server of this pod's cluster. It must not be used or dropped inside an async task.
pub struct ApiServer {
    pub client: Client,
    /// `host:port`.
    address: String,
}

impl ApiServer {
    /// Fails outside of a pod.
    pub fn from_environment() -> Result<ApiServer, String> {
        let required = |name: &str| {
            variable(name)
                .ok_or_else(|| format!("{name} is not set, so this is not a Kubernetes pod"))
        };
        let host = required("KUBERNETES_SERVICE_HOST")?;
        let port = required("KUBERNETES_SERVICE_PORT")?;
        let address = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        let ca = variable("KUBERNETES_CERTS_CA_FILE").unwrap_or(format!("{ACCOUNT_DIR}/ca.crt"));
        let trust = move |key: &str| (key == "ssl.truststore.location").then(|| ca.clone());
        let options = Options {
            tls: Tls::from_keys(trust),
            ..Options::default()
        };
        let client = Client::new(options).map_err(|error| error.to_string())?;
        Ok(ApiServer { client, address })
    }

    /// A request with the account's token. It is read each time, because the kubelet replaces it before it expires.
    pub fn request(&self, method: Method, path: &str) -> Result<Request, String> {
        let url = Url::parse(&format!("https://{}{path}", self.address));
        let url = url.map_err(|error| format!("the address of the API server {error}"))?;
        let file = variable("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN");
        let token = read_trimmed(&file.unwrap_or(format!("{ACCOUNT_DIR}/token")))?;
        Ok(Request::new(method, url).secret_header("authorization", &format!("Bearer {token}")))
    }

    fn get_secret(&self, path: &str) -> Result<SecretData, Failure> {
        let request = self
            .request(Method::GET, path)
            .map_err(Failure::Permanent)?;
        let response = self
            .client
            .send(request.response_bytes_max(SECRET_BYTES_MAX))?;
        let status = response.status();
        let object: Value = serde_json::from_slice(&response.bytes()?).unwrap_or_default();
        if status.is_success() {
            let invalid = || Failure::Permanent("the response is not a Secret".into());
            return decode_secret(&object).ok_or_else(invalid);
        }
        let message = object["message"].as_str().unwrap_or_default();
        let reason = format!("{status} {message}").trim_end().to_owned();
        // The kubelet may be replacing a rejected token, and the next attempt reads it again.
        let retriable = [StatusCode::UNAUTHORIZED, StatusCode::TOO_MANY_REQUESTS];
        if status.is_server_error() || retriable.contains(&status) {
            Err(Failure::Transient(reason))
        } else {
            Err(Failure::Permanent(reason))
        }
    }
}

enum Failure {
    Transient(String),
    Permanent(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Connect { .. }
            | Error::Timeout(_)
            | Error::Closed
            | Error::Tls(_)
            | Error::Transfer(_) => Failure::Transient(error.to_string()),
            _ => Failure::Permanent(error.to_string()),
        }
    }
}

/// The pod's namespace.
pub fn namespace() -> Result<String, String> {
    read_trimmed(&format!("{ACCOUNT_DIR}/namespace"))
}

/// Gets a Secret by its name, which is all that Strimzi's service account may do. An empty namespace is the pod's own.
/// An unreachable API server and a rejected token are retried for two minutes. An error never contains a value.
///
/// A process reads each Secret once. A key thus matches its certificate, and a new CA applies only when the operator
/// restarts the pod, which it does in a safe order.
pub fn secret(namespace: &str, name: &str) -> Result<SecretData, String> {
    static SECRETS: Mutex<BTreeMap<String, SecretData>> = Mutex::new(BTreeMap::new());
    let namespace = match namespace {
        "" => self::namespace()?,
        given => given.to_owned(),
    };
    let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
    let mut secrets = SECRETS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(data) = secrets.get(&path) {
        return Ok(data.clone());
    }
    // The caller may be an async task, in which the blocking client cannot run.
    let data = std::thread::scope(|scope| scope.spawn(|| get_with_retries(&path)).join());
    let data = data.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let data =
        data.map_err(|reason| format!("cannot get the Secret {namespace}/{name}: {reason}"))?;
    secrets.insert(path, data.clone());
    Ok(data)
}

fn get_with_retries(path: &str) -> Result<SecretData, String> {
    let server = ApiServer::from_environment()?;
    let deadline = Instant::now() + RETRY_TIME_MAX;
    let mut backoff = BACKOFF_MIN;
    loop {
        match server.get_secret(path) {
            Ok(data) => return Ok(data),
            Err(Failure::Transient(reason)) if Instant::now() < deadline => {
                warn!("the Kubernetes API server did not return {path}: {reason}; retrying");
            }
            Err(Failure::Transient(reason) | Failure::Permanent(reason)) => return Err(reason),
        }
        std::thread::sleep(backoff);
        backoff = BACKOFF_MAX.min(backoff * 2);
    }
}

/// A Secret may also have binary values, such as a PKCS #12 store, which must not make its other keys unreadable.
fn decode_secret(object: &Value) -> Option<SecretData> {
    if object["kind"] != "Secret" {
        return None;
    }
    let decode = |(key, value): (&String, &Value)| {
        let bytes = BASE64_STANDARD.decode(value.as_str()?).ok()?;
        Some((key.clone(), String::from_utf8_lossy(&bytes).into_owned()))
    };
    let data = object["data"].as_object();
    data.into_iter().flatten().map(decode).collect()
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn read_trimmed(path: &str) -> Result<String, String> {
    let content = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    Ok(content.trim().to_owned())
}
