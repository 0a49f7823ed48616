//! Builds X.509 certificates field by field, including those that certificate libraries refuse to create: version 1,
//! duplicate extensions, or an issuer name that is encoded differently from the issuer's subject.

use std::rc::Rc;

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SigningKey};

/// A DER element.
pub type Der = Vec<u8>;

pub const UTF8_STRING: u8 = 0x0c;
pub const PRINTABLE_STRING: u8 = 0x13;
pub const IA5_STRING: u8 = 0x16;

/// Key usage bits.
pub const DIGITAL_SIGNATURE: u8 = 0x80;
pub const KEY_ENCIPHERMENT: u8 = 0x20;
pub const KEY_CERT_SIGN: u8 = 0x04;
pub const CRL_SIGN: u8 = 0x02;

/// The contents of OIDs.
pub const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
pub const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
pub const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 37, 0];
pub const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

/// Encodes an element of less than 64 KiB.
pub fn element(tag: u8, contents: &[u8]) -> Der {
    let length = u16::try_from(contents.len()).expect("the element is short enough");
    let header = match length.to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, contents].concat()
}

fn sequence(parts: &[Der]) -> Der {
    element(0x30, &parts.concat())
}

fn oid(contents: &[u8]) -> Der {
    element(0x06, contents)
}

/// Encodes a name such as `O=Example/CN=kafka`, whose attributes may be `O`, `OU`, `CN` and `E` (email address).
pub fn name(text: &str, string_type: u8) -> Der {
    let component = |(kind, value): (&str, &str)| {
        let (id, tag): (&[u8], u8) = match kind {
            "CN" => (&[0x55, 4, 3], string_type),
            "O" => (&[0x55, 4, 10], string_type),
            "OU" => (&[0x55, 4, 11], string_type),
            "E" => (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1], IA5_STRING),
            _ => panic!("unknown attribute {kind}"),
        };
        element(0x31, &sequence(&[oid(id), element(tag, value.as_bytes())]))
    };
    let attributes = text.split('/').filter_map(|part| part.split_once('='));
    sequence(&attributes.map(component).collect::<Vec<_>>())
}

/// Encodes `DNS:host`, `EMAIL:address`, `URI:uri`, `DIR:name` or `IP:address`. In a constraint, `/mask` follows the
/// address.
fn general_name(text: &str) -> Der {
    let octets = |address: &str| match address.parse().expect("an IP address") {
        std::net::IpAddr::V4(address) => address.octets().to_vec(),
        std::net::IpAddr::V6(address) => address.octets().to_vec(),
    };
    match text.split_once(':') {
        Some(("EMAIL", value)) => element(0x81, value.as_bytes()),
        Some(("DNS", value)) => element(0x82, value.as_bytes()),
        Some(("DIR", value)) => element(0xa4, &name(value, UTF8_STRING)),
        Some(("URI", value)) => element(0x86, value.as_bytes()),
        Some(("IP", value)) => element(0x87, &value.split('/').flat_map(octets).collect::<Der>()),
        _ => panic!("unknown name {text}"),
    }
}

/// A certificate extension. The constructors return critical extensions, and their integers must be below 128.
#[derive(Clone)]
pub struct Extension {
    pub oid: Vec<u8>,
    pub is_critical: bool,
    pub value: Der,
}

impl Extension {
    /// The extension 2.5.29.`arc`.
    pub fn standard(arc: u8, value: Der) -> Extension {
        Extension {
            oid: vec![0x55, 0x1d, arc],
            is_critical: true,
            value,
        }
    }

    pub fn critical(self, is_critical: bool) -> Extension {
        Extension {
            is_critical,
            ..self
        }
    }

    pub fn unknown() -> Extension {
        Extension::standard(127, sequence(&[]))
    }

    pub fn ca(path_length: Option<u8>) -> Extension {
        let limit = path_length.map(|limit| element(0x02, &[limit]));
        Extension::standard(
            19,
            sequence(&[element(0x01, &[0xff]), limit.unwrap_or_default()]),
        )
    }

    pub fn not_ca() -> Extension {
        Extension::standard(19, sequence(&[]))
    }

    pub fn key_usage(bits: u8) -> Extension {
        Extension::standard(15, element(0x03, &[bits.trailing_zeros() as u8, bits]))
    }

    /// The bit 0x80 allows TLS clients, and 0x40 allows TLS servers.
    pub fn netscape_type(bits: u8) -> Extension {
        Extension {
            oid: vec![0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1],
            ..Extension::key_usage(bits)
        }
    }

