//! Starts, stops and crashes nodes.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_auth::NoKerberos;
use milena_base::Prng;
use milena_broker::mailbox::{Action, LifecycleEvent, Outbox};
use milena_broker::settings::MemoryBudget;
use milena_broker::start::{HostInfo, start};
use milena_broker::storage::Hosted;
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, Op, SimDisk};
use milena_node_dirs::format::{FormatRequest, InitialControllers, format};

use crate::bucket::BucketClient;
use crate::logins;
use crate::net::{ConnId, Initiator, Packet};
use crate::node::{Corruption, ExitKind, Live, Node, RATE_ONE};
use crate::partition_checks::violation;
use crate::plan::{DiskScene, MICRO, MILLI, Plan, Roles, SECOND, Shape, SickScene, Tiered, Time};
use crate::quorum_checks::FETCH_TIMEOUT;
use crate::serve::{BROKER_PORT, CONTROLLER_PORT};
use crate::steps::catch_panic;
use crate::world::{Event, World};

/// The log directory that only some nodes have, and that may fail.
pub const SECOND_DIR: &str = "/more";
pub const CLUSTER: &str = "AAAAAAAAAAAAAAAAAAABzg";

/// The machines of a plan, formatted.
pub fn machines(plan: &Plan) -> Result<Vec<Node>, String> {
    let mut prng = Prng::new(plan.seed ^ 0x6d61_6368);
    let shape = &plan.shape;
    let mut nodes = Vec::new();
    let directories: Vec<_> = shape
        .nodes
        .iter()
        .map(|_| milena_base::Uuid::random(&mut prng))
        .collect();
    let numbered = (1..).zip(&shape.nodes).zip(&directories);
    let voters = shape.combined.as_ref().map_or(usize::MAX, |it| it.voters);
    let initial: Vec<String> = numbered
        .filter(|((_, roles), _)| roles.controller)
        .take(voters)
        .map(|((id, _), directory)| format!("{id}@n{id}:{CONTROLLER_PORT}:{directory}"))
        .collect();
    for (index, roles) in shape.nodes.iter().enumerate() {
        let config = config(index as i32 + 1, *roles, shape)?;
        let disk = SimDisk::new(prng.next_u64());
        let mut request = FormatRequest::new(&config, CLUSTER);
        if let Some(levels) = &shape.levels {
            request.features = levels.at_format(shape);
        }
        if shape.dynamic_quorum && roles.controller {
            request.initial_controllers = if index < voters {
                InitialControllers::Listed(initial.join(","))
            } else {
                InitialControllers::None
            };
        }
        let port: Arc<dyn Disk> = Arc::new(disk.clone());
        format(&port, &request, &mut prng, milena_base::Timestamp(1)).map_err(|e| e.to_string())?;
        let span = 2 * shape.skew + 1;
        nodes.push(Node {
            index,
            directory: directories[index],
            config,
            disk,
            seed: prng.next_u64(),
            live: None,
            incarnation: 0,
            booted_at: 0,
            rate: RATE_ONE - shape.skew + prng.below(span),
            wall_offset: 0,
            paused_until: 0,
            scanner_rests_until: 0,
            mutations_before_event: 0,
            slow: 1,
            last_exit: ExitKind::Cleanly,
            unrecovered: false,
            bad_dir_until: 0,
            corruption: Corruption::Intact,
            has_ignored_fsync: false,
            doomed_indexes: Vec::new(),
            disk_failed: false,
            is_out_of_space: false,
            armed: None,
            down_for: 0,
            loses_logs: false,
            loses_metadata: false,
            restores: false,
            disk_copy: None,
            lost_checkpoint: None,
            intact_since: 0,
            starts: 0,
        });
    }
    Ok(nodes)
}

