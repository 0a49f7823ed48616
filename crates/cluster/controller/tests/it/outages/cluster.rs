//! The real controller, and a model of three brokers that send it the requests of real ones. A broker's id is its index.
//!
//! `Harness` checks the whole metadata after each request, which is too slow for this number of histories.

use std::fmt;
use std::ops::ControlFlow;

use milena_base::{BrokerId, Now, Offset, Uuid};
use milena_controller::{
    Controller, ControllerRequest, Decision, LogEnd, Options, QuorumFacts, RequestContext, Voters,
};
use milena_metadata::{ELR_VERSION, MetadataVersion, Partition};
use milena_protocol::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use milena_protocol::broker_registration_request::Feature;
use milena_protocol::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use milena_protocol::{
    AssignReplicasToDirsRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest,
    CreateTopicsRequest, MetadataRecord,
};

use super::{Disk, Failover, Failure, LONG, REPLICA_TIMEOUT, Scenario, Settings};
use crate::it::harness::{CLUSTER_ID, bootstrap, config};

/// A step breaks with the index of the leader as soon as a running broker leads.
type Elected = ControlFlow<usize>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Down,
    /// It has registered, and opens its logs.
    Starting,
    /// It is unfenced, but reports no log.
    Silent,
    Responding,
    Stopping,
}

#[derive(Clone, Copy, Debug)]
pub struct Broker {
    pub phase: Phase,
    /// The second at which it failed, registered or was unfenced.
    pub since: u64,
    /// All its records are committed, and have the same leader epoch.
    pub log_end: i64,
    /// Whether it knows of a loss.
    pub has_lost_records: bool,
    epoch: i64,
    directory: Uuid,
}

#[derive(Clone)]
pub struct Cluster {
    pub settings: Settings,
    pub brokers: [Broker; 3],
    pub seconds: u64,
    /// The last leader in the metadata before the partition had none.
    pub last_leader: usize,
    returns: Vec<(usize, Disk)>,
    controller: Controller,
    metadata_end: Offset,
    topic_id: Uuid,
}

impl Cluster {
    /// All three replicas are in sync.
    pub fn start(settings: Settings) -> Cluster {
        let mut bootstrap = bootstrap(MetadataVersion::LATEST_PRODUCTION);
        bootstrap.retain(|(record, _)| {
            let is_elr = matches!(record, MetadataRecord::FeatureLevel(level) if *level.name == *ELR_VERSION);
            settings.has_elr || !is_elr
        });
        let properties = format!(
            "min.insync.replicas={}\nunclean.leader.election.enable={}",
            settings.min_isr, settings.allows_unclean
        );
        let controller = Controller::new(Options {
            cluster_id: CLUSTER_ID.to_owned(),
            config: config(&properties),
            bootstrap,
            seed: 1,
        });

        let brokers = [0, 1, 2].map(|index| Broker {
            phase: Phase::Responding,
            since: 0,
            log_end: 1000,
            has_lost_records: false,
            epoch: -1,
            directory: Uuid::from_parts(1, index),
        });
        let mut cluster = Cluster {
            settings,
            brokers,
            seconds: 0,
            last_leader: 0,
            returns: Vec::new(),
            controller,
            metadata_end: Offset::ZERO,
            topic_id: Uuid::ZERO,
        };

        cluster.fail_over();
        for index in 0..3 {
            cluster.register(index, -1);
            cluster.heartbeat(index);
        }
        cluster.create_topic();
        cluster
    }

    /// Takes all brokers down.
    pub fn fail(&mut self, scenario: &Scenario) {
        for index in scenario.order {
            if scenario.failure == Failure::Stops {
                // One heartbeat moves the leadership, and the next one fences the broker.
                self.enter(index, Phase::Stopping);
                self.pass_time(&[1, 1, 1]);
            }
            self.enter(index, Phase::Down);
            match scenario.failure {
                Failure::Stops | Failure::Blackout => {}
                Failure::Crashes => self.pass_time(&[10, 50]),
                Failure::PowerCut => self.pass_time(&[1]),
            }
            self.write_records();
        }

        if scenario.failure == Failure::Blackout {
            self.seconds += LONG;
            self.fail_over();
        } else {
            // The sessions expire one by one.
            self.pass_time(&[1; 10]);
            self.pass_time(&[LONG]);
        }
        if scenario.failover == Failover::BeforeFirstReturn {
            self.fail_over();
        }
    }

