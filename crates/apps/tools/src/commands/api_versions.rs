//! `kafka-broker-api-versions`: the API versions that each broker supports, and those that this client uses.

use milena_cli::connect;
use milena_cli::options::{COMMAND_CONFIG, HELP, Spec, VERSION, value};
use milena_cli::output::{self, Stop};

use crate::shared::api_versions::show;

pub const SPEC: Spec = Spec {
    about: "Shows the versions of the APIs that each broker serves.",
    flags: &[
        HELP,
        VERSION,
        COMMAND_CONFIG,
        value(
            "bootstrap-server",
            "server(s) to use for bootstrapping",
            "REQUIRED: connect to these brokers, host:port[,host:port…].",
        ),
    ],
};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = SPEC.parse(args).map_err(Stop::Usage)?;
    output::help_when_empty(&options)?;
    options
        .require(&["bootstrap-server"])
        .map_err(Stop::Usage)?;
    let properties = connect::properties_from_flags(&options)?;
    let result =
        connect::admin(&properties).and_then(|client| milena_cli::progress::run(show(client)));
    match result {
        Ok(()) => Ok(0),
        Err(error) => Err(Stop::Message(output::with_exception(&error))),
    }
}
