//! The first stage of a start: the steps that may need root. It ends by restarting this program as the server's user.

use std::io::ErrorKind;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use crate::data_dir::{self, Owner};
use crate::privileges::{self, Capability};
use crate::variables::{Environment, Image, Keys, overrides};
use crate::{binary, commands, configure, detect, file, hidden_volumes, jaas, published, warn};

/// This variable is set from the second stage on. Confluent's scripts in the image test it too.
pub const PREPARED: &str = "MILENA_CONTAINER_PREPARED";

/// Returns only if the start fails.
pub fn restart(mut environment: Environment, task: &[&str]) -> Result<ExitCode, String> {
    file::check_mounted_dir(&environment)?;
    let image = detect::image(&environment)?;
    advertise_published_port(image, &mut environment);
    commands::resolve(&mut environment)?;
    let mut owner = None;
    if data_dir::is_root() && Capability::SetUser.is_held() && Capability::SetGroup.is_held() {
        owner = server_user(image, &environment)?;
    }
    jaas::set_options(image, &mut environment, owner)?;
    if task.first() == Some(&"configure") {
        file::restore_confluent_link();
    }
    let mut program = Command::new(binary::path()?);
    program.arg("container").args(task).envs(&environment);
    program.env(PREPARED, "1").env(detect::IMAGE, image.name());
    if let Some(owner) = owner {
        // A directory with the user's file may be mounted from the host, so it keeps its owner.
        if file::user_file().is_none() {
            // If this fails, the server's file is written elsewhere.
            let _ = chown(file::DIR, Some(owner.user), Some(owner.group));
        }
        program.uid(owner.user).gid(owner.group);
    }
    let user = owner.map(|owner| format!(" as user {}", owner.user));
    Err(format!(
        "cannot continue{}: {}",
        user.unwrap_or_default(),
        program.exec()
    ))
}

/// Prepares the data directories, and returns the user that the server runs as. `None` keeps root.
fn server_user(image: Image, environment: &Environment) -> Result<Option<Owner>, String> {
    // The server's user can write the files of the other images, so root must not hand over a directory that they name.
    let mut keys = match image {
        Image::Apache => configure::user_keys(image, environment)?,
        _ => image.keys(environment),
    };
    keys.extend(overrides(environment));
    let dirs = data_dirs(keys, image, environment)?;
    let mut owner = None;
    for dir in &dirs {
        match data_dir::claim(Path::new(dir), owner) {
            Ok(claimed) => owner = Some(claimed),
            // A new directory stays root's.
            Err(error)
                if error.kind() == ErrorKind::PermissionDenied && !Capability::Chown.is_held() =>
            {
                return Ok(None);
            }
            Err(error) => return Err(format!("{dir}: {error}")),
        }
    }
    let Some(owner) = owner.filter(|owner| owner.user != 0) else {
        return Ok(None);
    };
    if let Some(path) = privileges::unreadable_file(image, environment, owner) {
        let path = path.display();
        let user = owner.user;
        warn(&format!(
            "the server runs as root, because user {user} cannot read {path}; to avoid that, let that user read it"
        ));
        return Ok(None);
    }
    for dir in &dirs {
        // The server reports a file that it cannot use, and it may not need this one.
        if let Err(error) = data_dir::hand_over(Path::new(dir), owner) {
            let user = owner.user;
            warn(&format!(
                "cannot give the files in {dir} to user {user}: {error}"
            ));
        }
    }
    Ok(Some(owner))
}

/// The directories of the logs and of the metadata.
fn data_dirs(
    mut keys: Keys,
    image: Image,
    environment: &Environment,
) -> Result<Vec<String>, String> {
    let log_dirs = data_dir::log_dirs(&keys, image, environment)?;
    keys.insert("log.dirs".into(), log_dirs);
    hidden_volumes::redirect(&mut keys, Path::new("/"), &data_dir::mounts());
    let metadata = keys.get("metadata.log.dir").map(String::as_str);
    let dirs = keys["log.dirs"].split(',').chain(metadata);
    let dirs = dirs.map(str::trim).filter(|dir| !dir.is_empty());
    Ok(dirs.map(str::to_owned).collect())
}

/// wurstmeister's image advertises the host port that Docker publishes for the container.
fn advertise_published_port(image: Image, environment: &mut Environment) {
    let explicit = [
        "KAFKA_ADVERTISED_PORT",
        "KAFKA_LISTENERS",
        "KAFKA_ADVERTISED_LISTENERS",
    ];
    let is_explicit = explicit.iter().any(|name| environment.contains_key(*name));
    let socket = Path::new(published::SOCKET);
    if image != Image::Wurstmeister || is_explicit || !socket.exists() {
        return;
    }
    let port = environment.get("KAFKA_PORT").map_or("9092", |port| port);
    let published = published::port(socket, &data_dir::host_name(environment), port);
    let advertised = published.unwrap_or_else(|| port.to_owned());
    environment.insert("KAFKA_ADVERTISED_PORT".into(), advertised);
}
