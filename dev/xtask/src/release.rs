//! Builds stripped release binaries for a platform.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::{executable, files, symbols};

/// The files of a release run with glibc 2.28 or later, which RHEL 8 and Debian 10 have.
pub const GLIBC_MINOR: u32 = 28;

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
pub struct Binaries {
    pub arch: &'static str,
    pub binary: PathBuf,
    /// The binary for the host, which creates the symbolic links of the tools.
    pub tools: PathBuf,
}

/// The platforms named on the command line, if any, and the remaining arguments.
type ParsedPlatforms<'a> = (Option<Vec<Platform>>, &'a [String]);

impl Platform {
    /// Parses `linux/ARCH` or `ARCH`.
    pub fn find(name: &str) -> Result<Platform, String> {
        let arch = name.strip_prefix("linux/").unwrap_or(name);
        let found = PLATFORMS.iter().find(|platform| platform.arch == arch);
        found
            .copied()
            .ok_or_else(|| format!("{name}: linux/amd64 and linux/arm64 are built"))
    }

    /// Parses a leading `--platform linux/ARCH,…` or `--arch ARCH,…`.
    pub fn parse_option(arguments: &[String]) -> Result<ParsedPlatforms<'_>, String> {
        match arguments {
            [flag, names, rest @ ..] if flag == "--platform" || flag == "--arch" => {
                let named = names
                    .split(',')
                    .map(Platform::find)
                    .collect::<Result<_, _>>()?;
                Ok((Some(named), rest))
            }
            rest => Ok((None, rest)),
        }
    }

    /// The host platform.
    pub fn host() -> Platform {
        let host = PLATFORMS.iter().find(|platform| platform.is_host());
        *host.unwrap_or(&PLATFORMS[0])
    }

    /// Returns the host platform, then those whose compilers are installed. Prints what is missing for the others.
    pub fn all_buildable() -> Vec<Platform> {
        let host = Platform::host();
        let mut all = vec![host];
        for other in PLATFORMS.iter().filter(|other| other.arch != host.arch) {
            match other.check_compilers() {
                Ok(()) => all.push(*other),
                Err(reason) => println!("a platform is left out: {reason}"),
            }
        }
        all
    }

    /// Fails with instructions if a compiler is missing.
    pub fn check_compilers(&self) -> Result<(), String> {
        let gcc = Command::new(format!("{}-gcc", self.gnu))
            .arg("--version")
            .output();
        if gcc.is_ok() && has_standard_library(Command::new("rustc"), self.target) {
            return Ok(());
        }
        Err(format!(
            "linux/{} needs `rustup target add {}` and Debian's package gcc-{}",
            self.arch,
            self.target,
            self.gnu.replace('_', "-")
        ))
    }

    /// Fails with instructions unless [`Platform::portable_binary`] has its compilers. Zig replaces gcc there.
    pub fn check_portable_compilers(&self) -> Result<(), String> {
        if !has_standard_library(Command::new("rustc"), self.target) {
            let Platform { arch, target, .. } = self;
            return Err(format!("linux/{arch} needs `rustup target add {target}`"));
        }
        check_zig()
    }

    /// Fails with instructions unless [`Platform::strip`] can work.
    pub fn check_strip(&self) -> Result<(), String> {
        let mut copy = Command::new(format!("{}-objcopy", self.gnu));
        copy.arg("--version").output().map(drop).map_err(|_| {
            let (arch, gnu) = (self.arch, self.gnu.replace('_', "-"));
            format!("linux/{arch} needs Debian's package binutils-{gnu}")
        })
    }

    pub fn is_host(&self) -> bool {
        self.target.split('-').next() == Some(std::env::consts::ARCH)
    }

    pub fn build(&self) -> Result<Binaries, String> {
        let binary = self.binary()?;
        let tools = if self.is_host() {
            binary.clone()
        } else {
            debug_binary("milena")?
        };
        Ok(Binaries {
            arch: self.arch,
            binary,
            tools,
        })
    }

    /// Builds the binary, and strips it.
    pub fn binary(&self) -> Result<PathBuf, String> {
        let variable = self.target.to_uppercase().replace('-', "_");
        let mut cargo = cargo();
        cargo.args([
            "rustc",
            "--profile",
            "dist",
            "--package",
            "milena",
            "--target",
        ]);
        cargo.arg(self.target).env(
            format!("CARGO_TARGET_{variable}_LINKER"),
            format!("{}-gcc", self.gnu),
        );
        // Fat LTO takes minutes longer than the profile's thin LTO, but makes the binary an eighth smaller.
        run_checked(cargo.args(["--", "-C", "lto=fat"]))?;
        let built = target_dir().join(self.target).join("dist/milena");
        self.strip(&built, built.with_extension("stripped"))
    }

    /// Like [`Platform::binary`], but Zig compiles the C code and links against an older glibc than this machine's.
    pub fn portable_binary(&self) -> Result<PathBuf, String> {
        // Another compiler would replace the build scripts in the usual directory.
        self.portable_binary_with(&target_dir().join("portable"), &[])
    }

    /// Like [`Platform::portable_binary`], in the target directory `dir` and with more flags for every crate.
    pub fn portable_binary_with(&self, dir: &Path, flags: &[&str]) -> Result<PathBuf, String> {
        let built = self.zigbuild(dir, flags, "fat")?;
        executable::check_glibc(&built)?;
        self.strip(&built, built.with_extension("stripped"))
    }

    /// Builds the binary with `cargo-zigbuild`. The `flags` follow those of `RUSTFLAGS`.
    pub fn zigbuild(&self, dir: &Path, flags: &[&str], lto: &str) -> Result<PathBuf, String> {
        let mut cargo = without_package_variables("cargo-zigbuild");
        cargo.args(["rustc", "--locked", "--profile=dist", "--package=milena"]);
        cargo.arg(format!("--target={}.2.{GLIBC_MINOR}", self.target));
        cargo.args(["--bin=milena", "--", "-C", &format!("lto={lto}")]);
        let inherited = std::env::var("RUSTFLAGS").unwrap_or_default();
        let mut all: Vec<&str> = inherited.split_whitespace().collect();
        // With the debug information, Zig would also remove the function names, which backtraces need.
        all.push("-Cstrip=none");
        all.extend(flags);
        // Unlike `RUSTFLAGS`, this variable can hold a path with spaces.
        cargo.env("CARGO_ENCODED_RUSTFLAGS", all.join("\x1f"));
        run_checked(cargo.env("CARGO_TARGET_DIR", dir))?;
        Ok(dir.join(self.target).join("dist/milena"))
    }

    /// The words of the command that runs a program of this platform on another one, if its packages are installed.
    pub fn emulator(&self) -> Option<String> {
        let qemu = format!("/usr/bin/qemu-{}", self.target.split('-').next()?);
        let root = format!("/usr/{}", self.gnu);
        let has_libraries = Path::new(&root).join("lib/libgcc_s.so.1").exists();
        (has_libraries && Path::new(&qemu).exists()).then(|| format!("{qemu} -L {root}"))
    }

    /// Writes a copy without debug information to `output`, and returns that path. Function names stay, for backtraces,
    /// except the dispensable ones.
    pub fn strip(&self, binary: &Path, output: PathBuf) -> Result<PathBuf, String> {
        let list = output.with_extension("symbols");
        let failed = |error| format!("{}: {error}", list.display());
        // `objcopy` rejects an empty file.
        std::fs::write(&list, self.dispensable_symbols(binary)? + "\n").map_err(failed)?;
        let mut copy = Command::new(format!("{}-objcopy", self.gnu));
        copy.arg(format!("--strip-symbols={}", list.display()));
        run_checked(copy.arg("--strip-debug").arg(binary).arg(&output))?;
        std::fs::remove_file(&list).map_err(failed)?;
        Ok(output)
    }

    /// Returns one name on each line.
    fn dispensable_symbols(&self, binary: &Path) -> Result<String, String> {
        let mut nm = Command::new(format!("{}-nm", self.gnu));
        let listed = output_checked(nm.arg("--no-sort").arg(binary))?;
        let names = listed.split_whitespace();
        let dispensable = names.filter(|it| symbols::is_dispensable(it));
        Ok(Vec::from_iter(dispensable).join("\n"))
    }
}

