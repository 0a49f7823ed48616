//! An operator's random steps against a model of the manual's promises. The steps and checks are in `dev/interop/walk`.

use std::process::Command;

use super::server::milena;
use super::{examples, java, prerequisites};

pub fn run() -> Result<(), String> {
    let script = |name: &str| {
        java::root()
            .join("dev/interop/walk")
            .join(name)
            .display()
            .to_string()
    };
    run_script(&["--replay", &script("short.script")])?;
    run_script(&["--routine", "--replay", &script("routine.script")])
}

pub fn run_long() -> Result<(), String> {
    run_script(&[&std::env::var("WALK_SEEDS").unwrap_or("1..10".into())])
}

fn run_script(args: &[&str]) -> Result<(), String> {
    let mut script = Command::new(examples::python()?);
    if args.contains(&"--routine") && std::env::var_os("PROMETHEUS_BIN").is_none() {
        let bin = prerequisites::from_conda("prometheus", &["prometheus"], &["prometheus"])?;
        script.env("PROMETHEUS_BIN", bin.join("prometheus"));
    }
    script.arg("-B");
    script.arg(java::root().join("dev/interop/walk/walk.py"));
    let status = script.args(args).env("MILENA_BIN", milena()?).status();
    match status.map_err(|error| format!("walk.py: {error}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("walk.py: {status}")),
    }
}
