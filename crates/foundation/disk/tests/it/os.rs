//! Tests that only the operating system's disk can run.
#![allow(clippy::disallowed_methods, reason = "these tests need threads")]

use std::io::ErrorKind;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_disk::{
    Advice, Disk, DiskError, File, FileSlice, Generation, Op, OpenMode, OsDisk, read_all, replace,
    run_blocking, set_blocking_hook,
};

#[test]
fn a_process_cannot_lock_a_file_twice() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(".lock");
    let first = OsDisk.lock(&path).unwrap();
    let refused = OsDisk.lock(&path).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::WouldBlock);
    drop(first);
    drop(OsDisk.lock(&path).unwrap());
}

#[test]
fn a_disk_error_names_the_operation_and_the_path() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("absent");
    let error = OsDisk.open(&path, OpenMode::Read).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert_eq!(DiskError::of(&error).unwrap().op, Op::Open);
    assert!(error.to_string().starts_with("cannot open /"), "{error}");
}

#[test]
fn the_parent_of_a_relative_path_can_be_synced() {
    let parent = std::path::Path::new("data").parent().unwrap();
    OsDisk.sync_dir(parent).unwrap();
}

#[test]
fn replacing_a_file_leaves_no_temporary_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("meta.properties");
    replace(&OsDisk, &path, b"long ago").unwrap();
    replace(&OsDisk, &path, b"now").unwrap();
    assert_eq!(read_all(&OsDisk, &path, 100).unwrap().unwrap(), b"now");
    assert_eq!(OsDisk.list(dir.path()).unwrap().len(), 1);
    let too_long = read_all(&OsDisk, &path, 2).unwrap_err();
    assert_eq!(too_long.kind(), ErrorKind::InvalidData);
}

#[test]
fn a_write_with_more_parts_than_one_system_call_allows_is_complete() {
    let dir = tempfile::tempdir().unwrap();
    let file = OsDisk
        .open(&dir.path().join("f"), OpenMode::CreateNew)
        .unwrap();
    let parts: Vec<Vec<u8>> = (0..5000_usize).map(|i| vec![i as u8; i % 7]).collect();
    let slices: Vec<&[u8]> = parts.iter().map(|part| &part[..]).collect();
    file.write_all_at(&slices, 3).unwrap();
    let mut read_back = vec![0; parts.concat().len()];
    file.read_exact_at(&mut read_back, 3).unwrap();
    assert_eq!(read_back, parts.concat());
}

const LOCK_TO_TRY: &str = "MILENA_TEST_LOCK_TO_TRY";

/// Not a test. The next test runs this in another process.
#[test]
#[ignore = "run by a_lock_is_refused_to_another_process"]
fn the_other_process() {
    let path = std::env::var(LOCK_TO_TRY).unwrap();
    let refused = OsDisk.lock(std::path::Path::new(&path)).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_lock_is_refused_to_another_process() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(".lock");
    let other_is_refused = || {
        std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "os::the_other_process", "--ignored"])
            .env(LOCK_TO_TRY, &path)
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null())
            .status()
            .unwrap()
            .success()
    };
    let lock = OsDisk.lock(&path).unwrap();
    assert!(other_is_refused());
    drop(lock);
    assert!(!other_is_refused(), "dropping it frees it");
}

/// On a file system that exists only in the page cache (tmpfs), the bytes never leave it, so only the first half is
/// tested.
#[test]
fn uncached_bytes_are_detected_and_read_into_the_page_cache() {
    const BYTES: usize = 3 << 20;
    let dir = tempfile::tempdir().unwrap();
    let file = OsDisk
        .open(&dir.path().join("cold"), OpenMode::CreateNew)
        .unwrap();
    file.write_all_at(&[&vec![7; BYTES]], 0).unwrap();
    let generation = Generation::new();
    let slice = FileSlice::new(file.clone(), 100, BYTES as u32 - 100, &generation, 0);
    assert!(slice.is_cached(), "just written");
    file.sync_all().unwrap();
    file.advise(0, 0, Advice::DontNeed);
    let was_evicted = !slice.is_cached();
    slice.read_into_cache(2);
    assert!(slice.is_cached(), "brought in");
    assert_eq!(slice.head(5).read().unwrap(), [7; 5]);
    println!("left the cache: {was_evicted}");
}

