//! The temporary node that serves the restored topic. It listens on loopback, with a random password, and exits when
//! its standard input closes, so it does not outlive the command even after SIGKILL. It reads its settings from a pipe,
//! so no credentials remain on the disk then.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

use milena_backup::restore::{Plan, Target, restore};
use milena_base::{BrokerId, Uuid};
use milena_cli::output::err;
use milena_cli::settings;
use milena_client::ClientConfig;
use milena_config::{NodeConfig, Properties, keys};
use milena_disk::OsDisk;
use milena_object_store::Opened;
use rustix::io::{FdFlags, fcntl_setfd};

use super::flags::Command;
use crate::shared::restoring::print_progress;

const INTERRUPTED: i32 = 130;
/// The keys of the broker's file that concern the store, besides those with the plugin's prefix.
const STORE_KEYS: [&str; 4] = [
    "remote.storage.url",
    "remote.storage.option.",
    "remote.log.storage.",
    "config.providers",
];
/// Nothing may expire or be compacted while it is copied.
const SETTINGS: &str = "process.roles=broker,controller
node.id=1
controller.listener.names=CONTROLLER
inter.broker.listener.name=COPY
listener.security.protocol.map=COPY:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
remote.storage.read.only=true
auto.create.topics.enable=false
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
log.retention.ms=-1
log.retention.check.interval.ms=31536000000
log.initial.task.delay.ms=31536000000
log.cleaner.enable=false";

/// What has to be removed when the command ends.
struct Workspace {
    dir: PathBuf,
    node: Option<Child>,
    _lock: File,
}

impl Drop for Workspace {
    fn drop(&mut self) {
        if let Some(node) = &mut self.node {
            // Both calls succeed for a process that has already exited.
            let _ = node.kill().and_then(|()| node.wait());
        }
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            err(format_args!(
                "Warning: cannot remove {}: {error}\n",
                self.dir.display()
            ));
        }
    }
}

/// The name is fixed, so that a repeated command removes what a killed one has left.
fn workspace_name(topic_id: Uuid) -> String {
    format!("milena-undo-{topic_id}")
}

/// Removes the directory of a command that was killed after it had restored the topic.
pub(super) fn remove_leftovers(parent: &Path, topic_id: Uuid) {
    let dir = parent.join(workspace_name(topic_id));
    if dir.exists()
        && let Err(error) = Workspace::create(parent, topic_id)
    {
        err(format_args!(
            "Warning: cannot remove {}: {error}\n",
            dir.display()
        ));
    }
}

impl Workspace {
    fn create(parent: &Path, topic_id: Uuid) -> io::Result<Workspace> {
        let dir = std::path::absolute(parent)?.join(workspace_name(topic_id));
        match DirBuilder::new().mode(0o700).create(&dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let found = fs::symlink_metadata(&dir)?;
        if !found.is_dir()
            || found.uid() != rustix::process::geteuid().as_raw()
            || found.mode() & 0o077 != 0
        {
            return Err(io::Error::other(format!(
                "{} is not a private directory of this user",
                dir.display()
            )));
        }
        let lock = File::open(&dir)?;
        lock.try_lock()
            .map_err(|_| io::Error::other("another command is restoring this topic"))?;
        for entry in fs::read_dir(&dir)? {
            // The node of a killed command may still be writing. The end of this command removes the rest.
            let _ = fs::remove_dir_all(entry?.path());
        }
        Ok(Workspace {
            dir,
            node: None,
            _lock: lock,
        })
    }
}

/// The running node. Dropping it stops the node and removes its files.
pub(super) struct TemporaryNode {
    pub client: ClientConfig,
    workspace: Arc<Mutex<Option<Workspace>>>,
}

impl Drop for TemporaryNode {
    fn drop(&mut self) {
        self.workspace.lock().expect("no panic while held").take();
    }
}

impl TemporaryNode {
    pub fn start(remote: &Opened, plan: &Plan, command: &Command) -> Result<TemporaryNode, String> {
        let failed = |error: &dyn std::fmt::Display| {
            format!(
                "Cannot restore a temporary copy in {}: {error}.",
                command.work_dir.display()
            )
        };
        let topic_id = plan.image.topics.id(&command.topic).unwrap_or_default();
        let workspace = Workspace::create(&command.work_dir, topic_id).map_err(|it| failed(&it))?;
        let node = NodeFiles::new(&workspace.dir).map_err(|it| failed(&it))?;
        let copy = TemporaryNode {
            client: node.client().map_err(|it| failed(&it))?,
            workspace: Arc::new(Mutex::new(Some(workspace))),
        };
        copy.remove_on_signal();
        let properties = node.properties(command);
        let config = parse_config(&properties).map_err(|it| failed(&it))?;
        let target = Target {
            brokers: vec![BrokerId(1)],
            is_read_only: true,
            accepts_loss: true,
            is_repeated: false,
            is_original_stopped: false,
        };
        let progress = print_progress();
        let restored = restore(
            &remote.storage,
            plan,
            &target,
            Arc::new(OsDisk),
            &config,
            &progress,
            || {},
        );
        remote.block_on(restored).map_err(|it| failed(&it))?;
        copy.run(node, &properties).map_err(|it| failed(&it))?;
        Ok(copy)
    }

