//! The thread that syncs and closes log files when descriptors run short, so that no append waits for that.

use std::sync::Once;

use super::limits::OpenFileBudget;
use super::thread;

/// Limits the files that logs keep open. All nodes of a process share the limit and the thread.
pub fn start(files: OpenFileBudget) {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let open_files = milena_disk::process_open_files();
        let closer = thread::spawn("file-closer", move || {
            loop {
                std::thread::park();
                open_files.close_excess();
            }
        });
        open_files.set_limits(files.logs, Box::new(move || closer.thread().unpark()));
    });
}
