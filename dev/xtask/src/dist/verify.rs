//! Verifies the checksums, unpacks or installs each artifact outside the checkout, and runs the README's four commands.
//! Each server has a network of its own, because the commands name port 9092.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::{CHECKSUMS, Scratch, embedded, jar};
use crate::release::{Platform, run_checked};
use crate::{files, licenses, package};

/// The last line of a successful check.
const PASSED: &str = "the-commands-work";

/// Runs the commands with the default broker, and again with the sample configuration, formatted as its comment says.
const ARCHIVE: &str = r#"tar -xzf "$artifact"
cd milena-*
PATH=$PWD/bin:$PATH
test "$(command -v milena)" = "$PWD/bin/milena"
source completions/milena.bash
complete -p kafka-topics.sh
milena &
bash -c "$commands"
kill $! && wait $!
eval "$(sed -n 's/^# \(kafka-storage.sh format\)/\1/p' config/server.properties)"
kafka-server-start config/server.properties &
bash -c "$commands"
"#;

/// Runs the commands with the binary of another platform. The tools' scripts run `$MILENA_BIN`.
const EMULATED: &str = r#"tar -xzf "$artifact"
cd milena-*
mkdir emulated
printf '#!/bin/sh\nexec %s "%s" "$@"\n' "$emulator" "$PWD/bin/milena" > emulated/milena
chmod +x emulated/milena
export MILENA_BIN=$PWD/emulated/milena PATH=$PWD/emulated:$PWD/bin:$PATH
milena &
bash -c "$commands"
"#;

/// Stacks the layers of this machine's architecture, and runs the image's own command with its own variables. The
/// chart refers to the image by its version, so that tag must exist.
const IMAGE: &str = r#"mkdir saved root
tar -xf "$artifact" -C saved
version=$(basename "$artifact" -image.tar)
jq -e --arg tag "${version/-/:}" 'any(.[].RepoTags[]; . == $tag)' saved/manifest.json
image=$(jq --arg tag "milena:$arch" '.[] | select(.RepoTags | index($tag))' saved/manifest.json)
for layer in $(jq -r '.Layers[]' <<< "$image"); do tar -xf "saved/$layer" -C root --numeric-owner; done
config=saved/$(jq -r .Config <<< "$image")
hostname localhost
mount -t proc proc root/proc
mount --bind /dev root/dev
inside="env -i $(jq -r '.config.Env[]' "$config") $(command -v chroot) root"
$inside $(jq -r '.config.Cmd[]' "$config") &
$inside bash -c "$commands"
$inside $(jq -r '.config.Healthcheck.Test[1:][]' "$config")
test -s root/usr/share/doc/libc6/copyright
"#;

/// Runs the commands with the programs that a wheel or an npm package has installed in the directory `$artifact`.
const INSTALLED: &str = r#"PATH=$artifact:$PATH
test "$(command -v milena)" = "$artifact/milena"
milena &
bash -c "$commands"
"#;

/// Checks the artifacts that `dir`'s list of checksums names.
pub fn all(dir: &Path) -> Result<(), String> {
    let path = dir.join(CHECKSUMS);
    let sums = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    package::output(
        &format!("sha256sum --check --strict --quiet {CHECKSUMS} >&2"),
        dir,
    )?;
    let commands = commands(&files::read("README.md")?)?;
    for (_, name) in sums.lines().filter_map(|line| line.split_once("  ")) {
        let artifact = dir.join(name);
        let result =
            check(name, &artifact, &commands).map_err(|reason| format!("{name}: {reason}"))?;
        println!("dist: {}: {result}", artifact.display());
    }
    Ok(())
}

