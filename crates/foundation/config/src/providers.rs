//! Kafka's config providers: a value like `${file:/run/secrets/kafka.properties:password}` is replaced by text from
//! another file, from the environment, or from a Kubernetes Secret.
//!
//! Only the operator's files and command line are resolved, once, before the configuration is parsed. Values received
//! over the network, such as dynamic configs, are never resolved: the sender could read this machine's files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path, PathBuf};

use regex_lite::Regex;
use wildmatch::WildMatch;

use crate::java::split_list;
use crate::properties::Properties;
use crate::text::file_text;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
const SECRET_PROVIDER: &str = "io.strimzi.kafka.KubernetesSecretConfigProvider";

/// The decoded values of a Kubernetes Secret, by their keys.
pub type SecretData = BTreeMap<String, String>;

/// Where the values come from: the caller opens files, reads the environment, and sends requests.
#[derive(Clone, Copy)]
pub struct Sources<'a> {
    pub file: &'a dyn Fn(&Path) -> io::Result<Vec<u8>>,
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// Reads a Secret by its namespace and name. An empty namespace is the pod's own.
    pub secret: &'a dyn Fn(&str, &str) -> Result<SecretData, String>,
}

/// Why the references to config providers cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("{PROVIDERS}.{0}.class is missing: {PROVIDERS} lists {0}")]
    MissingClass(String),
    #[error(
        "{key}={class}: Milena cannot load Java classes. Write the values to files, as Kubernetes, Docker and the \
         Vault agent do, and use {PACKAGE}DirectoryConfigProvider. FileConfigProvider, EnvVarConfigProvider and \
         Strimzi's KubernetesSecretConfigProvider are also supported"
    )]
    UnsupportedClass { key: String, class: String },
    #[error("{key}={value}: {reason}")]
    InvalidParameter {
        key: String,
        value: String,
        reason: String,
    },
    #[error("{key}: {reference}: {cause}")]
    Lookup {
        key: String,
        reference: String,
        cause: LookupError,
    },
}

/// Why a provider has no value for a reference.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    #[error("the path is missing: expected ${{provider:path:key}}")]
    MissingPath,
    #[error("an environment variable reference must not have a path")]
    UnexpectedPath,
    #[error("{0:?} is not the name of a file in a directory")]
    NotAFileName(String),
    #[error("the provider's allowed.paths do not include this path")]
    PathNotAllowed,
    #[error("the provider's allowlist.pattern does not match this name")]
    VariableNotAllowed,
    #[error("{}: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    #[error("{}: the file has no key {}", .0.display(), .1)]
    MissingKey(PathBuf, String),
    #[error("the environment has no variable {0}")]
    MissingVariable(String),
    #[error("the path must be NAMESPACE/NAME or NAME of a Secret")]
    NotASecretName,
    #[error("{0}")]
    UnreadableSecret(String),
    #[error("the Secret has no such key")]
    MissingSecretKey,
}

impl Properties {
    /// Replaces every `${provider:path:key}` whose provider is in `config.providers`. Others stay as they are.
    ///
    /// # Errors
    /// A provider that is not built in, and a reference to a value that is not there. Apache Kafka leaves such
    /// a reference as text, which would then be a password that everybody can read in the file.
    pub fn resolve(&mut self, sources: Sources<'_>) -> Result<(), ProviderError> {
        let original = self.clone();
        self.resolve_with(&original, sources)
    }

    /// Resolves command-line properties with the providers of a file.
    pub fn resolve_with(
        &mut self,
        file: &Properties,
        sources: Sources<'_>,
    ) -> Result<(), ProviderError> {
        let providers = Providers::from_properties(file)?;
        if providers.0.is_empty() {
            return Ok(());
        }
        let mut resolved = Properties::default();
        for (key, value) in self.iter() {
            resolved.set(key, providers.replace(key, value, sources)?);
            if providers.reads_secret(value) {
                resolved.secret_keys.insert(key.to_owned());
            }
        }
        *self = resolved;
        Ok(())
    }

    /// Removes the values that came from Secrets from a message, which may also name one item of a list.
    pub(crate) fn hide_secrets(&self, message: &str) -> String {
        let values = self.secret_keys.iter().filter_map(|key| self.get(key));
        let values = values.flat_map(|value| std::iter::once(value).chain(value.split(',')));
        let values = values.map(str::trim).filter(|value| !value.is_empty());
        values.fold(message.to_owned(), |text, value| {
            text.replace(value, "[hidden]")
        })
    }
}

/// The providers of a file, by their names in it.
struct Providers(BTreeMap<String, Provider>);

