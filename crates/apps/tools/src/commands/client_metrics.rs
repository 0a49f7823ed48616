//! `kafka-client-metrics`: shows and changes which metrics clients push to brokers (KIP-714).

use milena_cli::connect;
use milena_cli::options::{
    BOOTSTRAP_SERVER, COMMAND_CONFIG, HELP, Options, Spec, VERSION, switch, value,
};
use milena_cli::output::{self, Stop, out};
use milena_client::{Client, Error};
use milena_metadata::ConfigResource;

use crate::shared::config_resources;

const LOGGER: &str = "org.apache.kafka.tools.ClientMetricsCommand";
const KIND: i8 = ConfigResource::CLIENT_METRICS;
/// `DYNAMIC_CLIENT_METRICS_CONFIG`.
const DYNAMIC_SOURCE: i8 = 7;

pub const SPEC: Spec = Spec {
    about: "Shows and changes client metrics subscriptions.",
    flags: &[
        HELP,
        VERSION,
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        switch("alter", "Set the configs of a client metrics resource."),
        switch("delete", "Delete a client metrics resource."),
        switch(
            "describe",
            "Show the configs of one client metrics resource, or of all.",
        ),
        switch("list", "List the client metrics resources."),
        value(
            "name",
            "name",
            "Apply to the client metrics resource with this name.",
        ),
        switch(
            "generate-name",
            "With --alter, generate a name for the resource.",
        ),
        value(
            "interval",
            "push interval",
            "The interval in milliseconds at which clients push metrics; an empty value resets it.",
        ),
        value(
            "match",
            "k1=v1,k2=v2",
            "Apply only to clients that match these selectors: client_id, client_instance_id, client_software_name, \
             client_software_version, client_source_address, client_source_port.",
        ),
        value(
            "metrics",
            "m1,m2",
            "Subscribe to metrics whose names start with these prefixes.",
        ),
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

/// Kafka's checks, in the same order.
pub fn check(options: &Options) -> Result<(), Stop> {
    if options.is_empty() {
        return Err(Stop::Usage(SPEC.about.to_string()));
    }
    output::help_or_version(options)?;
    if options.count_of(&["alter", "delete", "describe", "list"]) != 1 {
        let text =
            "Command must include exactly one action: --alter, --delete, --describe or --list.";
        return Err(Stop::Usage(text.into()));
    }
    if !options.has("bootstrap-server") {
        return Err(Stop::Message(
            "--bootstrap-server must be specified.".into(),
        ));
    }
    let changes = ["generate-name", "interval", "match", "metrics"];
    for action in ["delete", "describe"] {
        options.exclude(action, &changes).map_err(Stop::Usage)?;
    }
    let mut others = vec!["name"];
    others.extend(changes);
    options.exclude("list", &others).map_err(Stop::Usage)?;
    if options.has("alter") {
        if options.count_of(&["name", "generate-name"]) != 1 {
            let text = "One of --name or --generate-name must be specified with --alter.";
            return Err(Stop::Message(text.into()));
        }
        let interval = options.value("interval")?.unwrap_or_default();
        if !interval.is_empty() && interval.parse::<i32>().is_err() {
            let text = "Invalid interval value. Enter an integer, or leave empty to reset.";
            return Err(Stop::Message(text.into()));
        }
    }
    if options.has("delete") && !options.has("name") {
        let text = "A client metrics resource name must be specified with --delete.";
        return Err(Stop::Message(text.into()));
    }
    Ok(())
}

enum Action<'a> {
    List,
    /// Without a name, all resources are described.
    Describe(Option<&'a str>),
    Delete(&'a str),
    /// Without a name, one is generated.
    Alter(Option<&'a str>, Changes),
}

#[derive(Default)]
struct Changes {
    set: Vec<(&'static str, String)>,
    delete: Vec<&'static str>,
}

impl<'a> Action<'a> {
    /// The options must have passed `check`.
    fn parse(options: &'a Options) -> Result<Action<'a>, String> {
        let name = options.value("name")?;
        Ok(if options.has("list") {
            Action::List
        } else if options.has("describe") {
            Action::Describe(name)
        } else if options.has("delete") {
            Action::Delete(name.unwrap_or_default())
        } else {
            Action::Alter(name, Changes::parse(options))
        })
    }
}

impl Changes {
    fn parse(options: &Options) -> Changes {
        let mut changes = Changes::default();
        for (flag, key) in [
            ("interval", "interval.ms"),
            ("match", "match"),
            ("metrics", "metrics"),
        ] {
            if !options.has(flag) {
                continue;
            }
            match options.values(flag).join(",") {
                empty if empty.is_empty() => changes.delete.push(key),
                value => changes.set.push((key, value)),
            }
        }
        changes
    }
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args)?;
    check(&options)?;
    let properties = connect::properties_from_flags(&options)?;
    let client = connect::admin(&properties).map_err(|error| error.to_string())?;
    let action = Action::parse(&options).map_err(Error::Config);
    match action.and_then(|action| milena_cli::progress::run(execute(client, action))) {
        Ok(()) => Ok(0),
        Err(error) => {
            out(format_args!(
                "Error while executing client metrics command : {error}\n"
            ));
            output::log(
                "ERROR",
                format_args!("{}\n", output::with_exception(&error)),
                LOGGER,
            );
            Ok(1)
        }
    }
}

async fn execute(mut client: Client, action: Action<'_>) -> Result<(), Error> {
    let client = &mut client;
    match action {
        Action::List => {
            let names = sorted_names(client).await?;
            out(format_args!("{}\n", names.join("\n")));
            Ok(())
        }
        Action::Describe(name) => describe(client, name).await,
        Action::Delete(name) => delete(client, name).await,
        Action::Alter(name, changes) => alter(client, name, changes).await,
    }
}

async fn sorted_names(client: &mut Client) -> Result<Vec<String>, Error> {
    let mut names = config_resources::list(client, KIND).await?;
    names.sort();
    Ok(names)
}

/// The configs that are set for a resource.
async fn dynamic_configs(client: &mut Client, name: &str) -> Result<Vec<(String, String)>, Error> {
    let configs = config_resources::describe(client, KIND, name)
        .await?
        .into_iter();
    let set = configs.filter(|config| config.config_source == DYNAMIC_SOURCE);
    let pair = set.map(|c| {
        (
            c.name.to_string(),
            c.value.map(|v| v.to_string()).unwrap_or_default(),
        )
    });
    Ok(pair.collect())
}

async fn describe(client: &mut Client, name: Option<&str>) -> Result<(), Error> {
    let mut names = sorted_names(client).await?;
    if let Some(name) = name {
        if !names.iter().any(|known| known == name) {
            out(format_args!(
                "The client metric resource {name} doesn't exist and doesn't have dynamic config.\n"
            ));
            return Ok(());
        }
        names = vec![name.to_owned()];
    }
    for name in names {
        let set = dynamic_configs(client, &name).await?;
        let lines: String = set
            .iter()
            .map(|(key, value)| format!("  {key}={value}\n"))
            .collect();
        out(format_args!(
            "Client metrics configs for {name} are:\n{lines}"
        ));
    }
    Ok(())
}

async fn delete(client: &mut Client, name: &str) -> Result<(), Error> {
    let set = dynamic_configs(client, name).await?;
    let keys = set.iter().map(|(key, _)| key.as_str());
    config_resources::alter(client, KIND, name, [], keys).await?;
    out(format_args!("Deleted client metrics config for {name}.\n"));
    Ok(())
}

async fn alter(client: &mut Client, name: Option<&str>, changes: Changes) -> Result<(), Error> {
    let name = match name {
        Some(name) => name.to_owned(),
        None => {
            let mut bytes = [0; 16];
            client.random().fill(&mut bytes);
            milena_base::Uuid(bytes).to_string()
        }
    };
    let set = changes
        .set
        .iter()
        .map(|(key, value)| (*key, value.as_str()));
    config_resources::alter(client, KIND, &name, set, changes.delete).await?;
    out(format_args!("Altered client metrics config for {name}.\n"));
    Ok(())
}
