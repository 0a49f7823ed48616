//! Builds the client of each provider from options and environment variables.

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use milena_config::{Properties, Url};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{CredentialProvider, RetryConfig};

use super::Client;
use super::http::Http;
use super::incomplete::{IncompleteUploads, Signer};
use crate::settings::{CloudSettings, OPTION_PREFIX, Provider, is_credential};

/// Parts of the names of options and variables whose values are secret.
const SECRET_NAMES: [&str; 4] = ["key", "secret", "token", "sas"];

/// The client, the one for streamed parts, and the access to incomplete uploads.
type BuildResult = Result<
    (
        Arc<dyn Client>,
        Option<Arc<dyn Client>>,
        Option<IncompleteUploads>,
    ),
    String,
>;

pub(super) fn build(settings: &CloudSettings, http: Http) -> BuildResult {
    match settings.provider {
        Provider::S3 => s3(settings, http),
        Provider::Gcs => gcs(settings, http),
        Provider::Azure => azure(settings, http),
    }
}

/// The values to remove from every message.
pub(super) fn secrets(settings: &CloudSettings) -> Vec<String> {
    let is_secret = |name: &str| {
        let name = name.to_ascii_lowercase();
        SECRET_NAMES.iter().any(|part| name.contains(part)) && !name.ends_with("_file")
    };
    let all = settings.options.iter().chain(&settings.environment);
    let secrets = all.filter(|(name, value)| is_secret(name) && value.len() >= 6);
    secrets.map(|(_, value)| value.clone()).collect()
}

/// The provider's variables and then its options, so that options take precedence.
fn entries<K: FromStr>(
    settings: &CloudSettings,
    variable_prefix: &str,
    is_supported: fn(&K) -> bool,
) -> Result<Vec<(K, String)>, String> {
    let has_credentials = settings.options.keys().any(|name| is_credential(name));
    let has_endpoint = settings
        .options
        .keys()
        .any(|name| name.contains("endpoint"));
    let mut named = Vec::new();
    for (name, value) in &settings.environment {
        let name = name.to_ascii_lowercase();
        let is_replaced = (has_credentials
            && (is_credential(&name) || name == "azure_credential_type"))
            || (has_endpoint && name == "aws_endpoint_url_s3");
        if (name.starts_with(variable_prefix) || name == "identity_endpoint")
            && !is_replaced
            && let Some(key) = name.parse().ok().filter(is_supported)
        {
            named.push((name.to_ascii_uppercase(), key, value.trim()));
        }
    }
    for (name, value) in &settings.options {
        let Some(key) = name.parse().ok().filter(is_supported) else {
            return Err(format!(
                "{OPTION_PREFIX}{name} is not an option of this store"
            ));
        };
        named.push((format!("the option {name}"), key, value.as_str()));
    }
    named.retain(|(_, _, value)| !value.is_empty());
    for (name, _, value) in &named {
        check_value(name, value)?;
    }
    Ok(named
        .into_iter()
        .map(|(_, key, value)| (key, value.to_owned()))
        .collect())
}

/// `object_store` panics on values that cannot be part of a URL or header.
fn check_value(name: &str, value: &str) -> Result<(), String> {
    let lowercase = name.to_ascii_lowercase();
    let is_url = (lowercase.contains("endpoint") && !lowercase.contains("use_"))
        || lowercase.contains("base_url");
    if is_url && (Url::parse(value).is_err() || value.contains('?')) {
        return Err(format!(
            "{name} must be an http:// or https:// URL without credentials or a query"
        ));
    }
    if lowercase.ends_with("region")
        && !value
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    {
        return Err(format!("{name} is not a region"));
    }
    if !lowercase.contains("service_account_key") && value.contains(char::is_control) {
        return Err(format!("{name} contains a control character"));
    }
    Ok(())
}

fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

fn s3(settings: &CloudSettings, http: Http) -> BuildResult {
    use AmazonS3ConfigKey as Key;
    let mut builder = AmazonS3Builder::new().with_disable_bulk_delete(true);
    // The URL for incomplete uploads, below, would not follow a dual-stack endpoint.
    let entries = entries::<Key>(settings, "aws_", |key| {
        !matches!(
            key,
            Key::Client(_) | Key::Bucket | Key::UseDualstackEndpoint
        )
    })?;
    let has = |expected: Key| entries.iter().any(|(key, _)| *key == expected);
    let has_endpoint = has(Key::Endpoint) || has(Key::S3Endpoint);
    // A dot in the bucket's name would not match the wildcard certificate.
    builder =
        builder.with_virtual_hosted_style_request(!has_endpoint && !settings.bucket.contains('.'));
    let has_source = settings.credentials_file.is_some()
        || [
            Key::AccessKeyId,
            Key::WebIdentityTokenFile,
            Key::ContainerCredentialsRelativeUri,
            Key::ContainerCredentialsFullUri,
            Key::SkipSignature,
        ]
        .into_iter()
        .any(has);
    let has_signing_option = has(Key::UnsignedPayload);
    let has_checksum = has(Key::Checksum);
    let no_metadata = settings.environment.get("AWS_EC2_METADATA_DISABLED");
    if !has_source && no_metadata.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err("no credentials are configured, and AWS_EC2_METADATA_DISABLED is set".into());
    }
    for (key, value) in entries {
        builder = builder.with_config(key, value);
    }
    if let Some(path) = &settings.credentials_file {
        builder = builder.with_credentials(Arc::new(CredentialsFile(path.clone())));
    }
    let value = |key| builder.get_config_value(&key);
    let is_true = |key| {
        value(key).is_some_and(|it| ["true", "1", "on", "yes", "y"].contains(&&*it.to_lowercase()))
    };
    let bucket = &settings.bucket;
    let region = value(Key::Region).unwrap_or("us-east-1".into());
    let endpoint = value(Key::S3Endpoint).or(value(Key::Endpoint));
    let url = match (endpoint, is_true(Key::VirtualHostedStyleRequest)) {
        (Some(endpoint), true) => format!("{}/", endpoint.trim_end_matches('/')),
        (Some(endpoint), false) => format!("{}/{bucket}", endpoint.trim_end_matches('/')),
        (None, true) => format!("https://{bucket}.s3.{region}.amazonaws.com/"),
        (None, false) => format!("https://s3.{region}.amazonaws.com/{bucket}"),
    };
    let is_anonymous = is_true(Key::SkipSignature);
    let may_stream = !has_checksum && (!has_signing_option || is_true(Key::UnsignedPayload));
    let builder = builder.with_bucket_name(bucket).with_retry(no_retries());
    let builder = builder.with_http_connector(http.clone());
    let client = builder.clone().build().map_err(|error| error.to_string())?;
    let builder = builder.with_credentials(client.credentials().clone());
    let streaming = builder.with_unsigned_payload(true).build();
    let streaming: Arc<dyn Client> = Arc::new(streaming.map_err(|error| error.to_string())?);
    let signer = (!is_anonymous).then(|| Signer::Aws(client.credentials().clone(), region));
    Ok((
        Arc::new(client),
        may_stream.then_some(streaming),
        Some(IncompleteUploads { http, url, signer }),
    ))
}

