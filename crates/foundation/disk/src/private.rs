//! Directories whose files have secrets: nobody may open them but the owner and the group of the directory.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

/// Those of this process. There is one for each node.
static ALL: RwLock<Vec<Private>> = RwLock::new(Vec::new());

/// Whose the files of a directory are.
#[derive(Clone)]
pub struct Private {
    dir: PathBuf,
    user: u32,
    group: u32,
}

/// Keeps the files of a directory from others: those that are there, and those that this process makes from now on.
pub fn keep(dir: &Path) -> io::Result<()> {
    let owner = fs::metadata(dir)?;
    let private = Private {
        dir: dir.to_path_buf(),
        user: owner.uid(),
        group: owner.gid(),
    };
    let mut all = ALL.write().unwrap_or_else(PoisonError::into_inner);
    all.retain(|other| other.dir != dir);
    all.push(private.clone());
    drop(all);
    let mut done = Ok(());
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_file() && !private.fits(&metadata) {
            let taken = File::open(entry.path()).and_then(|file| private.take(&file));
            // One that is another user's does not leave the rest open.
            done = done.and(taken);
        }
    }
    done
}

/// Where this file lies in such a directory.
pub fn of(file: &Path) -> Option<Private> {
    let dir = file.parent()?;
    let all = ALL.read().unwrap_or_else(PoisonError::into_inner);
    all.iter().find(|private| private.dir == dir).cloned()
}

impl Private {
    fn fits(&self, file: &Metadata) -> bool {
        let owner = (file.uid(), file.gid());
        file.mode() & 0o777 == rights(file) && owner == (self.user, self.group)
    }

    /// Gives a file to the directory's owner and group, as far as this process may, and takes it from all others. The group may do
    /// what the owner may: another program of the group may go on with the file.
    pub fn take(&self, file: &File) -> io::Result<()> {
        let metadata = file.metadata()?;
        if self.fits(&metadata) {
            return Ok(());
        }
        if fchown(file, Some(self.user), Some(self.group)).is_err() {
            // Only root gives files away. The group may be one of this user's own.
            let _ = fchown(file, None, Some(self.group));
        }
        let wanted = rights(&metadata);
        if metadata.mode() & 0o777 == wanted {
            // Only its owner may set a file's rights, and that may be another user of the group.
            return Ok(());
        }
        file.set_permissions(Permissions::from_mode(wanted))
    }
}

/// The owner's, for the group as well.
fn rights(file: &Metadata) -> u32 {
    let owners = file.mode() & 0o600;
    owners | owners >> 3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, OpenMode, OsDisk, replace};

    #[test]
    fn files_of_a_private_directory_are_for_its_owner_and_group() {
        let root = tempfile::tempdir().expect("a directory");
        let path = |name: &str| root.path().join(name);
        let rights = |name: &str| fs::metadata(path(name)).expect("a file").mode() & 0o777;
        for (name, mode) in [("old", 0o644), ("done", 0o444)] {
            fs::write(path(name), "x").expect("written");
            fs::set_permissions(path(name), Permissions::from_mode(mode)).expect("set");
        }
        OsDisk.keep_private(root.path()).expect("it is ours");
        OsDisk
            .open(&path("new"), OpenMode::Create)
            .expect("it can be made");
        replace(&OsDisk, &path("small"), b"x").expect("it can be made");
        let all = ["old", "done", "new", "small"].map(rights);
        assert_eq!(all, [0o660, 0o440, 0o660, 0o660]);
    }
}
