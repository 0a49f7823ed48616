//! Runs the plans of [`Mistake`]: several clusters with one cluster id and one bucket. Each is a [`World`] with its own
//! network, and all advance together. Nodes crash and the store fails meanwhile. [`BackupChecks`] has the invariants.

mod ordinary;
mod running;

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use milena_backup::restore::{Target, choose};
use milena_base::{Digest, Prng, take_reached};
use milena_broker::mailbox::ToControllerEvent;
use milena_broker::peers::ControllerCall;
use milena_controller::ControllerRequest;
use milena_disk::{Disk, SimDisk, read_all, replace};
use milena_metadata::ConfigResource;
use milena_node_dirs::format::{FormatRequest, InitialControllers, format};
use milena_node_dirs::recovery::{Origin, REMOTE_DELETION, Recovery};
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::{CreateTopicsRequest, IncrementalAlterConfigsRequest, Str};

use crate::backup_checks::{BackupChecks, Command, wall_clock};
use crate::bucket::Bucket;
use crate::clients::history_writer::{
    COMPACTED_TOPIC, HistoryWriter, ORDINARY_TOPIC, TIERED_TOPIC,
};
use crate::clients::{Actor, Client};
use crate::lifecycle::{CLUSTER, machines};
use crate::node::Node;
use crate::partition_checks::{Check, violation};
use crate::plan::{MILLI, Mistake, Plan, SECOND, StoreFault, Time};
use crate::world::{Event, Failure, Stats, World};
use crate::{Outcome, Transcript};

/// The clusters take turns in steps of this length.
const STEP: Time = 20 * MILLI;
/// After this time without faults, a cluster has written a complete backup.
const SETTLES_WITHIN: Time = 7 * SECOND;
const STARTS_WITHIN: Time = 60 * SECOND;
const METADATA_LOG: &str = "/data/__cluster_metadata-0";

struct Cluster {
    world: World,
    /// The number in the records that its producer writes.
    history: Rc<Cell<u64>>,
}

struct Run {
    plan: Plan,
    prng: Prng,
    now: Time,
    bucket: Bucket,
    clusters: Vec<Cluster>,
    /// A node's configuration, for the checks.
    template: Node,
    checks: BackupChecks,
    histories: u64,
    /// The offset that a client passes to DeleteRecords, in the plans of [`Mistake::None`].
    deleted_below: Rc<Cell<i64>>,
    stats: Stats,
    digest: Digest,
    transcript: Transcript,
}

pub fn run(plan: &Plan, mistake: Mistake, transcript: Transcript) -> Outcome {
    let mut run = Run {
        plan: plan.clone(),
        prng: Prng::new(plan.seed ^ 0x6869_7374),
        now: 0,
        bucket: Bucket::new(plan.shape.tiered.expect("it has a bucket"), plan.seed),
        clusters: Vec::new(),
        template: machines(plan).expect("the settings are valid").remove(0),
        checks: BackupChecks::default(),
        histories: 0,
        deleted_below: Rc::default(),
        stats: Stats::default(),
        digest: Digest::default(),
        transcript,
    };
    let result = run.create_cluster().and_then(|()| match mistake {
        Mistake::Reformat => run.reformat(),
        Mistake::RunningCopy => run.running_copy(),
        Mistake::Drill => run.drill(),
        Mistake::StaleSurvivor => run.stale_survivor(),
        Mistake::MissingManifest => run.missing_manifest(),
        Mistake::SecondRestore => run.second_restore(),
        Mistake::LostLogs => run.lost_logs(),
        Mistake::ExpiredObjects => run.expired_objects(),
        Mistake::Undo => run.undo(),
        Mistake::SlowDrill => run.slow_drill(),
        Mistake::None => run.ordinary_topic(),
    });
    let result = result.and_then(|()| run.no_false_alarm(mistake));
    run.lose_all();
    (run.stats.acked, run.stats.read) = (run.checks.count(), run.checks.count());
    Outcome {
        digest: run.digest.value(),
        failure: result.err().map(|broken| Failure {
            violation: broken,
            at: run.now,
        }),
        stats: run.stats,
        ended_at: run.now,
        lines: run.transcript.into_lines(),
        reached: take_reached(),
    }
}

