//! Every key takes effect, is named in a warning, or is an error.

use std::collections::BTreeMap;

use milena_object_store::Settings;
use milena_tiered::storage::CompressionMode;

use crate::{SECRET, config, gcs_lines, open_with, s3_lines};

// Sees: remote.log.storage.manager.impl.prefix
#[test]
fn the_plugins_keys_take_effect_or_are_named() {
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/../../storage/tiered/testdata");
    let config = config(&format!(
        "remote.log.storage.system.enable=true\n\
         remote.log.storage.manager.impl.prefix=p.\n\
         remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager\n\
         p.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage\n\
         p.storage.root=/bucket\np.key.prefix=pre/\np.chunk.size=4194304\np.compression.enabled=true\n\
         p.compression.heuristic.enabled=TRUE\np.custom.metadata.fields.include=REMOTE_SIZE, OBJECT_KEY\n\
         p.upload.rate.limit.bytes.per.second=2000000\np.encryption.enabled=true\np.encryption.key.pair.id=a\n\
         p.encryption.key.pairs=a\np.encryption.key.pairs.a.public.key.file={keys}/public.pem\n\
         p.encryption.key.pairs.a.private.key.file={keys}/private.pem\n\
         p.fetch.chunk.cache.size=5\np.storage.aws.secret.access.key={SECRET}\nremote.storage.option.region=x"
    ));
    let settings = Settings::of(&config, &BTreeMap::new()).unwrap();
    let storage = &settings.storage;
    assert_eq!(settings.location(), "file:///bucket/pre/");
    assert_eq!(
        (storage.chunk_bytes, storage.compression),
        (4 << 20, CompressionMode::Heuristic)
    );
    assert_eq!(storage.upload_bytes_per_second.unwrap().get(), 2_000_000);
    assert!(storage.encryption.is_some() && storage.custom_fields.len() == 2);
    let named: Vec<_> = settings
        .warnings
        .iter()
        .map(|it| it.split(' ').next().unwrap())
        .collect();
    let expected = [
        "p.fetch.chunk.cache.size",
        "p.storage.aws.secret.access.key",
        "remote.storage.option.region",
    ];
    assert_eq!(named, expected);
    assert!(!settings.warnings.concat().contains(SECRET));
}

#[test]
fn wrong_settings_are_refused_without_secrets() {
    let with_secret = format!("remote.storage.url=s3://id:{SECRET}@bucket");
    let in_endpoint = format!("remote.storage.option.endpoint=http://id:{SECRET}@127.0.0.1");
    let misspelled = format!("remote.storage.option.secret={SECRET}");
    for (line, named) in [
        ("remote.storage.url=ftp://bucket", "must start with s3://"),
        ("remote.storage.url=file://relative", "absolute path"),
        ("remote.storage.url=s3:///prefix", "bucket name"),
        ("remote.storage.url=s3://bucket/a/../b", "key prefix"),
        (&with_secret, "only a bucket and a prefix"),
        (&in_endpoint, "without credentials"),
        (&misspelled, "remote.storage.option.secret is not an option"),
        (
            "remote.storage.option.proxy_url=http://127.0.0.1",
            "not an option",
        ),
        (
            "remote.storage.option.use_dualstack_endpoint=true",
            "not an option",
        ),
        ("remote.storage.option.region=a b", "not a region"),
        (
            "remote.storage.option.part_bytes=1",
            "must be a number from 5242880",
        ),
        (
            "remote.log.storage.manager.class.name=com.example.Manager",
            "cannot load com.example.Manager",
        ),
        ("rsm.config.storage.backend.class=x", "not both"),
        ("rsm.config.segment.format=iceberg", "only the format kafka"),
        ("rsm.config.chunk.size=0", "rsm.config.chunk.size"),
        ("rsm.config.compression.enabled=yes", "true or false"),
        (
            "rsm.config.encryption.enabled=true",
            "encryption.key.pair.id: it must be set",
        ),
    ] {
        let error = open_with(&(s3_lines(1, "bucket") + line), &[])
            .err()
            .expect(line)
            .0;
        assert!(
            error.contains(named) && !error.contains(SECRET),
            "{line}: {error}"
        );
    }
}

