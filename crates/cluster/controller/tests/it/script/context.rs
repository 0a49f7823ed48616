//! The commands that play the controller's owner, and the prefixes that change what another command shows.

use std::time::Duration;

use milena_base::BrokerId;
use milena_quota::{Allowance, Bucket, Windows};

use super::{Args, Script};

impl Script {
    pub(super) fn context_command(&mut self, command: &str, rest: &str) -> String {
        let args = Args::parse(rest);
        let harness = &mut self.harness;
        match command {
            "brief" => return self.brief(rest),
            "logged" => return self.logged(rest),
            "response" => return self.response(rest),
            "topic-key" => return self.topic_key(rest),
            "next-version" => harness.next_version = Some(rest.parse().unwrap()),
            "quorum" => {
                harness.voters.kraft_version = args.number("version").unwrap() as i16;
                harness.voters.upgrade_blocker = args.keyed.get("blocker").map(|it| it.to_string());
            }
            "voters" => {
                harness.voters.ids = rest.split(',').map(|id| id.parse().unwrap()).collect();
            }
            "mutation-quota" => {
                let windows = Windows {
                    count: 1,
                    size: Duration::from_secs(1),
                };
                let quota = rest.parse().unwrap();
                harness.allowance = Some(Allowance::new(
                    Bucket::default(),
                    quota,
                    windows,
                    true,
                    harness.now.mono,
                ));
            }
            "overdue" => return format!("{:?}", harness.controller.silent_brokers(harness.now)),
            "exited" => {
                let broker = BrokerId(rest.parse().unwrap());
                return harness
                    .controller
                    .presume_exited(broker, None, harness.now)
                    .to_string();
            }
            other => return self.health_command(other, &args),
        }
        String::new()
    }

    /// Omits the records.
    fn brief(&mut self, line: &str) -> String {
        let output = self.run_line(line);
        let lines = output.split_inclusive('\n');
        lines.filter(|line| !line.starts_with('+')).collect()
    }

    /// Shows only the controller's log.
    fn logged(&mut self, line: &str) -> String {
        self.harness.log.clear();
        self.run_line(line);
        self.readable(&self.harness.log.join("\n"))
    }

    /// Shows all fields of the response.
    fn response(&mut self, line: &str) -> String {
        self.run_line(line);
        let response = self.harness.last_response.as_ref().unwrap();
        self.readable(&format!("{response:?}"))
    }

    /// `topic-key t mirror.source=a`: sets one of Milena's keys of topics, which are stored as cluster-wide configs.
    fn topic_key(&mut self, text: &str) -> String {
        let (topic, setting) = text.split_once(' ').unwrap();
        let (key, value) = setting.split_once('=').unwrap();
        let id = self.topic_id(topic);
        self.brief(&format!("alter-configs broker: {key}:{id}={value}"))
    }
}
