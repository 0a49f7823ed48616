//! A controller with a log. Its records are appended, replayed by the controller and by a loader, and the results are
//! compared.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Epoch, Instant, Now, Offset, Timestamp, TopicIdPartition};
use milena_config::{NodeConfig, Properties};
use milena_controller::{
    Controller, ControllerRequest, ControllerResponse, Decision, LogEnd, Options, QuorumFacts,
    RequestContext, Voters,
};
use milena_metadata::{FEATURES, Image, Loader, MetadataVersion, Provenance, VersionedRecord};
use milena_protocol::broker_heartbeat_request::ReportedLog;
use milena_protocol::broker_heartbeat_response::QueriedLog;
use milena_protocol::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, FeatureLevelRecord, MetadataRecord,
};
use milena_quota::Allowance;

pub const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";

pub const EMPTY: LogEnd = LogEnd {
    epoch: -1,
    offset: 0,
    start_offset: 0,
    recorded_start: 0,
    high_watermark: 0,
    has_lost_records: false,
    uncommitted_ends: Vec::new(),
};

pub struct Harness {
    pub controller: Controller,
    /// The metadata of committed records, as other nodes see it.
    pub loader: Loader,
    pub now: Now,
    pub end: Offset,
    /// Whether requests come from the controller's own process.
    pub is_local: bool,
    pub has_successors: bool,
    /// The principal that sends the requests.
    pub principal: String,
    /// For registrations: whether the broker's earlier process has no open connection.
    pub previous_disconnected: bool,
    /// The log ends that brokers report. Other logs are empty, or random with `logs_differ`.
    pub log_ends: BTreeMap<(i32, TopicIdPartition), LogEnd>,
    pub logs_differ: bool,
    /// Brokers that do not respond to log end queries.
    pub unresponsive: BTreeSet<i32>,
    /// Messages for the operator.
    pub notices: Vec<String>,
    /// The log lines about all decisions.
    pub log: Vec<String>,
    pub voters: Voters,
    pub allowance: Option<Allowance>,
    /// Replaces the version of the next request.
    pub next_version: Option<i16>,
    pub last_response: Option<ControllerResponse>,
    epoch: i32,
}

/// The bootstrap records of `kafka-storage format` for this `metadata.version`.
pub fn bootstrap(version: MetadataVersion) -> Vec<VersionedRecord> {
    let mut levels: Vec<(&'static str, i16)> = FEATURES
        .iter()
        .filter(|f| f.name != "kraft.version")
        .map(|f| (f.name, f.default_level(version)))
        .filter(|(_, level)| *level > 0)
        .collect();
    levels.sort_unstable();
    levels.insert(0, ("metadata.version", version.level()));
    let record = |(name, feature_level): (&'static str, i16)| {
        let name = name.into();
        let record = FeatureLevelRecord {
            name,
            feature_level,
        };
        (MetadataRecord::FeatureLevel(record), 0)
    };
    levels.into_iter().map(record).collect()
}

pub fn config(more: &str) -> NodeConfig {
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\n\
         listeners=PLAINTEXT://127.0.0.1:19092,CONTROLLER://127.0.0.1:19093\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:19093\n\
         log.dirs=/nowhere\n{more}\n"
    );
    let properties = Properties::parse(text.as_bytes()).unwrap();
    NodeConfig::from_properties(&properties).unwrap().0
}

impl Harness {
    pub fn new(version: MetadataVersion, properties: &str, seed: u64) -> Harness {
        Harness::beginning_with(bootstrap(version), properties, seed)
    }

    pub fn beginning_with(bootstrap: Vec<VersionedRecord>, properties: &str, seed: u64) -> Harness {
        let controller = Controller::new(Options {
            cluster_id: CLUSTER_ID.to_owned(),
            config: config(properties),
            bootstrap,
            seed,
        });
        Harness {
            controller,
            loader: Loader::default(),
            now: Now::from_millis(0, 1_700_000_000_000),
            end: Offset::ZERO,
            is_local: false,
            has_successors: false,
            principal: String::new(),
            previous_disconnected: false,
            log_ends: BTreeMap::new(),
            logs_differ: false,
            unresponsive: BTreeSet::new(),
            notices: Vec::new(),
            log: Vec::new(),
            voters: Voters {
                kraft_version: 1,
                ..Voters::default()
            },
            allowance: None,
            next_version: None,
            last_response: None,
            epoch: 0,
        }
    }

