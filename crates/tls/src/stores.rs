//! A listener's key store and trust store side by side: whether new ones may take their place while the node runs.

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error};

use crate::certificate::Certificate;
use crate::identity::Identities;
use crate::path::Use;
use crate::trust::Trust;
use crate::{Keys, Read, keys as plain, store};

/// What `ssl.keystore.*` and `ssl.truststore.*` name.
pub struct Stores {
    own: Identities,
    /// `None` for the system's roots.
    trust: Option<Trust>,
    authorities: Vec<Certificate>,
}

impl Stores {
    /// A trust store that can't be read counts as none: a listener that asks for no certificates does not need it.
    pub fn new(keys: Keys<'_>, read: Read<'_>) -> Result<Stores, String> {
        let provider = plain::provider(keys)?;
        let own = store::own(keys, read)?.map(|store| Identities::of(store, &provider));
        let names = ["ssl.truststore.location", "ssl.truststore.certificates"];
        let is_set = names.iter().any(|key| plain::text(keys, key).is_some());
        let trusted = is_set.then(|| store::trusted(keys, read).ok()).flatten();
        Ok(Stores {
            own: own.transpose()?.unwrap_or(Identities(Vec::new())),
            authorities: trusted
                .iter()
                .flatten()
                .flat_map(Certificate::read)
                .collect(),
            trust: trusted.and_then(|trusted| Trust::new(trusted, &provider).ok()),
        })
    }

    /// The certificates of the trust store, where one is set.
    pub fn authorities(&self) -> &[Certificate] {
        &self.authorities
    }

    /// Refuses a new certificate that has expired.
    pub fn check_dates(&self, earlier: &Stores, now: UnixTime) -> Result<(), String> {
        let ((new, _), (old, _)) = (self.own.describe()?, earlier.own.describe()?);
        let has_ended = |own: &&Certificate| own.ends < now.as_secs() as i64 && !old.contains(own);
        match new.iter().find(has_ended) {
            Some(own) => Err(format!("the new certificate expired on {}", own.end_date)),
            None => Ok(()),
        }
    }

    /// Other nodes are likely to have stores like the earlier ones: they and this node have to go on trusting each other.
    pub fn check_between_nodes(&self, earlier: &Stores, now: UnixTime) -> Result<(), String> {
        if earlier.lacks_issuer_of(earlier, now) {
            return Ok(());
        }
        if earlier.lacks_issuer_of(self, now) {
            return Err("other nodes would refuse the new certificate: add its issuer to all trust stores first".into());
        }
        if self.lacks_issuer_of(earlier, now) || self.lacks_issuer_of(self, now) {
            return Err("the new trust store lacks the issuer of this node's certificate: replace the nodes' certificates first".into());
        }
        Ok(())
    }

    fn lacks_issuer_of(&self, other: &Stores, now: UnixTime) -> bool {
        use CertificateError::{BadSignature, UnknownIssuer};
        let Some(trust) = &self.trust else {
            return false;
        };
        let mut chains = other.own.0.iter().filter_map(|key| key.cert.split_first());
        chains.any(|(own, issuers)| {
            let checked = trust.check(own, issuers, now, Use::Server);
            matches!(
                checked,
                Err(Error::InvalidCertificate(UnknownIssuer | BadSignature))
            )
        })
    }
}