    /// Starts a broker, and continues until it has reported its log.
    pub fn restart(&mut self, index: usize, disk: Disk, scenario: &Scenario) -> Elected {
        self.returns.push((index, disk));
        self.enter(index, Phase::Starting);
        self.register_with(index, disk, scenario.failure == Failure::Stops);
        if scenario.failover == Failover::OnEntering(Phase::Starting) {
            self.fail_over();
        }
        self.run_controller()?;
        self.wait(scenario.delays.startup)?;

        self.enter(index, Phase::Silent);
        self.heartbeat(index);
        if disk == Disk::Replaced {
            self.run_controller()?;
            self.report_directory(index);
        }
        if scenario.failover == Failover::OnEntering(Phase::Silent) {
            self.fail_over();
        }
        if scenario.delays.silence > 0 {
            self.run_controller()?;
            self.wait(scenario.delays.silence - 1)?;
            // The controller repeats the failed query within the last second.
            self.seconds += 1;
        }

        self.brokers[index].phase = Phase::Responding;
        self.run_controller()
    }

    /// Lets time pass while the running brokers send heartbeats. The controller's timers run only at the end, which
    /// suffices to show whether a timeout has expired by then.
    pub fn wait(&mut self, seconds: u64) -> Elected {
        let end = self.seconds + seconds;
        while self.seconds < end {
            // If the heartbeats of a starting broker were further apart, each would count as another start.
            self.seconds = end.min(self.seconds + REPLICA_TIMEOUT - 1);
            for index in 0..3 {
                let phase = self.brokers[index].phase;
                if phase == Phase::Starting || phase != Phase::Down && self.seconds == end {
                    self.heartbeat(index);
                }
            }
        }
        self.run_controller()
    }

    /// The number of brokers that have returned with fewer records.
    pub fn lost_disks(&self) -> usize {
        let disks = self.returns.iter().map(|(_, disk)| disk);
        disks.filter(|disk| **disk != Disk::Intact).count()
    }

    /// Waits for each number of seconds in turn, regardless of elections.
    fn pass_time(&mut self, steps: &[u64]) {
        for &seconds in steps {
            _ = self.wait(seconds);
        }
    }

    /// Commits more records, if the ISR is large enough and all its brokers are running.
    fn write_records(&mut self) {
        let isr: Vec<usize> = self
            .partition()
            .isr
            .iter()
            .map(|id| id.0 as usize)
            .collect();
        let is_running = |index: &usize| self.brokers[*index].phase == Phase::Responding;
        if isr.len() >= self.settings.min_isr && isr.iter().all(is_running) {
            for index in isr {
                self.brokers[index].log_end += 100;
            }
        }
    }

    /// Applies the loss, and registers as a broker with this disk does.
    fn register_with(&mut self, index: usize, disk: Disk, has_stopped_cleanly: bool) {
        let broker = &mut self.brokers[index];
        match disk {
            Disk::Intact => {}
            // The tails differ, and can include records from before the first failure.
            Disk::TailLost => broker.log_end -= 150 + 70 * index as i64,
            Disk::PartitionMissing | Disk::Replaced => broker.log_end = 0,
        }
        if disk == Disk::Replaced {
            broker.directory = Uuid::from_parts(2, index as u64);
        }
        broker.has_lost_records =
            broker.log_end == 0 || disk == Disk::TailLost && has_stopped_cleanly;

        let has_clean_marker = has_stopped_cleanly && disk != Disk::Replaced;
        let previous_epoch = if has_clean_marker { broker.epoch } else { -1 };
        self.register(index, previous_epoch);

        // The broker finds a loss only after its registration, and then withdraws its claim of a clean shutdown.
        let id = BrokerId(index as i32);
        let is_electable = self.partition().isr.contains(&id) || self.partition().elr.contains(&id);
        if has_clean_marker
            && (disk == Disk::TailLost || disk == Disk::PartitionMissing && is_electable)
        {
            self.register(index, previous_epoch);
        }
    }

    /// Runs the controller's timers and responds to its queries, until it has nothing more to do.
    fn run_controller(&mut self) -> Elected {
        let quorum = QuorumFacts {
            has_followers: false,
            has_successors: false,
        };
        let now = self.now();
        loop {
            while let Some(decision) = self.controller.tick(quorum, now) {
                self.append(&decision);
            }
            if let Ok(leader) = usize::try_from(self.partition().leader.0)
                && self.brokers[leader].phase != Phase::Down
            {
                return ControlFlow::Break(leader);
            }

            let queries = self.controller.take_log_end_queries();
            if queries.is_empty() {
                return ControlFlow::Continue(());
            }
            for query in queries {
                let broker = &self.brokers[query.broker.0 as usize];
                let log = LogEnd {
                    epoch: if broker.log_end == 0 { -1 } else { 0 },
                    offset: broker.log_end,
                    start_offset: 0,
                    high_watermark: 0,
                    has_lost_records: broker.has_lost_records,
                    recorded_start: 0,
                    uncommitted_ends: Vec::new(),
                };
                let report =
                    (broker.phase == Phase::Responding).then_some((query.partitions[0].id, log));
                self.controller
                    .on_log_ends(&query, &report.into_iter().collect(), now);
            }
        }
    }

