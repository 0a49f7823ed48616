//! Tests of the files that formatting writes.

use std::path::Path;
use std::sync::Arc;

use milena_base::{BrokerId, Prng, Timestamp};
use milena_disk::{Disk, OpenMode, SimDisk, read_all};
use milena_node_dirs::format::{
    DirectoryType, FormatRequest, InitialControllers, Unfinished, format,
};
use milena_node_dirs::metadata_log::bootstrap_records;
use milena_protocol::MetadataRecord;

use crate::replica::{Replica, at, directory_id, request};

fn disk() -> Arc<dyn Disk> {
    Arc::new(SimDisk::new(1))
}

fn format_lines(disk: &Arc<dyn Disk>, request: &FormatRequest) -> Result<Vec<String>, String> {
    format(
        disk,
        request,
        &mut Prng::new(7),
        Timestamp(1_795_440_615_000),
    )
    .map(|formatted| formatted.lines())
    .map_err(|error| error.to_string())
}

/// The size of the bootstrap snapshot, to compare with what Apache Kafka 4.4.0 wrote for the same request.
fn checkpoint_size(disk: &Arc<dyn Disk>, dir: &Path) -> Option<u64> {
    let name = "00000000000000000000-0000000000.checkpoint";
    let path = dir.join("one/__cluster_metadata-0").join(name);
    disk.stat(&path).unwrap().map(|stat| stat.len)
}

