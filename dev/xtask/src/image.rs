//! `cargo xtask image`: builds the container image without Docker, using `docker/image`.

use std::path::absolute;
use std::process::Command;

use milena_xtask::files;
use milena_xtask::release::{Platform, debug_binary, succeed};

pub fn run(arguments: &[String]) -> Result<(), String> {
    let (platforms, [output]) = Platform::named(arguments)? else {
        return Err("[--platform linux/amd64,linux/arm64] FILE.tar".into());
    };
    let output = absolute(output).map_err(|error| format!("{output}: {error}"))?;
    let mut image = Command::new(files::root().join("docker/image"));
    let mut tools = None;
    for platform in platforms.unwrap_or_else(Platform::all_that_build_here) {
        let binary = platform.binary()?;
        if platform.is_own() {
            tools = Some(binary.clone());
        }
        image
            .arg("--binary")
            .arg(binary)
            .args(["--arch", platform.arch]);
    }
    let tools = tools.map_or_else(|| debug_binary("milena"), Ok)?;
    succeed(image.arg("--tools").arg(tools).arg(output))
}