/// Fails with instructions unless Zig can be used as a C compiler and linker.
pub fn check_zig() -> Result<(), String> {
    let mut zig = Command::new("cargo-zigbuild");
    match zig.args(["zig", "cc", "--", "--version"]).output() {
        Ok(output) if output.status.success() => Ok(()),
        _ => Err("linking needs `pip install ziglang cargo-zigbuild`".into()),
    }
}

/// Whether `rustc` can compile for a target.
pub fn has_standard_library(mut rustc: Command, target: &str) -> bool {
    rustc.args(["--print", "target-libdir", "--target", target]);
    let output = rustc.current_dir(files::root()).output().ok();
    let dir = output.and_then(|output| String::from_utf8(output.stdout).ok());
    dir.is_some_and(|dir| Path::new(dir.trim()).exists())
}

/// Returns the workspace version.
pub fn version() -> Result<String, String> {
    let manifest = files::read("Cargo.toml")?;
    let mut lines = manifest.lines();
    let version = lines.find_map(|line| line.strip_prefix("version = "));
    let version = version.ok_or("Cargo.toml: there is no version")?;
    Ok(version.trim_matches('"').to_owned())
}

/// A `cargo` command without the variables that `cargo run` set for this process. Build scripts such as ring's watch
/// them, so a nested cargo would otherwise rebuild those crates and everything above them. It fails
/// instead of changing `Cargo.lock`.
pub fn cargo() -> Command {
    let mut cargo = without_package_variables("cargo");
    cargo.arg("--locked");
    cargo
}

