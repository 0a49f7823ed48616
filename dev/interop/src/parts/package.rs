//! Tests the life cycle of the Debian package on a copy of the host system, under a systemd that runs nothing else.

use std::path::{Path, PathBuf};
use std::process::Command;

use milena_xtask::package;
use milena_xtask::release::Binaries;

use super::prerequisites;
use super::server::milena;

const ARCH: &str = match std::env::consts::ARCH.as_bytes() {
    b"aarch64" => "arm64",
    _ => "amd64",
};

/// The test script. It exits at the first failing line.
const CHECK_SCRIPT: &str = r#"set -ex
at="--bootstrap-server localhost:9092"
ready() { timeout 40 milena cub kafka-ready -b localhost:9092 1 30; }
install() { timeout 60 dpkg --force-confold --install /milena.deb && ready; }
reads() { timeout 30 kafka-console-consumer.sh $at --topic test --from-beginning --max-messages 1 | grep it-works; }
ip link set lo up

install
systemd-analyze verify milena.service
grep -q 'Mozilla Public License Version 2.0' /usr/share/doc/milena/copyright
timeout 20 kafka-topics.sh --create $at --topic test --replication-factor 1 --partitions 1
echo it-works | timeout 20 kafka-console-producer.sh $at --topic test

: an upgrade keeps data and configuration
echo num.partitions=3 >>/etc/kafka/server.properties
echo audit.log.path=/var/log/milena/audit.log >>/etc/kafka/server.properties
install
reads
grep num.partitions=3 /etc/kafka/server.properties

: a log shipper in the group adm reads the audit log
timeout 20 kafka-topics.sh --create $at --topic audited --replication-factor 1 --partitions 1
timeout 20 setpriv --reuid nobody --regid nogroup --groups adm \
    sh -c 'until grep audited /var/log/milena/audit.log; do sleep 0.2; done'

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
[ -d /var/lib/kafka/data/test-0 ]
[ -s /var/log/milena/audit.log ]
[ ! -e /etc/kafka ]

: unused data is purged
rm -r /var/lib/kafka /var/log/milena
install
dpkg --purge milena
[ ! -e /var/lib/kafka ]
[ ! -e /var/lib/milena ]
[ ! -e /var/log/milena ]
echo all-is-well
"#;

pub fn run() -> Result<(), String> {
    prerequisites::root()?;
    prerequisites::programs(&["dpkg", "systemd-nspawn"])?;
    let temp_dir = milena_testkit::temp_dir();
    let package = build(temp_dir.path())?;
    let output = package::boot(&package, CHECK_SCRIPT, temp_dir.path())?;
    if !output.contains("\nall-is-well\n") {
        return Err(format!("the package: {output}"));
    }
    println!("  a record outlives an upgrade, a crash, a removal and a purge");
    Ok(())
}

fn build(temp_dir: &Path) -> Result<PathBuf, String> {
    let tools = milena()?;
    let binary = temp_dir.join("milena");
    let strip = Command::new("strip")
        .arg("-o")
        .args([&binary, &tools])
        .status();
    if !strip.as_ref().is_ok_and(|status| status.success()) {
        return Err(format!("strip: {strip:?}"));
    }
    let built = Binaries {
        arch: ARCH,
        binary,
        tools,
    };
    package::make(&built, "none", temp_dir)
}
