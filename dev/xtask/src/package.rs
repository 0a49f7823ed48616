//! `cargo xtask package`: builds a Debian package from the binary, the tools under Kafka's names, and the files in
//! `debian/`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use crate::files;
use crate::release::{Built, Platform, succeed};

/// Project files and their paths in the package.
const FILES: &[(&str, &str)] = &[
    ("debian/first-start", "usr/lib/milena/first-start"),
    (
        "debian/milena.service",
        "usr/lib/systemd/system/milena.service",
    ),
    ("LICENSE", "usr/share/doc/milena/copyright"),
    ("debian/postinst", "DEBIAN/postinst"),
    ("debian/prerm", "DEBIAN/prerm"),
    ("debian/postrm", "DEBIAN/postrm"),
];
/// The conffile, which dpkg preserves if it was modified, and a pristine copy for comparison.
const CONFIGURATION: &str = "etc/kafka/server.properties";
const AS_IT_CAME: &str = "usr/share/milena/server.properties";
/// An alias for existing scripts that run `systemctl restart kafka`. A unit of that name in /etc takes precedence.
const OTHER_UNIT_NAME: &str = "usr/lib/systemd/system/kafka.service";

pub fn run(arguments: &[String]) -> Result<(), String> {
    let (platforms, rest) = Platform::named(arguments)?;
    let dir = match rest {
        [] => ".",
        [dir] if !dir.starts_with('-') => dir,
        _ => return Err("[--platform linux/amd64,linux/arm64] [DIR]".into()),
    };
    let dir = absolute(dir).map_err(|error| format!("{dir}: {error}"))?;
    for platform in platforms.unwrap_or_else(|| vec![Platform::own()]) {
        let package = make(&platform.build()?, "xz", &dir)?;
        let shown = package.display();
        println!("package: {shown}: apt-get install {shown}");
    }
    Ok(())
}

/// Writes `milena_VERSION_ARCH.deb` to `dir`. `compression` is a value for `dpkg-deb -Z`.
pub fn make(built: &Built, compression: &str, dir: &Path) -> Result<PathBuf, String> {
    let version = version()?;
    let root = files::root().join("target/package").join(built.arch);
    let _ = fs::remove_dir_all(&root);
    put(&built.binary, &root.join("usr/bin/milena"))?;
    let mut tools = Command::new(&built.tools);
    succeed(tools.args(["install-tools", "--package"]).arg(&root))?;
    for (from, to) in FILES {
        put(&files::root().join(from), &root.join(to))?;
    }
    put(&root.join(CONFIGURATION), &root.join(AS_IT_CAME))?;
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
    succeed(build.args([&root, &package]))?;
    Ok(package)
}

/// Returns the workspace version.
fn version() -> Result<String, String> {
    let manifest = files::read("Cargo.toml")?;
    let mut lines = manifest.lines();
    let version = lines.find_map(|line| line.strip_prefix("version = "));
    let version = version.ok_or("Cargo.toml: there is no version")?;
    Ok(version.trim_matches('"').to_owned())
}

/// Copies a file and creates its parent directories.
fn put(from: &Path, to: &Path) -> Result<(), String> {
    let parent = to.parent().unwrap_or(to);
    let copied = fs::create_dir_all(parent).and_then(|()| fs::copy(from, to));
    let wrong = |error| format!("{} to {}: {error}", from.display(), to.display());
    copied.map(drop).map_err(wrong)
}

/// Fills in the placeholders of `debian/control`.
fn control(built: &Built, version: &str, root: &Path) -> Result<String, String> {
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
fn output(command: &str, dir: &Path) -> Result<String, String> {
    let run = Command::new("sh")
        .args(["-c", command])
        .current_dir(dir)
        .output();
    let output = run.map_err(|error| format!("sh: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("{command}: {}", output.status))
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
