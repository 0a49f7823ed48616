//! Key stores and passwords that Confluent's and Apache's images read from files in one directory.

use std::fs;
use std::path::Path;

use crate::listeners::{self, Listener};
use crate::variables::{Keys, literal};

pub const DIR: &str = "/etc/kafka/secrets";

/// Returns a file's content without its final line break.
pub fn read(path: &Path) -> Result<String, String> {
    let text = fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Sets a key to exactly this text, unless the user has set it.
pub fn set(keys: &mut Keys, key: impl Into<String>, value: &str) {
    keys.entry(key.into()).or_insert_with(|| literal(value));
}

/// Replaces the keys that end in `.filename` and `.credentials` with Kafka's keys. Returns the warnings.
pub fn resolve(keys: &mut Keys, dir: &Path) -> Result<Vec<String>, String> {
    let has_tls = listeners::all(keys).iter().any(Listener::has_tls);
    let mut warnings = Vec::new();
    for store in ["ssl.keystore", "ssl.truststore", "ssl.key"] {
        for (suffix, target) in [("filename", "location"), ("credentials", "password")] {
            let (key, target) = (format!("{store}.{suffix}"), format!("{store}.{target}"));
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
                r"listeners=SSL://:1 ssl.keystore.location={dir}/k.jks ssl.key.password=a\\b"
            ))
        );
    }
}