/// The mistakes. Each begins with one cluster that has a backup.
impl Run {
    fn reformat(&mut self) -> Check {
        self.lose_all();
        self.create_cluster()?;
        // The new cluster's metadata overtakes the old one's, and it writes more backups than are kept.
        for bytes in 0..60 {
            self.configure(
                COMPACTED_TOPIC,
                "max.message.bytes",
                &(100_000 + bytes).to_string(),
            );
            self.advance(200 * MILLI)?;
        }
        self.work()?;
        let backups = Command::start(&self.bucket, self.now).list();
        match choose(&backups, None, None) {
            Err(_) => Ok(()),
            Ok(_) => violation(
                "doubt-is-reported",
                "a restore chooses between two histories",
            ),
        }
    }

    fn running_copy(&mut self) -> Check {
        let copy = self.copy_disks();
        let delay = self.prng.below(4 * SECOND);
        self.advance(delay)?;
        self.start(copy)?;
        self.checks.diverged = Some([self.histories - 1, self.histories]);
        self.work()?;
        self.require_backup_of(self.histories - 1)?;
        self.require_backup_of(self.histories)
    }

    fn drill(&mut self) -> Check {
        let (copy, is_read_only) = (self.copy_disks(), self.prng.chance(1, 3));
        self.recover(&copy, is_read_only);
        self.start(copy)?;
        self.checks.diverged = Some([self.histories - 1, self.histories]);
        self.work()?;
        if self.checks.has_restored(self.histories) == is_read_only {
            return violation("copies-are-read-only", format!("read-only: {is_read_only}"));
        }
        self.lose(1);
        self.work()?;
        self.require_backup_of(self.histories - 1)
    }

    fn stale_survivor(&mut self) -> Check {
        // No record is this old yet, so the original deletes none.
        let retention = self.now + 5 * SECOND;
        self.configure(
            TIERED_TOPIC,
            "retention.ms",
            &(retention / MILLI).to_string(),
        );
        self.advance(SECOND)?;
        let copy = self.copy_disks();
        self.configure(TIERED_TOPIC, "retention.ms", "-1");
        self.advance(SECOND)?;
        self.work()?;
        self.lose_all();
        self.now += retention;
        self.recover(&copy, false);
        self.start(copy)?;
        self.work()
    }

    fn missing_manifest(&mut self) -> Check {
        self.lose_all();
        let mut manifests = self.bucket.store.objects();
        manifests.retain(|key, _| key.ends_with(".rsm-manifest"));
        // A segment can be uploaded twice. Its keys start with its first offset.
        let first_offset = |key: &str| key.rsplit('/').next().map(|name| name[..20].to_owned());
        let middle = manifests.keys().nth(manifests.len() / 2).cloned();
        let middle = middle.and_then(|key| first_offset(&key));
        manifests.retain(|key, _| first_offset(key) == middle);
        let store = self.bucket.store.clone();
        manifests.keys().for_each(|key| store.set_object(key, None));
        // The refusal is not checked here, because segments of different leaders can overlap and close the gap.
        let nodes = self.restore(|target| target.accepts_loss = true)?;
        self.start(nodes)?;
        self.configure("", REMOTE_DELETION, "true");
        self.advance(2 * SETTLES_WITHIN)?;
        for (key, bytes) in manifests {
            store.set_object(&key, Some(bytes));
        }
        self.check()
    }

    fn second_restore(&mut self) -> Check {
        self.lose_all();
        let nodes = self.restore(|_| {})?;
        if self.restore(|_| {}).is_ok() {
            return violation("one-restore", "a generation was restored twice");
        }
        self.start(nodes)?;
        self.configure("", REMOTE_DELETION, "true");
        self.work()?;
        self.lose_all();
        let nodes = self.restore(|_| {})?;
        self.start(nodes)?;
        self.work()?;
        self.require_backup_of(self.histories)
    }

    /// Crashes and a failing store must not look like a second writer or a truncated log.
    fn no_false_alarm(&self, mistake: Mistake) -> Check {
        let backups = Command::start(&self.bucket, self.now).list();
        let mut origins = backups.iter().map(|backup| backup.generation.origin);
        let is_alarm = |origin: &Origin| match origin {
            Origin::Truncated => !matches!(mistake, Mistake::LostLogs | Mistake::None),
            origin => *origin == Origin::SecondWriter,
        };
        match origins.find(is_alarm) {
            Some(origin) if mistake != Mistake::RunningCopy => {
                violation("no-false-alarm", format!("a generation is {origin:?}"))
            }
            _ => Ok(()),
        }
    }

