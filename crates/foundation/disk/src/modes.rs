//! Tolerates file systems on which the mode of a file cannot be changed.
//!
//! SMB mounts and the Windows drives of WSL give all files the owner and mode of the mount, and refuse `chmod` with
//! various errors. No data depends on a mode, and a failed device also fails the next write. So a failure is only logged.

use std::io;
use std::path::Path;
use std::sync::Once;

/// Logs the first failure of this process to change a mode.
pub(crate) fn warn_if_refused(result: io::Result<()>, path: &Path) {
    static WARNING: Once = Once::new();

    if let Err(error) = result {
        WARNING.call_once(|| {
            tracing::warn!(
                "cannot change the mode of {}: {error}. The options of the mount decide who can open such files",
                path.display()
            );
        });
    }
}
