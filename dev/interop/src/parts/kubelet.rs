//! The image and the Helm chart on real kubelets. The cluster and the checks are in `dev/interop/kubelet`.

use std::process::Command;

use milena_xtask::release::run_checked;

use super::server::milena;
use super::{image, java};

/// Selects checks by their names, separated by spaces.
const SELECTED: &str = "MILENA_KUBELET_CHECKS";
/// The prefix of the cluster's directories. Its disks need direct I/O, which a file system in memory lacks.
const HOME: &str = "/var/tmp/milena-kubelet";

pub fn run() -> Result<(), String> {
    if !image::is_root() {
        return Ok(());
    }
    let checks = checks()?;
    let temp_dir = milena_testkit::temp_dir();
    let _lock = java::lock("kubelet")?;
    let (binary, archive) = (milena()?, temp_dir.path().join("milena.tar"));
    let mut build = Command::new(java::root().join("docker/image"));
    build.arg("--debug").arg("--binary").arg(&binary);
    run_checked(build.arg("--tools").arg(&binary).arg(&archive))?;
    let failed = run_checked(script("cluster").arg("up").arg(&archive)).map(|()| {
        let has_failed = |check: &String| {
            println!("  {check}");
            run_checked(&mut script(&format!("checks/{check}"))).is_err()
        };
        Vec::from_iter(checks.into_iter().filter(has_failed))
    });
    run_checked(script("cluster").arg("down"))?;
    match failed?.join(", ") {
        failed if failed.is_empty() => Ok(()),
        failed => Err(format!("these checks failed: {failed}")),
    }
}

fn checks() -> Result<Vec<String>, String> {
    if let Ok(selected) = std::env::var(SELECTED) {
        return Ok(selected.split_whitespace().map(str::to_owned).collect());
    }
    let dir = java::root().join("dev/interop/kubelet/checks");
    let entries = std::fs::read_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name());
    let mut names: Vec<String> = names.map(|name| name.display().to_string()).collect();
    names.sort();
    Ok(names)
}

fn script(name: &str) -> Command {
    let mut command = Command::new(java::root().join("dev/interop/kubelet").join(name));
    // The directory is this process's own, so a cluster that the user has started is not taken down.
    let dir = format!("{HOME}-{}", std::process::id());
    let tools = std::env::var("CLUSTER_TOOLS").unwrap_or_else(|_| format!("{HOME}-tools"));
    command.env("CLUSTER_DIR", dir).env("CLUSTER_TOOLS", tools);
    command.current_dir(java::root());
    command
}
