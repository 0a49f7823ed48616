//! The Python wheel and the npm package. Each contains the binary, the tools' scripts and its library in `packages/`.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Scratch;
use super::archive::BINARY;
use crate::release::{Platform, cargo, run_checked, target_dir, version};
use crate::{executable, files, licenses, macos, package};

pub const WHEEL_PREREQUISITES: &str = "python3 -c 'import ensurepip, zlib'";
const NODE_SOURCES: [&str; 2] = ["index.js", "types.d.ts"];
/// The name of an npm package contains this, which distinguishes it from the Helm chart.
const NPM_INFIX: &str = "-npm-";

/// Starts a cluster through the installed library, and uses the installed tools on it.
const PYTHON_CHECK: &str = r#"import milena, subprocess, urllib.request
with milena.start(topics=["a"]) as kafka:
    kafka.create_topic("b", configs={"retention.ms": 5})
    subprocess.run(["kafka-topics", "--bootstrap-server", kafka.bootstrap_servers, "--describe", "--topic=a"], check=True)
    urllib.request.urlopen(kafka.schema_registry_url + "/subjects").close()
assert not kafka.directory.exists()
"#;
const NODE_CHECK: &str = r#"import { start } from "milena";
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import assert from "node:assert";
const kafka = await start({ topics: ["a"] });
await kafka.createTopic("b", { configs: { "retention.ms": 5 } });
execFileSync("kafka-topics", ["--bootstrap-server", kafka.bootstrapServers, "--describe", "--topic=a"]);
assert((await fetch(kafka.schemaRegistryUrl + "/subjects")).ok);
await kafka.stop();
assert(!existsSync(kafka.directory));
"#;

/// `cargo xtask wheel`. Its last line of output is the path of the wheel.
pub fn run_wheel(arguments: &[String]) -> Result<(), String> {
    let (binary, dir) = match arguments {
        [flag, binary, dir] if flag == "--binary" => (PathBuf::from(binary), dir),
        [dir] if !dir.starts_with('-') => {
            let mut build = cargo();
            build.args(["build", "--release", "--package=milena"]);
            // The user's configuration of cargo may name another directory.
            run_checked(build.arg("--target-dir").arg(target_dir()))?;
            (target_dir().join("release/milena"), dir)
        }
        _ => return Err("[--binary FILE] DIR".into()),
    };
    let platform = if cfg!(target_os = "macos") {
        macos::PLATFORM.to_owned()
    } else {
        format!("linux/{}", Platform::host().arch)
    };
    executable::check(&binary, &platform)?;
    fs::create_dir_all(dir).map_err(|error| format!("{dir}: {error}"))?;
    println!("{}", wheel(&platform, &binary, Path::new(dir))?.display());
    Ok(())
}

/// Writes `milena-VERSION-py3-none-TAG.whl` to `dir`.
pub fn wheel(platform: &str, binary: &Path, dir: &Path) -> Result<PathBuf, String> {
    let scratch = Scratch::new()?;
    let (bin, notices) = (scratch.0.join("bin"), scratch.0.join("licenses"));
    write_programs(&bin, binary).map_err(|error| format!("the wheel: {error}"))?;
    licenses::write(&notices)?;
    let mut python = Command::new("python3");
    python.arg(files::root().join("packages/python/build_wheel.py"));
    python.args([&version()?, platform]);
    let path = output(python.args([&bin, &notices, dir]))?;
    Ok(path.trim_end().into())
}

/// Writes `milena-VERSION-npm-OS-ARCH.tgz` to `dir`.
pub fn npm(platform: &str, binary: &Path, dir: &Path) -> Result<PathBuf, String> {
    let (scratch, version) = (Scratch::new()?, version()?);
    let root = scratch.0.join("package");
    let fill = || {
        let programs = write_programs(&root.join("bin"), binary)?;
        for name in NODE_SOURCES {
            fs::copy(
                files::root().join("packages/node").join(name),
                root.join(name),
            )?;
        }
        fs::write(
            root.join("package.json"),
            manifest(&version, platform, &programs),
        )
    };
    fill().map_err(|error| format!("the npm package: {error}"))?;
    licenses::write(&root)?;
    let suffix = platform.replace('/', "-");
    let path = dir.join(format!("milena-{version}{NPM_INFIX}{suffix}.tgz"));
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.args(["--mode=u=rwX,go=rX", "-czf"]).arg(&path);
    run_checked(tar.arg("-C").arg(&scratch.0).arg("package"))?;
    Ok(path)
}

/// Copies the binary and the tools' scripts, and returns their names.
fn write_programs(bin: &Path, binary: &Path) -> io::Result<Vec<String>> {
    fs::create_dir_all(bin)?;
    fs::copy(binary, bin.join("milena"))?;
    let mut names = vec!["milena".to_owned()];
    for script in fs::read_dir(files::root().join("bin"))? {
        let script = script?;
        let text = fs::read_to_string(script.path())?.replace(BINARY.0, BINARY.1);
        fs::write(bin.join(script.file_name()), text)?;
        names.push(script.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    for name in &names {
        fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))?;
    }
    Ok(names)
}

