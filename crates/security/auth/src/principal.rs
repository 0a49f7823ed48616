//! The identity of an authenticated client, for example `User:alice`.

use std::fmt;

use bytes::Bytes;
use milena_protocol::{EncodeError, Reader, Str, Writer};

/// Kafka's `KafkaPrincipal`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    /// The type and name, as they appear in ACLs: `User:alice`.
    text: Str,
    /// Whether it logged in with a delegation token. Such a principal may not request further tokens.
    pub by_token: bool,
}

impl Principal {
    /// The principal of a client that has not authenticated.
    pub const ANONYMOUS: Principal = Principal {
        text: Str::from_static("User:ANONYMOUS"),
        by_token: false,
    };

    /// A principal of the type `User`.
    pub fn user(name: &str) -> Principal {
        Principal {
            text: format!("User:{name}").into(),
            by_token: false,
        }
    }

    /// Parses `Type:name`. Returns `None` if the type or the name is missing.
    pub fn parse(text: &str) -> Option<Principal> {
        let (kind, name) = text.split_once(':')?;
        let is_complete = !kind.is_empty() && !name.is_empty();
        is_complete.then(|| Principal {
            text: Str::copy(text),
            by_token: false,
        })
    }

    /// `User:alice`.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The same as [`Principal::as_str`], in a form that can be cloned without an allocation.
    pub fn text(&self) -> &Str {
        &self.text
    }

    /// `User`.
    pub fn kind(&self) -> &str {
        self.text.split_once(':').map_or("User", |(kind, _)| kind)
    }

    /// `alice`.
    pub fn name(&self) -> &str {
        self.text
            .split_once(':')
            .map_or(&*self.text, |(_, name)| name)
    }

    /// Encodes Kafka's `DefaultPrincipalData`, version 0, in which a broker forwards a client's principal.
    pub fn to_bytes(&self) -> Result<Bytes, EncodeError> {
        let mut w = Writer::new();
        w.i16(0);
        w.string(&Str::copy(self.kind()), true)?;
        w.string(&Str::copy(self.name()), true)?;
        w.bool(self.by_token);
        w.uvarint(0);
        w.into_bytes()
    }

    /// Decodes `DefaultPrincipalData`. Returns `None` if the bytes are malformed.
    pub fn from_bytes(bytes: Bytes) -> Option<Principal> {
        let mut r = Reader::new(bytes);
        if r.i16().ok()? != 0 {
            return None;
        }
        let kind = r.string(true).ok()?;
        let name = r.string(true).ok()?;
        Some(Principal {
            text: format!("{kind}:{name}").into(),
            by_token: r.bool().ok()?,
        })
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_round_trips_with_its_type_and_token_flag() {
        let mut principal = Principal::parse("Service:a:b").expect("it has a type");
        assert_eq!((principal.kind(), principal.name()), ("Service", "a:b"));
        principal.by_token = true;
        let bytes = principal.to_bytes().expect("short");
        assert_eq!(Principal::from_bytes(bytes), Some(principal));
        assert_eq!(Principal::from_bytes(Bytes::from_static(&[0, 9])), None);
        assert_eq!(Principal::parse("alice"), None);
        assert_eq!(Principal::parse("User:"), None);
    }
}
