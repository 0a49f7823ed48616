//! `kafka-configs`: shows and changes dynamic configs, quotas and SCRAM credentials.

mod alter;
pub(crate) mod describe;
pub(crate) mod flags;
pub(crate) mod pairs;
mod policy_matches;
mod policy_patterns;
mod quotas;

#[cfg(test)]
pub(crate) use self::alter::check_client_keys;

use milena_cli::connect;
use milena_cli::options::Options;
use milena_cli::output::{self, Stop};
use milena_client::{Client, Error};

use self::flags::Entities;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

/// Why the command failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The command line is wrong. The message does not repeat the arguments.
    Usage(String),
    /// The cluster is unreachable or returned an error.
    Failed(Error),
}

impl From<String> for Failure {
    fn from(text: String) -> Failure {
        Failure::Usage(text)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Config(text) => Failure::Usage(text),
            error => Failure::Failed(error),
        }
    }
}

fn properties(options: &Options) -> Result<connect::Properties, String> {
    let mut properties = connect::load_flag(options, &["command-config"])?;
    for flag in ["bootstrap-server", "bootstrap-controller"] {
        if let Some(addresses) = options.value(flag)? {
            let key = format!("{}s", flag.replace('-', "."));
            properties.insert(key, addresses.to_owned());
        }
    }
    Ok(properties)
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    flags::check(&options)?;
    let entities = Entities::from_options(&options)?;
    let client = connect::admin(&properties(&options)?).map_err(|error| error.to_string())?;
    let action = Action::parse(&options, &entities)?;
    match milena_cli::progress::run(execute(client, action, &entities)) {
        Ok(()) => Ok(0),
        Err(Failure::Usage(text)) => Err(Stop::Message(text)),
        Err(Failure::Failed(error)) => Err(Stop::Message(format!(
            "Error while executing config command with args '{}'\njava.util.concurrent.ExecutionException: {}",
            redact_passwords(args),
            output::with_exception(&error)
        ))),
    }
}

/// The arguments, without passwords.
fn redact_passwords(args: &[String]) -> String {
    let text = args.join(" ");
    let mut out = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(at) = rest.find("password=") {
        let (before, after) = rest.split_at(at + "password=".len());
        out.push_str(before);
        out.push_str("[hidden]");
        rest = after.find([',', ']', ' ']).map_or("", |end| &after[end..]);
    }
    out + rest
}

enum Action {
    Alter(alter::Changes),
    /// `shows_all` includes the configs that are not set for the entity itself.
    Describe {
        shows_all: bool,
    },
}

impl Action {
    /// The options must have passed [`flags::check`].
    fn parse(options: &Options, entities: &Entities) -> Result<Action, String> {
        if options.has("describe") {
            return Ok(Action::Describe {
                shows_all: options.has("all"),
            });
        }
        if entities.types.len() != entities.names.len() {
            return Err("An entity name must be specified for every entity type".into());
        }
        Ok(Action::Alter(alter::Changes {
            added: pairs::added(options)?,
            deleted: pairs::deleted(options),
            uses_controllers: options.has("bootstrap-controller"),
        }))
    }
}

async fn execute(mut client: Client, action: Action, entities: &Entities) -> Result<(), Failure> {
    match action {
        Action::Alter(changes) => alter::run(&mut client, entities, changes).await,
        Action::Describe { shows_all } => describe::run(&mut client, entities, shows_all).await,
    }
}
