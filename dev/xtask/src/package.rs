//! `cargo xtask package`: builds a Debian package from the binary, the tools under Kafka's names, and the files in
//! `debian/`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use crate::release::{Binaries, Platform, run_checked, version};
use crate::{files, licenses};

/// Project files and their paths in the package.
const FILES: &[(&str, &str)] = &[
    ("debian/first-start", "usr/lib/milena/first-start"),
    (
        "debian/milena.service",
        "usr/lib/systemd/system/milena.service",
    ),
    ("debian/postinst", "DEBIAN/postinst"),
    ("debian/prerm", "DEBIAN/prerm"),
    ("debian/postrm", "DEBIAN/postrm"),
];
/// The conffile, which dpkg preserves if it was modified, and a pristine copy for comparison.
const CONFIGURATION: &str = "etc/kafka/server.properties";
const PRISTINE_CONFIGURATION: &str = "usr/share/milena/server.properties";
/// An alias for existing scripts that run `systemctl restart kafka`. A unit of that name in /etc takes precedence.
const OTHER_UNIT_NAME: &str = "usr/lib/systemd/system/kafka.service";

/// A shell command that succeeds if [`boot`] can work.
pub const CAN_BOOT: &str = "[ $(id -u) = 0 ] && command -v dpkg && command -v systemd-nspawn";

/// The unit that runs a script and then shuts down.
const UNIT: &str = "[Service]\nType=oneshot\nStandardOutput=file:/said\nStandardError=file:/said\n\
    ExecStart=-/bin/bash /use\nExecStart=systemctl poweroff --force\n";

/// Overlays the host system with a temporary in-memory layer.
const MACHINE: &str = r#"set -e
work=$1/machine package=$2 use=$3 unit=$4
mkdir "$work"
mount -t tmpfs -o mode=755 tmpfs "$work"
mkdir "$work/new" "$work/aside" "$work/root"
mount -t overlay -o "lowerdir=/,upperdir=$work/new,workdir=$work/aside" overlay "$work/root"
cd "$work/root"
cp "$package" milena.deb
printf %s "$use" >use
printf %s "$unit" >etc/systemd/system/use.service
printf '127.0.0.1 localhost\n' >etc/hosts
rm -f usr/sbin/policy-rc.d
# Another systemd would give the container a scope of its own.
[ -d /run/systemd/system ] || alone="--register=no --keep-unit"
timeout 150 systemd-nspawn --quiet --directory=. --private-network --console=pipe $alone --boot -- --unit=use.service </dev/null 2>&1
cat said
"#;

pub fn run(arguments: &[String]) -> Result<(), String> {
    let (platforms, rest) = Platform::parse_option(arguments)?;
    let dir = match rest {
        [] => ".",
        [dir] if !dir.starts_with('-') => dir,
        _ => return Err("[--platform linux/amd64,linux/arm64] [DIR]".into()),
    };
    let dir = absolute(dir).map_err(|error| format!("{dir}: {error}"))?;
    let platforms = platforms.unwrap_or_else(|| vec![Platform::host()]);
    platforms.iter().try_for_each(Platform::check_compilers)?;
    platforms.iter().try_for_each(Platform::check_strip)?;
    for platform in platforms {
        let package = make(&platform.build()?, "xz", &dir)?;
        let shown = package.display();
        println!("package: {shown}: apt-get install {shown}");
    }
    Ok(())
}

