//! Reads key stores and trust stores: JKS, JCEKS, PKCS12, and PEM in a file or in a setting. The format is detected
//! from the contents rather than from `ssl.keystore.type`, because Java also reads JKS and PKCS12 under either type.

use std::path::Path;

use p12_keystore::error::Error as Pkcs12Error;
use p12_keystore::{Pkcs12Archive, Pkcs12Limits};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::der::{SEQUENCE, store_of_encrypted_key};
use crate::error::{Error, FormatError};
use crate::keys::text;
use crate::{Keys, Read, jks, pem};

const KEY_PASSWORD: &str = "ssl.key.password";

/// The locations of the root certificates on common Linux distributions.
const SYSTEM_ROOTS: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The contents of a store. Keys are matched with certificates later, by their public keys.
#[derive(Default)]
pub struct Store {
    pub keys: Vec<PrivateKeyDer<'static>>,
    pub certificates: Vec<CertificateDer<'static>>,
    /// The certificates that are trusted if this is a trust store.
    pub trusted: Vec<CertificateDer<'static>>,
}

/// Why a store cannot be opened.
#[derive(Debug, PartialEq)]
pub enum OpenError {
    StorePassword,
    KeyPassword,
    Format(FormatError),
}

#[derive(Default)]
struct Passwords {
    /// The name of the setting that holds `store`.
    store_setting: &'static str,
    store: Option<String>,
    key: Option<String>,
    /// False for a trust store, which may contain private keys whose passwords are not configured.
    decrypts_keys: bool,
}

impl Passwords {
    fn for_key_store(keys: Keys<'_>) -> Passwords {
        let store_setting = "ssl.keystore.password";
        Passwords {
            store_setting,
            store: keys(store_setting),
            key: keys(KEY_PASSWORD),
            decrypts_keys: true,
        }
    }

    fn for_trust_store(keys: Keys<'_>) -> Passwords {
        let store_setting = "ssl.truststore.password";
        Passwords {
            store_setting,
            store: keys(store_setting),
            ..Passwords::default()
        }
    }
}

/// Reads the store that `ssl.keystore.*` configures, if any.
pub fn key_store(keys: Keys<'_>, read: Read<'_>) -> Result<Option<Store>, Error> {
    const KEY: &str = "ssl.keystore.key";
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const LOCATION: &str = "ssl.keystore.location";
    let (name, bytes) = match (text(keys, KEY), text(keys, CHAIN), text(keys, LOCATION)) {
        (None, None, None) => return Ok(None),
        (None, None, Some(path)) => (path.clone(), read_file(LOCATION, path, read)?),
        (Some(key), Some(chain), None) => (KEY.to_owned(), format!("{key}\n{chain}").into_bytes()),
        (Some(_), None, None) => {
            return Err(Error::MissingSetting {
                key: KEY,
                missing: CHAIN,
            });
        }
        (None, Some(_), None) => {
            return Err(Error::MissingSetting {
                key: CHAIN,
                missing: KEY,
            });
        }
        (Some(_), _, Some(_)) => return Err(Error::ConflictingSettings(LOCATION, KEY)),
        (None, Some(_), Some(_)) => return Err(Error::ConflictingSettings(LOCATION, CHAIN)),
    };
    open(&name, &bytes, &Passwords::for_key_store(keys)).map(Some)
}

/// Reads the certificates that `ssl.truststore.*` configures, if any.
pub fn trust_store(
    keys: Keys<'_>,
    read: Read<'_>,
) -> Result<Option<Vec<CertificateDer<'static>>>, Error> {
    const INLINE: &str = "ssl.truststore.certificates";
    const LOCATION: &str = "ssl.truststore.location";
    let (name, bytes) = match (text(keys, INLINE), text(keys, LOCATION)) {
        (None, None) => return Ok(None),
        (None, Some(path)) => (path.clone(), read_file(LOCATION, path, read)?),
        (Some(pem), None) => (INLINE.to_owned(), pem.into_bytes()),
        (Some(_), Some(_)) => return Err(Error::ConflictingSettings(LOCATION, INLINE)),
    };
    trusted(&name, &bytes, &Passwords::for_trust_store(keys)).map(Some)
}

/// Reads the root certificates of the operating system.
pub fn system_roots(read: Read<'_>) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found = SYSTEM_ROOTS
        .iter()
        .find_map(|path| Some((path, read(Path::new(path)).ok()?)));
    let (path, bytes) = found.ok_or(Error::NoSystemRoots)?;
    trusted(path, &bytes, &Passwords::default())
}

fn trusted(
    name: &str,
    bytes: &[u8],
    passwords: &Passwords,
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let store = open(name, bytes, passwords)?;
    if store.trusted.is_empty() {
        return Err(Error::EmptyTrustStore {
            store: name.to_owned(),
        });
    }
    Ok(store.trusted)
}

fn read_file(key: &'static str, path: String, read: Read<'_>) -> Result<Vec<u8>, Error> {
    read(Path::new(&path)).map_err(|error| Error::Unreadable {
        key,
        path,
        kind: error.kind(),
        reason: error.to_string(),
    })
}

