//! `milena cluster-node DIR ID`: one node of a running local cluster.
//!
//! The node waits for a shared lock on the file that the supervisor has locked exclusively, and stops when it gets it.
//! The kernel releases the supervisor's lock even after SIGKILL, and this also works for a node that a user restarted
//! from another shell. The node keeps the shared lock until it exits, so the supervisor can wait for that.

use std::ffi::OsString;
use std::fs::TryLockError;
use std::io::ErrorKind;
use std::process::ExitCode;
use std::thread;

use rustix::process::{Signal, getpid, kill_process};

use super::cluster_files::{ClusterDir, with_path};

pub const COMMAND: &str = "cluster-node";
const USAGE: &str =
    "Restarts one node of a running local cluster.\n\nUSAGE: milena cluster-node DIR ID\n";

pub fn start(args: &[OsString]) -> ExitCode {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        milena_tools::print_help(USAGE);
        return ExitCode::SUCCESS;
    }
    match attach(args) {
        Ok(properties) => crate::server::start(vec![properties]),
        Err(reason) => {
            milena_tools::err(format_args!("milena {COMMAND}: {reason}\n"));
            ExitCode::FAILURE
        }
    }
}

/// Ties this process to the supervisor, and returns the node's properties file.
fn attach(args: &[OsString]) -> Result<OsString, String> {
    let usage = "expected the directory of a local cluster and a node id";
    let [dir, node] = args else {
        return Err(usage.into());
    };
    let node = node.to_str().and_then(|id| id.parse().ok()).ok_or(usage)?;
    let dir = ClusterDir(dir.into());
    let properties = dir.properties(node);
    properties.metadata().map_err(with_path(&properties))?;
    let lock = dir.open_lock()?;
    match lock.try_lock_shared() {
        Err(TryLockError::WouldBlock) => {}
        Err(TryLockError::Error(error)) => return Err(with_path(&dir.0)(error)),
        Ok(()) => return Err("the cluster is not running; start it with --nodes".into()),
    }
    // A paused node cannot watch the lock. If a sandbox denies this call, only that case is affected.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(Signal::CONT));
    let watch = move || {
        while lock
            .lock_shared()
            .is_err_and(|error| error.kind() == ErrorKind::Interrupted)
        {}
        std::mem::forget(lock);
        // A process may always signal itself.
        let _ = kill_process(getpid(), Signal::TERM);
    };
    let thread = thread::Builder::new().name("supervisor".into());
    thread
        .spawn(watch)
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    Ok(properties.into())
}
