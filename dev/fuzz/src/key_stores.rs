//! Fuzzes a JKS, JCEKS, PKCS #12 or PEM file as a key store and as a trust store. The input has three parts: the
//! store's password, the key's password and the file. Without a store password, the digest of a JKS or JCEKS file is not
//! checked, so mutations reach its entries.

use std::path::Path;

use milena_tls::Stores;

use crate::parts;

const DIR: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../crates/security/tls/tests/stores"
);
/// The store's password, the key's password and the file.
const STORES: &[[&str; 3]] = &[
    ["", "", "alice.pem"],
    ["", "", "server.pem"],
    ["", "secret", "server-encrypted-new.pem"],
    ["", "secret", "server-encrypted-old.pem"],
    ["", "secret", "keytool.jks"],
    ["", "other1", "server.jks"],
    ["", "other1", "server.jceks"],
    ["", "", "trust.jks"],
    ["secret", "", "trust.jks"],
    ["secret", "", "server-old.p12"],
    ["secret", "", "trust-openssl.p12"],
];

pub fn seeds() -> Vec<Vec<u8>> {
    let seed = |[store_password, key_password, name]: &[&str; 3]| {
        let file = std::fs::read(Path::new(DIR).join(name)).expect(name);
        parts::join(&[
            store_password.as_bytes(),
            key_password.as_bytes(),
            &file[..],
        ])
    };
    STORES.iter().map(seed).collect()
}

pub fn open(input: &[u8]) -> bool {
    let [store_password, key_password, file] = parts::split(input);
    let settings = |name: &str| {
        let value = match name {
            "ssl.keystore.password" | "ssl.truststore.password" => store_password,
            "ssl.key.password" => key_password,
            "ssl.keystore.location" | "ssl.truststore.location" => b"store",
            _ => return None,
        };
        (!value.is_empty()).then(|| String::from_utf8_lossy(value).into_owned())
    };
    let read = |_: &Path| Ok(file.to_vec());

    let stores = Stores::default().with_trust_store(&settings, &read);
    stores.with_key_store(&settings, &read).is_ok()
}