enum Provider {
    /// A key of a properties file.
    File(AllowedPaths),
    /// The entire contents of a file in a directory, as used for Docker and Kubernetes secrets.
    Directory(AllowedPaths),
    /// An environment variable whose whole name matches.
    Environment(Option<Regex>),
    /// The keys of a Kubernetes Secret that match a pattern, joined by the separator.
    Secret { separator: String },
}

impl Providers {
    fn from_properties(properties: &Properties) -> Result<Providers, ProviderError> {
        let names = split_list(properties.get(PROVIDERS).unwrap_or_default());
        let named = names.into_iter().filter(|name| !name.is_empty());
        let provider = |name: String| {
            let provider = Provider::from_properties(&name, properties)?;
            Ok((name, provider))
        };
        named.map(provider).collect::<Result<_, _>>().map(Providers)
    }

    fn reads_secret(&self, text: &str) -> bool {
        self.0.iter().any(|(name, provider)| {
            matches!(provider, Provider::Secret { .. }) && text.contains(&format!("${{{name}:"))
        })
    }

    fn replace(
        &self,
        key: &str,
        text: &str,
        sources: Sources<'_>,
    ) -> Result<String, ProviderError> {
        let mut replaced = String::new();
        let mut rest = text;
        while let Some(at) = rest.find("${") {
            let inner = &rest[at + 2..];
            let reference = inner
                .find('}')
                .and_then(|end| Some((end, inner[..end].split_once(':')?)));
            let Some((end, (name, location))) = reference else {
                replaced.push_str(&rest[..at + 2]);
                rest = inner;
                continue;
            };
            let (placeholder, after) = rest[at..].split_at(end + 3);
            replaced.push_str(&rest[..at]);
            match self.0.get(name) {
                Some(provider) => {
                    let (path, name) = location.split_once(':').unwrap_or(("", location));
                    let value = provider.value(path, name, sources);
                    replaced += &value.map_err(|cause| ProviderError::Lookup {
                        key: key.to_owned(),
                        reference: placeholder.to_owned(),
                        cause,
                    })?;
                }
                None => replaced.push_str(placeholder),
            }
            rest = after;
        }
        replaced.push_str(rest);
        Ok(replaced)
    }
}

impl Provider {
    fn from_properties(name: &str, properties: &Properties) -> Result<Provider, ProviderError> {
        let key = format!("{PROVIDERS}.{name}.class");
        let Some(class) = properties.get(&key).map(str::trim) else {
            return Err(ProviderError::MissingClass(name.to_owned()));
        };
        let parameter = |parameter: &str| {
            let key = format!("{PROVIDERS}.{name}.param.{parameter}");
            let value = properties
                .get(&key)
                .map(str::trim)
                .filter(|value| !value.is_empty());
            value.map(|value| (key, value))
        };
        let paths = || AllowedPaths::from_parameter(parameter("allowed.paths"));
        match class.strip_prefix(PACKAGE) {
            Some("FileConfigProvider") => Ok(Provider::File(paths()?)),
            Some("DirectoryConfigProvider") => Ok(Provider::Directory(paths()?)),
            Some("EnvVarConfigProvider") => {
                let pattern = parameter("allowlist.pattern").map(|(key, pattern)| {
                    Regex::new(&format!("^(?:{pattern})$")).map_err(|error| {
                        ProviderError::InvalidParameter {
                            key,
                            value: pattern.to_owned(),
                            reason: error.to_string(),
                        }
                    })
                });
                Ok(Provider::Environment(pattern.transpose()?))
            }
            None if class == SECRET_PROVIDER => {
                let separator = properties.get(&format!("{PROVIDERS}.{name}.param.separator"));
                let separator = separator.unwrap_or("\n").to_owned();
                Ok(Provider::Secret { separator })
            }
            _ => Err(ProviderError::UnsupportedClass {
                key,
                class: class.to_owned(),
            }),
        }
    }

    fn value(&self, path: &str, key: &str, sources: Sources<'_>) -> Result<String, LookupError> {
        match self {
            Provider::File(allowed) => {
                let path = allowed.check(path)?;
                let text = (sources.file)(&path).and_then(file_text);
                let file =
                    text.and_then(|text| Properties::parse_text(&text).map_err(io::Error::other));
                let file = file.map_err(|error| LookupError::Unreadable(path.clone(), error))?;
                let value = file.get(key).map(str::to_owned);
                value.ok_or_else(|| LookupError::MissingKey(path, key.to_owned()))
            }
            Provider::Directory(allowed) => {
                let mut parts = Path::new(key).components();
                let (Some(Component::Normal(name)), None) = (parts.next(), parts.next()) else {
                    return Err(LookupError::NotAFileName(key.to_owned()));
                };
                let path = allowed.check(path)?.join(name);
                let text = (sources.file)(&path).and_then(file_text);
                text.map_err(|error| LookupError::Unreadable(path, error))
            }
            Provider::Environment(_) if !path.is_empty() => Err(LookupError::UnexpectedPath),
            Provider::Environment(Some(pattern)) if !pattern.is_match(key) => {
                Err(LookupError::VariableNotAllowed)
            }
            Provider::Environment(_) => {
                (sources.variable)(key).ok_or_else(|| LookupError::MissingVariable(key.to_owned()))
            }
            Provider::Secret { separator } => {
                Ok(secret_values(path, key, sources)?.join(separator))
            }
        }
    }
}

