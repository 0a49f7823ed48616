//! Tests the life cycle of the Debian package on a copy of the host system, under a systemd that runs nothing else.

use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::package;
use milena_xtask::release::Built;

use super::server::milena;

const ARCH: &str = match std::env::consts::ARCH.as_bytes() {
    b"aarch64" => "arm64",
    _ => "amd64",
};

/// The test script. It exits at the first failing line.
const USE: &str = r#"set -ex
at="--bootstrap-server localhost:9092"
ready() { timeout 40 milena cub kafka-ready -b localhost:9092 1 30; }
install() { timeout 60 dpkg --force-confold --install /milena.deb && ready; }
reads() { timeout 30 kafka-console-consumer.sh $at --topic test --from-beginning --max-messages 1 | grep it-works; }
ip link set lo up

install
systemd-analyze verify milena.service
timeout 20 kafka-topics.sh --create $at --topic test --replication-factor 1 --partitions 1
echo it-works | timeout 20 kafka-console-producer.sh $at --topic test

: an upgrade keeps data and configuration
echo num.partitions=3 >>/etc/kafka/server.properties
install
reads
grep num.partitions=3 /etc/kafka/server.properties

: after a crash it comes back
systemctl kill --signal=KILL milena
timeout 30 sh -c 'until systemctl show milena | grep -qx NRestarts=1; do sleep 0.2; done'
ready

: a clean stop, and a removal that keeps the data
systemctl stop kafka
systemctl show milena | grep -x ExecMainStatus=0
dpkg --remove milena
install
reads
dpkg --purge milena
[ -d /var/lib/kafka/data/test-0 ] && [ ! -e /etc/kafka ]

: unused data is purged
rm -r /var/lib/kafka
install
dpkg --purge milena
[ ! -e /var/lib/kafka ] && [ ! -e /var/lib/milena ]
echo all-is-well
"#;

/// The units that run the script above and then shut down.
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

pub fn run() -> Result<(), String> {
    let found = Command::new("sh")
        .args(["-c", "[ $(id -u) = 0 ] && command -v dpkg systemd-nspawn"])
        .output();
    if !found.is_ok_and(|found| found.status.success()) {
        println!("  not run: it takes root, dpkg and systemd-nspawn");
        return Ok(());
    }
    let home = milena_testkit::temp_dir();
    let package = make(home.path())?;
    let run = Command::new("unshare")
        .args(["--mount", "bash", "-c", MACHINE, "machine"])
        .args([home.path(), &package])
        .args([USE, UNIT])
        .output();
    let output = run.map_err(|error| format!("unshare: {error}"))?;
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    if !said.contains("\nall-is-well\n") {
        return Err(format!("the package: {said}"));
    }
    println!("  a record outlives an upgrade, a crash, a removal and a purge");
    Ok(())
}

fn make(home: &Path) -> Result<PathBuf, String> {
    let tools = milena()?;
    let binary = home.join("milena");
    let strip = Command::new("strip")
        .arg("-o")
        .args([&binary, &tools])
        .status();
    if !strip.as_ref().is_ok_and(|status| status.success()) {
        return Err(format!("strip: {strip:?}"));
    }
    let built = Built {
        arch: ARCH,
        binary,
        tools,
    };
    package::make(&built, "none", home)
}
