//! The server's properties file. A file that the user has put at its path is read and never written.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use milena_config::Properties;
use milena_tools::settings;

use crate::variables::{Environment, Image, Keys, get};
use crate::{hidden_volumes, samples};

pub const DIR: &str = "/opt/kafka/config";
pub const NAME: &str = "server.properties";
/// The path in Confluent's image. In ours, it is a link to the server's file.
pub const CONFLUENT_FILE: &str = "/etc/kafka/kafka.properties";
pub const BITNAMI_FILE: &str = "/opt/bitnami/kafka/config/server.properties";
const FIRST_LINE: &str = "# milena container rewrites this file at each start.\n";
/// The first line that earlier releases wrote. Their file may still be on a volume.
const OLD_FIRST_LINE: &str = "# milena container writes this file anew at each start.\n";
/// The file contains passwords.
const MODE: u32 = 0o600;
/// wurstmeister's image sets these keys regardless of its file.
pub const REPLACED_BY_WURSTMEISTER: [&str; 4] = ["broker.id", "log.dir", "log.dirs", "port"];

/// Returns the paths for the server's file. A later one is used if the earlier ones are taken or read-only.
fn paths() -> [PathBuf; 3] {
    let temporary = std::env::temp_dir();
    [
        Path::new(DIR).join(NAME),
        temporary.join(NAME),
        temporary.join("milena-server.properties"),
    ]
}

/// Only the first line identifies our file: tools such as Ansible and Helm write sorted, private files too.
fn is_generated(path: &Path) -> bool {
    fs::read(path).is_ok_and(|text| {
        [FIRST_LINE, OLD_FIRST_LINE]
            .iter()
            .any(|line| text.starts_with(line.as_bytes()))
    })
}

/// Whether the entry point or the image has put this file there.
pub fn is_ours(path: &Path) -> bool {
    is_generated(path) || fs::read(path).is_ok_and(|text| samples::is_unchanged(&text))
}

/// Returns the file that the running server was started with.
pub fn find_generated() -> Option<PathBuf> {
    paths().into_iter().find(|path| is_generated(path))
}

/// Returns the file that Confluent's `configure` step wrote, including later edits.
pub fn find_configured() -> Option<PathBuf> {
    let path = Path::new(CONFLUENT_FILE);
    is_generated(path)
        .then(|| path.to_owned())
        .or_else(find_generated)
}

/// `sed -i` replaces the link with a copy, which would be stale at the container's next start.
pub fn restore_confluent_link() {
    let path = Path::new(CONFLUENT_FILE);
    if !path.is_symlink() && is_generated(path) {
        // Only a user who could replace the link gets here, and the same permission restores it.
        let _ = fs::remove_file(path).and_then(|()| symlink(Path::new(DIR).join(NAME), path));
    }
}

/// A file in a directory that this user cannot search counts as present. Reading it then fails, which is safer than a
/// start without the user's listeners and ACLs.
fn may_exist(path: &Path) -> bool {
    is_present(path.try_exists())
}

