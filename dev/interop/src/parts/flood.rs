//! Producers and consumers that are faster than capped links and disks.

use std::path::Path;
use std::process::Command;

use super::server::milena;
use super::{examples, java, prerequisites, python};

pub fn run() -> Result<(), String> {
    run_script("dev/interop/python/flood.py")
}

pub fn run_beside_kafka() -> Result<(), String> {
    for path in ["/dev/fuse", "/dev/loop-control", "/sys/fs/cgroup/memory"] {
        if !Path::new(path).exists() {
            return Err(prerequisites::not_run(format!("{path} is missing")));
        }
    }
    run_script("bench/overload")
}

fn run_script(path: &str) -> Result<(), String> {
    prerequisites::root()?;
    prerequisites::programs(&["ip", "tc", "unshare"])?;
    let mut script = Command::new(examples::python()?);
    script.arg("-B");
    script.arg(java::root().join(path));
    python::run(script.env("MILENA_BIN", milena()?))
}