#[test]
fn variables_of_other_clients_take_effect_or_are_named() {
    let opened = open_with(&s3_lines(1, "bucket"), &[("AWS_PROFILE", "kafka")]).unwrap();
    assert!(opened.warnings[0].starts_with("AWS_PROFILE has no effect"));
    let mock = crate::mock::Mock::start();
    let text = format!(
        "AccountName=tester;AccountKey={SECRET};BlobEndpoint=http://127.0.0.1:{}",
        mock.port
    );
    let variables = [("AZURE_STORAGE_CONNECTION_STRING", text.as_str())];
    let opened = open_with("remote.storage.url=az://bucket", &variables).unwrap();
    assert!(opened.warnings.is_empty());
    drop(opened.block_on(opened.store.get("key", 1)));
    assert!(mock.state().requests[0].contains("authorization: sharedkey tester:"));
}

#[test]
fn a_configured_sas_token_precedes_azures_variables() {
    let mock = crate::mock::Mock::start();
    let endpoint = format!("http://127.0.0.1:{}", mock.port);
    let lines = format!(
        "remote.storage.url=az://bucket\nremote.storage.option.endpoint={endpoint}\n\
         remote.storage.option.account_name=tester\nremote.storage.option.sas_token=sig=configured"
    );
    let variables = [
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_AUTHORITY_HOST", endpoint.as_str()),
        ("AZURE_FEDERATED_TOKEN_FILE", "/dev/null"),
        ("AZURE_STORAGE_TOKEN", "bearer"),
    ];
    let opened = open_with(&lines, &variables).unwrap();
    drop(opened.block_on(opened.store.get("key", 1)));
    assert!(mock.state().requests[0].contains("sig=configured"));
}

#[test]
fn a_configured_sas_token_precedes_the_key_of_the_connection_variable() {
    let mock = crate::mock::Mock::start();
    let text = format!(
        "AccountName=tester;AccountKey={SECRET};BlobEndpoint=http://127.0.0.1:{}",
        mock.port
    );
    let variables = [("AZURE_STORAGE_CONNECTION_STRING", text.as_str())];
    let lines = "remote.storage.url=az://bucket\nremote.storage.option.sas_token=sig=configured";
    let opened = open_with(lines, &variables).unwrap();
    drop(opened.block_on(opened.store.get("key", 1)));
    assert!(mock.state().requests[0].contains("sig=configured"));
}

/// Opening a store sends no request. If it succeeded, the broker could act as the instance's account instead.
#[test]
fn googles_external_accounts_are_refused_with_the_alternatives() {
    let json = format!(r#"{{"type":"external_account","client_secret":"{SECRET}"}}"#);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &json).unwrap();
    let path = file.path().to_str().unwrap();
    let store = "remote.storage.url=gs://bucket\nremote.storage.option.endpoint=http://127.0.0.1:1";
    let with_option = |name: &str, value: &str| {
        open_with(
            &format!("{store}\nremote.storage.option.{name}={value}"),
            &[],
        )
    };
    for result in [
        with_option("service_account_key", &json),
        with_option("service_account", path),
        with_option("application_credentials", path),
        open_with(store, &[("GOOGLE_APPLICATION_CREDENTIALS", path)]),
    ] {
        let error = result.err().expect("the store must not open").0;
        assert!(error.contains("external_account credentials"), "{error}");
        assert!(!error.contains(SECRET), "{error}");
    }
}

#[test]
fn an_anonymous_write_to_gcs_has_no_token() {
    let mock = crate::mock::Mock::start();
    let lines = gcs_lines(mock.port) + "remote.storage.option.skip_signature=true";
    let opened = open_with(&lines, &[]).unwrap();

    let written = opened.block_on(opened.store.put("key", "value".into()));

    written.unwrap();
    assert!(!mock.state().requests[0].contains("authorization:"));
}