    /// Makes the controller active. The LeaderChange record takes one offset.
    pub fn elect(&mut self) -> Decision {
        self.epoch += 1;
        self.end += 1;
        let committed = self.loader.image().clone();
        let decision = self
            .controller
            .on_elected(self.epoch, committed, false, self.end, self.now);
        self.append(&decision);
        decision
    }

    pub fn send(&mut self, request: impl Into<ControllerRequest>, version: i16) -> Decision {
        let ctx = RequestContext {
            version: self.next_version.take().unwrap_or(version),
            forwarded: true,
            is_local: self.is_local,
            principal: self.principal.clone(),
            previous_disconnected: self.previous_disconnected,
            ..RequestContext::default()
        };
        let request = request.into();
        if self.controller.must_wait_for_log_ends(&request, self.now) {
            self.advance(Duration::ZERO);
        }
        let decision =
            self.controller
                .handle(&request, &ctx, &self.voters, &mut self.allowance, self.now);
        self.last_response.clone_from(&decision.response);
        self.append(&decision);
        decision
    }

    /// Appends a record that only another controller would write.
    pub fn append_foreign(&mut self, record: impl Into<MetadataRecord>) {
        self.append(&Decision {
            records: vec![(record.into(), 0)],
            ..Decision::default()
        });
    }

    /// Advances the clock and appends the records that timers produce.
    pub fn advance(&mut self, time: Duration) -> Vec<Decision> {
        let end = self.now.mono + time;
        let facts = QuorumFacts {
            has_followers: true,
            has_successors: self.has_successors,
        };
        let mut decisions = Vec::new();
        loop {
            let next = self.controller.next_deadline().min(end);
            self.set_time(next.max(self.now.mono));
            loop {
                while let Some(decision) = self.controller.tick(facts, self.now) {
                    if decision.resigns {
                        self.log.push("the controller resigns".to_owned());
                    }
                    self.append(&decision);
                    decisions.push(decision);
                }
                self.notices.extend(self.controller.take_notice());
                if !self.serve_queries() {
                    break;
                }
            }
            if self.now.mono >= end {
                return decisions;
            }
        }
    }

    /// Responds to the controller's log end queries. Returns whether there were any.
    fn serve_queries(&mut self) -> bool {
        let queries = self.controller.take_log_end_queries();
        for query in &queries {
            let requested = query.partitions.iter();
            let requested = requested.filter(|_| !self.unresponsive.contains(&query.broker.0));
            let log_ends = requested.map(|a| (a.id, self.log_end(query.broker, a.id)));
            let log_ends = log_ends.collect();
            self.controller.on_log_ends(query, &log_ends, self.now);
        }
        !queries.is_empty()
    }

    /// Sends a heartbeat with these logs, and returns those that the response queries.
    fn report(&mut self, broker_id: i32, logs: Vec<ReportedLog>) -> Vec<QueriedLog> {
        let registered = self.controller.image().cluster.broker(BrokerId(broker_id));
        let request = BrokerHeartbeatRequest {
            broker_id,
            broker_epoch: registered.unwrap().epoch,
            current_metadata_offset: self.end.0 - 1,
            log_ends: Some(logs),
            ..BrokerHeartbeatRequest::default()
        };
        response_of::<BrokerHeartbeatResponse>(self.send(request, 2)).queried_logs
    }

    /// Applies the deletion that the controller requires of a broker, and returns its offset.
    pub fn apply_deletion(&mut self, broker: i32) -> Option<i64> {
        let queried = self.report(broker, Vec::new()).pop()?;
        let id = TopicIdPartition::new(queried.topic_id, queried.partition_index);
        let log = self.log_ends.get_mut(&(broker, id)).unwrap();
        log.start_offset = queried.required_start_offset;
        let reported = ReportedLog {
            topic_id: id.topic_id,
            partition_index: id.partition,
            current_leader_epoch: queried.current_leader_epoch,
            last_epoch: log.epoch,
            log_start_offset: log.start_offset,
            log_end_offset: log.offset,
            high_watermark: log.high_watermark,
            ..ReportedLog::default()
        };
        self.report(broker, vec![reported]);
        self.advance(Duration::from_secs(1));
        Some(queried.required_start_offset)
    }

