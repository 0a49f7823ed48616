//! Tests of the stores and their settings. They use only loopback endpoints and static credentials.

mod conformance;
mod mock;
mod s3;
mod servers;
mod settings;
mod threads;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use milena_config::{NodeConfig, Properties};
use milena_object_store::{OpenError, Opened, Settings};
use milena_tiered::Store;

const SECRET: &str = "dmVyeS1zZWNyZXQta2V5";

/// Remote storage, and its store without the gate.
struct Fixture {
    opened: Opened,
    store: Arc<dyn Store>,
}

impl Deref for Fixture {
    type Target = Opened;

    fn deref(&self) -> &Opened {
        &self.opened
    }
}

fn config(lines: &str) -> NodeConfig {
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
         controller.quorum.voters=1@127.0.0.1:9093\n{lines}"
    );
    let properties = Properties::parse(text.as_bytes()).unwrap();
    NodeConfig::from_properties(&properties).unwrap().0
}

fn open_with(lines: &str, variables: &[(&str, &str)]) -> Result<Fixture, OpenError> {
    let all = variables
        .iter()
        .chain(&[("AWS_EC2_METADATA_DISABLED", "true")]);
    let environment: BTreeMap<_, _> = all
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect();
    let settings = Settings::of(&config(lines), &environment)?;
    let store = settings.store()?;
    let opened = Opened::new(settings, Default::default, || {})?;
    Ok(Fixture { opened, store })
}

fn open(lines: &str) -> Fixture {
    open_with(lines, &[]).unwrap_or_else(|error| panic!("{error}"))
}

fn s3_lines(port: u16, bucket: &str) -> String {
    format!(
        "remote.storage.url=s3://{bucket}/kafka\nremote.storage.option.endpoint=http://127.0.0.1:{port}\n\
         remote.storage.option.access_key_id=tester\nremote.storage.option.secret.access.key={SECRET}\n\
         remote.storage.option.part_bytes=5242880\n"
    )
}

/// The key prevents a search for other credentials.
fn gcs_lines(port: u16) -> String {
    format!(
        "remote.storage.url=gs://bucket\nremote.storage.option.endpoint=http://127.0.0.1:{port}\n\
         remote.storage.option.service_account_key=\
         {{\"private_key\":\"\",\"private_key_id\":\"\",\"client_email\":\"\",\"disable_oauth\":true}}\n"
    )
}