/// Writes `milena_VERSION_ARCH.deb` to `dir`. `compression` is a value for `dpkg-deb -Z`.
pub fn make(built: &Binaries, compression: &str, dir: &Path) -> Result<PathBuf, String> {
    let version = version()?;
    let root = files::root().join("target/package").join(built.arch);
    let _ = fs::remove_dir_all(&root);
    copy_file(&built.binary, &root.join("usr/bin/milena"))?;
    let mut tools = Command::new(&built.tools);
    run_checked(tools.args(["install-tools", "--package"]).arg(&root))?;
    for (from, to) in FILES {
        copy_file(&files::root().join(from), &root.join(to))?;
    }
    write_licenses(&root.join("usr/share/doc/milena"))?;
    copy_file(
        &root.join(CONFIGURATION),
        &root.join(PRISTINE_CONFIGURATION),
    )?;
    let link = root.join(OTHER_UNIT_NAME);
    symlink("milena.service", &link).map_err(|error| format!("{}: {error}", link.display()))?;
    let control = [
        ("control", control(built, &version, &root)?),
        ("conffiles", format!("/{CONFIGURATION}\n")),
        (
            "md5sums",
            output("find usr -type f -exec md5sum {} +", &root)?,
        ),
    ];
    for (name, text) in control {
        let path = root.join("DEBIAN").join(name);
        fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    // Make the permissions independent of the umask.
    output("chmod -R u=rwX,go=rX .", &root)?;
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let package = dir.join(format!("milena_{version}_{}.deb", built.arch));
    let mut build = Command::new("dpkg-deb");
    build.args(["--root-owner-group", "-Z", compression, "--build"]);
    run_checked(build.args([&root, &package]))?;
    Ok(package)
}

/// Minimal systems install only the file `copyright` of a package's documentation, so it repeats the text files.
fn write_licenses(dir: &Path) -> Result<(), String> {
    licenses::write(dir)?;
    output(
        &format!("cat NOTICE LICENSE {} > copyright", licenses::THIRD_PARTY),
        dir,
    )
    .map(drop)
}

/// Runs a script under systemd on a temporary copy of this machine, which has the package at `/milena.deb` and no
/// network. Returns the output. `temp_dir` is a temporary directory.
pub fn boot(package: &Path, script: &str, temp_dir: &Path) -> Result<String, String> {
    let run = Command::new("unshare")
        .args(["--mount", "bash", "-c", MACHINE, "machine"])
        .args([temp_dir, package])
        .args([script, UNIT])
        .output();
    let output = run.map_err(|error| format!("unshare: {error}"))?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Copies a file and creates its parent directories.
fn copy_file(from: &Path, to: &Path) -> Result<(), String> {
    let parent = to.parent().unwrap_or(to);
    let copied = fs::create_dir_all(parent).and_then(|()| fs::copy(from, to));
    let describe = |error| format!("{} to {}: {error}", from.display(), to.display());
    copied.map(drop).map_err(describe)
}

/// Fills in the placeholders of `debian/control`.
fn control(built: &Binaries, version: &str, root: &Path) -> Result<String, String> {
    let kibibytes = output("du -sk --apparent-size --exclude=DEBIAN . | cut -f1", root)?;
    let glibc = "readelf -V usr/bin/milena | grep -o 'GLIBC_[0-9.]*' | sort -V | tail -n 1";
    let glibc = output(glibc, root)?;
    let glibc = glibc.trim().strip_prefix("GLIBC_");
    let glibc = glibc.ok_or("readelf does not say which glibc the binary needs")?;
    let text = files::read("debian/control")?;
    let text = text.replace("VERSION", version).replace("ARCH", built.arch);
    let text = text.replace("GLIBC", glibc);
    Ok(text.replace("SIZE", kibibytes.trim()))
}

/// Runs a shell command and returns its output.
pub(crate) fn output(command: &str, dir: &Path) -> Result<String, String> {
    let run = Command::new("sh")
        .args(["-c", command])
        .current_dir(dir)
        .output();
    let output = run.map_err(|error| format!("sh: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!(
            "{command}: {}\n{}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim_end()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without them, a node cannot verify an OAuth issuer or a collector that has a public certificate.
    #[test]
    fn the_package_and_the_images_install_the_root_certificates() {
        for (path, packages) in [
            ("debian/control", "Depends:"),
            ("docker/Dockerfile", "libgssapi-krb5-2"),
            ("docker/image", "PACKAGES ="),
        ] {
            let text = files::read(path).expect("it is there");
            let line = text.lines().find(|line| line.contains(packages));
            assert!(
                line.is_some_and(|line| line.contains("ca-certificates")),
                "{path}"
            );
        }
    }
}
