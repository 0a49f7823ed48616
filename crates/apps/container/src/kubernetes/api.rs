//! Requests to the Kubernetes API server, as the pod's service account.

use std::path::Path;
use std::time::Duration;

use milena_client::Address;
use milena_http_client::blocking::Client;
use milena_http_client::{Method, Options, Request, StatusCode, Tls, Url};
use serde_json::{Value, json};

use super::{Release, error_text};

const ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Api {
    client: Client,
    server: Address,
    pub namespace: String,
}

impl Api {
    pub fn new(release: &Release) -> Result<Api, String> {
        let port = release.variable("KUBERNETES_SERVICE_PORT")?.parse();
        let port = port.map_err(|_| "KUBERNETES_SERVICE_PORT is not a port")?;
        let trust =
            |key: &str| (key == "ssl.truststore.location").then(|| format!("{ACCOUNT_DIR}/ca.crt"));
        let options = Options {
            tls: Tls::from_keys(trust),
            ..Options::default()
        };
        Ok(Api {
            client: Client::new(options).map_err(error_text)?,
            server: Address::new(release.variable("KUBERNETES_SERVICE_HOST")?, port),
            namespace: account_file("namespace")?,
        })
    }

    /// The path of a resource in the pod's namespace. `group` is `api/v1` or, for example, `apis/apps/v1`.
    pub fn path(&self, group: &str, resource: &str) -> String {
        format!("/{group}/namespaces/{}/{resource}", self.namespace)
    }

    /// Returns `None` if the object does not exist.
    pub fn find(&self, path: &str) -> Result<Option<Value>, String> {
        self.send(Method::GET, path, None, Some(StatusCode::NOT_FOUND))
    }

    pub fn get(&self, path: &str) -> Result<Value, String> {
        let object = self.find(path)?;
        object.ok_or_else(|| format!("{path} does not exist"))
    }

    /// Creates an object, unless one with its name exists.
    pub fn create(&self, path: &str, object: &Value) -> Result<(), String> {
        let body = Some(("application/json", object));
        self.send(Method::POST, path, body, Some(StatusCode::CONFLICT))
            .map(drop)
    }

    pub fn merge(&self, path: &str, patch: &Value) -> Result<(), String> {
        let body = Some(("application/merge-patch+json", patch));
        self.send(Method::PATCH, path, body, None).map(drop)
    }

    /// Deletes an object, but not a later one of the same name.
    pub fn delete(&self, path: &str, uid: &str) -> Result<(), String> {
        let options = json!({"preconditions": {"uid": uid}});
        let body = Some(("application/json", &options));
        self.send(Method::DELETE, path, body, Some(StatusCode::NOT_FOUND))
            .map(drop)
    }

    /// Returns `None` if the response has the `tolerated` status.
    fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
        tolerated: Option<StatusCode>,
    ) -> Result<Option<Value>, String> {
        let failed = |cause: String| format!("{method} {path}: {cause}");
        let url = Url::parse(&format!("https://{}{path}", self.server)).map_err(error_text)?;
        // The token is read for each request, because the kubelet replaces it before it expires.
        let bearer = format!("Bearer {}", account_file("token")?);
        let mut request = Request::new(method.clone(), url)
            .secret_header("authorization", &bearer)
            .timeout(TIMEOUT);
        if let Some((media_type, body)) = body {
            request = request
                .header("content-type", media_type)
                .body(body.to_string());
        }
        let response = self
            .client
            .send(request)
            .map_err(error_text)
            .map_err(failed)?;
        let status = response.status();
        let bytes = response.bytes().map_err(error_text).map_err(failed)?;
        let object = serde_json::from_slice::<Value>(&bytes);
        if Some(status) == tolerated {
            Ok(None)
        } else if status.is_success() {
            object.map(Some).map_err(error_text).map_err(failed)
        } else {
            let object = object.unwrap_or_default();
            let message = object["message"].as_str().unwrap_or_default();
            Err(failed(format!("{status} {message}")))
        }
    }
}

fn account_file(name: &str) -> Result<String, String> {
    let path = Path::new(ACCOUNT_DIR).join(name);
    let content = std::fs::read_to_string(&path);
    let content = content.map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(content.trim().to_owned())
}