fn open(name: &str, bytes: &[u8], passwords: &Passwords) -> Result<Store, Error> {
    decode(bytes, passwords).map_err(|error| {
        let store = name.to_owned();
        let (key, password) = match error {
            OpenError::StorePassword => (passwords.store_setting, &passwords.store),
            OpenError::KeyPassword => (KEY_PASSWORD, &passwords.key),
            OpenError::Format(cause) => return Error::InvalidStore { store, cause },
        };
        if password.is_some() {
            Error::WrongPassword { key, store }
        } else {
            Error::MissingPassword { key, store }
        }
    })
}

fn decode(file: &[u8], passwords: &Passwords) -> Result<Store, OpenError> {
    match file {
        _ if file.starts_with(&jks::MAGIC) || file.starts_with(&jks::JCEKS_MAGIC) => {
            read_jks(file, passwords)
        }
        [SEQUENCE, ..] => read_pkcs12(file, passwords.store.as_deref().unwrap_or_default()),
        _ => match milena_config::settings_text(file) {
            Ok(text) if text.contains("-----BEGIN ") => read_pem(&text, passwords),
            _ => Err(OpenError::Format(FormatError::UnknownFormat)),
        },
    }
}

fn certificate(der: &[u8]) -> CertificateDer<'static> {
    CertificateDer::from(der.to_vec())
}

fn read_jks(file: &[u8], passwords: &Passwords) -> Result<Store, OpenError> {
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
        if let Some(password) = password.filter(|_| passwords.decrypts_keys) {
            store
                .keys
                .push(PrivatePkcs8KeyDer::from(entry.decrypt(password)?).into());
        }
    }
    Ok(store)
}

/// Java limits the cost of each key derivation, but not that of a whole store, which may have many keys.
fn decode_pkcs12(file: &[u8], password: &str) -> Result<Pkcs12Archive, Pkcs12Error> {
    let limits = Pkcs12Limits::default().max_kdf_cost(u64::MAX);
    Pkcs12Archive::from_pkcs12_with_limits(file, password, &limits)
}

fn read_pkcs12(file: &[u8], password: &str) -> Result<Store, OpenError> {
    let archive = decode_pkcs12(file, password).map_err(|error| match error {
        Pkcs12Error::MacError(_) | Pkcs12Error::Pkcs5Error(_) | Pkcs12Error::UnpadError => {
            OpenError::StorePassword
        }
        other => OpenError::Format(FormatError::CorruptPkcs12(other.to_string())),
    })?;
    let keys = archive.keys.iter();
    let keys = keys.map(|bag| PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into());
    // Java marks trusted certificates, but OpenSSL does not. In a store without keys, all certificates are trusted.
    let has_no_key = archive.keys.is_empty();
    let belongs_to_key = |id: &Option<Vec<u8>>| {
        let ids = archive
            .keys
            .iter()
            .filter_map(|bag| bag.local_key_id.as_ref());
        id.is_some()
            && ids
                .map(|id| &id.0)
                .any(|key_id| Some(key_id) == id.as_ref())
    };
    let trusted = archive.certs.iter();
    let trusted =
        trusted.filter(|bag| has_no_key || bag.trusted || belongs_to_key(&bag.local_key_id));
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

fn read_pem(text: &str, passwords: &Passwords) -> Result<Store, OpenError> {
    let mut store = Store::default();
    for block in pem::blocks(text).map_err(OpenError::Format)? {
        match block.label.as_str() {
            "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                store.certificates.push(block.der.into());
            }
            "PRIVATE KEY" => store.keys.push(PrivateKeyDer::Pkcs8(block.der.into())),
            "RSA PRIVATE KEY" => store.keys.push(PrivateKeyDer::Pkcs1(block.der.into())),
            "EC PRIVATE KEY" => store.keys.push(PrivateKeyDer::Sec1(block.der.into())),
            "ENCRYPTED PRIVATE KEY" if passwords.decrypts_keys => store
                .keys
                .push(decrypt(&block.der, passwords.key.as_deref())?),
            _ => {}
        }
    }
    store.trusted = store.certificates.clone();
    Ok(store)
}

/// Returns the first private key in a PEM file.
pub fn private_key(pem: &str, passphrase: Option<&str>) -> Result<PrivateKeyDer<'static>, Error> {
    let passwords = Passwords {
        key: passphrase.map(str::to_owned),
        decrypts_keys: true,
        ..Passwords::default()
    };
    let store = read_pem(pem, &passwords).map_err(|error| {
        let key = "the passphrase";
        let store = "the private key".to_owned();
        match error {
            OpenError::Format(cause) => Error::InvalidStore { store, cause },
            _ if passphrase.is_some() => Error::WrongPassword { key, store },
            _ => Error::MissingPassword { key, store },
        }
    })?;
    store.keys.into_iter().next().ok_or(Error::NoPrivateKey)
}

/// Decrypts a PKCS#8 key. It is wrapped in a PKCS12 store because that parser supports all common encryption schemes.
fn decrypt(key: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, OpenError> {
    let password = password.ok_or(OpenError::KeyPassword)?;
    let archive = decode_pkcs12(&store_of_encrypted_key(key), password);
    let archive = archive.map_err(|error| match error {
        Pkcs12Error::UnsupportedEncryptionScheme | Pkcs12Error::InvalidParameters => {
            OpenError::Format(FormatError::UnsupportedEncryption)
        }
        _ => OpenError::KeyPassword,
    })?;
    let key = archive.keys.first().ok_or(OpenError::KeyPassword)?;
    Ok(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into())
}
