//! Runs the transcripts. Those of the diagnosis are the controller's, because they need its metadata.
//!
//! The node under test is broker 1. `@1000` before a command sets the clock to 1,000 ms. `dir append appended` starts
//! and completes an append, and then checks the log directory; `sync` and `synced` do the same for a sync. The numbers
//! after `writable` and `is-successor` stand for log directories of broker 2.

mod new_addresses;
mod peers;

use std::time::Duration;

use milena_base::{BrokerId, Instant, Uuid};
use milena_health::{
    Directory, Exposure, Hang, IoSample, NodeFacts, NodeStatus, PauseDetector, PeerWait, Peers,
    Successors, ThreadFacts,
};
use milena_testkit::check_each;

struct Script {
    now: Instant,
    status: NodeStatus,
    directory: Directory,
    sample: IoSample,
    pauses: PauseDetector,
    peers: Peers,
    successors: Successors,
}

fn number(word: &str) -> u64 {
    word.parse().unwrap()
}

fn millis(word: &str) -> Duration {
    Duration::from_millis(number(word))
}

fn hang(word: &str) -> Hang {
    match word {
        "directories" => Hang::Directories,
        "metadata" => Hang::MetadataLog,
        other => panic!("no hang {other}"),
    }
}

fn dirs(words: &[&str]) -> Vec<Uuid> {
    words
        .iter()
        .map(|it| Uuid::from_parts(1, number(it) as _))
        .collect()
}

impl Script {
    fn new() -> Script {
        Script {
            now: Instant::ZERO,
            status: NodeStatus::default(),
            directory: Directory::default(),
            sample: IoSample::default(),
            pauses: PauseDetector::default(),
            peers: Peers::new(BrokerId(1)),
            successors: Successors::default(),
        }
    }

    fn run(&mut self, line: &str) -> String {
        let mut words: Vec<&str> = line.split_whitespace().collect();
        if let Some(time) = words[0].strip_prefix('@') {
            self.now = Instant::ZERO + millis(time);
            words.remove(0);
        }
        match words[..] {
            ["dir", ref events @ ..] => self.directory(events),
            ["peers", ref rest @ ..] => self.peers(rest),
            ["hold", ref rest @ ..] => self.hold(rest),
            ["writable", ref ids @ ..] => {
                self.successors
                    .on_response(BrokerId(2), &dirs(ids), self.now);
                String::new()
            }
            ["is-successor", ref ids @ ..] => self
                .successors
                .are_writable(BrokerId(2), &dirs(ids), self.now)
                .to_string(),
            ["ready", ref facts @ ..] => self.readiness(facts),
            ["live", ref facts @ ..] => self.liveness(facts),
            _ => self.leadership(&words),
        }
    }

    /// Each check expects the next one within a second.
    fn directory(&mut self, events: &[&str]) -> String {
        for event in events {
            match *event {
                "append" => self.sample.io.started += 1,
                "appended" => self.sample.io.completed += 1,
                "sync" => self.sample.syncs.started += 1,
                "synced" => self.sample.syncs.completed += 1,
                other => panic!("no event {other}"),
            }
        }
        let was_paused = self.pauses.observe(self.now);
        self.pauses.expect(self.now + Duration::from_secs(1));
        let state = self.directory.observe(self.sample, was_paused, self.now);
        let blocked = self.directory.writes_blocked_for(self.now);
        let pause = if was_paused { ", after a pause" } else { "" };
        format!("{state:?}, writes blocked for {blocked:?}{pause}")
    }

    /// `hold review` expects the next review in 250 ms. `hold` alone is a request.
    fn hold(&mut self, words: &[&str]) -> String {
        let hold = &mut self.status.ack_hold;
        match words {
            [] => {}
            ["restart"] => hold.restart(self.now),
            ["off"] => hold.review(None, self.now),
            ["review", facts @ ..] => {
                let last_seen_at = facts.iter().find_map(|it| it.strip_prefix("seen="));
                let exposure = Exposure {
                    is_suspected: facts.contains(&"suspected"),
                    last_seen_at: Some(
                        last_seen_at.map_or(self.now, |it| Instant::ZERO + millis(it)),
                    ),
                    next_review: self.now + Duration::from_millis(250),
                    has_held_write: !facts.contains(&"idle"),
                };
                hold.review(Some(exposure), self.now);
            }
            other => panic!("no command {other:?}"),
        }
        if hold.limits().holds(self.now) {
            format!("held for {:?}", hold.held_for(self.now))
        } else {
            "acknowledged".to_owned()
        }
    }

    fn leadership(&mut self, words: &[&str]) -> String {
        let status = &mut self.status;
        let request = match *words {
            ["resign", cause] => status.resign(hang(cause)).then_some("request fencing"),
            ["responds", cause] => status
                .on_hang_ended(hang(cause), self.now)
                .then_some("withdraw the request"),
            ["fenced"] => {
                status.on_fenced();
                None
            }
            ["tick"] => None,
            _ => panic!("no command {words:?}"),
        };
        status.tick(self.now);
        format!(
            "{}\nin doubt: {}",
            request.unwrap_or_default(),
            status.is_leadership_in_doubt()
        )
    }

    fn readiness(&mut self, facts: &[&str]) -> String {
        let has = |fact| facts.contains(&fact);
        self.status.hang = facts
            .iter()
            .find_map(|it| it.strip_prefix("hang="))
            .map(hang);
        self.status.is_hang_shared = has("shared");
        self.status.is_isolated = has("isolated");
        self.status.broker_wait = if has("awaits-peers") {
            PeerWait::NotStarted
        } else {
            PeerWait::Over
        };
        let node = NodeFacts {
            is_broker: !has("controller"),
            has_metadata: !has("no-metadata"),
            is_unfenced: !has("fenced"),
            is_stopping: has("stopping"),
            is_loading_logs: has("loading"),
            is_first: has("first"),
            is_lagging: has("lagging"),
            are_all_lagging: has("all"),
        };
        match self.status.readiness(&node, has("in-sync")) {
            Ok(()) => "ready".to_owned(),
            Err(reason) => reason.to_string(),
        }
    }

    fn liveness(&mut self, facts: &[&str]) -> String {
        let has = |fact| facts.contains(&fact);
        self.status.has_device_waits = has("device-waits");
        let verdict = self.status.liveness(&ThreadFacts {
            is_any_stuck: has("stuck"),
            may_wait_for_disk: has("disk"),
            is_loading_logs: has("loading"),
            is_stopping: has("stopping"),
        });
        format!("{verdict:?}: {verdict}")
    }
}

#[test]
fn health_transcripts_match() {
    check_each("", || {
        let mut script = Script::new();
        move |line| script.run(line)
    });
}
