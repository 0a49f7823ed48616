//! Milena as it is given away: built for a platform, without its debug sections.

use std::path::PathBuf;
use std::process::Command;

use crate::files;

/// The architectures that are built: their names for Debian and Docker, for Rust, and for the tools that build for them.
const PLATFORMS: &[Platform] = &[
    Platform {
        arch: "amd64",
        target: "x86_64-unknown-linux-gnu",
        gnu: "x86_64-linux-gnu",
    },
    Platform {
        arch: "arm64",
        target: "aarch64-unknown-linux-gnu",
        gnu: "aarch64-linux-gnu",
    },
];

#[derive(Clone, Copy, Debug)]
pub struct Platform {
    pub arch: &'static str,
    target: &'static str,
    gnu: &'static str,
}

/// What goes into an image or a package.
#[derive(Clone, Debug)]
pub struct Built {
    pub arch: &'static str,
    pub binary: PathBuf,
    /// The same for this machine: it makes the links of the tools.
    pub tools: PathBuf,
}

impl Platform {
    /// Of `--platform linux/ARCH` or `--arch ARCH` in front of the other arguments; this machine's where neither is there.
    pub fn of(arguments: &[String]) -> Result<(Platform, &[String]), String> {
        let find = |name: &str| {
            let arch = name.strip_prefix("linux/").unwrap_or(name);
            let found = PLATFORMS.iter().find(|platform| platform.arch == arch);
            found
                .copied()
                .ok_or_else(|| format!("{name}: linux/amd64 and linux/arm64 are built"))
        };
        match arguments {
            [flag, name, rest @ ..] if flag == "--platform" || flag == "--arch" => {
                Ok((find(name)?, rest))
            }
            rest => {
                let own = PLATFORMS.iter().find(|platform| platform.is_own());
                Ok((*own.unwrap_or(&PLATFORMS[0]), rest))
            }
        }
    }

    fn is_own(&self) -> bool {
        self.target.split('-').next() == Some(std::env::consts::ARCH)
    }

    pub fn build(&self) -> Result<Built, String> {
        let variable = self.target.to_uppercase().replace('-', "_");
        let mut cargo = Command::new("cargo");
        cargo.args(["rustc", "--release", "--package", "milena", "--target"]);
        cargo.arg(self.target).env(
            format!("CARGO_TARGET_{variable}_LINKER"),
            format!("{}-gcc", self.gnu),
        );
        // It takes minutes longer than the profile's thin one, and makes the binary an eighth smaller.
        succeed(cargo.args(["--", "-C", "lto=fat"]))?;
        let target = files::root().join("target");
        let built = target.join(self.target).join("release/milena");
        let binary = built.with_extension("stripped");
        succeed(
            Command::new(format!("{}-strip", self.gnu))
                .arg("-o")
                .args([&binary, &built]),
        )?;
        let tools = match self.is_own() {
            true => built,
            false => {
                succeed(Command::new("cargo").args(["build", "--package", "milena"]))?;
                target.join("debug/milena")
            }
        };
        Ok(Built {
            arch: self.arch,
            binary,
            tools,
        })
    }
}

/// Runs a command in the project's folder.
pub fn succeed(command: &mut Command) -> Result<(), String> {
    let program = command.get_program().to_string_lossy().into_owned();
    match command.current_dir(files::root()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{program}: {status}")),
        Err(error) => Err(format!("{program}: {error}")),
    }
}
