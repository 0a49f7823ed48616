//! An offline command that runs as root would leave files that the service cannot open. They get the owner of the
//! node's directory instead.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use milena_cli::output::err;
use milena_config::NodeConfig;

/// Gives root's files in a node's directories to the directories' owners when it is dropped, so also after an error.
pub struct OwnershipGuard(Vec<OwnedDir>);

struct OwnedDir {
    node_dir: PathBuf,
    /// That directory, or the first of its ancestors that the command has to create.
    path: PathBuf,
    user: u32,
    group: u32,
}

impl OwnershipGuard {
    pub fn new(config: &NodeConfig) -> OwnershipGuard {
        let dirs = config.log_dirs().iter().map(PathBuf::as_path);
        let dirs = dirs.chain([config.metadata_log_dir()]);
        let is_root = rustix::process::geteuid().is_root();
        OwnershipGuard(
            dirs.filter(|_| is_root)
                .filter_map(OwnedDir::for_dir)
                .collect(),
        )
    }

    /// Creates the missing directories with their owners. An interrupted command drops no guard, so it would leave
    /// them to root, and the next command would take that for the operator's choice.
    pub fn create_dirs(&self) {
        for dir in self.0.iter().filter(|dir| !dir.node_dir.exists()) {
            // The command reports a failure to create the directory, and `drop` a failure to change its owner.
            let _ = dir.create();
        }
    }
}

impl OwnedDir {
    /// A directory that does not exist yet belongs to the owner of its nearest ancestor.
    fn for_dir(dir: &Path) -> Option<OwnedDir> {
        let dir = std::path::absolute(dir).ok()?;
        let missing = dir.ancestors().take_while(|path| !path.exists()).last();
        let (existing, path) = match missing {
            Some(missing) => (missing.parent()?, missing.to_owned()),
            None => (dir.as_path(), dir.canonicalize().ok()?),
        };
        let metadata = fs::metadata(existing).ok()?;
        let user = metadata.uid();
        let group = metadata.gid();
        (user != 0).then_some(OwnedDir {
            node_dir: dir,
            path,
            user,
            group,
        })
    }

    /// Creates the directories under another name, so that they never have their own without the right owner.
    fn create(&self) -> io::Result<()> {
        let missing = self.node_dir.ancestors().take_while(|path| !path.exists());
        for dir in Vec::from_iter(missing).into_iter().rev() {
            let unfinished = dir.with_added_extension("unfinished");
            // An interrupted command may have left it. Only an empty directory can be removed.
            let _ = fs::remove_dir(&unfinished);
            fs::create_dir(&unfinished)?;
            let created = self
                .apply(&unfinished)
                .and_then(|()| fs::rename(&unfinished, dir));
            if created.is_err() {
                fs::remove_dir(&unfinished)?;
                return created;
            }
        }
        Ok(())
    }

    /// Links are not followed, and a file with several names is left alone: it may also be outside of the directory.
    fn apply(&self, path: &Path) -> io::Result<()> {
        let metadata = match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found?,
        };
        if metadata.is_dir() {
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                if entry.file_name() != "lost+found" {
                    self.apply(&entry.path())?;
                }
            }
        }
        if metadata.uid() == 0 && (metadata.is_dir() || metadata.nlink() == 1) {
            lchown(path, Some(self.user), Some(self.group))?;
        }
        Ok(())
    }
}

impl Drop for OwnershipGuard {
    fn drop(&mut self) {
        for dir in &self.0 {
            if let Err(error) = dir.apply(&dir.path) {
                let user = dir.user;
                let group = dir.group;
                let path = dir.path.display();
                err(format_args!(
                    "Warning: cannot keep the owner of {path}: {error}. Run chown -R {user}:{group} on it.\n"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_directory_has_its_owner_even_if_the_command_is_interrupted() {
        let temp = tempfile::tempdir().unwrap();
        // Only root can give a file away.
        if lchown(temp.path(), Some(4242), Some(4243)).is_err() {
            return;
        }
        let dir = temp.path().join("new/data");
        let guard = OwnershipGuard(Vec::from_iter(OwnedDir::for_dir(&dir)));
        let leftover = temp.path().join("new.unfinished");
        fs::create_dir(&leftover).unwrap();
        guard.create_dirs();
        assert!(!leftover.exists());
        fs::create_dir_all(dir.join("t-0")).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().uid(), 4242);
    }

    #[test]
    fn new_files_get_the_owner_of_the_directory() {
        let temp = tempfile::tempdir().unwrap();
        // Only root can give a file away.
        if lchown(temp.path(), Some(4242), Some(4243)).is_err() {
            return;
        }
        let dir = temp.path().join("new/data");
        let outside = temp.path().join("outside");
        let guard = OwnershipGuard(Vec::from_iter(OwnedDir::for_dir(&dir)));
        fs::create_dir_all(dir.join("t-0")).unwrap();
        fs::write(dir.join("t-0/log"), "").unwrap();
        fs::write(&outside, "").unwrap();
        std::os::unix::fs::symlink(&outside, dir.join("link")).unwrap();
        drop(guard);
        let owner = |path: &Path| fs::metadata(path).map(|it| (it.uid(), it.gid())).unwrap();
        assert_eq!(owner(&temp.path().join("new")), (4242, 4243));
        assert_eq!(owner(&dir.join("t-0/log")), (4242, 4243));
        assert_eq!(owner(&outside).0, 0);
    }
}