fn config(id: i32, roles: Roles, shape: &Shape) -> Result<NodeConfig, String> {
    let mut properties = Properties::default();
    let mut set = |key: &str, value: String| properties.set(key, value);
    let mut listeners = Vec::new();
    let mut names = Vec::new();
    if roles.broker {
        names.push("broker");
        listeners.push(format!("PLAINTEXT://n{id}:{BROKER_PORT}"));
        set(
            "advertised.listeners",
            format!("PLAINTEXT://n{id}:{BROKER_PORT}"),
        );
    }
    if roles.controller {
        names.push("controller");
        listeners.push(format!("CONTROLLER://n{id}:{CONTROLLER_PORT}"));
    }
    set("process.roles", names.join(","));
    set("node.id", id.to_string());
    set("listeners", listeners.join(","));
    set("controller.listener.names", "CONTROLLER".into());
    let (key, servers) = quorum(id, roles, shape);
    set(key, servers);
    for (key, value) in storage(id as usize, shape) {
        set(key, value);
    }
    for (key, value) in shape.tiered.iter().flat_map(tiered_storage) {
        set(key, value.into());
    }
    let logins = if shape.logs_in { logins::KEYS } else { &[] };
    let is_default = |key| shape.sick_scene.is_some() && DEFAULT_IN_SICK_SCENES.contains(key);
    for (key, value) in TIMES.iter().chain(logins).filter(|it| !is_default(&it.0)) {
        set(key, (*value).into());
    }
    for (key, value) in shape.combined.iter().flat_map(|it| &it.settings) {
        set(key, (*value).into());
    }
    if shape.sick_scene.is_some_and(SickScene::acts_on_links) {
        set("broker.demotion.mode", "act".into());
    }
    if shape.has_racks {
        set("broker.rack", format!("rack{}", id % 2));
    }
    for (key, value) in shape.mistake.iter().flat_map(|_| backups(shape)) {
        set(key, value.into());
    }
    set(
        "controller.quorum.fetch.timeout.ms",
        (FETCH_TIMEOUT / MILLI).to_string(),
    );
    let config = NodeConfig::from_properties(&properties);
    config
        .map(|(config, _)| config)
        .map_err(|reason| reason.to_string())
}

/// The setting with which a node finds the quorum.
fn quorum(id: i32, roles: Roles, shape: &Shape) -> (&'static str, String) {
    let voters = (1..).zip(&shape.nodes).filter(|(_, r)| r.controller);
    let mut voters: Vec<i32> = voters.map(|(id, _)| id).collect();
    if shape.dynamic_quorum && shape.discovers_controllers && roles.controller {
        voters = vec![id];
    }
    if let Some(combined) = &shape.combined {
        voters.truncate(combined.bootstrap_servers);
    }
    if shape.dynamic_quorum {
        let servers = voters.iter().map(|id| format!("n{id}:{CONTROLLER_PORT}"));
        let servers: Vec<String> = servers.collect();
        ("controller.quorum.bootstrap.servers", servers.join(","))
    } else {
        let servers = voters
            .iter()
            .map(|id| format!("{id}@n{id}:{CONTROLLER_PORT}"));
        let servers: Vec<String> = servers.collect();
        ("controller.quorum.voters", servers.join(","))
    }
}

/// A node's storage and thread settings.
fn storage(id: usize, shape: &Shape) -> Vec<(&'static str, String)> {
    let among_last = |count: usize| id + count > shape.nodes.len();
    let snapshots = if shape.small_snapshots {
        2000
    } else {
        20 << 20
    };
    let mut settings = vec![
        ("log.dirs", "/data".to_owned()),
        (
            "metadata.log.max.record.bytes.between.snapshots",
            snapshots.to_string(),
        ),
        ("log.dir.reserve.bytes", "65536".into()),
    ];
    if shape.disk_scene == Some(DiskScene::LateSnapshot) {
        settings.push((
            "metadata.log.max.record.bytes.between.snapshots",
            "1".into(),
        ));
        settings.push(("metadata.max.retention.bytes", "1".into()));
    }
    let threads = shape.threads.iter();
    settings.extend(threads.map(|(key, count)| (*key, count.to_string())));
    if among_last(shape.second_dirs) {
        settings.push(("log.dirs", format!("/data,{SECOND_DIR}")));
    }
    if shape.flushed && !shape.flushes_by_topic() {
        // This applies to all topics, so that coordinators' acknowledged writes are also durable.
        settings.push(("log.flush.interval.messages", "1".into()));
    }
    if shape.compacts {
        settings.push(("log.cleaner.backoff.ms", "300".into()));
        settings.push(("log.cleaner.io.buffer.size", "65536".into()));
    }
    if shape.has_transient_topic {
        settings.push((
            "log.flush.start.offset.checkpoint.interval.ms",
            "2000".into(),
        ));
        settings.push(("log.retention.check.interval.ms", "1000".into()));
    }
    if shape.scans {
        settings.push(("log.scan.interval.ms", "500".into()));
    }
    settings.push((
        "log.segment.repair.enable",
        shape.repairs_in_place.to_string(),
    ));
    if shape.expires_early {
        settings.push(("log.initial.task.delay.ms", "0".into()));
    }
    if shape.expires_tombstones {
        settings.push(("log.cleaner.delete.retention.ms", "500".into()));
    }
    if shape.share_members > 0 {
        let more = SHARE_GROUPS.iter();
        settings.extend(more.map(|(key, value)| (*key, (*value).to_owned())));
    }
    if among_last(shape.slow_fetchers) {
        settings.push(("replica.fetch.max.bytes", "1".into()));
        settings.push(("replica.fetch.response.max.bytes", "1".into()));
    }
    settings
}