/// Removes the bytes of the file from the page cache, if the file system can do that.
fn evict(file: &dyn File) {
    file.sync_all().unwrap();
    file.advise(0, 0, Advice::DontNeed);
}

#[test]
#[cfg_attr(
    any(not(target_os = "linux"), feature = "portable"),
    ignore = "only Linux detects page cache misses"
)]
fn a_blocking_read_uses_the_wait_hook_of_its_thread() {
    static WAITS: AtomicUsize = AtomicUsize::new(0);
    const BYTES: usize = 1 << 20;
    /// Pages that other processes use stay in the page cache, and a fast device may deliver a page before there is a
    /// wait.
    const TRIES: usize = 1000;
    let dir = tempfile::tempdir().unwrap();
    let file = OsDisk.open(&dir.path().join("file"), OpenMode::CreateNew);
    let file = file.unwrap();
    file.write_all_at(&[&vec![7; BYTES]], 0).unwrap();
    let reads = move || {
        set_blocking_hook(|read| {
            WAITS.fetch_add(1, Ordering::SeqCst);
            read();
        });
        let mut bytes = vec![0; BYTES];
        file.read_exact_at(&mut bytes, 0).unwrap();
        assert_eq!(WAITS.load(Ordering::SeqCst), 0, "just written");
        assert_eq!(run_blocking(|| 7), 7);
        assert_eq!(
            WAITS.swap(0, Ordering::SeqCst),
            1,
            "it said that it takes long"
        );
        let mut tries = 0;
        while WAITS.load(Ordering::SeqCst) == 0 && tries < TRIES {
            tries += 1;
            evict(&*file);
            bytes.fill(0);
            file.read_exact_at(&mut bytes, 0).unwrap();
            assert!(bytes.iter().all(|byte| *byte == 7));
        }
        println!("waited at try {tries}");
        let stays = (0..TRIES).all(|_| {
            evict(&*file);
            file.is_cached(0, BYTES as u64)
        });
        assert!(tries < TRIES || stays, "never waited");
        let end = file.read_exact_at(&mut bytes, 1).unwrap_err();
        assert_eq!(end.kind(), ErrorKind::UnexpectedEof);
    };
    std::thread::spawn(reads).join().unwrap();
}

#[test]
fn a_read_that_needs_the_device_runs_only_with_a_slot() {
    let limit = milena_disk::ReadLimit::new(1);
    let program = std::env::current_exe().unwrap();
    let open = || OsDisk.open(&program, OpenMode::Read);
    let slot = limit.try_begin().unwrap();
    assert_eq!(Vec::from_iter(limit.reads_in_progress()), [(0, 1)]);
    assert!(limit.run(open).is_none());
    assert_eq!(
        limit.run(|| Err::<(), _>("needs no device")),
        Some(Err("needs no device"))
    );
    assert!(open().is_ok(), "only the limited call is refused");
    drop(slot);
    assert!(limit.run(open).unwrap().is_ok());
    assert_eq!(limit.reads_in_progress().count(), 0);
}

#[test]
fn a_read_that_may_wait_for_a_slot_fails_only_if_reads_hang() {
    let limit = milena_disk::ReadLimit::new(1);
    let program = std::env::current_exe().unwrap();
    for is_hung in [false, true] {
        let mut slot = limit.try_begin();
        let (attempted, attempts) = std::sync::mpsc::channel();
        let open = || {
            attempted.send(()).unwrap();
            OsDisk.open(&program, OpenMode::Read).map(drop)
        };
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| limit.run_unless_hung(open));
            attempts.recv().unwrap();
            if is_hung {
                limit.set_hung(true);
            } else {
                drop(slot.take());
            }
            let has_opened = reader.join().unwrap().is_some_and(|it| it.is_ok());
            assert_eq!(has_opened, !is_hung);
        });
    }
}

/// `/proc` refuses `chmod`, even for root.
#[cfg(target_os = "linux")]
#[test]
fn a_refused_change_of_mode_fails_neither_an_open_nor_a_write_protection() {
    let dir = tempfile::tempdir().unwrap();
    OsDisk.make_private(dir.path()).unwrap();
    let path = dir.path().join("file");
    std::os::unix::fs::symlink("/proc/self/comm", &path).unwrap();

    OsDisk.open(&path, OpenMode::Create).unwrap();
    OsDisk.set_read_only(&path).unwrap();
}
