//! Directories that contain secrets, which only their owner and group may open.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

/// The private directories of this process, one for each node.
static ALL: RwLock<Vec<PrivateDir>> = RwLock::new(Vec::new());

/// The owner and group of a private directory's files.
#[derive(Clone)]
pub struct PrivateDir {
    dir: PathBuf,
    user: u32,
    group: u32,
}

/// Makes a directory's files private: the existing ones, and those that this process creates later.
pub fn register(dir: &Path) -> io::Result<()> {
    let owner = fs::metadata(dir)?;
    let private = PrivateDir {
        dir: dir.to_path_buf(),
        user: owner.uid(),
        group: owner.gid(),
    };
    let mut all = ALL.write().unwrap_or_else(PoisonError::into_inner);
    all.retain(|other| other.dir != dir);
    all.push(private.clone());
    drop(all);
    let mut result = Ok(());
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_file() && !private.is_restricted(&metadata) {
            let restricted = File::open(entry.path()).and_then(|file| private.restrict(&file));
            // A failure on another user's file must not leave the remaining files readable.
            result = result.and(restricted);
        }
    }
    result
}

/// The private directory that contains this file, if any.
pub fn containing(file: &Path) -> Option<PrivateDir> {
    let dir = file.parent()?;
    let all = ALL.read().unwrap_or_else(PoisonError::into_inner);
    all.iter().find(|private| private.dir == dir).cloned()
}

impl PrivateDir {
    fn is_restricted(&self, file: &Metadata) -> bool {
        let owner = (file.uid(), file.gid());
        file.mode() & 0o777 == shared_mode(file) && owner == (self.user, self.group)
    }

    /// Assigns a file to the directory's owner and group, as far as this process is permitted, and removes all other
    /// access. The group gets the owner's permissions, so that another program in the group can use the file.
    pub fn restrict(&self, file: &File) -> io::Result<()> {
        let metadata = file.metadata()?;
        if self.is_restricted(&metadata) {
            return Ok(());
        }
        if fchown(file, Some(self.user), Some(self.group)).is_err() {
            // Only root can change a file's owner, but this user may be a member of the group.
            let _ = fchown(file, None, Some(self.group));
        }
        let mode = shared_mode(&metadata);
        if metadata.mode() & 0o777 == mode {
            // Only the owner may set a file's permissions, and the owner may be another user in the group.
            return Ok(());
        }
        file.set_permissions(Permissions::from_mode(mode))
    }
}

/// The owner's permissions, copied to the group.
fn shared_mode(file: &Metadata) -> u32 {
    let owner_bits = file.mode() & 0o600;
    owner_bits | owner_bits >> 3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, OpenMode, OsDisk, replace};

    #[test]
    fn files_of_a_private_directory_are_for_its_owner_and_group() {
        let root = tempfile::tempdir().expect("a directory");
        let path = |name: &str| root.path().join(name);
        let mode_of = |name: &str| fs::metadata(path(name)).expect("a file").mode() & 0o777;
        for (name, mode) in [("old", 0o644), ("done", 0o444)] {
            fs::write(path(name), "x").expect("written");
            fs::set_permissions(path(name), Permissions::from_mode(mode)).expect("set");
        }
        OsDisk.make_private(root.path()).expect("it is ours");
        OsDisk
            .open(&path("new"), OpenMode::Create)
            .expect("it can be made");
        replace(&OsDisk, &path("small"), b"x").expect("it can be made");
        let all = ["old", "done", "new", "small"].map(mode_of);
        assert_eq!(all, [0o660, 0o440, 0o660, 0o660]);
    }
}