/// The values of a Secret whose keys match `pattern`, in the order of the keys. `*` and `?` are wildcards.
fn secret_values(
    path: &str,
    pattern: &str,
    sources: Sources<'_>,
) -> Result<Vec<String>, LookupError> {
    if path.split('/').count() > 2 || !path.split('/').all(is_kubernetes_name) {
        return Err(LookupError::NotASecretName);
    }
    let (namespace, name) = path.split_once('/').unwrap_or(("", path));
    let secret = (sources.secret)(namespace, name).map_err(LookupError::UnreadableSecret)?;
    let pattern = WildMatch::new(pattern);
    let matching = secret.into_iter().filter(|(key, _)| pattern.matches(key));
    let values: Vec<String> = matching.map(|(_, value)| value).collect();
    if values.is_empty() {
        return Err(LookupError::MissingSecretKey);
    }
    Ok(values)
}

fn is_kubernetes_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.starts_with(is_alphanumeric)
        && name.chars().all(|c| is_alphanumeric(c) || ".-".contains(c))
}

/// `allowed.paths`: directories and files that a provider may read; `None`: all.
struct AllowedPaths(Option<Vec<PathBuf>>);

impl AllowedPaths {
    fn from_parameter(parameter: Option<(String, &str)>) -> Result<AllowedPaths, ProviderError> {
        let Some((key, list)) = parameter else {
            return Ok(AllowedPaths(None));
        };
        let paths = split_list(list);
        if let Some(path) = paths.iter().find(|path| !Path::new(path).is_absolute()) {
            return Err(ProviderError::InvalidParameter {
                key,
                value: list.to_owned(),
                reason: format!("{path:?} is not an absolute path"),
            });
        }
        let paths = paths.iter().map(|path| normalized(Path::new(path)));
        Ok(AllowedPaths(Some(paths.collect())))
    }

    /// The path without `..`, so that it can't lead out of what is allowed.
    fn check(&self, path: &str) -> Result<PathBuf, LookupError> {
        if path.is_empty() {
            return Err(LookupError::MissingPath);
        }
        let Some(allowed) = &self.0 else {
            return Ok(path.into());
        };
        let path = normalized(Path::new(path));
        if allowed.iter().any(|allowed| path.starts_with(allowed)) {
            Ok(path)
        } else {
            Err(LookupError::PathNotAllowed)
        }
    }
}

