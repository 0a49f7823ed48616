//! `cargo xtask image`: builds the container image without Docker, using `docker/image`.

use std::path::{Path, absolute};
use std::process::Command;

use crate::files;
use crate::release::{Binaries, Platform, debug_binary, run_checked};

pub fn run(arguments: &[String]) -> Result<(), String> {
    let (platforms, [output]) = Platform::parse_option(arguments)? else {
        return Err("[--platform linux/amd64,linux/arm64] FILE.tar".into());
    };
    let output = absolute(output).map_err(|error| format!("{output}: {error}"))?;
    let (mut binaries, mut tools) = (Vec::new(), None);
    let platforms = platforms.unwrap_or_else(Platform::all_buildable);
    platforms.iter().try_for_each(Platform::check_compilers)?;
    platforms.iter().try_for_each(Platform::check_strip)?;
    for platform in platforms {
        let binary = platform.binary()?;
        if platform.is_host() {
            tools = Some(binary.clone());
        }
        binaries.push((platform.arch, binary));
    }
    let tools = tools.map_or_else(|| debug_binary("milena"), Ok)?;
    let built = binaries.into_iter().map(|(arch, binary)| Binaries {
        arch,
        binary,
        tools: tools.clone(),
    });
    make(&built.collect::<Vec<_>>(), &output)
}

/// Writes one archive with an image for each binary.
pub fn make(binaries: &[Binaries], output: &Path) -> Result<(), String> {
    let first = binaries.first().ok_or("the image needs a platform")?;
    let mut image = Command::new(files::root().join("docker/image"));
    for built in binaries {
        image
            .arg("--binary")
            .arg(&built.binary)
            .args(["--arch", built.arch]);
    }
    run_checked(image.arg("--tools").arg(&first.tools).arg(output))
}
