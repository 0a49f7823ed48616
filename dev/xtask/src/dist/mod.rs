//! `cargo xtask dist`: builds everything that a user downloads, and then tries it as a user would.

mod archive;
pub mod embedded;
pub mod jar;
mod options;
pub mod pgo;
mod profdata;
mod verify;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::release::{Binaries, Platform, debug_binary, run_checked, version};
use crate::{executable, files, image, macos, package};
use options::Options;

const CHART: &str = "helm/milena";
const CHECKSUMS: &str = "SHA256SUMS";

pub fn run(arguments: &[String]) -> Result<(), String> {
    if let [flag, dir] = arguments
        && flag == "--check"
    {
        return verify::all(&options::path(dir)?);
    }
    let options = Options::parse(arguments)?;
    check_prerequisites(&options)?;
    let dir = &options.dir;
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    // An earlier list must not vouch for the files of a build that fails halfway.
    let _ = fs::remove_file(dir.join(CHECKSUMS));
    let mut artifacts = Vec::new();
    if options.includes("chart") {
        artifacts.push(chart(dir)?);
    }
    if needs_binaries(&options) {
        artifacts.extend(from_binaries(&options)?);
    }
    write_checksums(dir, &artifacts)?;
    verify::all(dir)
}

fn needs_binaries(options: &Options) -> bool {
    options.kinds != ["chart"]
}

/// Reports what is missing before the first of several long builds.
fn check_prerequisites(options: &Options) -> Result<(), String> {
    for (platform, binary) in &options.prebuilt {
        executable::check(binary, platform)?;
        if !options.accepts_any_glibc && *platform != macos::PLATFORM {
            executable::check_glibc(binary)?;
        }
    }
    let has_linux = options
        .platforms
        .iter()
        .any(|name| Platform::find(name).is_ok());
    for (kind, test, requirement) in [
        ("chart", "command -v helm", "helm"),
        ("wheel", embedded::WHEEL_PREREQUISITES, "python3 with venv"),
        ("npm", "command -v node && command -v npm", "node and npm"),
        (
            "image",
            "[ $(id -u) = 0 ] && command -v mmdebstrap",
            "root and mmdebstrap",
        ),
        ("jar", jar::PREREQUISITES, "a JDK 25 and Maven"),
        ("package", "command -v dpkg-deb", "dpkg-deb"),
    ] {
        let is_built =
            options.includes(kind) && (has_linux || !["package", "image"].contains(&kind));
        if is_built && package::output(test, &files::root()).is_err() {
            return Err(format!(
                "the {kind} needs {requirement}; --only selects other artifacts"
            ));
        }
    }
    for name in options.platforms.iter().filter(|_| needs_binaries(options)) {
        let checked = match (Platform::find(name), options.prebuilt.get(name)) {
            (Ok(linux), Some(_)) => linux.check_strip(),
            (Ok(linux), None) => linux.check_strip().and(linux.check_portable_compilers()),
            (Err(_), Some(_)) => Ok(()),
            (Err(_), None) => macos::check_compilers(),
        };
        checked.map_err(|reason| format!("{reason}; --platform selects other platforms"))?;
        if options.trains(name) {
            pgo::check_prerequisites()?;
        } else if options.uses_pgo && !options.prebuilt.contains_key(name) {
            println!("{name} cannot run here, so it is built without profile-guided optimization");
        }
    }
    Ok(())
}

/// Builds the archives, the wheels, the jar, the npm and Debian packages, and the image.
fn from_binaries(options: &Options) -> Result<Vec<PathBuf>, String> {
    let (dir, scratch) = (&options.dir, Scratch::new()?);
    let mut binaries = options.prebuilt.clone();
    for name in &options.platforms {
        let binary = match (Platform::find(name), options.prebuilt.get(name)) {
            (Ok(linux), Some(prebuilt)) => linux.strip(prebuilt, scratch.0.join(linux.arch))?,
            (Ok(_), None) if options.trains(name) => pgo::binary()?,
            (Ok(linux), None) => linux.portable_binary()?,
            (Err(_), Some(prebuilt)) => prebuilt.clone(),
            (Err(_), None) => macos::binary()?,
        };
        binaries.insert(name, binary);
    }
    let host_binary = binaries.get(format!("linux/{}", Platform::host().arch).as_str());
    let tools = host_binary
        .cloned()
        .map_or_else(|| debug_binary("milena"), Ok)?;
    let (mut artifacts, mut linux) = (Vec::new(), Vec::new());
    for name in &options.platforms {
        let binary = binaries[name].clone();
        if options.includes("archive") {
            artifacts.push(archive::make(name, &binary, &tools, dir)?);
        }
        if options.includes("wheel") {
            artifacts.push(embedded::wheel(name, &binary, dir)?);
        }
        if options.includes("npm") {
            artifacts.push(embedded::npm(name, &binary, dir)?);
        }
        if let Ok(Platform { arch, .. }) = Platform::find(name) {
            let tools = tools.clone();
            linux.push(Binaries {
                arch,
                binary,
                tools,
            });
        }
    }
    if options.includes("jar") {
        binaries.retain(|name, _| options.platforms.contains(name));
        artifacts.push(jar::make(&binaries, dir)?);
    }
    for built in linux.iter().filter(|_| options.includes("package")) {
        artifacts.push(package::make(built, "xz", dir)?);
    }
    if options.includes("image") && !linux.is_empty() {
        let output = dir.join(format!("milena-{}-image.tar", version()?));
        image::make(&linux, &output)?;
        artifacts.push(output);
    }
    Ok(artifacts)
}

fn chart(dir: &Path) -> Result<PathBuf, String> {
    let version = version()?;
    let scratch = Scratch::new()?;
    let copy = scratch.0.join("milena");
    run_checked(Command::new("cp").args(["-R", CHART]).arg(&copy))?;
    crate::licenses::write_own(&copy)?;
    let mut helm = Command::new("helm");
    helm.arg("package").arg(copy);
    helm.args(["--version", &version, "--app-version", &version]);
    run_checked(helm.arg("--destination").arg(dir))?;
    Ok(dir.join(format!("milena-{version}.tgz")))
}

fn write_checksums(dir: &Path, artifacts: &[PathBuf]) -> Result<(), String> {
    if artifacts.is_empty() {
        return Err(
            "there is nothing to build: the package and the image exist only for Linux".into(),
        );
    }
    let mut sum = Command::new("sh");
    sum.args([
        "-c",
        &format!("cd \"$0\" && sha256sum \"$@\" > {CHECKSUMS}"),
    ])
    .arg(dir);
    run_checked(sum.args(artifacts.iter().filter_map(|path| path.file_name())))
}

/// A temporary directory outside the checkout.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> Result<Scratch, String> {
        let dir = package::output("mktemp -d", &files::root())?;
        Ok(Scratch(dir.trim_end().into()))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