#[test]
fn static_voters() {
    let (disk, dir) = (disk(), Path::new("/data"));
    let lines = format_lines(&disk, &request(dir, InitialControllers::Unspecified)).unwrap();
    assert_eq!(
        lines,
        [
            "Bootstrap metadata: BootstrapMetadata(records=[\
             ApiMessageAndVersion(FeatureLevelRecord(name='metadata.version', featureLevel=33) at version 0), \
             ApiMessageAndVersion(FeatureLevelRecord(name='eligible.leader.replicas.version', featureLevel=1) at version 0), \
             ApiMessageAndVersion(FeatureLevelRecord(name='group.version', featureLevel=1) at version 0), \
             ApiMessageAndVersion(FeatureLevelRecord(name='share.version', featureLevel=2) at version 0), \
             ApiMessageAndVersion(FeatureLevelRecord(name='streams.version', featureLevel=1) at version 0), \
             ApiMessageAndVersion(FeatureLevelRecord(name='transaction.version', featureLevel=2) at version 0)], \
             metadataVersionLevel=33, source=format command)",
            "Formatting metadata directory /data/one with metadata.version 4.4-IV2.",
            "Formatting data directory /data/two with metadata.version 4.4-IV2.",
        ]
    );
    assert_eq!(checkpoint_size(&disk, dir), Some(411));
    let records = bootstrap_records(&*disk, &dir.join("one")).unwrap();
    let names: Vec<String> = records
        .iter()
        .map(|record| match MetadataRecord::decode(record).unwrap() {
            MetadataRecord::FeatureLevel(level) => {
                format!("{}={}", level.name, level.feature_level)
            }
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(names.len(), 6);
    assert_eq!(names[0], "metadata.version=33");
    assert!(
        bootstrap_records(&*disk, &dir.join("two"))
            .unwrap()
            .is_empty()
    );
    let meta = read_all(&*disk, &dir.join("two/meta.properties"), 1000)
        .unwrap()
        .unwrap();
    let meta = String::from_utf8(meta).unwrap();
    assert!(
        meta.starts_with("#\n#Mon Nov 23 13:30:15 UTC 2026\nnode.id=1\ndirectory.id="),
        "{meta}"
    );
    assert!(
        meta.ends_with("\nversion=1\ncluster.id=AAAAAAAAAAAAAAAAAAABzg\n"),
        "{meta}"
    );
    assert_ne!(
        directory_id(&*disk, &dir.join("one")),
        directory_id(&*disk, &dir.join("two"))
    );
}

#[test]
fn a_standalone_voter_uses_its_own_directory_id() {
    let (disk, dir) = (disk(), Path::new("/deep/er/data"));
    let lines = format_lines(&disk, &request(dir, InitialControllers::Standalone)).unwrap();
    assert!(lines[1].starts_with("Formatting dynamic metadata voter directory /deep/er/data/one"));
    assert_eq!(checkpoint_size(&disk, dir), Some(494));
    let replica = Replica::open(&disk, dir, 1 << 20, at(0)).unwrap();
    assert_eq!(replica.raft.kraft_version(), 1);
    let voter = replica.raft.voters().get(BrokerId(1)).unwrap();
    assert_eq!(
        voter.key.directory,
        Some(directory_id(&*disk, &dir.join("one")))
    );
    assert_eq!(replica.committed.0, 3, "LeaderChange, KRaftVersion, Voters");
}

#[test]
fn formatted_directories_are_not_modified() {
    let (disk, dir) = (disk(), Path::new("/data"));
    let mut repeated = request(dir, InitialControllers::Standalone);
    format_lines(&disk, &repeated).unwrap();
    let id = directory_id(&*disk, &dir.join("one"));
    let error = format_lines(&disk, &repeated).unwrap_err();
    assert_eq!(
        error,
        "Log directory /data/one is already formatted. Use --ignore-formatted to ignore this directory and format the others."
    );
    repeated.ignore_formatted = true;
    let lines = format_lines(&disk, &repeated).unwrap();
    assert_eq!(lines, ["All of the log directories are already formatted."]);
    disk.remove_dir_all(&dir.join("two")).unwrap();
    let lines = format_lines(&disk, &repeated).unwrap();
    assert_eq!(
        lines[1..],
        ["Formatting data directory /data/two with metadata.version 4.4-IV2."]
    );
    assert_eq!(directory_id(&*disk, &dir.join("one")), id);
    repeated.cluster_id = "another".to_owned();
    let error = format_lines(&disk, &repeated).unwrap_err();
    assert!(
        error.contains("Expected another, but read AAAAAAAAAAAAAAAAAAABzg"),
        "{error}"
    );
    repeated.cluster_id = crate::replica::CLUSTER.to_owned();
    repeated.node = BrokerId(2);
    let error = format_lines(&disk, &repeated).unwrap_err();
    assert!(
        error.starts_with("Stored node id 1 doesn't match"),
        "{error}"
    );
}

#[test]
fn incompatible_flags_are_rejected() {
    let dir = Path::new("/data");
    let with = |change: fn(&mut FormatRequest)| {
        let disk = disk();
        let mut request = request(dir, InitialControllers::Standalone);
        change(&mut request);
        let error = format_lines(&disk, &request).unwrap_err();
        assert_eq!(disk.stat(dir).unwrap(), None, "nothing was written");
        error
    };
    let error = with(|r| r.has_static_voters = true);
    assert!(
        error.starts_with("You cannot specify controller.quorum.voters"),
        "{error}"
    );
    let error = with(|r| r.is_controller = false);
    assert_eq!(error, "You can only use --standalone on a controller.");
    let error = with(|r| r.initial_controllers = InitialControllers::Unspecified);
    assert!(
        error.starts_with("Because controller.quorum.voters is not set"),
        "{error}"
    );
    let error = with(|r| r.release_version = Some("9.9".to_owned()));
    assert!(
        error.starts_with("Unknown metadata.version '9.9'."),
        "{error}"
    );
    let error = with(|r| {
        r.release_version = Some("3.4".to_owned());
        r.scram = vec!["SCRAM-SHA-256=[name=a,password=b]".to_owned()];
    });
    assert!(error.starts_with("SCRAM is only supported"), "{error}");
}

#[test]
fn no_initial_controllers_writes_kraft_version_without_voters() {
    let (disk, dir) = (disk(), Path::new("/data"));
    format_lines(&disk, &request(dir, InitialControllers::None)).unwrap();
    // Header and KRaftVersion, 99 bytes, as Apache Kafka writes them.
    assert_eq!(checkpoint_size(&disk, dir), Some(99 + 253 + 75));
    let listed = "1@127.0.0.1:29193:uPYOdvyMTbiwS7CT1Juthg,2@localhost:9:hF4SXCrPyl2i6YyEf8gAKg";
    let other = Path::new("/other");
    let listed = request(other, InitialControllers::Listed(listed.to_owned()));
    format_lines(&disk, &listed).unwrap();
    assert_eq!(checkpoint_size(&disk, other), Some(218 + 253 + 75));
    let id = directory_id(&*disk, &other.join("one"));
    assert_eq!(id.to_string(), "uPYOdvyMTbiwS7CT1Juthg");
}

#[test]
fn a_broker_has_no_bootstrap_snapshot() {
    let (disk, dir) = (disk(), Path::new("/data"));
    let mut broker = request(dir, InitialControllers::Unspecified);
    broker.is_controller = false;
    broker.has_static_voters = false;
    let result = format(&disk, &broker, &mut Prng::new(7), Timestamp(1)).unwrap();
    assert_eq!(result.directories[0].1, DirectoryType::StaticMetadata);
    assert_eq!(checkpoint_size(&disk, dir), None);
}

#[test]
fn a_legacy_bootstrap_file_is_read() {
    let (disk, dir) = (disk(), Path::new("/data"));
    format_lines(&disk, &request(dir, InitialControllers::Unspecified)).unwrap();
    let first_dir = dir.join("one");
    let snapshot =
        first_dir.join("__cluster_metadata-0/00000000000000000000-0000000000.checkpoint");
    let bytes = read_all(&*disk, &snapshot, 1000).unwrap().unwrap();
    disk.remove_file(&snapshot).unwrap();
    assert!(bootstrap_records(&*disk, &first_dir).unwrap().is_empty());
    let file = disk
        .open(&first_dir.join("bootstrap.checkpoint"), OpenMode::Create)
        .unwrap();
    file.write_all_at(&[&bytes], 0).unwrap();
    assert_eq!(bootstrap_records(&*disk, &first_dir).unwrap().len(), 6);
}

#[test]
fn a_new_node_is_not_formatted_over_partitions() {
    let request = request(Path::new("/data"), InitialControllers::Standalone);
    for (folder, is_refused) in [
        ("/data/two/orders-0", true),
        ("/data/one/__cluster_metadata-0", true),
        ("/data/one/lost+found", false),
    ] {
        let disk = disk();
        let segment = Path::new(folder).join("00000000000000000000.log");
        disk.create_dir_all(folder.as_ref()).unwrap();
        disk.open(&segment, OpenMode::Create).unwrap();
        let error = format_lines(&disk, &request).err().unwrap_or_default();
        assert_eq!(
            error.contains("contains the partition"),
            is_refused,
            "{folder}"
        );
        let meta = disk.stat("/data/one/meta.properties".as_ref()).unwrap();
        assert_eq!(meta.is_none(), is_refused, "{folder}");
    }
}

#[test]
fn a_further_directory_with_partitions_is_formatted_unless_a_restore_is_unfinished() {
    let disk = disk();
    let mut request = request(Path::new("/data"), InitialControllers::Standalone);
    format_lines(&disk, &request).unwrap();
    let third = Path::new("/data/three");
    disk.create_dir_all(&third.join("orders-0")).unwrap();
    request.log_dirs.push(third.to_owned());
    request.ignore_formatted = true;

    Unfinished::Restore.mark(&*disk, third, "").unwrap();
    let error = format_lines(&disk, &request).unwrap_err();
    assert!(error.contains("run `milena restore` again"), "{error}");
    Unfinished::Restore.unmark(&*disk, third).unwrap();
    assert!(format_lines(&disk, &request).unwrap()[1].contains("/data/three"));
}

#[test]
fn an_interrupted_format_has_begun_with_the_metadata_directory_and_can_be_repeated() {
    let mut request = request(Path::new("/data"), InitialControllers::Standalone);
    request.metadata_dir = "/data/two".into();
    request.ignore_formatted = true;
    let run = |disk: &SimDisk| format_lines(&(Arc::new(disk.clone()) as Arc<dyn Disk>), &request);
    let complete = SimDisk::new(1);
    run(&complete).unwrap();

    for nth in 1..=complete.mutations() {
        let disk = SimDisk::new(nth);
        let formatted = || {
            let files = disk.files(Path::new("/data"));
            ["one", "two"].map(|dir| files.contains_key(&format!("{dir}/meta.properties")))
        };
        disk.create_dir_all(Path::new("/data")).unwrap();
        disk.crash_at(nth);
        let _ = run(&disk);
        disk.kill();
        disk.disarm();
        assert_ne!(formatted(), [true, false], "{nth}");
        run(&disk).unwrap();
        assert_eq!(formatted(), [true, true], "{nth}");
    }
}