fn normalized(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => drop(normal.pop()),
            part => normal.push(part),
        }
    }
    normal
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const ALL: &str = "config.providers=file,dir,env,secrets\n\
        config.providers.secrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider\n\
        config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
        config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";

    fn resolve(text: &str) -> Result<Properties, ProviderError> {
        let file = |path: &Path| match path.to_str() {
            Some("/s/a.properties") => Ok(b"user=al\\u0069ce\npw=\xc3\xa9${env:HOME}".to_vec()),
            Some("/s/key") => Ok(b"whole\n".to_vec()),
            _ => Err(io::ErrorKind::NotFound.into()),
        };
        let variable = |name: &str| (name == "PORT").then(|| "9092".to_owned());
        let secret = |namespace: &str, name: &str| match (namespace, name) {
            ("" | "kafka", "ca") => {
                let pairs = [
                    ("old.crt", "OLD"),
                    ("ca.crt", "NEW"),
                    ("ca_crt", "hunter2,hunter2b"),
                ];
                Ok(pairs.map(|(key, value)| (key.into(), value.into())).into())
            }
            _ => Err("404 Not Found".to_owned()),
        };
        let mut properties = Properties::parse(text.as_bytes()).expect("it can be parsed");
        properties.resolve(Sources {
            file: &file,
            variable: &variable,
            secret: &secret,
        })?;
        Ok(properties)
    }

    fn value(extra: &str, value: &str) -> Result<String, ProviderError> {
        let resolved = resolve(&format!("{ALL}{extra}\nx={value}"))?;
        Ok(resolved.get("x").expect("it was set").to_owned())
    }

    #[test]
    fn values_come_from_files_directories_and_the_environment() {
        let value = |text| value("", text).expect("it is there");
        assert_eq!(value("<${file:/s/a.properties:user}>"), "<alice>");
        assert_eq!(value("${dir:/s:key}"), "whole\n");
        assert_eq!(value("a:${env:PORT},b:${env:PORT}"), "a:9092,b:9092");
        // Resolved values are not resolved again.
        assert_eq!(value("${file:/s/a.properties:pw}"), "é${env:HOME}");
        assert_eq!(
            value("${vault:a:b} ${x} ${env:PORT"),
            "${vault:a:b} ${x} ${env:PORT"
        );
        let without = resolve("x=${env:PORT}").expect("nothing is asked");
        assert_eq!(without.get("x"), Some("${env:PORT}"));
    }

    fn lookup_error(extra: &str, text: &str) -> LookupError {
        match value(extra, text) {
            Err(ProviderError::Lookup {
                key,
                reference,
                cause,
            }) if key == "x" && reference == text => cause,
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn a_missing_value_is_an_error() {
        use LookupError::*;
        let error = |text| lookup_error("", text);
        assert_matches!(error("${file:/s/a.properties:pin}"), MissingKey(_, key) if key == "pin");
        assert_matches!(error("${file:/s/b.properties:pw}"), Unreadable(..));
        assert_matches!(error("${file:pw}"), MissingPath);
        assert_matches!(error("${dir:/s:../s/key}"), NotAFileName(_));
        assert_matches!(error("${env:HOST}"), MissingVariable(name) if name == "HOST");
        assert_matches!(error("${env:/s:PORT}"), UnexpectedPath);
    }

    #[test]
    fn a_secret_is_read_by_key_or_pattern() {
        assert_eq!(value("", "${secrets:kafka/ca:ca.crt}").unwrap(), "NEW");
        assert_eq!(value("", "${secrets:ca:*.crt}").unwrap(), "NEW\nOLD");
        let separator = "config.providers.secrets.param.separator=,";
        assert_eq!(value(separator, "${secrets:ca:*.cr?}").unwrap(), "NEW,OLD");
        let error = |text| lookup_error("", text);
        assert_matches!(error("${secrets:ca:ca.key}"), LookupError::MissingSecretKey);
        assert_matches!(
            error("${secrets:other/ca:ca.crt}"),
            LookupError::UnreadableSecret(_)
        );
        for text in [
            "${secrets:../ca:k}",
            "${secrets:a/b/c:k}",
            "${secrets:ca?x:k}",
            "${secrets:k}",
        ] {
            assert_matches!(error(text), LookupError::NotASecretName, "{text}");
        }
    }

    #[test]
    fn a_value_from_a_secret_is_hidden_whatever_its_key() {
        let config = |key: &str| {
            let node = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,CONTROLLER://:0\n\
                        controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:1\n";
            let text = format!("{ALL}{node}{key}=${{secrets:ca:ca_crt}}");
            crate::NodeConfig::from_properties(&resolve(&text).unwrap())
        };
        for key in [
            "num.partitions",
            "listeners",
            "metric.reporters",
            "broker.rack",
            "demotion.mode",
        ] {
            let shown = match config(key) {
                Err(error) => error.to_string(),
                Ok((config, warnings)) => {
                    format!(
                        "{warnings:?} {:?}",
                        crate::Layers::new(config).describe_broker(&crate::RequestedKeys::ALL)
                    )
                }
            };
            assert!(shown.contains(key) && !shown.contains("hunter2"), "{key}");
        }
    }

    #[test]
    fn parameters_limit_what_a_provider_reads() {
        let limits = "config.providers.dir.param.allowed.paths=/s/open,/t\n\
            config.providers.env.param.allowlist.pattern=P.R\n";
        let error = |text| lookup_error(limits, text);
        assert_matches!(error("${dir:/s/open/..:key}"), LookupError::PathNotAllowed);
        assert_matches!(error("${env:PORT}"), LookupError::VariableNotAllowed);
        let limits = "config.providers.dir.param.allowed.paths=/s\n";
        assert_eq!(value(limits, "${dir:/s/../s:key}").unwrap(), "whole\n");
    }

    #[test]
    fn a_provider_needs_one_of_kafkas_classes() {
        let error = resolve("config.providers=v\nconfig.providers.v.class=com.x.Vault");
        assert_matches!(
            error,
            Err(ProviderError::UnsupportedClass { class, .. }) if class == "com.x.Vault"
        );
        let error = resolve("config.providers=v");
        assert_matches!(error, Err(ProviderError::MissingClass(name)) if name == "v");
    }
}
