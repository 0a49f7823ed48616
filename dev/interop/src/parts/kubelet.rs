//! The image, the Helm chart and Strimzi on real kubelets. The cluster and the checks are in `dev/interop/kubelet`, and
//! the chart's scenarios in `dev/interop/helm`.

use std::path::Path;
use std::process::Command;

use milena_xtask::release::run_checked;

use super::server::milena;
use super::{java, prerequisites};

/// Selects checks or scenarios by their names, separated by spaces.
const SELECTED: &str = "MILENA_KUBELET_CHECKS";
/// Names a checkout of Strimzi in which its operators are built. Their jars are not published.
const STRIMZI_DIR: &str = "MILENA_STRIMZI_DIR";
/// The prefix of the cluster's directories. Its disks need direct I/O, which a file system in memory lacks.
const HOME: &str = "/var/tmp/milena-kubelet";

pub fn run() -> Result<(), String> {
    let checks = selected().map_or_else(all_checks, Ok)?;
    with_cluster(|| {
        let has_failed = |check: &String| {
            println!("  {check}");
            run_checked(&mut script(&format!("checks/{check}"))).is_err()
        };
        match Vec::from_iter(checks.into_iter().filter(has_failed)).join(", ") {
            failed if failed.is_empty() => Ok(()),
            failed => Err(format!("these checks failed: {failed}")),
        }
    })
}

pub fn run_scenarios() -> Result<(), String> {
    with_cluster(|| {
        let mut command = Command::new(format!("{}/bin/inside-uncached", cluster_dir()));
        command.args(["python3", "-B"]);
        command.arg(java::root().join("dev/interop/helm/scenarios.py"));
        run_checked(command.arg(milena()?).args(selected().unwrap_or_default()))
    })
}

pub fn run_strimzi() -> Result<(), String> {
    let Some(strimzi) = std::env::var_os(STRIMZI_DIR) else {
        return Err(prerequisites::not_run(format!(
            "{STRIMZI_DIR} does not name a directory with the jars of Strimzi's operators"
        )));
    };
    check_machine()?;
    let strimzi =
        std::fs::canonicalize(strimzi).map_err(|error| format!("{STRIMZI_DIR}: {error}"))?;
    // An overlay's upper directory cannot be in every file system that temporary files can.
    let images = tempfile::tempdir_in("/var/tmp").map_err(|error| error.to_string())?;
    let images = images.path();
    let _lock = java::lock("kubelet")?;
    run_checked(
        script("strimzi/images")
            .arg("base")
            .arg(&strimzi)
            .arg(images),
    )?;
    run_checked(
        script("strimzi/images")
            .arg("milena")
            .arg(milena()?)
            .arg(images),
    )?;
    with_image(&images.join("base.tar"), || {
        run_checked(script("cluster").arg("load").arg(images.join("milena.tar")))?;
        let steps = selected().unwrap_or_default();
        run_checked(script("strimzi/scenarios").arg(&strimzi).args(steps))
    })
}

fn check_machine() -> Result<(), String> {
    prerequisites::root()?;
    if !Path::new("/sys/fs/cgroup/memory").is_dir() {
        return Err(prerequisites::not_run("the kubelets need cgroups v1"));
    }
    Ok(())
}

/// Builds the image, and runs a test while a cluster with that image is up.
fn with_cluster(test: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    check_machine()?;
    let temp_dir = milena_testkit::temp_dir();
    let _lock = java::lock("kubelet")?;
    let binary = milena()?;
    let archive = temp_dir.path().join("milena.tar");
    let mut build = Command::new(java::root().join("docker/image"));
    build.arg("--debug").arg("--binary").arg(&binary);
    run_checked(build.arg("--tools").arg(&binary).arg(&archive))?;
    with_image(&archive, test)
}

fn with_image(archive: &Path, test: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    let result = run_checked(script("cluster").arg("up").arg(archive)).and_then(|()| test());
    let removed = run_checked(script("cluster").arg("down"));
    result.and(removed)
}

fn selected() -> Option<Vec<String>> {
    let names = std::env::var(SELECTED).ok()?;
    let names: Vec<String> = names.split_whitespace().map(str::to_owned).collect();
    (!names.is_empty()).then_some(names)
}

fn all_checks() -> Result<Vec<String>, String> {
    let dir = java::root().join("dev/interop/kubelet/checks");
    let entries = std::fs::read_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let names = entries.flatten().map(|entry| entry.file_name());
    let mut names: Vec<String> = names.map(|name| name.display().to_string()).collect();
    names.sort();
    Ok(names)
}

/// The directory is this process's own, so a cluster that the user has started is not taken down.
fn cluster_dir() -> String {
    format!("{HOME}-{}", std::process::id())
}

fn script(name: &str) -> Command {
    let mut command = Command::new(java::root().join("dev/interop/kubelet").join(name));
    let tools = std::env::var("CLUSTER_TOOLS").unwrap_or_else(|_| format!("{HOME}-tools"));
    command.env("CLUSTER_DIR", cluster_dir());
    command.env("CLUSTER_TOOLS", tools);
    command.current_dir(java::root());
    command
}
