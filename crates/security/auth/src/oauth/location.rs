//! Where signing keys and tokens come from: a server or a local file.

use std::fmt;
use std::path::{Path, PathBuf};

use milena_config::Url;
use milena_tls::ClientTls;

use super::{OAuthError, Read, Transport};
use crate::SaslConfigError;

const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";

/// The parsed value of an `endpoint.url` key.
pub enum Location {
    Server(Url),
    File(PathBuf),
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Server(url) => url.fmt(f),
            Location::File(path) => path.display().fmt(f),
        }
    }
}

impl Location {
    /// Parses the value of `key`. The list of allowed URLs must contain exactly the same text.
    pub fn parse(key: &str, text: &str, allowed: &[String]) -> Result<Location, SaslConfigError> {
        let invalid = |problem: String| SaslConfigError::invalid(key, text, problem);
        let location = match text.split_once(':') {
            Some((scheme, path)) if scheme.eq_ignore_ascii_case("file") => {
                let path = path.strip_prefix("//").unwrap_or(path);
                if !path.starts_with('/') {
                    return Err(invalid("is not a local file: use file:///path".into()));
                }
                Location::File(path.into())
            }
            _ => Location::Server(Url::parse(text).map_err(|error| invalid(error.to_string()))?),
        };
        if !allowed.iter().any(|allowed| allowed == text) {
            return Err(SaslConfigError::NotAllowed {
                key: key.to_owned(),
                value: text.to_owned(),
                property: ALLOWED_URLS,
            });
        }
        Ok(location)
    }

    /// Checks what can be checked locally: that the file can be read, or that the TLS options are usable.
    pub fn check(&self, transport: &Transport, read: Read<'_>) -> Result<(), OAuthError> {
        match self {
            Location::Server(url) if url.is_https() => {
                let tls = ClientTls::new(&|key| transport.tls_value(key), read);
                tls.map(drop)
                    .map_err(|error| OAuthError::TlsConfig(error.to_string()))
            }
            Location::Server(_) => Ok(()),
            Location::File(path) => read_file(path, read).map(drop),
        }
    }

    pub fn unusable(&self, cause: OAuthError) -> SaslConfigError {
        SaslConfigError::OAuth {
            location: self.to_string(),
            cause,
        }
    }
}

pub fn read_file(path: &Path, read: Read<'_>) -> Result<Vec<u8>, OAuthError> {
    read_text(path, read).map(String::into_bytes)
}

pub fn read_text(path: &Path, read: Read<'_>) -> Result<String, OAuthError> {
    read(path)
        .and_then(milena_config::file_text)
        .map_err(|error| OAuthError::file(path, error))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_location_must_be_allowed_with_the_same_text() {
        let allowed = ["https://a/keys".to_owned(), "file:///etc/keys".to_owned()];
        let parse =
            |text| Location::parse("url", text, &allowed).map(|location| location.to_string());
        assert_eq!(parse("https://a/keys").unwrap(), "https://a/keys");
        assert_eq!(parse("file:///etc/keys").unwrap(), "/etc/keys");
        for text in ["https://a/keys/", "file:///etc/other"] {
            assert_matches!(
                parse(text),
                Err(SaslConfigError::NotAllowed { .. }),
                "{text}"
            );
        }
        assert_matches!(
            parse("file://other/etc/keys"),
            Err(SaslConfigError::InvalidValue { .. })
        );
    }
}
