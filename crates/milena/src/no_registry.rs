//! Replaces `registry.rs` in a build without the feature `schema-registry`.

use milena_config::{NodeConfig, keys};
use milena_console::{NodeListener, SchemaSource};
use milena_node::ReadyNode;

const OMITTED: &str = "this binary was built without the feature schema-registry";

pub struct Registry {
    pub url: String,
    never: std::convert::Infallible,
}

pub fn start(
    config: &NodeConfig,
    _: &[NodeListener],
    _: &ReadyNode,
) -> Result<Option<Registry>, String> {
    match config.get(keys::SCHEMA_REGISTRY_LISTENER).map(str::trim) {
        None | Some("") => Ok(None),
        Some(_) => Err(OMITTED.into()),
    }
}

pub fn source(registry: &Registry) -> SchemaSource {
    match registry.never {}
}

pub fn main(args: &[String]) -> i32 {
    if args.iter().any(|arg| arg == "--help") {
        milena_tools::out(format_args!(
            "USAGE: milena schema-registry\n\nNote: {OMITTED}.\n"
        ));
        return 0;
    }
    milena_tools::err(format_args!("milena schema-registry: {OMITTED}\n"));
    2
}