    pub fn purposes(ids: &[&[u8]]) -> Extension {
        Extension::standard(
            37,
            sequence(&ids.iter().map(|id| oid(id)).collect::<Vec<_>>()),
        )
    }

    pub fn alternative_names(names: &[&str]) -> Extension {
        Extension::standard(
            17,
            sequence(
                &names
                    .iter()
                    .map(|name| general_name(name))
                    .collect::<Vec<_>>(),
            ),
        )
    }

    pub fn name_constraints(permitted: &[&str], excluded: &[&str]) -> Extension {
        let subtrees = |tag, names: &[&str]| {
            let list: Der = names
                .iter()
                .flat_map(|name| sequence(&[general_name(name)]))
                .collect();
            if list.is_empty() {
                list
            } else {
                element(tag, &list)
            }
        };
        Extension::standard(
            30,
            sequence(&[subtrees(0xa0, permitted), subtrees(0xa1, excluded)]),
        )
    }

    pub fn policies(ids: &[&[u8]]) -> Extension {
        Extension::standard(
            32,
            sequence(
                &ids.iter()
                    .map(|id| sequence(&[oid(id)]))
                    .collect::<Vec<_>>(),
            ),
        )
    }

    /// A policy with a link to a certification practice statement.
    pub fn policy_with_qualifier(id: &[u8]) -> Extension {
        let link = sequence(&[
            oid(&[0x2b, 6, 1, 5, 5, 7, 2, 1]),
            element(IA5_STRING, b"https://example.com/cps"),
        ]);
        Extension::standard(32, sequence(&[sequence(&[oid(id), sequence(&[link])])]))
    }

    pub fn policy_mapping(from: &[u8], to: &[u8]) -> Extension {
        Extension::standard(33, sequence(&[sequence(&[oid(from), oid(to)])]))
    }

    pub fn policy_constraints(
        require_explicit: Option<u8>,
        inhibit_mapping: Option<u8>,
    ) -> Extension {
        let field = |tag, count: Option<u8>| {
            count
                .map(|count| element(tag, &[count]))
                .unwrap_or_default()
        };
        Extension::standard(
            36,
            sequence(&[field(0x80, require_explicit), field(0x81, inhibit_mapping)]),
        )
    }

    pub fn inhibit_any_policy(count: u8) -> Extension {
        Extension::standard(54, element(0x02, &[count]))
    }

    fn encode(&self) -> Der {
        let critical = self.is_critical.then(|| element(0x01, &[0xff]));
        sequence(&[
            oid(&self.oid),
            critical.unwrap_or_default(),
            element(0x04, &self.value),
        ])
    }
}

/// The fields of a certificate, and its P-256 key.
#[derive(Clone)]
pub struct Template {
    pub subject: Der,
    pub key: Rc<KeyPair>,
    /// The certificate is valid from the start of the first year to the start of the second, both before 2050.
    pub years: (u16, u16),
    /// Without extensions, the certificate has version 1.
    pub extensions: Vec<Extension>,
}

impl Template {
    /// Generates a key. `subject` has the format of [`name`].
    pub fn new(subject: &str, extensions: &[Extension]) -> Template {
        Template {
            subject: name(subject, UTF8_STRING),
            key: Rc::new(
                KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key is generated"),
            ),
            years: (2001, 2049),
            extensions: extensions.to_vec(),
        }
    }

    /// Returns the certificate that `issuer` issues for this template.
    pub fn signed_by(&self, issuer: &Template) -> Der {
        let ecdsa_with_sha256 = sequence(&[oid(&[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2])]);
        let time = |year: u16| element(0x17, format!("{:02}0101000000Z", year % 100).as_bytes());
        let extensions: Vec<Der> = self.extensions.iter().map(Extension::encode).collect();
        let v3 = |field: Der| {
            if extensions.is_empty() {
                Vec::new()
            } else {
                field
            }
        };
        let body = sequence(&[
            v3(element(0xa0, &element(0x02, &[2]))),
            element(0x02, &[1]),
            ecdsa_with_sha256.clone(),
            issuer.subject.clone(),
            sequence(&[time(self.years.0), time(self.years.1)]),
            self.subject.clone(),
            self.key.subject_public_key_info(),
            v3(element(0xa3, &sequence(&extensions))),
        ]);
        let signature = issuer.key.sign(&body).expect("the key signs");
        sequence(&[
            body,
            ecdsa_with_sha256,
            element(0x03, &[&[0], &signature[..]].concat()),
        ])
    }
}
