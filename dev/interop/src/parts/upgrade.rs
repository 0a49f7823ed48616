//! Upgrades three nodes of the previous release one at a time and rolls them back, under load from Apache Kafka's
//! clients. No acknowledged record may be lost or duplicated, and no client may fail or stall.

mod production;

use std::path::Path;

use super::prerequisites;
use super::quorum::cluster::{Cluster, Roles, run_tool};
use super::replace::{self, Load, NODES, PROPERTIES, Workload};
use super::server::{End, Vendor, milena};

/// Names the binary of the previous release.
pub const PREVIOUS_BIN: &str = "MILENA_PREVIOUS_BIN";
/// The number of records by which each client must advance between restarts.
const RECORDS_BETWEEN: u64 = 300;

pub fn run() -> Result<(), String> {
    let Some(previous) = std::env::var_os(PREVIOUS_BIN) else {
        return Err(prerequisites::not_run(format!(
            "{PREVIOUS_BIN} does not name the binary of the previous release"
        )));
    };
    let previous = Path::new(&previous);
    // Until a release sets its version, both binaries report the same one.
    let read = |path: &Path| std::fs::read(path).map_err(|e| format!("{}: {e}", path.display()));
    if read(previous)? == read(&milena()?)? {
        return Err(format!("{PREVIOUS_BIN} names the binary under test"));
    }
    prerequisites::programs(&["openssl"])?;
    println!("  from {} to {}", version(previous)?, version(&milena()?)?);
    println!("  with TLS, separate controllers and a bucket:");
    production::run(previous)?;
    println!("  with three combined nodes:");
    let nodes = NODES.map(|id| (id, Vendor::Milena, Roles::Both));
    let mut cluster = Cluster::new(true, &nodes).with(PROPERTIES);
    for id in NODES {
        cluster.set_binary(id, Some(previous));
    }
    let mut workload = replace::start(&mut cluster, &Load::small())?;
    let result = upgrade_and_roll_back(&mut cluster, &mut workload, previous);
    result.map_err(|reason| cluster.report(&reason))
}

fn upgrade_and_roll_back(
    cluster: &mut Cluster,
    workload: &mut Workload,
    previous: &Path,
) -> Result<(), String> {
    workload.wait_for_progress(RECORDS_BETWEEN)?;
    // After a kill, each release must recover the files that the other has left.
    for end in [End::Clean, End::Killed] {
        roll(cluster, workload, None, end)?;
        roll(cluster, workload, Some(previous), end)?;
    }
    println!("    {}", workload.end()?);
    Ok(())
}

/// Restarts every node with another binary, or with the one under test.
fn roll(
    cluster: &mut Cluster,
    workload: &mut Workload,
    binary: Option<&Path>,
    end: End,
) -> Result<(), String> {
    let version = release_name(binary);
    for id in NODES {
        cluster.set_binary(id, binary);
        replace::restart(cluster, id, end)?;
        workload.wait_for_progress(RECORDS_BETWEEN)?;
        let progress = workload.request("progress")?;
        println!("    node {id} runs {version} ({end:?}): {progress}");
    }
    Ok(())
}

fn release_name(binary: Option<&Path>) -> &'static str {
    binary.map_or("the new release", |_| "the previous release")
}

fn version(binary: &Path) -> Result<String, String> {
    let output = run_tool(binary, "--version", &[], "");
    let output = output.map_err(|error| format!("{}: {error}", binary.display()))?;
    Ok(output.out.trim().to_owned())
}