    /// The end of a broker's log. It stays the same until the broker registers again.
    fn log_end(&self, broker: BrokerId, id: TopicIdPartition) -> LogEnd {
        let registered = self.controller.image().cluster.broker(broker);
        let seed = registered.map_or(0, |b| {
            b.epoch * 7919 + i64::from(broker.0 * 31 + id.partition)
        });
        let any = LogEnd {
            epoch: (seed % 3) as i32,
            offset: seed % 101,
            ..EMPTY
        };
        let configured = self.log_ends.get(&(broker.0, id)).cloned();
        configured.unwrap_or(if self.logs_differ { any } else { EMPTY })
    }

    /// If no replica is known to have all records, the new leader has the longest log of all live replicas.
    fn check_leader(&self, record: &MetadataRecord) {
        let MetadataRecord::PartitionChange(change) = record else {
            return;
        };
        let id = TopicIdPartition::new(change.topic_id, change.partition_id);
        let image = self.controller.image();
        let before = image.topics.partition(id.topic_id, id.partition);
        let before = before.expect("it is changed");
        let in_doubt = before.isr.is_empty() && before.elr.is_empty();
        if change.leader < 0 || before.has_leader() || !in_doubt || !self.unresponsive.is_empty() {
            return;
        }
        for replica in &before.replicas {
            let broker = image.cluster.broker(*replica);
            let online = broker.zip(before.directory(*replica));
            if online.is_some_and(|(b, directory)| b.is_active() && b.has_online_dir(directory)) {
                let elected = self.log_end(BrokerId(change.leader), id);
                let other = self.log_end(*replica, id);
                assert!(
                    (elected.epoch, elected.offset) >= (other.epoch, other.offset)
                        || elected.start_offset >= other.offset
                        || elected.start_offset > other.start_offset
                            && other.high_watermark <= elected.offset
                        || !other.uncommitted_ends.is_empty(),
                    "{replica} has more than {change:?}: {before:?}"
                );
            }
        }
    }

    fn set_time(&mut self, mono: Instant) {
        let passed = mono.as_millis() - self.now.mono.as_millis();
        self.now = Now {
            mono,
            wall: Timestamp(self.now.wall.0 + passed as i64),
        };
    }

    /// Appends the records as the quorum would, commits them, and checks the state after each batch.
    fn append(&mut self, decision: &Decision) {
        let lines = self.controller.log_lines(&decision.records);
        self.log.extend(lines.into_iter().map(|line| line.text));
        let mut batch = Vec::new();
        for (record, version) in &decision.records {
            let bytes = record.encode(*version).expect("a record fits its version");
            let record = MetadataRecord::decode(&bytes).unwrap();
            self.check_leader(&record);
            let replayed = self.controller.replay(&record, self.end);
            replayed.expect("the controller's own records fit its state");
            self.end += 1;
            batch.push(record);
        }
        self.controller.batch_end(self.end);
        if !batch.is_empty() {
            let last = Provenance {
                offset: self.end - 1,
                epoch: Epoch(self.epoch),
                timestamp: self.now.wall,
            };
            self.loader.load_batch(&batch, last).unwrap();
        }
        self.check();
    }

    fn check(&self) {
        self.controller.check_invariants();
        if self.controller.active_epoch().is_none() {
            return;
        }
        let mut committed = self.loader.image().clone();
        committed.provenance = Provenance::default();
        let mut appended: Image = self.controller.image().clone();
        appended.provenance = Provenance::default();
        assert_eq!(committed, appended, "controller and listeners see the same");
    }
}

/// The response of a decision, converted to the expected type.
pub fn response_of<T: TryFrom<ControllerResponse>>(decision: Decision) -> T {
    let response = decision.response.expect("a request is answered");
    T::try_from(response).unwrap_or_else(|_| panic!("an answer of another kind"))
}
