//! The Kerberos identity of a node or tool, from the options of `Krb5LoginModule`.

use crate::jaas::{Entry, JaasError};

/// The location of a principal's keys or tickets. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// For example `kafka/host@EXAMPLE.COM`. `None` means the owner of the tickets or keys.
    pub principal: Option<String>,
    /// The path of a keytab. An empty path means the system's default keytab.
    pub keytab: Option<String>,
    /// The path of a ticket cache that `kinit` has filled. An empty path means the user's default cache.
    pub ticket_cache: Option<String>,
}

impl Identity {
    /// Options such as `storeKey`, `doNotPrompt` and `isInitiator` only control internals of Java's module, and are
    /// ignored.
    pub(crate) fn from_entry(entry: &Entry) -> Result<Identity, JaasError> {
        let is_on = |name: &str| {
            let value = entry.text(name);
            value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
        };
        // Java supports only file keytabs, so a scheme can only be `FILE:`.
        let path = |name: &str| {
            let path = entry.text(name).unwrap_or_default();
            let bare = path.strip_prefix("FILE:").or(path.strip_prefix("file:"));
            bare.unwrap_or(path).to_owned()
        };
        let principal = entry.text("principal").map(str::to_owned);
        let identity = Identity {
            // In Java, `*` means any principal in the keytab.
            principal: principal.filter(|principal| principal != "*"),
            keytab: is_on("useKeyTab").then(|| path("keyTab")),
            ticket_cache: is_on("useTicketCache").then(|| path("ticketCache")),
        };
        if identity.keytab.is_none() && identity.ticket_cache.is_none() {
            return Err(JaasError::NoKerberosCredentials);
        }
        Ok(identity)
    }

    /// Like [`Identity::from_entry`], but for a listener, which needs a keytab.
    pub(crate) fn for_server(entry: &Entry) -> Result<Identity, JaasError> {
        let identity = Identity::from_entry(entry)?;
        match identity.keytab {
            Some(_) => Ok(identity),
            None => Err(JaasError::NoKeytab),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jaas::parse_line;

    fn read(options: &str) -> Result<Identity, JaasError> {
        let line = format!("com.sun.security.auth.module.Krb5LoginModule required {options};");
        Identity::from_entry(&parse_line(&line).expect("a line")[0])
    }

    #[test]
    fn common_options_are_parsed() {
        let keytab = "useKeyTab=true storeKey=true keyTab=\"FILE:/etc/kafka.keytab\" principal=\"kafka/k1@EXAMPLE.COM\"";
        let identity = read(keytab).expect("whole");
        assert_eq!(identity.keytab.as_deref(), Some("/etc/kafka.keytab"));
        assert_eq!(identity.principal.as_deref(), Some("kafka/k1@EXAMPLE.COM"));
        assert_eq!(identity.ticket_cache, None);
        let tickets = read("useTicketCache=true useKeyTab=false").expect("whole");
        assert_eq!(tickets.ticket_cache.as_deref(), Some(""));
        assert!(read("keyTab=\"/x\"").is_err(), "useKeyTab is not set");
    }
}
