//! What the tools for consumer, share and streams groups have in common.

pub mod action;
pub mod delete;
pub mod flags;
pub mod offsets;
pub mod reset;
pub mod share_offsets;

use std::collections::{BTreeMap, BTreeSet};

use milena_cli::options::Options;
use milena_cli::output::{self, Stop, out};
use milena_cli::{connect, progress};
use milena_client::consumer::TopicPartition;
use milena_client::groups::{self, GroupListing};
use milena_client::{Client, Error};
use milena_protocol::Str;

use self::action::Groups;
use crate::shared::reset_offsets::Failure;
use crate::shared::table::Table;

/// The part of a command line that applies to every action.
struct Invocation {
    properties: connect::Properties,
    is_mutation: bool,
}

impl Invocation {
    fn parse(options: &Options) -> Result<Invocation, Stop> {
        let mut properties = connect::properties_from_flags(options)?;
        let timeout: i64 = options.number("timeout")?.unwrap_or(30_000);
        properties.insert("default.api.timeout.ms".into(), timeout.to_string());
        let is_mutation = options.has("reset-offsets") && options.has("execute")
            || options.count_of(&["delete", "delete-offsets", "from-file"]) > 0;
        Ok(Invocation {
            properties,
            is_mutation,
        })
    }
}

/// The groups that a tool manages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Groups of the classic and the consumer protocol.
    Consumer,
    Share,
    Streams,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Consumer => "Consumer",
            Kind::Share => "Share",
            Kind::Streams => "Streams",
        }
    }

    fn noun(self) -> String {
        self.name().to_lowercase()
    }

    /// Connects, executes a command and returns the exit status. The command returns false if it did not succeed.
    pub fn run(
        self,
        options: &Options,
        command: impl AsyncFnOnce(&mut Client) -> Result<bool, Failure>,
    ) -> Result<i32, Stop> {
        let Invocation {
            properties,
            is_mutation,
        } = Invocation::parse(options)?;
        let result = connect::admin(&properties)
            .map_err(Failure::from)
            .and_then(|mut client| progress::run(async move { command(&mut client).await }));
        let succeeded = match result {
            Ok(succeeded) => succeeded,
            Err(Failure::Usage(message)) => return Err(Stop::Usage(message)),
            Err(Failure::Exception { exception, .. }) => {
                self.print_failure(&exception, &exception);
                false
            }
        };
        // Kafka's tools for consumer and share groups exit with 0 after a failure. These do too, except after a change
        // that failed or a refused offsets file, even in a dry run: a script must not continue as if it had succeeded.
        Ok(i32::from(
            !succeeded && (is_mutation || self == Kind::Streams),
        ))
    }

    /// As in Kafka, the message is on standard output.
    pub fn print_failure(self, message: &str, exception: &str) {
        progress::hide();
        let noun = self.noun();
        out(format_args!(
            "\nError: Executing {noun} group command failed due to {message}\n"
        ));
        output::err(format_args!("{exception}\n"));
    }

    /// The groups on all brokers, sorted by id. If `states` is empty, groups in any state are listed.
    pub async fn list(
        self,
        client: &mut Client,
        states: &[String],
    ) -> Result<Vec<GroupListing>, Error> {
        if self == Kind::Consumer {
            return groups::list(client, states, &[]).await;
        }
        let mut listed = groups::list_all(client).await?;
        listed.retain(|group| group.group_type == self.name());
        listed.retain(|group| states.is_empty() || states.contains(&group.state));
        Ok(listed)
    }

    /// `--list` of share and streams groups.
    pub async fn print_list(
        self,
        client: &mut Client,
        states: &[String],
        with_state: bool,
    ) -> Result<(), Error> {
        let listed = self.list(client, states).await?;
        if !with_state {
            out(names(&listed));
            return Ok(());
        }
        let mut table = match self {
            Kind::Streams => Table::by_chars(&listed),
            _ => Table::new(&listed),
        };
        table.fitted("GROUP", 15, |group| &group.id);
        table.fixed("STATE", 0, |group| &group.state);
        out(table.text());
        Ok(())
    }

    /// The ids of the groups that `--all-groups` or `--group` selects, each once.
    pub async fn selected(
        self,
        client: &mut Client,
        groups: &Groups<'_>,
    ) -> Result<Vec<String>, Error> {
        match groups {
            Groups::All => {
                let listed = self.list(client, &[]).await?;
                Ok(listed.into_iter().map(|group| group.id).collect())
            }
            Groups::Named(ids) => {
                let mut seen = BTreeSet::new();
                let distinct = ids.iter().copied().filter(|id| seen.insert(*id));
                Ok(distinct.map(str::to_owned).collect())
            }
        }
    }
}

/// `--list` without further columns.
pub fn names(groups: &[GroupListing]) -> String {
    groups.iter().map(|group| group.id.clone() + "\n").collect()
}

/// `topic:0,1,2;other:0`.
pub fn assignment(partitions: &BTreeSet<TopicPartition>) -> String {
    let mut topics: BTreeMap<&Str, Vec<String>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(partition.to_string());
    }
    let topics = topics
        .iter()
        .map(|(topic, list)| format!("{topic}:{}", list.join(",")));
    if partitions.is_empty() {
        "-".to_string()
    } else {
        topics.collect::<Vec<_>>().join(";")
    }
}
