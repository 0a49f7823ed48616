//! `milena container`: the entry point of an image. It makes a properties file of a container's variables, formats the data
//! folder on its first use, and becomes the server.
//!
//! It understands compose files that were written for wurstmeister/kafka, bitnami/kafka, confluentinc/cp-kafka and apache/kafka.
//! It begins as root only to look at the data folder, and goes on as that folder's owner. Only variables that are commands by
//! definition reach a shell.
#![forbid(unsafe_code)]

mod binary;
mod bitnami_volume;
pub mod cub;
mod file;
mod folder;
pub mod install;
mod log_levels;
mod lone;
mod published;
mod secrets;
mod topics;
mod variables;

use std::ffi::OsString;
use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use milena_base::{Prng, Uuid};
use milena_client::Address;
use milena_config::zookeeper::{Place, ZooKeeperStart};
use milena_config::{Endpoint, NodeConfig, Properties, SecurityProtocol};
use milena_tools::settings;

pub use binary::Binary;
use secrets::Bitnami;
use variables::{Environment, Image, Keys};

/// Whoever publishes these ports finds the console there, which wants a login, and the metrics.
const PAGES: [(&str, &str); 2] = [("console.listener", ":9080"), ("metrics.listener", ":9404")];
/// The cluster id of Apache's image where none is given: the nodes of one cluster have to agree.
const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

pub fn start(binary: Binary, args: Vec<OsString>) -> ExitCode {
    let mut environment: Environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let words: Vec<String> = args
        .iter()
        .map(|arg| arg.to_string_lossy().into_owned())
        .collect();
    let done = match &words[..] {
        [task, address] if task == "create-topics" => {
            return ExitCode::from(
                topics::create(binary, &environment, address).clamp(0, 255) as u8
            );
        }
        [task] if task == "health" => return health(binary),
        words => {
            // As in Confluent's image: words like NAME=value are variables.
            for (name, value) in words.iter().filter_map(|word| word.split_once('=')) {
                environment.insert(name.to_owned(), value.to_owned());
            }
            let task = words.iter().map(String::as_str);
            run(
                binary,
                environment,
                &task.filter(|word| !word.contains('=')).collect::<Vec<_>>(),
            )
        }
    };
    done.unwrap_or_else(|why| {
        milena_tools::err(format_args!("milena container: {why}\n"));
        ExitCode::FAILURE
    })
}

/// Without a task it does not come back where all goes well: this process becomes the server.
fn run(binary: Binary, mut environment: Environment, task: &[&str]) -> Result<ExitCode, String> {
    let image = image_of(&environment);
    if folder::is_root() {
        ask_docker(image, &mut environment);
        leave_root(image, &environment, task)?;
    }
    run_commands(&mut environment)?;
    warn_of_ignored(image, &environment);
    let (mut keys, mut is_alone) = configure(image, &environment)?;
    let mut file = file::write(&keys)?;
    if let Some(script) = environment.get("CUSTOM_INIT_SCRIPT") {
        shell("CUSTOM_INIT_SCRIPT", script)?;
        // The script changes the file in the server's place, which is ours or the user's.
        if file::of_user().is_some() {
            (keys, is_alone) = configure(image, &environment)?;
            file = file::write(&keys)?;
        }
    }
    let (config, asks_zookeeper) = node_config(&settings::load(&file)?)?;
    match task {
        ["dry-run"] => {
            return Ok(storage(
                binary,
                &["format", "--from-zookeeper", "--dry-run"],
                &file,
            ));
        }
        ["back-to-zookeeper", ..] => return Ok(go_back(binary, task, &file, &config)),
        _ => {}
    }
    if !asks_zookeeper && !config.log_dirs()[0].join("meta.properties").exists() {
        let users = match image {
            Image::Bitnami => bitnami(&environment).scram_users(&keys)?,
            _ => Vec::new(),
        };
        format(binary, image, &file, is_alone, &users, &environment)?;
    }
    create_topics(&environment, &config)?;
    become_server(&file, &environment)
}

