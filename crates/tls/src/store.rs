//! Key stores and trust stores in every form that people have: JKS and JCEKS, PKCS12 of any age, PEM in a file or in the properties.
//! What a store is shows in its bytes, not in `ssl.keystore.type`: Java reads JKS and PKCS12 under either name, too.

use std::path::Path;

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::der::{SEQUENCE, store_of_encrypted_key};
use crate::keys::text;
use crate::{Keys, Read, jks, pem};

/// Where the system keeps the certificates that it trusts, on one distribution or another.
const SYSTEM_ROOTS: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// What a store has. Which certificate belongs to which key shows in the certificates themselves.
#[derive(Default)]
pub struct Store {
    pub keys: Vec<PrivateKeyDer<'static>>,
    pub certificates: Vec<CertificateDer<'static>>,
    /// Those of them that count where this is a trust store.
    pub trusted: Vec<CertificateDer<'static>>,
}

/// Why a store can't be opened.
#[derive(Debug, PartialEq)]
pub enum Wrong {
    StorePassword,
    KeyPassword,
    Form(String),
}

struct Passwords {
    store: Option<String>,
    key: Option<String>,
    /// A trust store may have keys, too, under passwords that nobody has set.
    opens_keys: bool,
}

/// The store with this node's own key: `ssl.keystore.*`. `None` where none is set.
pub fn own(keys: Keys<'_>, read: Read<'_>) -> Result<Option<Store>, String> {
    let key = text(keys, "ssl.keystore.key");
    let chain = text(keys, "ssl.keystore.certificate.chain");
    let location = text(keys, "ssl.keystore.location");
    let store = match (key, chain, location) {
        (None, None, None) => return Ok(None),
        (None, None, Some(location)) => open_file("ssl.keystore", &location, keys, read)?,
        (Some(key), Some(chain), None) => {
            let both = format!("{key}\n{chain}");
            open("ssl.keystore", "ssl.keystore.key", both.as_bytes(), keys)?
        }
        (Some(_), None, None) => {
            return Err("ssl.keystore.key needs ssl.keystore.certificate.chain beside it".into());
        }
        (None, Some(_), None) => {
            return Err("ssl.keystore.certificate.chain needs ssl.keystore.key beside it".into());
        }
        (.., Some(_)) => {
            return Err(
                "ssl.keystore.location and a key in the properties exclude each other".into(),
            );
        }
    };
    Ok(Some(store))
}

/// Whom to trust: `ssl.truststore.*`, or the system's roots where none is set.
pub fn trusted(keys: Keys<'_>, read: Read<'_>) -> Result<Vec<CertificateDer<'static>>, String> {
    let inline = text(keys, "ssl.truststore.certificates");
    let location = text(keys, "ssl.truststore.location");
    let (name, store) = match (inline, location) {
        (Some(_), Some(_)) => {
            return Err("set either ssl.truststore.location or ssl.truststore.certificates".into());
        }
        (Some(text), None) => {
            let key = "ssl.truststore.certificates";
            (
                key.to_owned(),
                open("ssl.truststore", key, text.as_bytes(), keys)?,
            )
        }
        (None, Some(location)) => {
            let store = open_file("ssl.truststore", &location, keys, read)?;
            (location, store)
        }
        (None, None) => {
            let roots = SYSTEM_ROOTS
                .iter()
                .find_map(|file| read(Path::new(file)).ok());
            let roots =
                roots.ok_or("no ssl.truststore.location is set, and the system has no roots")?;
            (
                "the system's roots".into(),
                open("ssl.truststore", "the system's roots", &roots, keys)?,
            )
        }
    };
    match store.trusted.is_empty() {
        true => Err(format!("{name} has no certificate to trust")),
        false => Ok(store.trusted),
    }
}

fn open_file(
    prefix: &str,
    location: &str,
    keys: Keys<'_>,
    read: Read<'_>,
) -> Result<Store, String> {
    let file = read(Path::new(location))
        .map_err(|error| format!("{prefix}.location={location} can't be read: {error}"))?;
    open(prefix, location, &file, keys)
}

fn open(prefix: &str, name: &str, file: &[u8], keys: Keys<'_>) -> Result<Store, String> {
    let passwords = Passwords {
        store: keys(&format!("{prefix}.password")),
        key: keys("ssl.key.password"),
        opens_keys: prefix == "ssl.keystore",
    };
    let says = |password: &Option<String>| match password {
        Some(_) => "does not fit",
        None => "is not set, and there has to be one for",
    };
    read(file, &passwords).map_err(|wrong| match wrong {
        Wrong::StorePassword => format!("{prefix}.password {} {name}", says(&passwords.store)),
        Wrong::KeyPassword => format!(
            "ssl.key.password {} the key in {name}",
            says(&passwords.key)
        ),
        Wrong::Form(why) => format!("{name} can't be used: {why}"),
    })
}