/// `private` makes npm refuse to publish the package, because the name is not ours in its registry.
fn manifest(version: &str, platform: &str, programs: &[String]) -> String {
    let (os, arch) = platform.split_once('/').unwrap_or_default();
    let cpu = if arch == "amd64" { "x64" } else { arch };
    let libc = if os == "linux" {
        "\n  \"libc\": [\"glibc\"],"
    } else {
        ""
    };
    let mut bin = Vec::new();
    for program in programs {
        let names = [program.strip_suffix(".sh"), Some(program)];
        bin.extend(
            names
                .iter()
                .flatten()
                .map(|name| format!("    \"{name}\": \"bin/{program}\"")),
        );
    }
    let bin = bin.join(",\n");
    format!(
        r#"{{
  "name": "milena",
  "version": "{version}",
  "description": "A real Kafka broker for each test, without Docker",
  "license": "SEE LICENSE IN LICENSE",
  "private": true,
  "type": "commonjs",
  "main": "index.js",
  "types": "types.d.ts",
  "engines": {{ "node": ">=26" }},
  "os": ["{os}"],
  "cpu": ["{cpu}"],{libc}
  "bin": {{
{bin}
  }}
}}
"#
    )
}

/// Whether an artifact is a wheel or an npm package.
pub fn is_package(name: &str) -> bool {
    name.ends_with(".whl") || name.contains(NPM_INFIX)
}

pub fn is_for_host(name: &str) -> bool {
    name.ends_with(&format!("{NPM_INFIX}linux-{}.tgz", Platform::host().arch))
        || name.contains("-manylinux_")
            && name.ends_with(&format!("_{}.whl", std::env::consts::ARCH))
}

/// Installs a package in `dir` without a registry, and tries its library. Returns the directory of its programs.
pub fn install(artifact: &Path, dir: &Path) -> Result<PathBuf, String> {
    let is_wheel = artifact.extension().is_some_and(|it| it == "whl");
    let (bin, home, mut check);
    if is_wheel {
        package::output("python3 -m venv venv", dir)?;
        bin = dir.join("venv/bin");
        let mut pip = Command::new(bin.join("pip"));
        output(pip.args(["install", "--no-index"]).arg(artifact))?;
        home = format!(
            "venv/lib/*/site-packages/milena-{}.dist-info/licenses",
            version()?
        );
        check = Command::new(bin.join("python"));
        check.args(["-c", PYTHON_CHECK]);
    } else {
        let mut npm = Command::new("npm");
        npm.args([
            "install",
            "--offline",
            "--no-audit",
            "--no-fund",
            "--prefix",
        ]);
        output(npm.arg(dir).arg(artifact))?;
        bin = dir.join("node_modules/.bin");
        home = "node_modules/milena".to_owned();
        check = Command::new("node");
        check.args(["--input-type=module", "--eval", NODE_CHECK]);
    }
    for name in licenses::FILES {
        let found = package::output(&format!("test -s {home}/{name}"), dir);
        found.map_err(|_| format!("the installed package has no {name}"))?;
    }
    output(
        as_user_of(&mut check, &bin)
            .current_dir(dir)
            .env("no_proxy", "*"),
    )?;
    Ok(bin)
}

/// Gives a command the environment of a user who has installed a package whose programs are in `bin`.
pub fn as_user_of<'a>(command: &'a mut Command, bin: &Path) -> &'a mut Command {
    let mut path = bin.as_os_str().to_owned();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    command.env("PATH", path).env_remove("MILENA_BIN")
}

/// Returns the standard output of a command that has to succeed.
fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program}: {}\n{reason}", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifest_names_its_platform_and_both_forms_of_a_tool() {
        let linux = manifest("1.0.0", "linux/amd64", &["kafka-topics.sh".into()]);
        for part in [
            r#""cpu": ["x64"]"#,
            r#""libc": ["glibc"]"#,
            r#""kafka-topics": "bin/kafka-topics.sh""#,
            r#""kafka-topics.sh": "bin/kafka-topics.sh""#,
        ] {
            assert!(linux.contains(part), "{linux}");
        }
        let macos = manifest("1.0.0", "darwin/arm64", &[]);
        assert!(macos.contains(r#""os": ["darwin"]"#) && !macos.contains("libc"));
    }

    #[test]
    fn packages_of_other_platforms_are_not_installed() {
        for name in [
            "milena-1-npm-darwin-arm64.tgz",
            "milena-1-py3-none-macosx_11_0_arm64.whl",
        ] {
            assert!(is_package(name) && !is_for_host(name), "{name}");
        }
        assert!(!is_package("milena-1.tgz"));
    }
}