fn gcs(settings: &CloudSettings, http: Http) -> BuildResult {
    use GoogleConfigKey as Key;
    // A batch would hide each deletion's status in a successful response, and compatible servers may lack that API.
    let mut builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
    for (key, value) in entries::<Key>(settings, "google_", |key| {
        !matches!(key, Key::Client(_) | Key::Bucket | Key::DisableBulkDelete)
    })? {
        let is_file = matches!(key, Key::ServiceAccount | Key::ApplicationCredentials);
        builder = match is_file.then(|| marked_text(&value)).flatten() {
            Some(json) => builder.with_service_account_key(json),
            None => builder.with_config(key, value),
        };
    }
    let base = builder.get_config_value(&Key::BaseUrl);
    let base = base
        .as_deref()
        .unwrap_or("https://storage.googleapis.com")
        .trim_end_matches('/');
    let url = format!("{base}/{}", settings.bucket);
    let is_anonymous = builder
        .get_config_value(&Key::SkipSignature)
        .is_some_and(|it| it == "true");
    let builder = builder
        .with_bucket_name(&settings.bucket)
        .with_retry(no_retries());
    let client = builder.with_http_connector(http.clone()).build();
    let client = client.map_err(|error| gcs_error(&error))?;
    let signer = (!is_anonymous).then(|| Signer::Google(client.credentials().clone()));
    let client: Arc<dyn Client> = Arc::new(client);
    Ok((
        client.clone(),
        Some(client),
        Some(IncompleteUploads { http, url, signer }),
    ))
}

/// The text of a file that `object_store` cannot read itself, because it has a byte-order mark.
fn marked_text(path: &str) -> Option<String> {
    let bytes = std::fs::read(path).ok()?;
    milena_config::settings_text(&bytes)
        .ok()
        .filter(|text| text.as_bytes() != bytes)
}

/// `object_store` reports an unsupported type of credentials only as JSON that it cannot decode, in a private error type.
fn gcs_error(error: &object_store::Error) -> String {
    let reason = error.to_string();
    if !reason.contains("Unable to decode service account file") {
        return reason;
    }
    format!(
        "{reason}. Use a service account's JSON key, or configure no credentials to use the instance's service account. \
         Impersonation and external_account credentials (Workload Identity Federation) are not supported"
    )
}

fn azure(settings: &CloudSettings, http: Http) -> BuildResult {
    use AzureConfigKey as Key;
    let mut builder = MicrosoftAzureBuilder::new();
    let is_supported: fn(&Key) -> bool = |key| !matches!(key, Key::Client(_) | Key::ContainerName);
    for (key, value) in entries(settings, "azure_", is_supported)? {
        builder = builder.with_config(key, value);
    }
    let builder = builder
        .with_container_name(&settings.bucket)
        .with_retry(no_retries());
    let client = builder.with_http_connector(http).build();
    let client: Arc<dyn Client> = Arc::new(client.map_err(|error| error.to_string())?);
    // Azure has no request that discards uncommitted blocks. It drops them after seven days.
    Ok((client.clone(), Some(client), None))
}

/// The plugin's credentials file. It is read for each request, so that rotated credentials apply at once.
#[derive(Debug)]
struct CredentialsFile(PathBuf);

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let read = || -> Result<AwsCredential, String> {
            let bytes = std::fs::read(&self.0).map_err(|error| error.to_string())?;
            let properties =
                Properties::parse(&bytes).map_err(|_| "it is not a properties file")?;
            let get = |key| {
                let value = properties.get(key).map(|value| value.trim().to_owned());
                value.filter(|value| !value.is_empty() && !value.contains(char::is_control))
            };
            Ok(AwsCredential {
                key_id: get("aws.access.key.id").ok_or("it lacks aws.access.key.id")?,
                secret_key: get("aws.secret.access.key").ok_or("it lacks aws.secret.access.key")?,
                token: get("aws.session.token"),
            })
        };
        read()
            .map(Arc::new)
            .map_err(|reason| object_store::Error::Generic {
                store: "S3",
                source: format!(
                    "cannot read the credentials in {}: {reason}",
                    self.0.display()
                )
                .into(),
            })
    }
}
