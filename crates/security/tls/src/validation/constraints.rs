//! Name constraints (RFC 5280, section 4.2.1.10).

use std::net::IpAddr;

use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{FromDer, GeneralName};

use super::{Budget, Link};
use crate::certificate::{alternative_names, value_text};
use crate::der::{CONTEXT, SEQUENCE, take};
use crate::error::Rejection;
use crate::host;
use crate::name::CanonicalName;

/// Checks the constraints of each issuer, including the trust anchor, against the certificates below it.
pub fn check(issuers: &[&Link<'_>], leaf: &Link<'_>, budget: &mut Budget) -> Result<(), Rejection> {
    for (index, issuer) in issuers.iter().enumerate() {
        let extension = issuer
            .certificate
            .get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS);
        let Some(extension) = extension.map_err(|_| Rejection::Malformed)? else {
            continue;
        };
        let constraints = Constraints::parse(extension.value).ok_or(Rejection::Malformed)?;
        let below = issuers[index + 1..]
            .iter()
            .filter(|link| !link.is_self_issued());
        let below = below.flat_map(|link| names(link));
        for name in below.chain(names(leaf)).chain(common_name(leaf)) {
            budget.spend(constraints.permitted.len() + constraints.excluded.len())?;
            if !constraints.allow(&name) {
                return Err(Rejection::NameConstraints);
            }
        }
    }
    Ok(())
}

struct Constraints {
    permitted: Vec<Name>,
    excluded: Vec<Name>,
}

impl Constraints {
    /// `x509-parser` skips a list of subtrees that it cannot parse, which would lift the constraint.
    fn parse(mut der: &[u8]) -> Option<Constraints> {
        let mut fields = take(&mut der, SEQUENCE)?;
        let permitted = subtrees(&mut fields, CONTEXT[0])?;
        let excluded = subtrees(&mut fields, CONTEXT[1])?;
        fields.is_empty().then_some(Constraints {
            permitted,
            excluded,
        })
    }

    /// A constraint applies only to names of its own type. If the two cannot be compared, the name is not allowed.
    fn allow(&self, name: &Name) -> bool {
        let applies = |base: &&Name| base.tag() == name.tag();
        let excludes =
            |base: &Name| name.is_within(base) != Some(false) || name.has_wildcard_for(base);
        let mut permitted = self.permitted.iter().filter(applies).peekable();
        !self.excluded.iter().filter(applies).any(excludes)
            && (permitted.peek().is_none()
                || permitted.any(|base| name.is_within(base) == Some(true)))
    }
}

fn subtrees(fields: &mut &[u8], tag: u8) -> Option<Vec<Name>> {
    let mut bases = Vec::new();
    if fields.first() == Some(&tag) {
        let mut list = take(fields, tag)?;
        while !list.is_empty() {
            // RFC 5280 forbids the minimum and maximum that could follow the base. Some CAs encode the default minimum.
            let ([] | [0x80, 1, 0], base) =
                GeneralName::from_der(take(&mut list, SEQUENCE)?).ok()?
            else {
                return None;
            };
            bases.push(Name::from_general_name(&base));
        }
    }
    Some(bases)
}

/// A name in a certificate, or the base of a constraint. Text is in lower case.
enum Name {
    Email(String),
    Dns(String),
    Directory(CanonicalName),
    Uri(String),
    /// An address. In a constraint, the network mask follows it.
    Ip(Vec<u8>),
    /// The tag of a name that is malformed or has no rules for comparison.
    Unsupported(u32),
}

impl Name {
    fn from_general_name(name: &GeneralName<'_>) -> Name {
        match name {
            GeneralName::RFC822Name(text) => Name::Email(text.to_ascii_lowercase()),
            GeneralName::DNSName(text) => Name::dns(text),
            GeneralName::DirectoryName(name) => Name::Directory(CanonicalName::from_x509(name)),
            GeneralName::URI(text) => Name::Uri(text.to_ascii_lowercase()),
            GeneralName::IPAddress(bytes) => Name::Ip(bytes.to_vec()),
            GeneralName::OtherName(..) => Name::Unsupported(0),
            GeneralName::X400Address(_) => Name::Unsupported(3),
            GeneralName::EDIPartyName(_) => Name::Unsupported(5),
            GeneralName::RegisteredID(_) => Name::Unsupported(8),
            GeneralName::Invalid(tag, _) => Name::Unsupported(tag.0),
        }
    }

