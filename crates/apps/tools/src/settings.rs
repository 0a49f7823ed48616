//! Reads Java properties files. Values can come from other files or from the environment, through config providers.

use std::path::Path;

pub use milena_client::system_properties;
use milena_config::zookeeper::ZooKeeperStart;
use milena_config::{Properties, Sources};

/// A folder with more files has them from a program.
const FILES_MAX: usize = 100;

/// Reads a properties file. Its config providers are not asked yet: [`resolve`] does that once all overrides are there.
pub fn read(path: &Path) -> Result<Properties, String> {
    let wrong = |why: String| format!("{}: {why}", path.display());
    let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
    Properties::parse(&bytes).map_err(|error| wrong(error.to_string()))
}

/// Reads a properties file with the values that its config providers bring.
pub fn load(path: &Path) -> Result<Properties, String> {
    let mut properties = read(path)?;
    let resolved = resolve(&mut properties);
    resolved.map_err(|why| format!("{}: {why}", path.display()))?;
    Ok(properties)
}

/// Tells a node of the other brokers whose properties files lie beside its own: they run on the same machine.
pub fn look_beside(path: &Path, start: &mut ZooKeeperStart) {
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    let beside = std::fs::read_dir(folder.unwrap_or(Path::new(".")));
    let beside = beside.into_iter().flatten().flatten().take(FILES_MAX);
    let files = beside.map(|entry| entry.path());
    for file in files.filter(|file| file.extension().is_some_and(|end| end == "properties")) {
        if let Ok(other) = read(&file) {
            start.share_machine_with(&other);
        }
    }
}

/// Replaces placeholders by the values of config providers.
pub fn resolve(properties: &mut Properties) -> Result<(), String> {
    let resolved = properties.resolve(sources());
    resolved.map_err(|error| error.to_string())
}

/// Asks the config providers of a file, for properties of the command line beside it.
pub fn resolve_with(properties: &mut Properties, file: &Properties) -> Result<(), String> {
    let resolved = properties.resolve_with(file, sources());
    resolved.map_err(|error| error.to_string())
}

fn sources() -> Sources<'static> {
    Sources {
        file: &|path| std::fs::read(path),
        variable: &|name| std::env::var(name).ok(),
    }
}
