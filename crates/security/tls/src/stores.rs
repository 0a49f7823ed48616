//! The key store and trust store of one endpoint, and the rules for replacing them while a node runs.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;

use crate::certificate::Certificate;
use crate::error::{Error, Rejection};
use crate::identity::KeyStore;
use crate::trust::TrustStore;
use crate::validation::Purpose;
use crate::{Keys, Read, keys as settings, store};

/// The stores that `ssl.keystore.*` and `ssl.truststore.*` configure. Cloning is cheap, and either store can be
/// replaced without reading the other again.
#[derive(Clone, Default)]
pub struct Stores {
    key_store: Option<Arc<KeyStore>>,
    /// `None` selects the system's roots. An error is reported only when the trust store is used, because a listener
    /// that does not request client certificates works without one.
    trust_store: Option<Result<Arc<TrustStore>, Error>>,
}

impl Stores {
    /// Reads each store once.
    pub fn new(keys: Keys<'_>, read: Read<'_>) -> Result<Stores, Error> {
        Ok(Stores::default()
            .with_key_store(keys, read)?
            .with_trust_store(keys, read))
    }

    /// Reads the key store and keeps the trust store.
    pub fn with_key_store(&self, keys: Keys<'_>, read: Read<'_>) -> Result<Stores, Error> {
        let provider = settings::provider(keys)?;
        let store = store::key_store(keys, read)?;
        let store = store
            .map(|store| KeyStore::new(store, &provider))
            .transpose()?;
        Ok(Stores {
            key_store: store.map(Arc::new),
            trust_store: self.trust_store.clone(),
        })
    }

    /// Reads the trust store and keeps the key store.
    pub fn with_trust_store(&self, keys: Keys<'_>, read: Read<'_>) -> Stores {
        let certificates = store::trust_store(keys, read).transpose();
        Stores {
            key_store: self.key_store.clone(),
            trust_store: certificates
                .map(|certificates| TrustStore::new(certificates?).map(Arc::new)),
        }
    }

    /// Combines this key store with the trust store of `other`.
    pub fn with_trust_store_of(&self, other: &Stores) -> Stores {
        Stores {
            key_store: self.key_store.clone(),
            trust_store: other.trust_store.clone(),
        }
    }

    pub(crate) fn key_store(&self) -> Option<Arc<KeyStore>> {
        self.key_store.clone()
    }

    /// Returns the configured trust store, or reads the system's roots if there is none.
    pub(crate) fn trust_store(&self, read: Read<'_>) -> Result<Arc<TrustStore>, Error> {
        match &self.trust_store {
            Some(configured) => configured.clone(),
            None => TrustStore::new(store::system_roots(read)?).map(Arc::new),
        }
    }

    /// The certificates of the configured trust store.
    pub fn authorities(&self) -> &[Certificate] {
        match &self.trust_store {
            Some(Ok(store)) => store.certificates(),
            _ => &[],
        }
    }

    /// The subjects and key types of the configured CAs whose signatures cannot be verified.
    pub fn unsupported_authorities(&self) -> &[String] {
        match &self.trust_store {
            Some(Ok(store)) => store.unsupported_authorities(),
            Some(Err(Error::UnsupportedAuthorities(names))) => names,
            _ => &[],
        }
    }

    /// Whether the trust store has the CA of the key store, but a signature between them cannot be verified. `now` is
    /// the time since 1970.
    pub fn has_unverifiable_chain(&self, now: Duration) -> bool {
        matches!(
            self.check_issuers_of(self, UnixTime::since_unix_epoch(now)),
            Err(Rejection::UnsupportedSignature | Rejection::BadSignature)
        )
    }

    fn leaves(&self) -> impl Iterator<Item = &Certificate> {
        self.key_store.iter().flat_map(|store| store.leaves())
    }

    /// Rejects a new certificate that has already expired.
    pub fn check_dates(&self, previous: &Stores, now: UnixTime) -> Result<(), Error> {
        let mut new = self
            .leaves()
            .filter(|leaf| previous.leaves().all(|old| old != *leaf));
        match new.find(|leaf| leaf.expires_at < now.as_secs() as i64) {
            Some(leaf) => Err(Error::NewCertificateExpired(leaf.end_date.clone())),
            None => Ok(()),
        }
    }

    /// Checks that clients can still identify the server: each certificate keeps its subject and its alternative names,
    /// unless `ssl.allow.dn.changes` or `ssl.allow.san.changes` is set.
    pub fn check_names(&self, previous: &Stores, keys: Keys<'_>) -> Result<(), Error> {
        let allows = |key| is_enabled(keys, key);
        for (old, new) in previous.leaves().zip(self.leaves()) {
            if old.subject != new.subject && !allows("ssl.allow.dn.changes") {
                return Err(Error::SubjectChanged {
                    old: old.subject.clone(),
                    new: new.subject.clone(),
                });
            }
            let removed: Vec<String> = old.names.difference(&new.names).cloned().collect();
            if !removed.is_empty() && !allows("ssl.allow.san.changes") {
                return Err(Error::NamesRemoved(removed));
            }
        }
        Ok(())
    }

    /// Checks that this node and the other nodes, which probably have stores like `previous`, keep trusting each other.
    /// With `ssl.allow.ca.changes`, all nodes receive the same new stores, so these only have to match each other.
    pub fn check_between_nodes(
        &self,
        previous: &Stores,
        keys: Keys<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        if is_enabled(keys, "ssl.allow.ca.changes") && self.check_issuers_of(self, now).is_ok() {
            return Ok(());
        }
        if previous.check_issuers_of(previous, now).is_err() {
            // The nodes do not share a CA, so this node's stores reveal nothing about theirs.
            return Ok(());
        }
        previous
            .check_issuers_of(self, now)
            .map_err(Error::NewCertificateUntrusted)?;
        let checked = self
            .check_issuers_of(previous, now)
            .and(self.check_issuers_of(self, now));
        checked.map_err(Error::NewTrustStoreRejectsNode)
    }

    /// Validates the chains of `other` against this trust store. Dates and purposes are ignored: an expired certificate
    /// must be replaceable, and a certificate may be meant for one role only.
    fn check_issuers_of(&self, other: &Stores, now: UnixTime) -> Result<(), Rejection> {
        use Rejection::{Expired, IssuerPurpose, LeafPurpose, NotYetValid};
        let (Some(Ok(trust)), Some(key_store)) = (&self.trust_store, &other.key_store) else {
            return Ok(());
        };
        let mut chains = key_store.chains().filter_map(<[_]>::split_first);
        chains.try_for_each(|(leaf, issuers)| {
            match trust.verify(leaf, issuers, now, Purpose::Server) {
                Err(Expired(_) | NotYetValid(_) | IssuerPurpose | LeafPurpose) => Ok(()),
                verified => verified,
            }
        })
    }
}

pub(crate) fn is_enabled(keys: Keys<'_>, key: &str) -> bool {
    settings::text(keys, key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}