fn read(file: &[u8], passwords: &Passwords) -> Result<Store, Wrong> {
    match file {
        _ if file.starts_with(&jks::MAGIC) || file.starts_with(&jks::MAGIC_OF_JCEKS) => {
            read_jks(file, passwords)
        }
        [SEQUENCE, ..] => read_pkcs12(file, passwords.store.as_deref().unwrap_or_default()),
        _ => match str::from_utf8(file) {
            Ok(text) if text.contains("-----BEGIN ") => read_pem(text, passwords.key.as_deref()),
            _ => Err(Wrong::Form(
                "it is no PKCS12, JKS, JCEKS or PEM store".into(),
            )),
        },
    }
}

fn certificate(der: &[u8]) -> CertificateDer<'static> {
    CertificateDer::from(der.to_vec())
}

fn read_jks(file: &[u8], passwords: &Passwords) -> Result<Store, Wrong> {
    let jks = jks::read(file, passwords.store.as_deref())?;
    let mut store = Store {
        trusted: jks.trusted.iter().map(|der| certificate(der)).collect(),
        ..Store::default()
    };
    for entry in jks.keys {
        let chain = entry.chain.iter().map(|der| certificate(der));
        store.trusted.extend(chain.clone().take(1));
        store.certificates.extend(chain);
        let password = passwords.key.as_ref().or(passwords.store.as_ref());
        if let Some(password) = password.filter(|_| passwords.opens_keys) {
            store
                .keys
                .push(PrivatePkcs8KeyDer::from(entry.open(password)?).into());
        }
    }
    Ok(store)
}

fn read_pkcs12(file: &[u8], password: &str) -> Result<Store, Wrong> {
    let archive = Pkcs12Archive::from_pkcs12(file, password).map_err(|error| match error {
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => Wrong::StorePassword,
        other => Wrong::Form(format!("the PKCS12 store can't be read: {other}")),
    })?;
    let keys = archive.keys.iter();
    let keys = keys.map(|bag| PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into());
    // Java marks what is trusted; OpenSSL does not, and where there is no key either nothing else can be meant.
    let has_no_key = archive.keys.is_empty();
    let is_of_key = |id: &Option<Vec<u8>>| {
        let ids = archive
            .keys
            .iter()
            .filter_map(|bag| bag.local_key_id.as_ref());
        id.is_some() && ids.map(|id| &id.0).any(|own| Some(own) == id.as_ref())
    };
    let trusted = archive.certs.iter();
    let trusted = trusted.filter(|bag| has_no_key || bag.trusted || is_of_key(&bag.local_key_id));
    Ok(Store {
        keys: keys.collect(),
        certificates: archive
            .certs
            .iter()
            .map(|bag| certificate(bag.cert.as_der()))
            .collect(),
        trusted: trusted.map(|bag| certificate(bag.cert.as_der())).collect(),
    })
}

fn read_pem(text: &str, password: Option<&str>) -> Result<Store, Wrong> {
    let mut store = Store::default();
    for block in pem::blocks(text).map_err(Wrong::Form)? {
        match block.label.as_str() {
            "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                store.certificates.push(block.der.into());
            }
            "PRIVATE KEY" => store.keys.push(PrivateKeyDer::Pkcs8(block.der.into())),
            "RSA PRIVATE KEY" => store.keys.push(PrivateKeyDer::Pkcs1(block.der.into())),
            "EC PRIVATE KEY" => store.keys.push(PrivateKeyDer::Sec1(block.der.into())),
            "ENCRYPTED PRIVATE KEY" => store.keys.push(decrypt(&block.der, password)?),
            _ => {}
        }
    }
    store.trusted = store.certificates.clone();
    Ok(store)
}

/// The private key in a PEM file.
pub fn private_key(pem: &str, passphrase: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
    let store = read_pem(pem, passphrase).map_err(|wrong| match wrong {
        Wrong::Form(why) => why,
        _ => "its passphrase does not fit, or is not set".into(),
    })?;
    let mut keys = store.keys.into_iter();
    keys.next().ok_or_else(|| "it has no private key".into())
}

/// Whoever reads PKCS12 stores knows all encryptions of keys, so the key goes into one.
fn decrypt(key: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, Wrong> {
    let password = password.ok_or(Wrong::KeyPassword)?;
    let archive = Pkcs12Archive::from_pkcs12(&store_of_encrypted_key(key), password);
    let archive = archive.map_err(|error| match error {
        Error::UnsupportedEncryptionScheme | Error::InvalidParameters => {
            Wrong::Form("its key is encrypted in a way that is not known here".into())
        }
        _ => Wrong::KeyPassword,
    })?;
    let key = archive.keys.first().ok_or(Wrong::KeyPassword)?;
    Ok(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into())
}
