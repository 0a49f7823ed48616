//! The server's properties file. A file that the user has put in its place is read and never written.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use milena_tools::settings;

use super::bitnami_volume;
use super::variables::{Image, Keys, literal, properties_text};

pub const DIR: &str = "/opt/kafka/config";
const NAME: &str = "server.properties";
const FIRST_LINE: &str = "# milena container writes this file anew at each start.\n";
/// For nobody but the server's user: passwords stand in it.
const MODE: u32 = 0o600;
/// wurstmeister's image sets these whatever its file says.
const ALWAYS_SET: [&str; 4] = ["broker.id", "log.dir", "log.dirs", "port"];

/// The places for the server's file. A later one is used if the earlier ones are taken or read-only.
fn places() -> [PathBuf; 3] {
    let temporary = std::env::temp_dir();
    [
        Path::new(DIR).join(NAME),
        temporary.join(NAME),
        temporary.join("milena-server.properties"),
    ]
}

/// Only the first line identifies our file: tools such as Ansible and Helm write sorted, private files too.
fn is_ours(path: &Path) -> bool {
    fs::read(path).is_ok_and(|text| text.starts_with(FIRST_LINE.as_bytes()))
}

/// The file that the running server was started with.
pub fn written() -> Option<PathBuf> {
    places().into_iter().find(|path| is_ours(path))
}

/// The file that the user has in the server's place.
pub fn of_user() -> Option<PathBuf> {
    let [path, ..] = places();
    (path.exists() && !is_ours(&path)).then_some(path)
}

/// Returns the user's files at the places of this image. The first one is used.
pub fn of_image(image: Image) -> Vec<PathBuf> {
    if image == Image::Wurstmeister {
        return of_user().into_iter().collect();
    }
    let paths = image.mounted_files().iter().map(PathBuf::from);
    paths.filter(|path| path.exists()).collect()
}

/// Returns the file that turns the variables off. In bitnami's image, that is one below `/bitnami`.
pub fn replacing_variables(image: Image) -> Option<PathBuf> {
    let used = of_image(image).into_iter().next();
    used.filter(|path| path.starts_with(bitnami_volume::ROOT))
}

/// Returns the user's files that are not read under this image's rules.
pub fn ignored(image: Image) -> Vec<PathBuf> {
    let used = of_image(image).into_iter().next();
    let mut all = [Image::Wurstmeister, Image::Bitnami, Image::Apache]
        .map(of_image)
        .concat();
    all.retain(|path| Some(path) != used.as_ref());
    all
}

/// The keys of the file that the user has mounted, or copied into the image.
pub fn mounted(image: Image) -> Result<Keys, String> {
    let Some(path) = of_image(image).into_iter().next() else {
        return Ok(Keys::new());
    };
    let properties = settings::read(&path)?;
    let keys = properties.iter();
    let mut keys: Keys = keys
        .map(|(key, value)| (key.to_string(), literal(value)))
        .collect();
    if image == Image::Wurstmeister {
        keys.retain(|key, _| !ALWAYS_SET.contains(&key.as_str()));
    }
    Ok(keys)
}

pub fn write(keys: &Keys) -> Result<PathBuf, String> {
    write_to_first(&places(), keys)
}

/// Writes to the first place that is free or holds our own earlier file.
fn write_to_first(places: &[PathBuf], keys: &Keys) -> Result<PathBuf, String> {
    let text = FIRST_LINE.to_owned() + &properties_text(keys);
    let mut errors = Vec::new();
    for path in places {
        if is_ours(path) {
            // If this fails, so does the creation.
            let _ = fs::remove_file(path);
        }
        let mut options = fs::OpenOptions::new();
        let file = options.write(true).create_new(true).mode(MODE).open(path);
        match file.and_then(|mut file| file.write_all(text.as_bytes())) {
            Ok(()) => return Ok(path.clone()),
            Err(error) => errors.push(format!("{}: {error}", path.display())),
        }
    }
    Err(errors.join("; "))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::super::variables::pairs;
    use super::*;

    #[test]
    fn only_our_own_file_is_replaced() {
        let home = tempfile::tempdir().expect("a directory");
        let places = ["sorted", "link", "free"].map(|name| home.path().join(name));
        let users = "auto.create.topics.enable=false\nlog.dirs=/data\nlog.retention.ms=-1\n";
        fs::write(&places[0], users).expect("it is written");
        fs::set_permissions(&places[0], fs::Permissions::from_mode(0o600)).expect("it is set");
        symlink("missing", &places[1]).expect("it is linked");
        for keys in ["a=1", "b=2"] {
            assert_eq!(write_to_first(&places, &pairs(keys)), Ok(places[2].clone()));
            let written = fs::read_to_string(&places[2]).expect("it is there");
            assert_eq!(written, format!("{FIRST_LINE}{keys}\n"));
        }
        assert!(write_to_first(&places[..2], &Keys::new()).is_err());
        assert_eq!(fs::read_to_string(&places[0]).expect("it is there"), users);
        assert!(places[1].is_symlink());
    }
}
