//! Directories that Milena 0.8.0 has left while it replaced a damaged replica.

use milena_base::Uuid;
use milena_disk::{Disk, SimDisk};

use super::AS_FOLLOWER;
use super::cluster::{Cluster, ONE_DIR, TOPIC, TWO_DIRS, serve_below};

/// The metadata shows the replica as lost. If `is_set_aside`, its folder has the name that 0.8.0 gave it.
fn interrupted(dirs: &str, is_set_aside: bool) -> Cluster {
    let mut cluster = Cluster::start(&format!("{dirs}\nlog.repair.enable=true"), None);
    cluster.create(TOPIC, AS_FOLLOWER);
    cluster.set_default("log.repair.enable", true);
    cluster.node.holds = |action| format!("{action:?}").contains("ReportDirectory");
    cluster.assign(1, Uuid::DIRECTORY_LOST);
    cluster.node.parts.broker.partitions.close(cluster.node.now);
    if is_set_aside {
        let prefix = u128::from_be_bytes(cluster.topic_id().0) >> 64;
        let folder = cluster.folder();
        let kept = folder.with_extension(format!("{prefix:016x}0123456789abcdef-stray"));
        cluster.disk.rename(&folder, &kept).unwrap();
    }
    cluster.restart(SimDisk::kill)
}

#[test]
fn an_unfinished_copy_cannot_be_elected_until_it_has_caught_up() {
    for dirs in [ONE_DIR, TWO_DIRS] {
        let mut cluster = interrupted(dirs, true);
        let epoch = cluster.partition().partition_epoch;
        cluster.node.peer_responder = serve_below::<1>;
        cluster.node.advance_ms(5_000);

        let mut cluster = cluster.restart(SimDisk::kill);
        cluster.node.advance_ms(5_000);
        assert!(cluster.is_in_lost_dir());
        assert_eq!(cluster.partition().partition_epoch, epoch);
        cluster.finish();
    }
}

#[test]
fn a_log_that_was_not_set_aside_yet_is_used_again() {
    let mut cluster = interrupted(ONE_DIR, false);
    cluster.wait_until(|cluster| !cluster.is_in_lost_dir());
    assert!(!cluster.is_marked());
}
