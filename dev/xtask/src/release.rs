//! Builds stripped release binaries for a platform.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::files;

/// The supported architectures, with their names in Debian and Docker, in Rust, and in the cross toolchains.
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

/// The binaries for an image or a package.
#[derive(Clone, Debug)]
pub struct Built {
    pub arch: &'static str,
    pub binary: PathBuf,
    /// The binary for the host, which creates the symbolic links of the tools.
    pub tools: PathBuf,
}

/// The platforms named on the command line, if any, and the remaining arguments.
type Named<'a> = (Option<Vec<Platform>>, &'a [String]);

impl Platform {
    /// Parses a leading `--platform linux/ARCH,…` or `--arch ARCH,…`.
    pub fn named(arguments: &[String]) -> Result<Named<'_>, String> {
        let find = |name: &str| {
            let arch = name.strip_prefix("linux/").unwrap_or(name);
            let found = PLATFORMS.iter().find(|platform| platform.arch == arch);
            found
                .copied()
                .ok_or_else(|| format!("{name}: linux/amd64 and linux/arm64 are built"))
        };
        match arguments {
            [flag, names, rest @ ..] if flag == "--platform" || flag == "--arch" => {
                let named = names.split(',').map(find).collect::<Result<_, _>>()?;
                Ok((Some(named), rest))
            }
            rest => Ok((None, rest)),
        }
    }

    /// The host platform.
    pub fn own() -> Platform {
        let own = PLATFORMS.iter().find(|platform| platform.is_own());
        *own.unwrap_or(&PLATFORMS[0])
    }

    /// Returns the host platform, then those whose compilers are installed. Prints what is missing for the others.
    pub fn all_that_build_here() -> Vec<Platform> {
        let own = Platform::own();
        let mut all = vec![own];
        for other in PLATFORMS.iter().filter(|other| other.arch != own.arch) {
            if other.has_compilers() {
                all.push(*other)
            } else {
                println!(
                    "{} is left out: it needs `rustup target add {}` and Debian's package gcc-{}",
                    other.arch,
                    other.target,
                    other.gnu.replace('_', "-")
                )
            }
        }
        all
    }

    fn has_compilers(&self) -> bool {
        let said = |command: &mut Command| command.current_dir(files::root()).output().ok();
        let print = ["--print", "target-libdir", "--target", self.target];
        let library = said(Command::new("rustc").args(print));
        let library = library.and_then(|output| String::from_utf8(output.stdout).ok());
        library.is_some_and(|dir| Path::new(dir.trim()).exists())
            && said(Command::new(format!("{}-gcc", self.gnu)).arg("--version")).is_some()
    }

    pub fn is_own(&self) -> bool {
        self.target.split('-').next() == Some(std::env::consts::ARCH)
    }

    pub fn build(&self) -> Result<Built, String> {
        let binary = self.binary()?;
        let tools = if self.is_own() {
            binary.clone()
        } else {
            debug_binary("milena")?
        };
        Ok(Built {
            arch: self.arch,
            binary,
            tools,
        })
    }

    /// Builds the binary, and strips it.
    pub fn binary(&self) -> Result<PathBuf, String> {
        let variable = self.target.to_uppercase().replace('-', "_");
        let mut cargo = cargo();
        cargo.args(["rustc", "--release", "--package", "milena", "--target"]);
        cargo.arg(self.target).env(
            format!("CARGO_TARGET_{variable}_LINKER"),
            format!("{}-gcc", self.gnu),
        );
        // Fat LTO takes minutes longer than the profile's thin LTO, but makes the binary an eighth smaller.
        succeed(cargo.args(["--", "-C", "lto=fat"]))?;
        let target = files::root().join("target");
        let built = target.join(self.target).join("release/milena");
        let binary = built.with_extension("stripped");
        succeed(
            Command::new(format!("{}-strip", self.gnu))
                .arg("-o")
                .args([&binary, &built]),
        )?;
        Ok(binary)
    }
}

/// A `cargo` command without the variables that `cargo run` set for this process. Build scripts such as ring's watch
/// them, so a nested cargo would otherwise rebuild those crates and everything above them.
pub fn cargo() -> Command {
    let mut cargo = Command::new("cargo");
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in
        names.filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
    {
        cargo.env_remove(name);
    }
    cargo
}

/// Builds a binary of the workspace in the dev profile and returns its path.
pub fn debug_binary(name: &str) -> Result<PathBuf, String> {
    // These flags select the dependency features of `cargo test --workspace`, so that its artifacts are reused.
    let build = [
        "build",
        "--quiet",
        "--workspace",
        "--examples",
        "--bin",
        name,
    ];
    succeed(cargo().args(build))?;
    Ok(target_dir().join("debug").join(name))
}

/// Cargo's target directory, which also holds what the development tools download and build.
pub fn target_dir() -> PathBuf {
    files::root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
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
