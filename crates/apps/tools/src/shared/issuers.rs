//! Finds the CAs on which a certificate depends. A server seldom sends its root, and Java ignores a root's dates, but
//! OpenSSL and Go reject the certificate once the root has expired.

use milena_cli::connect::Properties;
use milena_client::system_properties;
use milena_tls::{Certificate, Keys, Stores};

/// The certificates of the trust store that these keys configure, if there is one.
pub(crate) fn trusted(keys: Keys<'_>) -> Vec<Certificate> {
    let stores = Stores::default().with_trust_store(keys, &|path| std::fs::read(path));
    stores.authorities().to_vec()
}

pub(crate) fn trusted_by_client(properties: &Properties) -> Vec<Certificate> {
    let system = system_properties();
    trusted(&|key| system.tls_value(&|key| properties.get(key).cloned(), key))
}

/// The trusted CAs that have issued the chain and are not part of it. They are matched by name, and a renewed CA
/// replaces its predecessor.
pub(crate) fn find(chain: &[Certificate], trusted: &[Certificate]) -> Vec<Certificate> {
    // Clients stop at a trusted root, even if the chain has a copy of it that an older CA has signed.
    let is_root = |name: &str| {
        trusted
            .iter()
            .any(|it| it.subject == name && it.issuer == name)
    };
    let mut pending = Vec::from_iter(chain);
    let mut found = Vec::new();
    while let Some(issued) = pending.pop() {
        let candidates = trusted.iter().filter(|it| it.subject == issued.issuer);
        if let Some(issuer) = candidates.max_by_key(|it| it.expires_at)
            && !is_root(&issued.subject)
            && !chain.contains(issuer)
            && !found.contains(issuer)
        {
            found.push(issuer.clone());
            pending.push(issuer);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(subject: &str, issuer: &str, expires_at: i64) -> Certificate {
        Certificate {
            subject: subject.into(),
            issuer: issuer.into(),
            names: Default::default(),
            not_before: 0,
            expires_at,
            end_date: String::new(),
            has_supported_signature: true,
        }
    }

    #[test]
    fn only_the_current_issuers_of_a_chain_are_found() {
        let trusted = [
            certificate("team", "root", 5),
            certificate("root", "root", 7),
            certificate("root", "root", 1),
            certificate("old", "old", 1),
        ];
        let mut chain = vec![certificate("node", "team", 9)];
        assert_eq!(find(&chain, &trusted), trusted[..2]);
        chain.extend([trusted[0].clone(), certificate("root", "old", 9)]);
        assert_eq!(find(&chain, &trusted), trusted[1..2]);
    }
}
