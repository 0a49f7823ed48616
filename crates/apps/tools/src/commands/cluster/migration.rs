//! `kafka-cluster finalize-migration`: finalizes the migration from ZooKeeper. Afterwards, the cluster cannot be rolled
//! back.
//!
//! The migration's marker blocks the feature upgrades while it is `true`. So the command first sets it to `false`,
//! which records that the upgrades are due, and deletes it after them. A cluster without the marker is never changed.

use std::time::Duration;

use milena_admin::controller;
use milena_base::ErrorCode;
use milena_cli::output::out;
use milena_client::{Client, Error};
use milena_metadata::{
    ConfigResource, ELR_VERSION, GROUP_VERSION, MetadataVersion, SHARE_VERSION, STREAMS_VERSION,
    TRANSACTION_VERSION, feature,
};
use milena_protocol::update_features_request::FeatureUpdateKey;
use milena_protocol::{Str, UpdateFeaturesRequest};
use milena_zk_migration::unfinished;

use crate::shared::config_resources;

/// Features that stay at level 0 until finalization, because ZooKeeper-mode brokers do not support them.
const FEATURES: [&str; 5] = [
    GROUP_VERSION,
    TRANSACTION_VERSION,
    SHARE_VERSION,
    STREAMS_VERSION,
    ELR_VERSION,
];
const UPGRADE: i8 = 1;
/// Retries are needed because a broker may not have applied the finalization yet.
const TRIES_MAX: usize = 50;
const PAUSE: Duration = Duration::from_millis(200);

pub async fn finalize(mut client: Client) -> Result<(), Error> {
    let kind = ConfigResource::BROKER;
    let name = "";
    let configs = config_resources::describe(&mut client, kind, name).await?;
    if !configs
        .iter()
        .any(|config| *config.name == *unfinished::KEY)
    {
        out(
            "There is nothing to finalize: no migration from ZooKeeper is in progress.\n"
                .to_owned(),
        );
        return Ok(());
    }

    config_resources::alter(&mut client, kind, name, [(unfinished::KEY, "false")], []).await?;
    out("The migration from ZooKeeper was finalized.\n".to_owned());
    let mut is_complete = true;
    for name in FEATURES {
        is_complete &= upgrade_feature(&mut client, name).await;
    }
    if is_complete {
        config_resources::alter(&mut client, kind, name, [], [unfinished::KEY]).await?;
    }
    Ok(())
}

/// Upgrades a feature to its level in a new cluster. Returns whether that succeeded.
async fn upgrade_feature(client: &mut Client, name: &'static str) -> bool {
    let version = MetadataVersion::LATEST_PRODUCTION;
    let level = feature(name).map_or(0, |feature| feature.default_level(version));
    let request = UpdateFeaturesRequest {
        timeout_ms: client.request_timeout_ms(),
        feature_updates: vec![FeatureUpdateKey {
            feature: Str::from_static(name),
            max_version_level: level,
            upgrade_type: UPGRADE,
            ..FeatureUpdateKey::default()
        }],
        validate_only: false,
    };
    let mut tries = 0;
    loop {
        let result = controller::call(client, "updateFeatures", &request, |response| {
            Error::check(response.error_code, response.error_message.as_deref())?;
            let mut results = response.results.iter();
            results.try_for_each(|r| Error::check(r.error_code, r.error_message.as_deref()))
        });
        match result.await {
            Ok(()) => {
                out(format!("{name} was upgraded to {level}.\n"));
                return true;
            }
            Err(error)
                if error.code() == Some(ErrorCode::InvalidUpdateVersion) && tries < TRIES_MAX =>
            {
                tries += 1;
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => {
                out(format!(
                    "{name} was not upgraded: {error}. Upgrade it later: kafka-features.sh upgrade --feature \
                     {name}={level}\n"
                ));
                return false;
            }
        }
    }
}