/// Removes the same variables as [`cargo`], for a program that runs cargo.
pub fn without_package_variables(program: &str) -> Command {
    let mut cargo = Command::new(program);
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
    run_checked(cargo().args(build))?;
    Ok(target_dir().join("debug").join(name))
}

/// Cargo's target directory, which also holds what the development tools download and build.
pub fn target_dir() -> PathBuf {
    files::root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Runs a command in the project's folder.
pub fn run_checked(command: &mut Command) -> Result<(), String> {
    let program = command.get_program().to_string_lossy().into_owned();
    match command.current_dir(files::root()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{program}: {status}")),
        Err(error) => Err(format!("{program}: {error}")),
    }
}

/// Returns the standard output of a command that has succeeded.
pub fn output_checked(command: &mut Command) -> Result<String, String> {
    command.current_dir(files::root()).stderr(Stdio::inherit());
    match command.output() {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        Ok(output) => Err(format!("{command:?}: {}", output.status)),
        Err(error) => Err(format!("{command:?}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_and_the_documents_have_the_version() {
        let version = version().unwrap();
        for (path, text) in [
            (
                "helm/milena/Chart.yaml",
                "\nversion: VERSION\nappVersion: VERSION\n",
            ),
            ("CHANGELOG.md", "\n## VERSION\n"),
            ("docs/installed.md", "milena-VERSION-linux-amd64.tar.gz"),
            ("packages/java/pom.xml", "<version>VERSION</version>"),
            ("examples/spring-boot/pom.xml", "<version>VERSION</version>"),
        ] {
            let text = text.replace("VERSION", &version);
            assert!(
                files::read(path).unwrap().contains(&text),
                "{path} lacks {text:?}"
            );
        }
    }
}
