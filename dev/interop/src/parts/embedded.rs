//! The wheel, the npm package and the jar, installed outside the checkout. `dev/interop/embedded` has their tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::dist::{self, embedded};
use milena_xtask::release::{Platform, version, without_package_variables};

use super::server::milena;
use super::{archive, java, python};

const NODE_PACKAGES: [&str; 2] = ["kafkajs@2.2.4", "typescript@7.1.2"];
const OLDEST_PYTEST: &str = "pytest==7.3.2";
/// The timeout for each test runner, in seconds.
const TIMEOUT_SECONDS: &str = "900";

/// `cargo xtask dist` installs each package, starts a cluster through its library, and runs the README's commands.
pub fn run() -> Result<(), String> {
    archive::build_and_check("wheel,npm")
}

pub fn run_long() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let (dir, host) = (temp_dir.path(), Platform::host());
    let platform = format!("linux/{}", host.arch);
    let binary = host.strip(&milena()?, dir.join("stripped"))?;
    let tests = java::root().join("dev/interop/embedded/.");
    python::run(Command::new("cp").arg("-R").arg(tests).arg(dir))?;

    write_manual_test(dir)?;
    let bin = embedded::install(&embedded::wheel(&platform, &binary, dir)?, dir)?;
    let mut pip = Command::new(bin.join("pip"));
    pip.args(["install", "--quiet", "--requirement", "requirements.txt"]);
    python::run(pip.current_dir(dir))?;
    run_tests(
        dir,
        &bin,
        "pytest --quiet --numprocesses=4 --strict-markers --basetemp=pytest",
    )?;
    install_from_git(&binary, dir)?;

    let bin = embedded::install(&embedded::npm(&platform, &binary, dir)?, dir)?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--loglevel=error", "--no-audit", "--no-fund"]);
    python::run(npm.args(NODE_PACKAGES).current_dir(dir))?;
    run_tests(
        dir,
        &bin,
        "tsc --noEmit --strict --module nodenext typed.mts typed.cts",
    )?;
    run_tests(dir, &bin, "node --test-reporter=dot cluster.test.mjs")
}

/// The manual's recipe for TLS and SCRAM is a test, which pytest then finds.
fn write_manual_test(dir: &Path) -> Result<(), String> {
    let manual = fs::read_to_string(java::root().join("docs/testing.md"))
        .map_err(|error| error.to_string())?;
    let mut blocks = manual
        .split("```")
        .filter_map(|block| block.strip_prefix("python\n"));
    let recipe = blocks.find(|block| block.contains("def test_login"));
    let recipe = recipe.ok_or("docs/testing.md has no test_login")?;
    fs::write(dir.join("test_manual.py"), recipe).map_err(|error| error.to_string())
}

/// Installs the package from the last commit, beside the oldest pytest that it supports.
fn install_from_git(binary: &Path, dir: &Path) -> Result<(), String> {
    let venv = dir.join("from-git");
    python::run(Command::new("python3").args(["-m", "venv"]).arg(&venv))?;
    let mut pip = without_package_variables(&venv.join("bin/pip").to_string_lossy());
    pip.args(["install", "--quiet", "confluent-kafka", OLDEST_PYTEST]);
    pip.arg(format!("--config-settings=binary={}", binary.display()));
    pip.arg(format!("git+file://{}", java::root().display()));
    python::run(pip.env_remove("CARGO_TARGET_DIR"))?;
    let line = "pytest --quiet --basetemp=pytest -k test_overrides_apply test_cluster.py";
    run_tests(dir, &venv.join("bin"), line)
}

/// `cargo xtask dist` builds and tries the jar. Maven then installs it, and runs the tests of the example and of the jar.
pub fn run_spring() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let (dir, version) = (temp_dir.path(), version()?);
    let binary = format!("linux/{}={}", Platform::host().arch, milena()?.display());
    let output = dir.display().to_string();
    dist::run(&["--only", "jar", "--any-glibc", "--binary", &binary, &output].map(String::from))?;
    for (from, to) in [
        ("examples/spring-boot/pom.xml", "."),
        ("examples/spring-boot/src", "."),
        (
            "dev/interop/embedded/MilenaClusterTest.java",
            "src/test/java/example",
        ),
        (
            "dev/interop/embedded/SpringContextTest.java",
            "src/test/java/example",
        ),
        (
            "dev/interop/embedded/SpringLifetimeTest.java",
            "src/test/java/example",
        ),
        ("dev/interop/embedded/junit-only", "."),
    ] {
        let mut copy = Command::new("cp");
        python::run(
            copy.arg("-R")
                .arg(java::root().join(from))
                .arg(dir.join(to)),
        )?;
    }
    // The user's own repository must not receive a jar with a debug binary.
    let repository = java::target_dir().join("spring-repository");
    let maven = format!(
        "mvn --quiet --batch-mode -Dmaven.repo.local={}",
        repository.display()
    );
    let coordinates =
        format!("-DgroupId=milena -DartifactId=milena -Dversion={version} -Dpackaging=jar");
    let install = format!("{maven} install:install-file -Dfile=milena-{version}.jar {coordinates}");
    run_tests(dir, dir, &install)?;
    let binary_dir = format!("-Dmilena.binary.dir={}", dir.join("clusters").display());
    run_tests(
        dir,
        dir,
        &format!("{maven} {binary_dir} -DfailIfNoTests test"),
    )?;
    let line = format!(
        "{maven} {binary_dir} -Dmilena.version={version} -DfailIfNoTests -f junit-only test"
    );
    run_tests(dir, dir, &line)
}

/// Runs a command with its own temporary directory, and fails if a cluster's directory or process is left.
fn run_tests(dir: &Path, bin: &Path, line: &str) -> Result<(), String> {
    let clusters = dir.join("clusters");
    fs::create_dir_all(&clusters).map_err(|error| error.to_string())?;
    let mut command = Command::new("timeout");
    command
        .args(["--kill-after=5", TIMEOUT_SECONDS])
        .args(line.split(' '));
    embedded::as_user_of(&mut command, bin).current_dir(dir);
    command.env("TMPDIR", &clusters).env("no_proxy", "*");
    python::run(command.env("KAFKAJS_NO_PARTITIONER_WARNING", "1"))?;
    let is_cluster = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"milena-"))
    };
    let runs_package = |process: &PathBuf| {
        fs::read_link(process.join("exe")).is_ok_and(|exe| exe.starts_with(dir))
    };
    let mut left: Vec<PathBuf> = list(&clusters)?.filter(is_cluster).collect();
    left.extend(list(Path::new("/proc"))?.filter(runs_package));
    if !left.is_empty() {
        return Err(format!("`{line}` left {left:?} behind"));
    }
    Ok(())
}

fn list(dir: &Path) -> Result<impl Iterator<Item = PathBuf> + use<>, String> {
    let entries = fs::read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    Ok(entries.flatten().map(|entry| entry.path()))
}
