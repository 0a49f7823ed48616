//! `kafka-broker-api-versions`: the API versions that each broker supports, and those that this client uses.

use crate::shared::api_versions::show;
use crate::shared::connect;
use crate::shared::options::{COMMAND_CONFIG, HELP, Spec, VERSION, value};
use crate::shared::output::{self, Stop};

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
        connect::admin(&properties).and_then(|client| crate::shared::progress::run(show(client)));
    match result {
        Ok(()) => Ok(0),
        Err(error) => Err(Stop::Message(output::with_exception(&error))),
    }
}