fn is_present(exists: io::Result<bool>) -> bool {
    exists.unwrap_or_else(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

/// Returns the user's file at the server's path.
pub fn user_file() -> Option<PathBuf> {
    let [path, ..] = paths();
    (may_exist(&path) && !is_ours(&path)).then_some(path)
}

/// Returns the user's files at the paths of this image. The first one is used.
pub fn user_files(image: Image) -> Vec<PathBuf> {
    if image == Image::Wurstmeister {
        return user_file().into_iter().collect();
    }
    let paths = image.mounted_files().iter().map(PathBuf::from);
    paths
        .filter(|path| may_exist(path) && !is_ours(path))
        .collect()
}

/// Returns the file that disables the variables. In bitnami's image, that is one below `/bitnami`.
pub fn replacing_variables(image: Image) -> Option<PathBuf> {
    let used = user_files(image).into_iter().next();
    used.filter(|path| path.starts_with(hidden_volumes::BITNAMI))
}

/// Fails if bitnami's `KAFKA_MOUNTED_CONF_DIR` names a directory whose file would be ignored, because the node would
/// start without the user's listeners and ACLs.
pub fn check_mounted_dir(environment: &Environment) -> Result<(), String> {
    let Some(dir) = get(environment, "KAFKA_MOUNTED_CONF_DIR") else {
        return Ok(());
    };
    let path = Path::new(dir).join(NAME);
    let known = Image::Bitnami.mounted_files();
    if may_exist(&path) && !known.iter().any(|known| path == Path::new(known)) {
        return Err(format!(
            "KAFKA_MOUNTED_CONF_DIR is not supported: mount {} at {}, and remove the variable",
            path.display(),
            known[0]
        ));
    }
    Ok(())
}

/// Reads a properties file, without resolving config providers.
pub fn read(path: &Path) -> Result<Keys, String> {
    Ok(settings::read(path)?.as_map().clone())
}

/// Returns the keys of the file that the user has mounted or copied into the image.
pub fn user_keys(image: Image) -> Result<Keys, String> {
    let Some(path) = user_files(image).into_iter().next() else {
        return Ok(Keys::new());
    };
    let mut keys = read(&path)?;
    samples::retain_changes(&fs::read(&path).unwrap_or_default(), &mut keys);
    if image == Image::Wurstmeister {
        keys.retain(|key, _| !REPLACED_BY_WURSTMEISTER.contains(&key.as_str()));
    }
    Ok(keys)
}

/// Creates a file that only its owner can read. Fails if the path exists.
pub fn create_private(path: &Path) -> io::Result<fs::File> {
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true).mode(MODE).open(path)
}

/// Like [`create_private`], but the file appears only with its content. Without its first line, the next start would
/// take it for the user's file.
fn create_atomically(
    path: &Path,
    write: impl FnOnce(&mut fs::File) -> io::Result<()>,
) -> io::Result<()> {
    if path.symlink_metadata().is_ok() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    let staged = path.with_extension("milena-tmp");
    // If this fails, so does the creation.
    let _ = fs::remove_file(&staged);
    let mut file = create_private(&staged)?;
    write(&mut file)?;
    file.sync_all()?;
    fs::rename(&staged, path)
}

/// Writes the server's file, and returns its path.
pub fn write(keys: &Keys) -> Result<PathBuf, String> {
    write_to_first(&paths(), keys)
}

/// Writes to the first path that is free or holds our own earlier file.
pub fn write_to_first(paths: &[PathBuf], keys: &Keys) -> Result<PathBuf, String> {
    let text = FIRST_LINE.to_owned() + &Properties::from_iter(keys).to_text();
    let mut errors = Vec::new();
    for path in paths {
        if is_ours(path) {
            // If this fails, so does the creation.
            let _ = fs::remove_file(path);
        }
        match create_atomically(path, |file| file.write_all(text.as_bytes())) {
            Ok(()) => return Ok(path.clone()),
            Err(error) => errors.push(format!("{}: {error}", path.display())),
        }
    }
    Err(errors.join("; "))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::variables::pairs;

    #[test]
    fn only_our_own_file_is_replaced() {
        let temp = tempfile::tempdir().unwrap();
        let paths = ["sorted", "link", "free"].map(|name| temp.path().join(name));
        let user_text = "auto.create.topics.enable=false\nlog.dirs=/data\nlog.retention.ms=-1\n";
        fs::write(&paths[0], user_text).unwrap();
        fs::set_permissions(&paths[0], fs::Permissions::from_mode(0o600)).unwrap();
        symlink("missing", &paths[1]).unwrap();
        for keys in ["a=1", "b=2"] {
            assert_eq!(write_to_first(&paths, &pairs(keys)), Ok(paths[2].clone()));
            let written = fs::read_to_string(&paths[2]).unwrap();
            assert_eq!(written, format!("{FIRST_LINE}{keys}\n"));
        }
        assert!(write_to_first(&paths[..2], &Keys::new()).is_err());
        assert_eq!(fs::read_to_string(&paths[0]).unwrap(), user_text);
        assert!(paths[1].is_symlink());
    }

    #[test]
    fn a_failed_write_does_not_block_the_next_one() {
        let temp = tempfile::tempdir().unwrap();
        let paths = [temp.path().join(NAME)];
        create_atomically(&paths[0], |_| Err(io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!(write_to_first(&paths, &pairs("a=1")), Ok(paths[0].clone()));
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_in_an_inaccessible_directory_is_not_missing() {
        assert!(is_present(Err(io::ErrorKind::PermissionDenied.into())));
        assert!(!is_present(Err(io::ErrorKind::NotADirectory.into())));
        assert!(!is_present(Ok(false)));
    }

    #[test]
    fn a_file_in_another_mounted_directory_is_not_ignored() {
        let temp = tempfile::tempdir().unwrap();
        let environment = pairs(&format!("KAFKA_MOUNTED_CONF_DIR={}", temp.path().display()));
        assert_eq!(check_mounted_dir(&environment), Ok(()));
        fs::write(temp.path().join(NAME), "").unwrap();
        assert!(check_mounted_dir(&environment).is_err());
    }
}