    fn require_backup_of(&self, history: u64) -> Check {
        if self.checks.has_restored(history) {
            return Ok(());
        }
        violation("backups-are-written", format!("history {history} has none"))
    }
}

/// The operator's commands.
impl Run {
    /// Formats and starts a cluster, creates its topics, and lets it work.
    fn create_cluster(&mut self) -> Check {
        let nodes = self.new_machines();
        let replication_factor = nodes.len() as i16;
        self.start(nodes)?;
        let topic = |name: &'static str, configs: &[(&'static str, &'static str)]| CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor,
            assignments: Vec::new(),
            configs: Vec::from_iter(configs.iter().map(|(name, value)| CreatableTopicConfig {
                name: (*name).into(),
                value: Some((*value).into()),
            })),
            is_mirror: false,
        };
        let tiered = [
            ("remote.storage.enable", "true"),
            ("retention.ms", "-1"),
            ("local.retention.bytes", "1"),
        ];
        // The short retention of tombstones makes the writer replace its chains.
        let compacted = [
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "2500"),
        ];
        self.request(CreateTopicsRequest {
            topics: vec![
                topic(COMPACTED_TOPIC, &compacted),
                topic(ORDINARY_TOPIC, &[("retention.ms", "-1")]),
                topic(TIERED_TOPIC, &tiered),
            ],
            ..CreateTopicsRequest::default()
        });
        self.advance(3 * SECOND)?;
        self.work()?;
        self.require_backup_of(self.histories)
    }

    fn new_machines(&mut self) -> Vec<Node> {
        let plan = Plan {
            seed: self.prng.next_u64(),
            ..self.plan.clone()
        };
        machines(&plan).expect("the settings are valid")
    }

    /// Takes a snapshot of the first cluster's disks. Its later records belong to another history.
    fn copy_disks(&mut self) -> Vec<Node> {
        let mut copies = self.new_machines();
        for (copy, node) in copies.iter_mut().zip(&self.clusters[0].world.nodes) {
            copy.disk = node.disk.fork(copy.seed);
        }
        self.histories += 1;
        self.clusters[0].history.set(self.histories);
        copies
    }

    /// Recovers the first node, and gives its snapshot to the others.
    fn recover(&mut self, nodes: &[Node], is_read_only: bool) {
        let (disk, config) = (&nodes[0].disk, &nodes[0].config);
        let recovery = Recovery::inspect(Arc::new(disk.clone()), config);
        let mut recovery = recovery.expect("the copy is intact");
        recovery.is_read_only = is_read_only;
        let recovered = recovery.apply(config, wall_clock(self.now));
        let file = recovered.expect("the node is a controller").file;
        let snapshot = read_all(disk, &file, u64::MAX).expect("the disk is healthy");
        for node in &nodes[1..] {
            let (disk, dir) = (&node.disk, Path::new(METADATA_LOG));
            let emptied = disk
                .remove_dir_all(dir)
                .and_then(|()| disk.create_dir_all(dir));
            let bytes = snapshot.as_deref().unwrap_or_default();
            let replaced = emptied.and_then(|()| replace(disk, &file, bytes));
            replaced.expect("the disk is healthy");
        }
    }

    /// Restores the first node without naming a generation, and formats the others.
    fn restore(
        &mut self,
        adjust: impl FnOnce(&mut Target),
    ) -> Result<Vec<Node>, crate::partition_checks::Violation> {
        let mut nodes = self.new_machines();
        nodes
            .iter_mut()
            .for_each(|it| it.disk = SimDisk::new(it.seed));
        let command = Command::start(&self.bucket, self.now);
        let (backups, first) = (command.list(), (&nodes[0].disk, &nodes[0].config));
        let backup = choose(&backups, None, None);
        if let Err(error) = backup.and_then(|backup| command.restore(backup, first, adjust)) {
            violation("backups-restore", error.to_string())?;
        }
        // The command has waited for heartbeats.
        self.now += 5 * SECOND;
        for node in &nodes[1..] {
            let mut request = FormatRequest::new(&node.config, CLUSTER);
            request.initial_controllers = InitialControllers::None;
            let disk: Arc<dyn Disk> = Arc::new(node.disk.clone());
            let formatted = format(&disk, &request, &mut self.prng, wall_clock(self.now));
            formatted.expect("the disk is empty");
        }
        Ok(nodes)
    }

    /// Changes a topic's config, or a cluster-wide one if the name is empty.
    fn configure(&mut self, topic: &'static str, key: &'static str, value: &str) {
        let kinds = [ConfigResource::TOPIC, ConfigResource::BROKER];
        self.request(IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: kinds[usize::from(topic.is_empty())],
                resource_name: topic.into(),
                configs: vec![AlterableConfig {
                    name: key.into(),
                    config_operation: 0,
                    value: Some(Str::copy(value)),
                }],
            }],
            validate_only: false,
        });
    }

    fn request(&mut self, request: impl Into<ControllerRequest>) {
        let event = ToControllerEvent::Call(Box::new(ControllerCall::internal(request, None)));
        self.clusters[0].world.post(0, event.into());
    }
}