    fn remove_on_signal(&self) {
        let workspace = self.workspace.clone();
        let (on_listening, listening) = std::sync::mpsc::channel::<()>();
        std::thread::spawn(move || {
            if crate::wait_for_stop(|| drop(on_listening)).is_ok() {
                // The lock stays held, so that the other thread reports no failure of the stopped node.
                let mut workspace = workspace.lock().expect("no panic while held");
                workspace.take();
                err("Interrupted. Run the same command again to continue.\n");
                std::process::exit(INTERRUPTED);
            }
        });
        // This returns when the sender is dropped. An earlier signal would leave the workspace behind.
        let _ = listening.recv();
    }

    /// Returns when the node serves.
    fn run(&self, files: NodeFiles, properties: &str) -> io::Result<()> {
        let log = files.dir.join("node.log");
        let (reader, mut writer) = io::pipe()?;
        // The node inherits this end.
        fcntl_setfd(&reader, FdFlags::empty())?;
        let mut command = std::process::Command::new(std::env::current_exe()?);
        command
            .arg("kafka-server-start")
            .arg(format!("/dev/fd/{}", reader.as_raw_fd()))
            .arg("--exit-on-stdin-close");
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?);
        drop(files.reserved_ports);
        let mut node = command.spawn()?;
        let mut lines =
            BufReader::new(node.stdout.take().expect("standard output is piped")).lines();
        if let Some(workspace) = self.workspace.lock().expect("no panic while held").as_mut() {
            workspace.node = Some(node);
        }
        drop(reader);
        // This fails only if the node has exited, and its log has the reason.
        let _ = writer.write_all(properties.as_bytes());
        drop(writer);
        if lines
            .by_ref()
            .map_while(Result::ok)
            .any(|line| line.contains("Milena serves on "))
        {
            std::thread::spawn(move || lines.map_while(Result::ok).for_each(drop));
            return Ok(());
        }
        let text = fs::read_to_string(log)?;
        Err(io::Error::other(format!(
            "its node has exited: {}",
            text.lines().last().unwrap_or_default()
        )))
    }
}

struct NodeFiles {
    dir: PathBuf,
    /// For clients and for the controller.
    ports: [u16; 2],
    reserved_ports: [TcpListener; 2],
    login: String,
}

impl NodeFiles {
    fn new(workspace: &Path) -> io::Result<NodeFiles> {
        let mut password = Uuid::ZERO;
        getrandom::fill(&mut password.0).map_err(|error| io::Error::other(error.to_string()))?;
        let reserved_ports = [
            TcpListener::bind("127.0.0.1:0")?,
            TcpListener::bind("127.0.0.1:0")?,
        ];
        let dir = workspace.join(std::process::id().to_string());
        fs::create_dir_all(&dir)?;
        Ok(NodeFiles {
            dir,
            ports: [
                reserved_ports[0].local_addr()?.port(),
                reserved_ports[1].local_addr()?.port(),
            ],
            reserved_ports,
            login: format!(
                "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"undo\" \
                 password=\"{password}\" user_undo=\"{password}\";"
            ),
        })
    }

    fn client(&self) -> Result<ClientConfig, milena_client::Error> {
        let properties = [
            ("bootstrap.servers", format!("127.0.0.1:{}", self.ports[0])),
            ("security.protocol", "SASL_PLAINTEXT".into()),
            ("sasl.mechanism", "PLAIN".into()),
            ("sasl.jaas.config", self.login.clone()),
        ];
        ClientConfig::new(
            &properties
                .map(|(key, value)| (key.to_owned(), value))
                .into(),
        )
    }

    /// The node's settings, in the format of a properties file.
    fn properties(&self, command: &Command) -> String {
        let plugin_prefix = command
            .node
            .get(keys::REMOTE_LOG_STORAGE_MANAGER_IMPL_PREFIX);
        let mut properties = Properties::default();
        for (key, value) in command.properties.iter() {
            if STORE_KEYS
                .iter()
                .chain([&plugin_prefix])
                .any(|prefix| key.starts_with(prefix))
            {
                properties.set(key, value);
            }
        }
        let [port, controller_port] = self.ports;
        properties.set(
            "listeners",
            format!("COPY://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}"),
        );
        properties.set(
            "controller.quorum.bootstrap.servers",
            format!("127.0.0.1:{controller_port}"),
        );
        properties.set("log.dirs", self.dir.join("data").display().to_string());
        for listener in ["copy", "controller"] {
            properties.set(
                format!("listener.name.{listener}.plain.sasl.jaas.config"),
                &self.login,
            );
        }
        properties.to_text() + SETTINGS
    }
}

fn parse_config(text: &str) -> Result<NodeConfig, String> {
    let mut properties = Properties::parse(text.as_bytes()).map_err(|it| it.to_string())?;
    settings::resolve(&mut properties)?;
    let (config, _) = NodeConfig::from_properties(&properties).map_err(|it| it.to_string())?;
    Ok(config)
}
