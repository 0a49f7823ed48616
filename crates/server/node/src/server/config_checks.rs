//! Everything that can refuse a node's configuration, apart from its ports and directories.
//!
//! An operator who replaces Apache Kafka must know that Milena accepts a file before the old server stops. A separate
//! list of checks would fall behind the server's, so the start and [`dry_run`] call the same functions. None of them
//! may write, lock or bind anything.

use std::sync::Arc;

use milena_auth::oauth::Refresher;
use milena_broker::settings::MemoryBudget;
use milena_broker::start::HostInfo;
use milena_config::{NodeConfig, Properties};
use milena_disk::OsDisk;
use milena_object_store::Opened;

use super::{ServerError, host_info, remote_storage};
use crate::observe::audit::AuditSettings;
use crate::observe::strimzi_agent::AgentSettings;
use crate::os::clock::Clock;
use crate::os::{limits, memory};
use crate::tls::certificates::Certificates;

/// What the node builds from its configuration before it binds a port.
pub(super) struct Checked {
    pub certificates: Certificates,
    pub budget: MemoryBudget,
    pub remote: Option<Opened>,
    pub agent: Option<AgentSettings>,
    pub audit: Option<AuditSettings>,
}

pub(super) fn check_config(
    config: &NodeConfig,
    unresolved_properties: Properties,
    clock: Clock,
) -> Result<Checked, ServerError> {
    let certificates = Certificates::read(config, unresolved_properties)?;
    let budget = memory::budget(config).map_err(ServerError::InvalidConfig)?;
    // Remote storage starts the first threads.
    memory::limit_arenas(budget, limits::cores());

    let audit = AuditSettings::read(|key| config.originals().get(key).map(String::as_str));
    Ok(Checked {
        certificates,
        budget,
        remote: remote_storage::open(config, clock, budget)?,
        agent: AgentSettings::read(config).map_err(ServerError::InvalidConfig)?,
        audit: audit.map_err(ServerError::InvalidConfig)?,
    })
}

/// Checks the local files from which OAuth and Kerberos credentials are refreshed.
pub(super) fn check_refreshers(refreshers: &[Arc<dyn Refresher>]) -> Result<(), ServerError> {
    for refresher in refreshers {
        milena_http_client::refresh::check(&**refresher)?;
    }
    Ok(())
}

/// Returns the error with which [`run_with`](super::run_with) would refuse this configuration. Another server may be
/// running with it.
pub fn dry_run(config: &NodeConfig, unresolved_properties: Properties) -> Result<(), ServerError> {
    let checked = check_config(config, unresolved_properties, Clock::start())?;

    let ports = config
        .listeners()
        .iter()
        .map(|listener| listener.endpoint.port);
    let host = HostInfo {
        ports: ports.collect(),
        ..host_info(config, &[], checked.budget, None)?
    };
    check_refreshers(&milena_broker::start::dry_run(config, &host, &OsDisk)?)
}
