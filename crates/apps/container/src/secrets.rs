//! Key stores and passwords that Confluent's and Apache's images read from files in one directory.

use std::fs;
use std::path::Path;

use crate::defaults::set;
use crate::listeners::{self, Listener};
use crate::variables::Keys;

pub const DIR: &str = "/etc/kafka/secrets";

/// Returns a file's content without its final line break.
pub fn read(path: &Path) -> Result<String, String> {
    let text = fs::read(path)
        .and_then(milena_config::file_text)
        .map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Refers to a file through a config provider instead of copying its text, so that the node reloads it when it changes.
pub fn set_from_file(keys: &mut Keys, key: &str, file: &Path) {
    const PROVIDER: &str = "certfiles";
    let class_key = format!("config.providers.{PROVIDER}.class");
    if !keys.contains_key(&class_key) {
        set(
            keys,
            class_key,
            "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
        );
        let providers = keys.entry("config.providers".into());
        providers
            .and_modify(|names| *names += &format!(",{PROVIDER}"))
            .or_insert_with(|| PROVIDER.into());
    }
    let dir = file.parent().unwrap_or(file).display();
    let name = file.file_name().unwrap_or_default().display();
    set(keys, key, &format!("${{{PROVIDER}:{dir}:{name}}}"));
}

/// Replaces the keys that end in `.filename` and `.credentials` with Kafka's keys. Returns the warnings.
pub fn resolve(keys: &mut Keys, dir: &Path) -> Result<Vec<String>, String> {
    let has_tls = listeners::all(keys).iter().any(Listener::has_tls);
    let mut warnings = Vec::new();
    for store in ["ssl.keystore", "ssl.truststore", "ssl.key"] {
        for (suffix, target) in [("filename", "location"), ("credentials", "password")] {
            let key = format!("{store}.{suffix}");
            let target = format!("{store}.{target}");
            let Some(path) = keys.remove(&key).map(|name| dir.join(name)) else {
                continue;
            };
            if !has_tls {
                warnings.push(format!("{key} is ignored, because no listener uses TLS"));
            } else if keys.contains_key(&target) {
                warnings.push(format!("{key} is ignored, because {target} is set"));
            } else if suffix == "filename" {
                set(keys, target, &path.to_string_lossy());
            } else {
                set(keys, target, &read(&path)?);
            }
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    #[test]
    fn pem_files_are_referenced_through_a_config_provider() {
        let mut keys = pairs("config.providers=env");
        set_from_file(&mut keys, "a", Path::new("/certs/a.pem"));
        set_from_file(&mut keys, "b", Path::new("/certs/a.key"));
        assert_eq!(keys["config.providers"], "env,certfiles");
        assert_eq!(keys["b"], "${certfiles:/certs:a.key}");
    }

    #[test]
    fn secret_files_provide_stores_and_passwords() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("word"), "a\\b\n").unwrap();
        let mut keys =
            pairs("listeners=SSL://:1 ssl.keystore.filename=k.jks ssl.key.credentials=word");
        resolve(&mut keys, dir.path()).unwrap();
        let dir = dir.path().display();
        assert_eq!(
            keys,
            pairs(&format!(
                r"listeners=SSL://:1 ssl.keystore.location={dir}/k.jks ssl.key.password=a\b"
            ))
        );
    }
}