/// The clusters and their time.
impl Run {
    /// Starts a cluster with a new history, and waits until its brokers serve.
    fn start(&mut self, nodes: Vec<Node>) -> Check {
        self.histories += 1;
        let (history, count) = (Rc::new(Cell::new(self.histories)), nodes.len());
        self.transcript.line(
            self.now,
            "---",
            format!("history {} starts", self.histories),
        );
        let writer = HistoryWriter::new(Vec::from_iter(0..count), history.clone());
        let mut clients = vec![self.client("writer", writer)];
        if self.plan.shape.mistake == Some(Mistake::None) {
            clients.extend(self.ledger_clients(count));
        }
        let client_count = clients.len();
        let mut world = World::new(self.plan.clone(), nodes, clients, Transcript::default());
        world.now = self.now;
        world.bucket.as_mut().expect("it has a bucket").store = self.bucket.store.clone();
        (0..count).for_each(|node| world.schedule_at(self.now, Event::Boot { node }));
        (0..client_count).for_each(|client| world.schedule_client(client));
        self.clusters.push(Cluster { world, history });
        let deadline = self.now + STARTS_WITHIN;
        while self.now < deadline {
            let serves = |node: &Node| node.live.as_ref().is_some_and(|live| live.unfenced);
            if self
                .clusters
                .iter()
                .all(|it| it.world.nodes.iter().all(serves))
            {
                return Ok(());
            }
            self.advance(STEP)?;
        }
        violation("it-begins", "not all nodes serve")
    }

    fn client(&mut self, name: &str, actor: impl Actor + 'static) -> Client {
        Client {
            name: name.into(),
            actor: Box::new(actor),
            prng: self.prng.fork(),
            links: Default::default(),
            timer: Time::MAX,
        }
    }

    /// Each cluster suffers a fault and recovers from it. Then the invariants are checked.
    fn work(&mut self) -> Check {
        self.begin_faults();
        self.advance(5 * SECOND + SETTLES_WITHIN)?;
        self.check()
    }

    fn begin_faults(&mut self) {
        for cluster in &mut self.clusters {
            let world = &mut cluster.world;
            let node = self.prng.below(world.nodes.len() as u64) as usize;
            let time = self.prng.below(2 * SECOND);
            match self.prng.below(4) {
                0 => world.kill(node, time),
                1 => world.stop(node, time),
                2 => world.break_store(None, StoreFault::LosesResponses, time),
                _ => world.break_store(Some(node), StoreFault::Overloaded, time),
            }
            self.stats.faults += 1;
        }
    }

    fn check(&mut self) -> Check {
        let config = &self.template.config;
        self.checks
            .restorable_records_stay(&self.bucket, config, self.now)
    }

    fn advance(&mut self, time: Time) -> Check {
        for _ in 0..time.div_ceil(STEP) {
            self.now += STEP;
            for cluster in &mut self.clusters {
                let world = &mut cluster.world;
                std::mem::swap(&mut world.transcript, &mut self.transcript);
                world.run_until(self.now);
                std::mem::swap(&mut world.transcript, &mut self.transcript);
                if let Some(failure) = world.failure.take() {
                    return Err(failure.violation);
                }
            }
        }
        Ok(())
    }

    /// Destroys a cluster with its disks.
    fn lose(&mut self, index: usize) {
        let Cluster { world, history } = self.clusters.remove(index);
        self.transcript.line(
            self.now,
            "---",
            format!("history {} is lost", history.get()),
        );
        self.digest.word(world.digest.value());
        self.stats.events += world.stats.events;
    }

    fn lose_all(&mut self) {
        while !self.clusters.is_empty() {
            self.lose(0);
        }
    }
}
