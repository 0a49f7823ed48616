//! The functions that the `milena` binary provides, so that this crate does not depend on the server's crates.

use std::ffi::OsString;
use std::path::PathBuf;

use milena_base::Prng;
use milena_zk_migration::FindOldCluster;

/// The parts of the binary that the entry point calls.
#[derive(Clone, Copy)]
pub struct Binary {
    /// Runs one of Kafka's tools and returns its exit status.
    pub run_tool: fn(&str, Vec<OsString>) -> i32,
    /// Connects to a ZooKeeper.
    pub find_old_cluster: FindOldCluster,
    /// Returns a random seed from the operating system.
    pub seed: fn() -> std::io::Result<u64>,
}

/// Returns the path of the running binary.
pub(crate) fn path() -> Result<PathBuf, String> {
    std::env::current_exe().map_err(|error| format!("cannot locate this program: {error}"))
}

impl Binary {
    pub(crate) fn prng(self) -> Result<Prng, String> {
        let seed = (self.seed)().map_err(|error| format!("cannot read random bytes: {error}"))?;
        Ok(Prng::new(seed))
    }
}
