//! The Helm chart's values, and one node with a stand-in kubelet. The test is in `dev/interop/helm`.

use std::path::PathBuf;
use std::process::Command;

use super::server::milena;
use super::{java, prerequisites, python};

/// Helm is pinned, because 4.2.1 waits for its whole timeout whenever it deletes a hook.
const PACKAGES: [&str; 3] = ["kubernetes-helm=4.2.0", "kubernetes-server=1.34", "etcd"];
const PROGRAMS: [&str; 5] = [
    "helm",
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
];

/// The namespaces keep all traffic inside the test, and end all of its processes with it.
pub fn run() -> Result<(), String> {
    prerequisites::root()?;
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--mount-proc", "--kill-child"]);
    command.args(["python3", "-B"]);
    command.arg(java::root().join("dev/interop/helm/single.py"));
    python::run(command.arg(milena()?).arg(programs()?))
}

/// Returns the directory of Helm and the Kubernetes servers, which are installed from conda-forge once.
fn programs() -> Result<PathBuf, String> {
    let _lock = java::lock("kubernetes")?;
    let prefix = java::target_dir().join("kubernetes");
    let bin = prefix.join("bin");
    if !PROGRAMS.iter().all(|program| bin.join(program).exists()) {
        prerequisites::programs(&["micromamba"])?;
        let mut install = Command::new("micromamba");
        install.args(["create", "--yes", "--quiet", "--override-channels"]);
        install.args(["--channel", "conda-forge", "--prefix"]);
        python::run(install.arg(&prefix).args(PACKAGES))?;
    }
    Ok(bin)
}