/// Files with a ZooKeeper look alike for wurstmeister's image and for Confluent's. Where the data is says more than the variables, and
/// so do the user's volumes and files.
fn image_of(environment: &Environment) -> Image {
    let guess = Image::of(environment);
    let has = |name: &str| environment.contains_key(name);
    let mounts = mounts();
    if guess != Image::Bitnami && is_bitnami_without_variables(environment, &mounts) {
        return Image::Bitnami;
    }
    if guess == Image::Bitnami || !has("KAFKA_ZOOKEEPER_CONNECT") || has("KAFKA_PROCESS_ROLES") {
        return guess;
    }
    let signs = |image: &Image| {
        let data = PathBuf::from(image.data(&host(environment)));
        let has_file = *image == Image::Wurstmeister && file::of_user().is_some();
        (
            folder::has_data(&data),
            folder::has_volume(&data, &mounts),
            has_file,
            *image == guess,
        )
    };
    std::cmp::max_by_key(Image::Wurstmeister, Image::Apache, signs)
}

fn mounts() -> String {
    fs::read_to_string("/proc/self/mountinfo").unwrap_or_default()
}

/// bitnami's image can be configured by a mounted file alone, and shares its short variables with the other images.
/// Data at their places takes precedence, so that a node never loses sight of it.
fn is_bitnami_without_variables(environment: &Environment, mounts: &str) -> bool {
    let root = Path::new(bitnami_volume::ROOT);
    let has_file = !file::of_image(Image::Bitnami).is_empty();
    let has_signs = has_file || bitnami_volume::is_in_use(root, mounts);
    let is_in_use = |image: Image| {
        let keys = given_keys(image, environment).unwrap_or_default().0;
        log_dirs(&keys, image, environment).ok().is_none_or(|dirs| {
            dirs.split(',').map(|dir| Path::new(dir.trim())).any(|dir| {
                if dir.starts_with(root) {
                    !has_file
                } else {
                    folder::has_data(dir) || folder::has_volume(dir, mounts)
                }
            })
        })
    };
    has_signs && !is_in_use(Image::Wurstmeister) && !is_in_use(Image::Apache)
}

fn warn(text: &str) {
    milena_tools::err(format_args!("milena container: warning: {text}\n"));
}

/// Reports the files and variables that have no effect under the image's rules.
fn warn_of_ignored(image: Image, environment: &Environment) {
    for path in file::ignored(image) {
        let (path, image) = (path.display(), image.name());
        warn(&format!(
            "{path} is ignored: this container follows the rules of {image}"
        ));
    }
    let keys: Vec<String> = image.keys(environment).into_keys().collect();
    if let Some(file) = file::replacing_variables(image).filter(|_| !keys.is_empty()) {
        let (keys, file) = (keys.join(", "), file.display());
        warn(&format!(
            "the variables for {keys} are ignored, because {file} is mounted"
        ));
    }
    for name in image.ignored(environment) {
        warn(&format!(
            "KAFKA_{name} is ignored: {} reads KAFKA_CFG_{name}",
            image.name()
        ));
    }
}

/// Starts this program again as the owner of the data. It comes back only where that is root.
fn leave_root(image: Image, environment: &Environment, task: &[&str]) -> Result<(), String> {
    // The server's user can write the other images' files: root gives away no folder that they name.
    let mut keys = match image {
        Image::Apache => given_keys(image, environment)?.0,
        _ => image.keys(environment),
    };
    keys.insert("log.dirs".into(), log_dirs(&keys, image, environment)?);
    bitnami_volume::redirect(&mut keys, Path::new(bitnami_volume::ROOT), &mounts());
    let dirs = keys["log.dirs"]
        .split(',')
        .chain(keys.get("metadata.log.dir").map(String::as_str));
    let mut owner = None;
    for dir in dirs.map(str::trim).filter(|dir| !dir.is_empty()) {
        let taken = folder::take(Path::new(dir), owner);
        owner = Some(taken.map_err(|error| format!("{dir}: {error}"))?);
    }
    let Some(owner) = owner.filter(|owner| owner.user != 0) else {
        return Ok(());
    };
    // A directory with the user's file may be mounted from the host, so it keeps its owner.
    if file::of_user().is_none() {
        // If this fails, the server's file is written elsewhere.
        let _ = chown(file::DIR, Some(owner.user), Some(owner.group));
    }
    let mut own = this_program()?;
    own.arg("container").args(task).envs(environment);
    let error = own.uid(owner.user).gid(owner.group).exec();
    Err(format!("it can't go on as user {}: {error}", owner.user))
}

