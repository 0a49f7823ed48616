//! HTTP and HTTPS URLs, as they appear in configuration values.
//!
//! The parser is that of `http`, which keeps a path as it was written. The `url` crate resolves `..` and `%2E%2E`, so a
//! request for a subject with that name would go to another resource.

use std::fmt;

use http::Uri;
use milena_base::address::trim_brackets;

/// Why a text is not a usable URL. The message continues a sentence that begins with the URL or its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("contains characters that are not valid in a URL")]
    Character,
    #[error("does not begin with http:// or https://")]
    Scheme,
    #[error("has no host")]
    Host,
    #[error("has a user name before the host, which is not supported")]
    UserInfo,
    #[error("has an invalid port")]
    Port,
}

/// An absolute `http` or `https` URL without user information.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    text: String,
    uri: Uri,
}

impl Url {
    /// Parses a URL. The path and query are kept as written, and must be percent-encoded already.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(UrlError::Character);
        }
        let (scheme, rest) = text.split_once("://").ok_or(UrlError::Scheme)?;
        if !scheme.eq_ignore_ascii_case("http") && !scheme.eq_ignore_ascii_case("https") {
            return Err(UrlError::Scheme);
        }
        // The errors of `Uri` do not name their cause, and it accepts any text as the port.
        match rest.split(['/', '?', '#']).next().unwrap_or_default() {
            "" => return Err(UrlError::Host),
            authority if authority.contains('@') => return Err(UrlError::UserInfo),
            _ => {}
        }
        let url = Url {
            text: text.to_owned(),
            uri: text.parse().map_err(|_| UrlError::Character)?,
        };
        if url.uri.port().is_none() && url.uri.host() != Some(url.authority()) {
            Err(UrlError::Port)
        } else if url.host().is_empty() {
            Err(UrlError::Host)
        } else {
            Ok(url)
        }
    }

    /// Resolves the `Location` of a redirect, which must be an absolute URL or an absolute path.
    pub fn join(&self, location: &str) -> Result<Url, UrlError> {
        if location.starts_with('/') && !location.starts_with("//") {
            Url::parse(&format!(
                "{}://{}{location}",
                self.scheme(),
                self.authority()
            ))
        } else {
            Url::parse(location)
        }
    }

    /// The URL as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The target of a request, which has no fragment.
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    pub fn is_https(&self) -> bool {
        self.scheme() == "https"
    }

    pub fn scheme(&self) -> &str {
        self.uri.scheme_str().unwrap_or_default()
    }

    /// The host name or IP address. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        trim_brackets(self.uri.host().unwrap_or_default())
    }

    /// The port, or the default port of the scheme.
    pub fn port(&self) -> u16 {
        let default = if self.is_https() { 443 } else { 80 };
        self.uri.port_u16().unwrap_or(default)
    }

    /// The host and port as they were written.
    pub fn authority(&self) -> &str {
        self.uri.authority().map_or("", |it| it.as_str())
    }

    /// The path, which begins with a slash, and the query.
    pub fn path_and_query(&self) -> String {
        let path = self.uri.path_and_query();
        path.map(ToString::to_string).unwrap_or_default()
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_its_parts() {
        for (text, parts) in [
            (
                "https://a.example/keys?v=1#x",
                (true, "a.example", 443, "/keys?v=1"),
            ),
            ("HTTP://[::1]:81", (false, "::1", 81, "/")),
            ("http://[::1]?a", (false, "::1", 80, "/?a")),
            ("http://A/b/../%2E%2E", (false, "A", 80, "/b/../%2E%2E")),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!(
                (
                    url.is_https(),
                    url.host(),
                    url.port(),
                    &*url.path_and_query()
                ),
                parts
            );
        }
    }

    #[test]
    fn invalid_urls_are_rejected() {
        for (text, error) in [
            ("https://good@other/keys", UrlError::UserInfo),
            ("https://a/keys\r\nX: y", UrlError::Character),
            ("ftp://a/keys", UrlError::Scheme),
            ("a:80", UrlError::Scheme),
            ("https:///keys", UrlError::Host),
            ("https://<host>/", UrlError::Character),
            ("https://:1/", UrlError::Host),
            ("https://a:/", UrlError::Port),
            ("https://a:70000/", UrlError::Port),
        ] {
            assert_eq!(Url::parse(text), Err(error), "{text}");
        }
    }
}