/// The settings for plans with tiered storage. The URL only enables it, since the simulator supplies the store.
fn tiered_storage(tiered: &Tiered) -> Vec<(&'static str, &'static str)> {
    let mut settings = vec![
        ("remote.storage.url", "file:///bucket"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
        (
            "rlmm.config.remote.log.metadata.topic.replication.factor",
            "3",
        ),
        ("rlmm.config.remote.log.metadata.consume.wait.ms", "6000"),
        ("remote.log.manager.task.interval.ms", "500"),
        ("remote.log.manager.task.retry.backoff.ms", "200"),
        ("remote.log.manager.task.retry.backoff.max.ms", "1500"),
        ("log.initial.task.delay.ms", "0"),
        ("log.retention.check.interval.ms", "400"),
    ];
    if tiered.rolls_early {
        settings.push(("remote.storage.upload.max.age.ms", "2000"));
    }
    if tiered.starts_after_uploads {
        settings.push(("follower.fetch.last.tiered.offset.enable", "true"));
    }
    settings
}

/// The settings for plans with backups, which have one node or three.
fn backups(shape: &Shape) -> Vec<(&'static str, &'static str)> {
    let mut settings = vec![
        ("remote.storage.backup.interval.ms", "1000"),
        ("remote.storage.deletion.delay.ms", "0"),
    ];
    if shape.nodes.len() == 1 {
        let factor = "rlmm.config.remote.log.metadata.topic.replication.factor";
        settings.extend([(factor, "1"), ("min.insync.replicas", "1")]);
    }
    settings
}

/// The corresponding settings for plans with a share group.
const SHARE_GROUPS: &[(&str, &str)] = &[
    ("share.coordinator.state.topic.num.partitions", "2"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("share.coordinator.state.topic.min.isr", "2"),
    (
        "share.coordinator.snapshot.update.records.per.snapshot",
        "20",
    ),
    ("share.coordinator.state.topic.prune.interval.ms", "5000"),
    ("group.share.delivery.count.limit", "10"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "3000"),
    ("group.share.min.session.timeout.ms", "4000"),
    ("group.share.session.timeout.ms", "4000"),
    ("group.share.min.heartbeat.interval.ms", "1000"),
    ("group.share.heartbeat.interval.ms", "1000"),
    ("group.share.initialize.retry.interval.ms", "1000"),
];

/// A demotion does not undercut the first two if they are set.
const DEFAULT_IN_SICK_SCENES: [&str; 3] = [
    "broker.session.timeout.ms",
    "replica.lag.time.max.ms",
    "broker.heartbeat.interval.ms",
];

/// Shorter than Kafka's, so that more happens in a run.
const TIMES: &[(&str, &str)] = &[
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "500"),
    ("controller.quorum.election.timeout.ms", "600"),
    ("controller.quorum.request.timeout.ms", "1500"),
    ("replica.lag.time.max.ms", "2500"),
    ("replica.socket.timeout.ms", "3000"),
    ("replica.fetch.wait.max.ms", "300"),
    ("replica.high.watermark.checkpoint.interval.ms", "1000"),
    ("log.flush.offset.checkpoint.interval.ms", "2000"),
    ("producer.id.expiration.check.interval.ms", "1000"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "1000",
    ),
    ("group.consumer.min.session.timeout.ms", "4000"),
    ("group.consumer.session.timeout.ms", "4000"),
    ("group.consumer.min.heartbeat.interval.ms", "1000"),
    ("group.consumer.heartbeat.interval.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "500"),
    ("offsets.retention.check.interval.ms", "4000"),
    ("request.timeout.ms", "2000"),
    ("offsets.topic.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("default.replication.factor", "3"),
];

impl Node {
    /// The index of the listener with this port.
    pub fn listener_of(&self, port: u16) -> usize {
        let listeners = self.config.listeners().iter();
        let mut ports = listeners.map(|l| l.endpoint.port);
        ports.position(|p| p == port).unwrap_or(0)
    }

    /// Whether it is powered off, so that it does not even refuse connections.
    pub fn is_powered_off(&self) -> bool {
        self.live.is_none() && self.last_exit == ExitKind::PowerLoss
    }

    /// Whether its disk is full, which may crash it.
    pub fn is_full(&self) -> bool {
        let space = self.disk.space(Path::new("/"));
        space.is_ok_and(|space| space.total < 1 << 40)
    }

    pub fn may_crash(&self) -> bool {
        self.armed.is_some() || self.may_lose_data()
    }

    /// Whether the node is about to fail in another way than by a kill, which leaves the page cache intact.
    pub fn may_lose_data(&self) -> bool {
        matches!(self.armed, Some((ExitKind::PowerLoss, _)))
            || self.is_out_of_space
            || self.is_full()
    }

    /// Removes the second directory from `log.dirs`. The node must be down.
    pub fn drop_second_dir(&mut self, shape: &Shape) {
        let shape = Shape {
            second_dirs: 0,
            ..shape.clone()
        };
        self.config =
            config(self.id().0, shape.nodes[self.index], &shape).expect("it was valid with both");
    }

    pub fn folder_of(&self, hosted: &Hosted) -> PathBuf {
        self.config.log_dirs()[hosted.dir()].join(hosted.partition.name.to_string())
    }

    /// Whether it has a future replica.
    pub fn is_moving_replica(&self) -> bool {
        let dirs = self.config.log_dirs().iter();
        let mut found = dirs.flat_map(|dir| self.disk.list(dir).unwrap_or_default());
        found.any(|entry| entry.name.ends_with("-future"))
    }

    pub fn fail_second_dir(&self) {
        for op in Op::ALL {
            self.disk.fail(*op, SECOND_DIR, ErrorKind::Other, u32::MAX);
        }
    }

    /// Deletes all partitions, their checkpoints, and the marker of a clean stop.
    fn lose_logs(&self) {
        for dir in self.config.log_dirs() {
            let found = self.disk.list(dir).expect("the directory was formatted");
            let retained = ["__cluster_metadata-0", "meta.properties"];
            // A disk that has lied may have damaged the metadata log, too.
            let retained = &retained[usize::from(self.has_ignored_fsync || self.loses_metadata)..];
            for entry in found
                .iter()
                .filter(|entry| !retained.contains(&&*entry.name))
            {
                let path = dir.join(&entry.name);
                let removed = if entry.is_dir {
                    self.disk.remove_dir_all(&path)
                } else {
                    self.disk.remove_file(&path)
                };
                removed.expect("a disk that is well");
            }
            // Sync, so that the next power loss does not restore the old contents.
            self.disk.sync_dir(dir).expect("a disk that is well");
        }
    }

    /// Applies what has happened to the disks while the node was down.
    fn begin_incarnation(&mut self, now: Time) {
        self.incarnation += 1;
        self.starts += 1;
        self.booted_at = now;
        self.disk.heal();
        if self.last_exit == ExitKind::PowerLoss || self.disk_failed || self.bad_dir_until > 0 {
            self.intact_since = self.incarnation;
        }
        self.disk_failed = false;
        self.is_out_of_space = false;
        for path in std::mem::take(&mut self.doomed_indexes) {
            // Compaction may have replaced the segment before the node stopped.
            let _ = self.disk.remove_file(&path);
        }
        if let Some(forgotten) = self.lost_checkpoint.take() {
            self.lose_checkpoint(&forgotten);
        }
        if std::mem::take(&mut self.loses_logs) {
            self.lose_logs();
            self.has_ignored_fsync = false;
            self.loses_metadata = false;
            if std::mem::take(&mut self.restores) {
                self.restore();
            }
            self.intact_since = self.incarnation;
            self.unrecovered = true;
            if self.corruption == Corruption::Corrupt {
                self.corruption = Corruption::Replaced;
            }
            self.bad_dir_until = 0;
        }
        if self.bad_dir_until > now {
            self.fail_second_dir();
        } else {
            self.bad_dir_until = 0;
        }
    }

    fn bound(&self, bucket: Option<&BucketClient>) -> HostInfo {
        let listeners = self.config.listeners().iter();
        HostInfo {
            ports: listeners.map(|l| l.endpoint.port).collect(),
            host: self.name(),
            cores: 1,
            memory_budget: MemoryBudget::UNLIMITED,
            loggers: None,
            random_seed: [self.id().0 as u8; 32],
            kerberos: Arc::new(NoKerberos),
            remote_storage: bucket.map(|client| client.storage.clone()),
        }
    }
}

impl World {
    pub fn boot(&mut self, node: usize) {
        let target = &mut self.nodes[node];
        if target.live.is_some() {
            return;
        }
        let is_frozen = self
            .freeze
            .as_ref()
            .is_some_and(|it| it.excluded.contains(&node));
        // If the disk is full, an operator makes room before the node starts again.
        if is_frozen || target.is_full() {
            return self.schedule_at(self.now + SECOND, Event::Boot { node });
        }
        if target.loses_logs {
            self.partition_checks.mixed.on_disk_loss(node, true);
        }
        let target = &mut self.nodes[node];
        target.begin_incarnation(self.now);
        let seed = target.seed.wrapping_add(u64::from(target.incarnation));
        let port: Arc<dyn Disk> = Arc::new(target.disk.clone());
        let now = target.clock(self.now);
        let bucket = self.bucket.as_ref().filter(|_| target.config.is_broker());
        let bucket = bucket.map(|bucket| bucket.connect(node, seed, now));
        let (config, bound) = (target.config.clone(), target.bound(bucket.as_ref()));
        self.note_node(node, "starts");
        let mut out = Outbox::default();
        let started = catch_panic(|| start(config, &bound, port, seed, now, &mut out));
        if self.transcript.is_on() {
            let name = self.nodes[node].name();
            self.transcript.node_lines(self.now, &name);
        }
        if let Some(call) = self.nodes[node].disk.crashed() {
            return self.crashed_at_call(node, &call);
        }
        match started {
            Ok(Ok(parts)) => self.on_started(node, Live::new(parts, bucket, self.now), out),
            Ok(Err(_)) if self.nodes[node].has_ignored_fsync => self.kill(node, SECOND),
            Ok(Err(reason)) => {
                let details = format!("n{}: {reason}", node + 1);
                self.check(violation("it-starts", details));
            }
            Err(panic) => {
                let details = format!("n{}: {panic}", node + 1);
                self.check(violation("no-panic", details));
            }
        }
    }

    fn on_started(&mut self, node: usize, mut live: Live, out: Outbox) {
        let slots = live.slots_in_use();
        if let Some(client) = live
            .bucket
            .as_ref()
            .filter(|_| self.plan.shape.mistake.is_some())
        {
            client.start_backups(&live.broker);
        }
        self.nodes[node].live = Some(live);
        if self.plan.shape.discovers_controllers {
            self.announce_controllers();
        }
        self.reset_old_connections(node);
        self.deliver(node, out);
        for slot in slots {
            self.schedule(node, slot);
        }
        self.on_process_start(node);
    }

    /// Does what ZooKeeper does when a node registers. The entry of a stopped node stays until the next start.
    fn announce_controllers(&self) {
        let running = || self.nodes.iter().filter(|node| node.live.is_some());
        let controllers = running().filter(|node| node.config.is_controller());
        let addresses = controllers.map(|node| (node.id(), (node.name(), CONTROLLER_PORT)));
        let addresses: std::collections::BTreeMap<_, _> = addresses.collect();
        for live in running().flat_map(|node| &node.live) {
            live.broker.peers.set_controllers(addresses.clone());
        }
    }

    /// The machine is reachable again and resets its old connections.
    fn reset_old_connections(&mut self, node: usize) {
        let incarnation = self.nodes[node].incarnation;
        for id in self.net.connections_of(node) {
            let Some(conn) = self.net.get(id) else {
                continue;
            };
            let old_opener = matches!(conn.initiator, Initiator::Link { node: n, incarnation: l, .. } if n == node && l < incarnation);
            let to_opener = conn.server == node
                && conn.end.is_none()
                && conn.open
                && conn.server_incarnation > 0;
            if old_opener && conn.end.is_some() {
                let departure = self.net.send(id, true, Packet::Closed, self.now);
                self.depart(departure);
            } else if to_opener && conn.server_incarnation < incarnation {
                let departure = self.net.send(id, false, Packet::Closed, self.now);
                self.depart(departure);
            }
        }
    }

    /// The process is gone; its kernel closes its connections.
    pub fn kill(&mut self, node: usize, down: Time) {
        self.on_process_exit(node, ExitKind::Killed, down);
        self.nodes[node].disk.kill();
        for id in self.net.connections_of(node) {
            self.close_by_kernel(node, id);
        }
    }

    fn close_by_kernel(&mut self, node: usize, id: ConnId) {
        let Some(conn) = self.net.get(id) else {
            return;
        };
        let to_server = conn.server != node;
        if to_server {
            conn.open = false;
        } else {
            conn.end = None;
        }
        let departure = self.net.send(id, to_server, Packet::Closed, self.now);
        self.depart(departure);
    }

    pub fn close_server_ends(&mut self, node: usize) {
        for id in self.net.connections_of(node) {
            if self.net.get(id).is_some_and(|conn| conn.server == node) {
                self.close_by_kernel(node, id);
            }
        }
    }

    /// Cuts the power without notifying any peer.
    pub fn lose_power(&mut self, node: usize, down: Time) {
        self.on_process_exit(node, ExitKind::PowerLoss, down);
        self.cut_power(node);
        self.partition_checks.mixed.on_disk_loss(node, false);
        for id in self.net.connections_of(node) {
            if let Some(conn) = self.net.get(id) {
                if conn.server == node {
                    conn.end = None;
                } else {
                    conn.open = false;
                }
            }
        }
    }

    fn on_process_exit(&mut self, node: usize, ended: ExitKind, down: Time) {
        self.note_node(node, format!("{ended:?}, down for {} ms", down / MILLI));
        let target = &mut self.nodes[node];
        self.digest.word(target.disk.digest());
        target.live = None;
        target.last_exit = match (target.unrecovered, target.last_exit) {
            // What was lost stays lost.
            (true, ExitKind::PowerLoss) => ExitKind::PowerLoss,
            _ => ended,
        };
        target.unrecovered = true;
        target.armed = None;
        target.paused_until = 0;
        self.schedule_at(self.now + down + MICRO, Event::Boot { node });
    }

    /// The disk reached the armed call.
    pub fn crashed_at_call(&mut self, node: usize, call: &str) {
        self.note_node(node, format!("dies at {call}"));
        let armed = self.nodes[node].armed.take();
        let (exit, down) = armed.unwrap_or((ExitKind::Killed, SECOND));
        self.record_crash(node, exit, down);
        match exit {
            ExitKind::PowerLoss => self.lose_power(node, down),
            _ => self.kill(node, down),
        }
    }

    /// Starts a controlled shutdown.
    pub fn stop(&mut self, node: usize, down: Time) {
        self.nodes[node].down_for = down;
        self.post(node, Action::from(LifecycleEvent::Stop));
        // As in `node`, the wait for the controller has a timeout.
        let incarnation = self.nodes[node].incarnation;
        let at = self.now + 5 * SECOND;
        self.schedule_at(at, Event::ShutdownTimeout { node, incarnation });
    }

    /// Completes a clean shutdown.
    pub fn on_stopped(&mut self, node: usize) {
        self.note_node(node, "has stopped");
        let down = self.nodes[node].down_for;
        let target = &mut self.nodes[node];
        self.digest.word(target.disk.digest());
        target.live = None;
        target.disk.kill();
        if !target.unrecovered {
            target.last_exit = ExitKind::Cleanly;
        }
        for id in self.net.connections_of(node) {
            self.close_by_kernel(node, id);
        }
        self.schedule_at(self.now + down + MICRO, Event::Boot { node });
    }
}