    fn enter(&mut self, index: usize, phase: Phase) {
        self.brokers[index].phase = phase;
        self.brokers[index].since = self.seconds;
    }

    /// An elected controller keeps nothing but the metadata.
    fn fail_over(&mut self) {
        let epoch = self.controller.active_epoch().unwrap_or(0) + 1;
        let image = self.controller.image().clone();
        let now = self.now();
        let decision = self
            .controller
            .on_elected(epoch, image, false, self.metadata_end, now);
        self.append(&decision);
    }

    fn register(&mut self, index: usize, previous_broker_epoch: i64) {
        let supported = milena_metadata::supported_features();
        let features = supported.iter().map(|(name, range)| Feature {
            name: (*name).into(),
            min_supported_version: range.min,
            max_supported_version: range.max,
        });
        self.send(BrokerRegistrationRequest {
            broker_id: index as i32,
            cluster_id: CLUSTER_ID.into(),
            incarnation_id: Uuid::from_parts(3, self.metadata_end.0 as u64),
            features: features.collect(),
            log_dirs: vec![self.brokers[index].directory],
            previous_broker_epoch,
            ..BrokerRegistrationRequest::default()
        });

        let registered = self
            .controller
            .image()
            .cluster
            .broker(BrokerId(index as i32));
        let epoch = registered.unwrap().epoch;
        assert!(epoch > self.brokers[index].epoch, "the registration failed");
        self.brokers[index].epoch = epoch;
    }

    fn heartbeat(&mut self, index: usize) {
        let broker = self.brokers[index];
        self.send(BrokerHeartbeatRequest {
            broker_id: index as i32,
            broker_epoch: broker.epoch,
            current_metadata_offset: self.metadata_end.0 - 1,
            want_fence: broker.phase == Phase::Starting,
            want_shut_down: broker.phase == Phase::Stopping,
            log_ends: Some(Vec::new()),
            ..BrokerHeartbeatRequest::default()
        });
    }

    fn report_directory(&mut self, index: usize) {
        let broker = self.brokers[index];
        let topic = TopicData {
            topic_id: self.topic_id,
            partitions: vec![PartitionData { partition_index: 0 }],
        };
        self.send(AssignReplicasToDirsRequest {
            broker_id: index as i32,
            broker_epoch: broker.epoch,
            directories: vec![DirectoryData {
                id: broker.directory,
                topics: vec![topic],
            }],
        });
    }

    fn create_topic(&mut self) {
        let topic = CreatableTopic {
            name: "t".into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment {
                partition_index: 0,
                broker_ids: vec![0, 1, 2],
            }],
            ..CreatableTopic::default()
        };
        self.send(CreateTopicsRequest {
            topics: vec![topic],
            ..CreateTopicsRequest::default()
        });
        self.topic_id = self.controller.image().topics.id("t").unwrap();
    }

    fn send(&mut self, request: impl Into<ControllerRequest>) {
        // A local broker need not wait for the session of its previous process. Only the version of a registration
        // matters here, which must have the previous broker epoch.
        let context = RequestContext {
            version: 4,
            is_local: true,
            ..RequestContext::default()
        };
        let now = self.now();
        let decision = self.controller.handle(
            &request.into(),
            &context,
            &Voters::default(),
            &mut None,
            now,
        );
        self.append(&decision);
    }

    fn append(&mut self, decision: &Decision) {
        for (record, _) in &decision.records {
            if matches!(record, MetadataRecord::PartitionChange(change) if change.leader == BrokerId::NONE.0)
            {
                self.last_leader = self.partition().leader.0 as usize;
            }
            self.controller.replay(record, self.metadata_end).unwrap();
            self.metadata_end += 1;
        }
        self.controller.batch_end(self.metadata_end);
    }

    fn partition(&self) -> &Partition {
        self.controller
            .image()
            .topics
            .partition(self.topic_id, 0)
            .unwrap()
    }

    fn now(&self) -> Now {
        Now::from_millis(self.seconds * 1000, 0)
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:?}, at {} s after {:?}",
            self.settings, self.seconds, self.returns
        )?;
        for broker in &self.brokers {
            writeln!(f, "{broker:?}")?;
        }
        write!(f, "{:?}", self.partition())
    }
}
