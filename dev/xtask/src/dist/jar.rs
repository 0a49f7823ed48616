//! The jar. It contains the library in `packages/java`, and the binaries of all platforms.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Scratch;
use crate::release::{Platform, run_checked, version};
use crate::{files, licenses, package};

pub const PREREQUISITES: &str = "command -v javac && command -v mvn";
/// The directory of the binaries in the jar. Each is named after its platform.
const BIN: &str = "milena/testing/bin";

/// Starts a cluster through the library, and uses a tool on it. It needs neither JUnit nor Spring.
const CHECK: &str = r#"import milena.testing.MilenaCluster;
class Check {
    public static void main(String[] arguments) throws Exception {
        var kafka = MilenaCluster.builder().topic("orders", 2).start();
        var tool = new ProcessBuilder(MilenaCluster.binary().toString(), "kafka-topics", "--describe",
            "--topic", "orders", "--bootstrap-server", kafka.bootstrapServers());
        if (tool.inheritIO().start().waitFor() != 0) throw new AssertionError("the topic is missing");
        java.net.URI.create(kafka.schemaRegistryUrl() + "/subjects").toURL().openStream().close();
        kafka.close();
        if (kafka.directory().toFile().exists()) throw new AssertionError("the directory remains");
    }
}
"#;

/// Writes `milena-VERSION.jar` to `dir`. `binaries` has the file of each platform.
pub fn make(binaries: &BTreeMap<&str, PathBuf>, dir: &Path) -> Result<PathBuf, String> {
    let scratch = Scratch::new()?;
    let sources = ["pom.xml", "src"].map(|name| files::root().join("packages/java").join(name));
    run_checked(Command::new("cp").arg("-R").args(sources).arg(&scratch.0))?;
    let resources = scratch.0.join("src/main/resources");
    licenses::write(&resources.join("META-INF"))?;
    let describe = |error| format!("the jar: {error}");
    fs::create_dir_all(resources.join(BIN)).map_err(describe)?;
    for (platform, binary) in binaries {
        let copy = resources.join(BIN).join(platform.replace('/', "-"));
        fs::copy(binary, copy).map_err(describe)?;
    }
    let goals = "resources:resources compiler:compile jar:jar";
    package::output(&format!("mvn --quiet --batch-mode {goals} >&2"), &scratch.0)?;
    let name = format!("milena-{}.jar", version()?);
    fs::copy(scratch.0.join("target").join(&name), dir.join(&name)).map_err(describe)?;
    Ok(dir.join(name))
}

/// Tries the library in `dir`, and returns the result for the report.
pub fn check(jar: &Path, dir: &Path) -> Result<String, String> {
    if package::output("command -v javac", dir).is_err() {
        return Ok("NOT RUN, because this machine has no JDK".into());
    }
    let prepare = || {
        std::os::unix::fs::symlink(jar, dir.join("milena.jar"))?;
        fs::write(dir.join("Check.java"), CHECK)
    };
    prepare().map_err(|error| format!("{}: {error}", dir.display()))?;
    let listing = package::output("jar --list --file milena.jar", dir)?;
    let has = |entry: String| listing.lines().any(|line| line == entry);
    let mut names = licenses::FILES.iter();
    if let Some(name) = names.find(|name| !has(format!("META-INF/{name}"))) {
        return Err(format!("the jar has no {name}"));
    }
    let arch = Platform::host().arch;
    if !has(format!("{BIN}/linux-{arch}")) {
        return Ok(format!("NOT RUN, because this machine is linux/{arch}"));
    }
    package::output("timeout 300 java --class-path milena.jar Check.java", dir)?;
    Ok(format!("starts a cluster on linux/{arch}"))
}
