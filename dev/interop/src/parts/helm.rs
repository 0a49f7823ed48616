//! The Helm chart's values, and one node with a stand-in kubelet. The test is in `dev/interop/helm`.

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
    let programs = prerequisites::from_conda("kubernetes", &PACKAGES, &PROGRAMS)?;
    python::run(command.arg(milena()?).arg(programs))
}
