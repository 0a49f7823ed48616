//! Kills a node or its ZooKeeper at successively later points of a migration. The migration must resume each time.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::{OldBroker, populate, read};
use crate::parts::zookeeper::{OLD, ZooKeeper};

const ROUNDS: u32 = 12;
/// The kill hits earlier steps on a slow machine and later steps on a fast one.
const DELAY_STEP: Duration = Duration::from_millis(40);

pub fn run() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let (live, saved) = (temp_dir.path().join("live"), temp_dir.path().join("saved"));
    let mut zookeeper = ZooKeeper::start_in(OLD, live.join("zookeeper"))?;
    let connect = format!("127.0.0.1:{}", zookeeper.port);
    let keys = format!(
        "log.dirs={0}/a,{0}/b\noffsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1",
        live.display()
    );
    let mut node = OldBroker::start("2.5.0", &live.join("node"), 1, &connect, &keys)?;
    populate(&node.address())?;
    node.stop()?;
    zookeeper.kill()?;
    copy(&live, &saved)?;
    for round in 0..ROUNDS {
        copy(&saved, &live)?;
        zookeeper.restart()?;
        node.start_milena()?;
        std::thread::sleep(DELAY_STEP * round);
        match round % 2 {
            0 => {
                node.kill()?;
                node.start_milena()?;
            }
            _ => {
                zookeeper.kill()?;
                zookeeper.restart()?;
            }
        }
        node.wait_until_serving()?;
        let result = read(&node.address(), 301);
        result.map_err(|reason| format!("round {round}: {reason}"))?;
        node.kill()?;
        zookeeper.kill()?;
    }
    println!("  {ROUNDS} rounds: killed at some step, and every record was there");
    Ok(())
}

/// Replaces `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) -> Result<(), String> {
    if to.exists() {
        std::fs::remove_dir_all(to).map_err(|e| e.to_string())?;
    }
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    if copied.is_ok_and(|status| status.success()) {
        Ok(())
    } else {
        Err(format!("{} can't be copied", from.display()))
    }
}