fn check(name: &str, artifact: &Path, commands: &str) -> Result<String, String> {
    let arch = Platform::host().arch;
    let scratch = Scratch::new()?;
    let mut platform = format!("linux/{arch}");
    let output = if name.ends_with(&format!("-linux-{arch}.tar.gz")) {
        let script = ARCHIVE.to_owned() + &licenses::check_script(".");
        isolated(&script, artifact, commands, &scratch.0)?
    } else if let Some(other) = archive_platform(name) {
        let Some(emulator) = other.emulator() else {
            let packages = format!("qemu-user and libgcc-s1-{}-cross", other.arch);
            return Ok(format!("NOT RUN, because that needs Debian's {packages}"));
        };
        platform = format!("linux/{} under qemu-user", other.arch);
        let licenses = licenses::check_script(".");
        let script = format!("emulator='{emulator}'\n{EMULATED}{licenses}");
        isolated(&script, artifact, commands, &scratch.0)?
    } else if name.ends_with(".jar") {
        return jar::check(artifact, &scratch.0);
    } else if name.ends_with(&format!("_{arch}.deb")) {
        if package::output(package::CAN_BOOT, &scratch.0).is_err() {
            return Ok("NOT RUN, because that needs root, dpkg and systemd-nspawn".into());
        }
        // This machine's dpkg may be configured to leave out documentation.
        let licenses = licenses::check_script("/unpacked/usr/share/doc/milena");
        let script = format!(
            "set -ex\nip link set lo up\ndpkg --install /milena.deb\n{commands}\
             dpkg --extract /milena.deb /unpacked\n{licenses}echo {PASSED}\n"
        );
        package::boot(artifact, &script, &scratch.0)?
    } else if name.ends_with("-image.tar") && has_architecture(artifact, arch)? {
        let script = IMAGE.to_owned() + &licenses::check_script("root/usr/share/doc/milena");
        isolated(&script, artifact, commands, &scratch.0)?
    } else if embedded::is_for_host(name) {
        let bin = embedded::install(artifact, &scratch.0)?;
        isolated(INSTALLED, &bin, commands, &scratch.0)?
    } else if name.ends_with(".tgz") && !embedded::is_package(name) {
        run_checked(Command::new("helm").args(["lint", "--quiet"]).arg(artifact))?;
        let mut tar = Command::new("tar");
        tar.arg("-tf").arg(artifact).stdout(Stdio::null());
        run_checked(tar.args(["milena/LICENSE", "milena/NOTICE"]))?;
        return Ok("passes helm lint".into());
    } else {
        return Ok(format!("NOT RUN, because this machine is linux/{arch}"));
    };
    if !output.lines().any(|line| line == PASSED) {
        return Err(format!(
            "the README's commands or the check of the licenses failed:\n{output}"
        ));
    }
    Ok(format!("runs the README's commands on {platform}"))
}

/// The platform of an archive for Linux.
fn archive_platform(name: &str) -> Option<Platform> {
    let (_, arch) = name.strip_suffix(".tar.gz")?.rsplit_once("-linux-")?;
    Platform::find(arch).ok()
}

fn has_architecture(image: &Path, arch: &str) -> Result<bool, String> {
    let manifest = Command::new("tar")
        .arg("-xOf")
        .arg(image)
        .arg("manifest.json")
        .output();
    let manifest = manifest.ok().filter(|output| output.status.success());
    let manifest = manifest.ok_or("tar cannot read manifest.json")?.stdout;
    Ok(String::from_utf8_lossy(&manifest).contains(&format!("\"milena:{arch}\"")))
}

/// A script that waits for the broker, and runs the commands as the README has them.
fn commands(readme: &str) -> Result<String, String> {
    let lines: Vec<&str> = readme
        .lines()
        .filter(|line| line.starts_with("kafka-"))
        .collect();
    let [create, list, produce, consume] = lines[..] else {
        return Err(format!(
            "README.md has {} commands of Kafka instead of four",
            lines.len()
        ));
    };
    // The consumer exits when grep closes the pipe.
    Ok(format!(
        "set -ex
timeout 70 milena cub kafka-ready -b localhost:9092 1 60
timeout 30 {create}
timeout 30 {list} | grep -x test
echo first-record | timeout 30 {produce}
timeout 30 {consume} | grep -m 1 -x first-record
"
    ))
}

/// Runs a script in `dir` with its own network, mounts and processes, which end with it. Returns its output.
fn isolated(script: &str, artifact: &Path, commands: &str, dir: &Path) -> Result<String, String> {
    let script = format!(
        "exec 2>&1\nset -ex\nartifact=$1 commands=$2 arch=$3\nip link set lo up\n{script}echo {PASSED}\n"
    );
    let is_root = package::output("id -u", dir)? == "0\n";
    let run = Command::new("timeout")
        .args([
            "--kill-after=1",
            "300",
            "unshare",
            "--net",
            "--uts",
            "--pid",
            "--mount-proc",
            "--kill-child",
        ])
        .args((!is_root).then_some("--map-root-user"))
        .args(["bash", "-c", &script, "check"])
        .arg(artifact)
        .args([commands, Platform::host().arch])
        // Neither MILENA_BIN nor the user's PATH may supply what the artifact lacks.
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .current_dir(dir)
        .stdin(Stdio::null())
        .output();
    let output = run.map_err(|error| format!("unshare: {error}"))?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_readme_has_the_four_commands() {
        let script = commands(&files::read("README.md").unwrap()).unwrap();
        assert!(
            script.contains("| timeout 30 kafka-console-producer.sh "),
            "{script}"
        );
        assert!(commands("kafka-topics.sh --list\n").is_err());
    }

    #[test]
    fn a_changed_artifact_fails_the_check() {
        let scratch = Scratch::new().unwrap();
        let artifact = scratch.0.join("milena-0-darwin-arm64.tar.gz");
        fs::write(&artifact, "built").unwrap();
        crate::dist::write_checksums(&scratch.0, std::slice::from_ref(&artifact)).unwrap();
        assert_eq!(all(&scratch.0), Ok(()));
        fs::write(&artifact, "changed").unwrap();
        assert!(all(&scratch.0).is_err());
    }
}