    fn dns(text: &str) -> Name {
        Name::Dns(text.trim_end_matches('.').to_ascii_lowercase())
    }

    /// The ASN.1 tag of this type of `GeneralName`.
    fn tag(&self) -> u32 {
        match self {
            Name::Email(_) => 1,
            Name::Dns(_) => 2,
            Name::Directory(_) => 4,
            Name::Uri(_) => 6,
            Name::Ip(_) => 7,
            Name::Unsupported(tag) => *tag,
        }
    }

    /// Returns `None` if the names cannot be compared.
    fn is_within(&self, base: &Name) -> Option<bool> {
        Some(match (self, base) {
            (Name::Dns(name), Name::Dns(base)) => {
                let prefix = name.strip_suffix(base.as_str());
                host_is_within(name, base) || prefix.is_some_and(|prefix| prefix.ends_with('.'))
            }
            (Name::Email(name), Name::Email(base)) if base.contains('@') => name == base,
            (Name::Email(name), Name::Email(base)) => {
                host_is_within(name.rsplit_once('@')?.1, base)
            }
            (Name::Uri(name), Name::Uri(base)) => host_is_within(uri_host(name)?, base),
            (Name::Directory(name), Name::Directory(base)) => name.is_within(base),
            (Name::Ip(address), Name::Ip(base))
                if matches!((address.len(), base.len()), (4 | 16, 8 | 32)) =>
            {
                let (network, mask) = base.split_at(base.len() / 2);
                let mut bytes = address.iter().zip(network).zip(mask);
                address.len() == network.len()
                    && bytes.all(|((byte, network), mask)| (byte ^ network) & mask == 0)
            }
            _ => return None,
        })
    }

    /// `*.example.com` is not within `secret.example.com`, but it would be accepted for that host.
    fn has_wildcard_for(&self, base: &Name) -> bool {
        matches!((self, base), (Name::Dns(pattern), Name::Dns(base)) if host::matches(pattern, base))
    }
}

/// A base with a leading dot matches subdomains, an empty base matches every host, and any other base matches itself.
fn host_is_within(host: &str, base: &str) -> bool {
    if base.is_empty() || base.starts_with('.') {
        host.ends_with(base)
    } else {
        host == base
    }
}

fn uri_host(uri: &str) -> Option<&str> {
    let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    is_host_name(host).then(|| host.trim_end_matches('.'))
}

fn is_host_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte))
}

/// The subject and the subject alternative names (SANs). Without SANs, email addresses in the subject are included.
fn names(link: &Link<'_>) -> Vec<Name> {
    let mut names: Vec<Name> = alternative_names(&link.certificate)
        .map(Name::from_general_name)
        .collect();
    if names.is_empty() {
        let emails = link
            .certificate
            .subject()
            .iter_email()
            .filter_map(value_text);
        names.extend(emails.map(|email| Name::Email(email.to_ascii_lowercase())));
    }
    if !link.subject.is_empty() {
        names.push(Name::Directory(link.subject.clone()));
    }
    names
}

/// The leaf's common name, if it looks like a host name or an IP address and the leaf has no SAN of that type.
fn common_name(leaf: &Link<'_>) -> Option<Name> {
    let leaf = &leaf.certificate;
    let text = leaf
        .subject()
        .iter_common_name()
        .last()
        .and_then(value_text)?;
    let address = match text.parse() {
        Ok(IpAddr::V4(address)) => address.octets().to_vec(),
        Ok(IpAddr::V6(address)) => address.octets().to_vec(),
        Err(_) => {
            let name = host::fallback_common_name(leaf).filter(|name| is_host_name(name));
            return name.map(|name| Name::dns(&name));
        }
    };
    let has_address = alternative_names(leaf).any(|name| matches!(name, GeneralName::IPAddress(_)));
    (!has_address).then_some(Name::Ip(address))
}
