//! The server's properties file. A file that the user has put in its place is read and never written.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use milena_tools::settings;

use super::variables::{Image, Keys, literal, properties_text};

pub const DIR: &str = "/opt/kafka/config";
const NAME: &str = "server.properties";
const FIRST_LINE: &str = "# milena container writes this file anew at each start.\n";
/// For nobody but the server's user: passwords stand in it.
const MODE: u32 = 0o600;
/// wurstmeister's image sets these whatever its file says.
const ALWAYS_SET: [&str; 4] = ["broker.id", "log.dir", "log.dirs", "port"];

/// Where the file is, and where it is if that place is taken or read-only.
fn places() -> [PathBuf; 2] {
    [Path::new(DIR).join(NAME), std::env::temp_dir().join(NAME)]
}

/// Earlier releases wrote no first line, only sorted keys.
fn is_ours(path: &Path) -> bool {
    let text = fs::read_to_string(path).unwrap_or_default();
    let is_private = fs::metadata(path).is_ok_and(|file| file.mode() & 0o777 == MODE);
    let keys = text.lines().map(|line| line.split('=').next());
    text.starts_with(FIRST_LINE) || (is_private && text.contains("\nlog.dir") && keys.is_sorted())
}

/// The file that the running server was started with.
pub fn written() -> Option<PathBuf> {
    places().into_iter().find(|path| is_ours(path))
}

/// The file that the user has in the server's place.
pub fn of_user() -> Option<PathBuf> {
    let [path, _] = places();
    (path.exists() && !is_ours(&path)).then_some(path)
}

/// The keys of the file that the user has mounted, or copied into the image.
pub fn mounted(image: Image) -> Result<Keys, String> {
    let read = |path: &Path| -> Result<Keys, String> {
        let properties = settings::read(path)?;
        Ok(properties
            .iter()
            .map(|(key, value)| (key.to_string(), literal(value)))
            .collect())
    };
    if let Some(path) = image
        .mounted_file()
        .map(Path::new)
        .filter(|path| path.exists())
    {
        return read(path);
    }
    let Some(path) = of_user().filter(|_| image == Image::Wurstmeister) else {
        return Ok(Keys::new());
    };
    let mut keys = read(&path)?;
    keys.retain(|key, _| !ALWAYS_SET.contains(&key.as_str()));
    Ok(keys)
}

pub fn write(keys: &Keys) -> Result<PathBuf, String> {
    let text = FIRST_LINE.to_owned() + &properties_text(keys);
    let write_to = |path: &Path| {
        let _ = fs::remove_file(path);
        let mut options = fs::OpenOptions::new();
        let options = options.write(true).create_new(true).mode(MODE);
        options.open(path)?.write_all(text.as_bytes())
    };
    let [wanted, other] = places();
    if of_user().is_none() && write_to(&wanted).is_ok() {
        return Ok(wanted);
    }
    let written = write_to(&other).map_err(|error| format!("{}: {error}", other.display()));
    written.map(|()| other)
}