fn tool(binary: Binary, name: &str, words: &[&str]) -> ExitCode {
    match (binary.run_tool)(name, words.iter().map(OsString::from).collect()) {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn storage(binary: Binary, words: &[&str], file: &Path) -> ExitCode {
    tool(
        binary,
        "kafka-storage",
        &[words, &["--config", &file.to_string_lossy()]].concat(),
    )
}

/// wurstmeister's image would look for the data under its next container's name.
fn go_back(binary: Binary, task: &[&str], file: &Path, config: &NodeConfig) -> ExitCode {
    let status = storage(binary, task, file);
    if status == ExitCode::SUCCESS
        && let [dir] = config.log_dirs()
    {
        let dir = dir.display();
        milena_tools::err(format_args!(
            "The old image finds its data with KAFKA_LOG_DIRS={dir}\n"
        ));
    }
    status
}

/// What a server makes of its file, and whether it first asks a ZooKeeper.
fn node_config(properties: &Properties) -> Result<(NodeConfig, bool), String> {
    let start = ZooKeeperStart::read(properties).map_err(|error| error.to_string())?;
    let asks_zookeeper = start.is_some();
    let own = start.map(|(start, _)| start.node_properties(&Place::default()));
    let config = NodeConfig::from_properties(own.as_ref().unwrap_or(properties));
    let (config, _) = config.map_err(|error| error.to_string())?;
    Ok((config, asks_zookeeper))
}

fn this_program() -> Result<Command, String> {
    let own = std::env::current_exe().map_err(|error| format!("/proc/self/exe: {error}"))?;
    Ok(Command::new(own))
}

/// The folders that the keys name; else that of an earlier container, or the image's.
fn log_dirs(keys: &Keys, image: Image, environment: &Environment) -> Result<String, String> {
    let set = keys.get("log.dirs").or_else(|| keys.get("log.dir"));
    if let Some(dirs) = set.filter(|dirs| !dirs.is_empty()) {
        return Ok(dirs.clone());
    }
    let data = image.data(&host(environment));
    let earlier = folder::under_an_earlier_name(Path::new(&data))?;
    Ok(earlier.map_or(data, |dir| dir.display().to_string()))
}

/// The container's own name.
fn host(environment: &Environment) -> String {
    let set = environment.get("HOSTNAME").cloned();
    set.unwrap_or_else(|| {
        let own = fs::read_to_string("/proc/sys/kernel/hostname");
        own.unwrap_or_default().trim().to_owned()
    })
}

/// wurstmeister's image advertises the port under which Docker publishes the container's.
fn ask_docker(image: Image, environment: &mut Environment) {
    const SET: &[&str] = &[
        "KAFKA_ADVERTISED_PORT",
        "KAFKA_LISTENERS",
        "KAFKA_ADVERTISED_LISTENERS",
    ];
    let is_set = SET.iter().any(|name| environment.contains_key(*name));
    let socket = Path::new(published::SOCKET);
    if image != Image::Wurstmeister || is_set || !socket.exists() {
        return;
    }
    let port = environment.get("KAFKA_PORT").map_or("9092", |port| port);
    let told = published::port(socket, &host(environment), port);
    let told = told.unwrap_or_else(|| port.to_owned());
    environment.insert("KAFKA_ADVERTISED_PORT".into(), told);
}

/// Commands whose output is the value of another variable, where that is not set.
const COMMANDS: &[(&str, &str)] = &[
    ("BROKER_ID_COMMAND", "KAFKA_BROKER_ID"),
    ("HOSTNAME_COMMAND", "KAFKA_ADVERTISED_HOST_NAME"),
    ("KAFKA_BROKER_ID_COMMAND", "KAFKA_BROKER_ID"),
    (
        "KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND",
        "KAFKA_CONTROLLER_QUORUM_VOTERS",
    ),
    ("KAFKA_NODE_ID_COMMAND", "KAFKA_NODE_ID"),
    ("RACK_COMMAND", "KAFKA_BROKER_RACK"),
];
/// Commands whose output stands for their name in other values.
const WITHIN_VALUES: &[&str] = &["HOSTNAME_COMMAND", "PORT_COMMAND"];

fn run_commands(environment: &mut Environment) -> Result<(), String> {
    for name in WITHIN_VALUES {
        let Some(command) = environment.get(*name).cloned() else {
            continue;
        };
        let (place, output) = (format!("_{{{name}}}"), shell(name, &command)?);
        let keys = environment.iter_mut();
        let keys = keys.filter(|(name, _)| name.starts_with("KAFKA_"));
        keys.for_each(|(_, value)| *value = value.replace(&place, &output));
    }
    for (name, target) in COMMANDS {
        let is_set = environment
            .get(*target)
            .is_some_and(|value| !value.is_empty());
        if let Some(command) = environment.get(*name).filter(|_| !is_set) {
            let output = shell(name, command)?;
            environment.insert((*target).into(), output);
        }
    }
    Ok(())
}

/// What a command prints, without the last line break.
fn shell(name: &str, command: &str) -> Result<String, String> {
    let run = Command::new("bash")
        .args(["-c", command])
        .stderr(Stdio::inherit())
        .output();
    let output = run.map_err(|error| format!("{name}: bash: {error}"))?;
    if !output.status.success() {
        return Err(format!("{name}: {}", output.status));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// The keys of the user's file and variables, and whether variables count: in bitnami's image a file turns them off.
fn given_keys(image: Image, environment: &Environment) -> Result<(Keys, bool), String> {
    let mut keys = file::mounted(image)?;
    let has_variables = keys.is_empty() || file::replacing_variables(image).is_none();
    if has_variables {
        keys.extend(image.keys(environment));
    }
    Ok((keys, has_variables))
}

fn bitnami(environment: &Environment) -> Bitnami<'_> {
    let dirs = &secrets::BITNAMI_DIRS;
    Bitnami { environment, dirs }
}

/// The keys of the server's file, and whether the node is a cluster of its own.
fn configure(image: Image, environment: &Environment) -> Result<(Keys, bool), String> {
    let (mut keys, has_variables) = given_keys(image, environment)?;
    let is_alone = has_variables && lone::complete(&mut keys, image);
    match image {
        Image::Bitnami if has_variables => bitnami(environment).complete(&mut keys)?,
        _ => secrets::of_confluent(&mut keys, Path::new(secrets::CONFLUENT_DIR))?,
    }
    if image == Image::Bitnami && keys.contains_key("zookeeper.connect") {
        bitnami(environment).add_first_users(&mut keys)?;
    }
    open_pages(&mut keys);
    if !keys.contains_key("log.dirs") && !keys.contains_key("log.dir") {
        let dir = log_dirs(&keys, image, environment)?;
        if dir != image.data(&host(environment)) {
            milena_tools::err(format_args!(
                "the data of an earlier container is used: {dir}\n"
            ));
        }
        keys.insert("log.dirs".into(), dir);
    }
    for warning in bitnami_volume::redirect(&mut keys, Path::new(bitnami_volume::ROOT), &mounts()) {
        warn(&warning);
    }
    Ok((keys, is_alone))
}

/// Opens the console and the metrics listener, unless the user has configured them.
fn open_pages(keys: &mut Keys) {
    let authorizer = keys.get("authorizer.class.name");
    let has_authorizer = authorizer.is_some_and(|class| !class.trim().is_empty());
    if has_authorizer && !keys.contains_key("metrics.listener") {
        // The user did not ask for this listener, so it must not reveal names that ACLs hide.
        let hides = keys.entry("metrics.hide.names".into());
        hides.or_insert_with(|| "true".into());
    }
    for (listener, everywhere) in PAGES {
        let listener = keys.entry(listener.into());
        listener.or_insert_with(|| everywhere.into());
    }
}

/// As `kafka-storage format` does it, with the flags that Apache's image takes from a variable.
fn format(
    binary: Binary,
    image: Image,
    file: &Path,
    is_alone: bool,
    scram_users: &[String],
    environment: &Environment,
) -> Result<(), String> {
    let names = ["CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CLUSTER_ID"];
    let mut given = names.iter().filter_map(|name| environment.get(*name));
    let cluster = match given.find(|id| !id.is_empty()) {
        Some(id) => id.clone(),
        None if image == Image::Apache && !is_alone => CLUSTER_ID.to_owned(),
        None => {
            let seed = (binary.seed)().map_err(|error| format!("no randomness: {error}"))?;
            Uuid::random(&mut Prng::new(seed)).to_string()
        }
    };
    let more = match environment.get("STORAGE_FORMAT_ARGS") {
        Some(flags) => flags.as_str(),
        None if is_alone => "--standalone",
        None => "",
    };
    let mut words = vec!["format", "--cluster-id", &cluster];
    words.extend(more.split_whitespace());
    words.extend(scram_users.iter().flat_map(|user| ["--add-scram", user]));
    match storage(binary, &words, file) == ExitCode::SUCCESS {
        true => Ok(()),
        false => Err("the data folder can't be formatted".into()),
    }
}

/// Where a listener is reached from within the container.
fn own_address(endpoint: &Endpoint) -> String {
    let host = match endpoint.host.as_str() {
        "" | "0.0.0.0" | "::" => "localhost",
        host => host,
    };
    Address::new(host, endpoint.port).to_string()
}

/// The address at which a tool needs neither a certificate nor a login.
fn plain_address(config: &NodeConfig) -> Option<String> {
    let mut listeners = config.listeners().iter().filter(|l| !l.controller);
    let plain = listeners.find(|l| l.endpoint.protocol == SecurityProtocol::Plaintext);
    plain.map(|listener| own_address(&listener.endpoint))
}

fn create_topics(environment: &Environment, config: &NodeConfig) -> Result<(), String> {
    if topics::wanted(environment)?.is_empty() {
        return Ok(());
    }
    let Some(address) = plain_address(config) else {
        milena_tools::err("KAFKA_CREATE_TOPICS makes no topics: it needs a PLAINTEXT listener\n");
        return Ok(());
    };
    let mut own = this_program()?;
    let spawned = own.args(["container", "create-topics", &address]).spawn();
    spawned
        .map(drop)
        .map_err(|error| format!("KAFKA_CREATE_TOPICS: {error}"))
}

/// As the first process of a container it is given the children that others leave behind: with this signal ignored the system
/// clears them away.
const WITHOUT_CHILDREN: &str = "trap '' CHLD; exec \"$0\" \"$@\"";

fn become_server(file: &Path, environment: &Environment) -> Result<ExitCode, String> {
    let own = std::env::current_exe().map_err(|error| format!("/proc/self/exe: {error}"))?;
    let mut server = Command::new("bash");
    server.args(["-c", WITHOUT_CHILDREN]).arg(own);
    server.arg("kafka-server-start").arg(file);
    if let Some(levels) = log_levels::of(environment) {
        server.env("MILENA_LOG", levels);
    }
    Err(format!("bash: {}", server.exec()))
}

/// Whether the node serves. Where every listener wants a login or is a controller's: whether it listens.
fn health(binary: Binary) -> ExitCode {
    let ask = |address: &str| {
        tool(
            binary,
            "kafka-cluster",
            &["cluster-id", "--bootstrap-server", address],
        )
    };
    let properties = file::written()
        .or_else(file::of_user)
        .and_then(|file| settings::load(&file).ok());
    let Some((config, _)) = properties.and_then(|properties| node_config(&properties).ok()) else {
        return ask("localhost:9092");
    };
    match plain_address(&config) {
        Some(address) => ask(&address),
        None => match TcpStream::connect(own_address(&config.listeners()[0].endpoint)) {
            Ok(_) => ExitCode::SUCCESS,
            Err(_) => ExitCode::FAILURE,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_metrics_listener_of_a_node_with_acls_hides_names() {
        let hides = |text| {
            let mut keys = variables::pairs(text);
            open_pages(&mut keys);
            keys.remove("metrics.hide.names").as_deref() == Some("true")
        };
        assert!(hides("authorizer.class.name=Standard"));
        assert!(!hides(
            "authorizer.class.name=Standard metrics.listener=:9404"
        ));
        assert!(!hides(
            "authorizer.class.name=Standard metrics.hide.names=false"
        ));
        assert!(!hides("authorizer.class.name="));
        assert!(!hides(""));
    }
}
