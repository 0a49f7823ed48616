//! What every store must do.

use std::assert_matches;
use std::os::unix::fs::PermissionsExt;

use bytes::Bytes;
use milena_base::{Now, Prng};
use milena_disk::{Disk, FileSlice, Generation, OpenMode, SimDisk};
use milena_tiered::store::{Selection, SimRuntime, SimStore};
use milena_tiered::{Store, StoreError};

use crate::mock::Mock;
use crate::{gcs_lines, open, s3_lines};

const MIB: usize = 1 << 20;

async fn keys(store: &dyn Store, directory: &str) -> Vec<(String, u64)> {
    let mut found = Vec::new();
    store
        .list(directory, &mut |it| found.push((it.key, it.size)))
        .await
        .unwrap();
    found.sort();
    found
}

fn is_missing<T>(result: Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::NotFound(_)))
}

/// `can_abort` is unset for a store that cannot discard the parts of an upload.
pub async fn check(store: &dyn Store, can_abort: bool) {
    objects(store).await;
    selections(store).await;
    uploads(store).await;
    uploads_from_a_file(store).await;
    if can_abort {
        interrupted_uploads(store).await;
    }
    assert_eq!(keys(store, "").await, []);
}

async fn objects(store: &dyn Store) {
    let key = "a b=c/t-x_1.y/0/1.log";
    assert!(is_missing(store.get(key, 10).await));
    assert!(is_missing(store.get_range(key, 0..1).await));
    store.delete(key).await.unwrap();
    store.put(key, "old".into()).await.unwrap();
    store.put(key, "0123456789".into()).await.unwrap();
    assert_eq!(store.get(key, 10).await.unwrap(), "0123456789");
    assert_matches!(store.get(key, 9).await, Err(StoreError::Refused(_)));
    for (range, bytes) in [
        (2..5, "234"),
        (8..20, "89"),
        (10..20, ""),
        (15..20, ""),
        (3..3, ""),
    ] {
        assert_eq!(store.get_range(key, range).await.unwrap(), bytes);
    }
    let others = ["a b=c/t-x_1.y/1/2.log", "a b=c/t-x_1.y/10/3.log", "empty"];
    for other in others {
        store.put(other, Bytes::new()).await.unwrap();
    }
    assert_eq!(store.get("empty", 0).await.unwrap(), "");
    assert_eq!(
        keys(store, "a b=c/t-x_1.y/0/").await,
        [(key.to_owned(), 10)]
    );
    assert_eq!(keys(store, "a b=c/t-x_1.y/1/").await.len(), 1);
    assert_eq!(keys(store, "a b=c/").await.len(), 3);
    assert_eq!(keys(store, "none/").await, []);
    for key in others.into_iter().chain([key]) {
        store.delete(key).await.unwrap();
    }
}

async fn selections(store: &dyn Store) {
    let all = [
        "s/1-1", "s/1-2", "s/1-3", "s/1-4", "s/10-1", "s/a/b/1", "s/a/c",
    ];
    for key in all {
        store.put(key, "x".into()).await.unwrap();
    }
    for (prefix, after, is_shallow, expected) in [
        ("s/1-", None, false, &all[..4]),
        ("s/1-", Some("s/1-1"), false, &all[1..4]),
        ("s/", Some("s/1-9"), false, &all[4..]),
        ("s/a/", None, true, &["s/a/b/", "s/a/c"][..]),
    ] {
        let selection = Selection {
            prefix,
            after,
            is_shallow,
        };
        let mut found = Vec::new();
        store
            .list_selection(selection, &mut |it| found.push(it.key))
            .await
            .unwrap();
        found.sort();
        assert_eq!(found, expected);
    }
    for key in all {
        store.delete(key).await.unwrap();
    }
}

async fn uploads(store: &dyn Store) {
    let mut bytes = vec![0; 11 * MIB];
    Prng::new(1).fill(&mut bytes);
    for length in [0, 100, 10 * MIB, 11 * MIB] {
        let mut upload = store.start_upload("up/load").await.unwrap();
        for piece in bytes[..length].chunks(3 * MIB) {
            upload.write(Bytes::copy_from_slice(piece)).await.unwrap();
        }
        assert!(is_missing(store.get("up/load", 1).await));
        assert_eq!(keys(store, "").await, []);
        upload.complete().await.unwrap();
        assert!(store.get("up/load", length as u64).await.unwrap() == bytes[..length]);
        store.delete("up/load").await.unwrap();
    }
    let mut upload = store.start_upload("aborted").await.unwrap();
    upload.write(bytes.into()).await.unwrap();
    upload.abort().await.unwrap();
    assert!(is_missing(store.get("aborted", 1).await));
}

async fn uploads_from_a_file(store: &dyn Store) {
    let mut bytes = vec![0; 6 * MIB];
    Prng::new(2).fill(&mut bytes);
    let disk = SimDisk::new(1);
    disk.create_dir_all("/logs".as_ref()).unwrap();
    let file = disk.open("/logs/0.log".as_ref(), OpenMode::Create).unwrap();
    file.write_all_at(&[&bytes], 0).unwrap();
    // One request, and two parts with a piece that is split between them.
    for length in [2 * MIB, 6 * MIB] {
        let mut upload = store.start_upload("streamed").await.unwrap();
        for (index, piece) in bytes[..length].chunks(2 * MIB).enumerate() {
            let (position, size) = ((index * 2 * MIB) as u64, piece.len() as u32);
            let source = FileSlice::new(file.clone(), position, size, &Generation::new(), 0);
            upload
                .write_from_file(piece.to_vec().into(), source)
                .await
                .unwrap();
        }
        upload.complete().await.unwrap();
        assert!(store.get("streamed", length as u64).await.unwrap() == bytes[..length]);
        store.delete("streamed").await.unwrap();
    }
}

async fn interrupted_uploads(store: &dyn Store) {
    let mut killed = store.start_upload("k v/1.log").await.unwrap();
    let mut other = store.start_upload("k v/1.log2").await.unwrap();
    for upload in [&mut killed, &mut other] {
        upload.write(vec![7; 6 * MIB].into()).await.unwrap();
    }
    store.abort_uploads("k v/1.log").await.unwrap();
    assert!(killed.complete().await.is_err());
    other.complete().await.unwrap();
    store.delete("k v/1.log2").await.unwrap();
}

#[test]
fn the_simulated_store_conforms() {
    let runtime = SimRuntime::new(1, Now::default());
    let store = SimStore::new(1, runtime.clone());
    runtime.run(check(&store, true));
    assert!(store.incomplete_uploads().is_empty());
}

#[test]
fn the_s3_store_conforms() {
    let mock = Mock::start();
    let opened = open(&s3_lines(mock.port, "bucket"));
    opened.block_on(check(&*opened.store, true));
    assert!(mock.state().uploads.is_empty());
    let is_streamed = |request: &&String| {
        request.contains("content-md5: ") && request.contains("unsigned-payload")
    };
    assert_eq!(mock.state().requests.iter().filter(is_streamed).count(), 3);
}

#[test]
fn the_gcs_store_conforms() {
    let mock = Mock::start();
    let opened = open(&(gcs_lines(mock.port) + "remote.storage.option.part_bytes=5242880"));
    opened.block_on(check(&*opened.store, true));
    assert!(mock.state().uploads.is_empty());
}

#[test]
fn the_file_store_conforms_and_stays_in_its_root() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("bucket");
    let opened = open(&format!("remote.storage.url=file://{}", root.display()));
    let store = &*opened.store;
    opened.block_on(check(store, true));
    assert_eq!(std::fs::read_dir(root.join(".uploads")).unwrap().count(), 0);
    let outside = directory.path().join("outside");
    for key in [
        "../outside",
        "a/../../outside",
        outside.to_str().unwrap(),
        "a//b",
        "",
        ".uploads/x",
    ] {
        let result = opened.block_on(store.put(key, "x".into()));
        assert_matches!(result, Err(StoreError::Refused(_)), "{key}");
    }
    assert!(opened.block_on(store.list("../", &mut drop)).is_err());
    assert!(!outside.exists());
    // A root that has disappeared is an outage, not an empty store.
    std::fs::remove_dir_all(&root).unwrap();
    assert!(opened.block_on(store.delete("key")).is_err());
    assert!(opened.block_on(store.put("key", "x".into())).is_err());
    assert!(!root.exists());
}

#[test]
fn new_and_existing_backups_in_a_directory_are_closed_to_other_users() {
    let root = tempfile::tempdir().unwrap();
    let opened = open(&format!(
        "remote.storage.url=file://{}",
        root.path().display()
    ));
    let (new, old, segment) = ("milena-backup/v1/new", "milena-backup/v1/old", "t/0.log");
    for key in [new, old, segment] {
        opened.block_on(opened.store.put(key, "x".into())).unwrap();
    }
    let mode = |key| {
        root.path()
            .join(key)
            .metadata()
            .unwrap()
            .permissions()
            .mode()
            & 0o777
    };
    assert_eq!(mode(new), 0o660);
    for key in [old, segment] {
        std::fs::set_permissions(root.path().join(key), PermissionsExt::from_mode(0o644)).unwrap();
    }
    opened.block_on(opened.storage.protect_backups()).unwrap();
    assert_eq!([mode(old), mode(segment)], [0o660, 0o644]);
}

#[test]
fn what_the_superuser_creates_belongs_to_the_owner_of_the_store() {
    use std::os::unix::fs::{MetadataExt, chown};
    let root = tempfile::tempdir().unwrap();
    // Only the superuser can do this. Any other user is the owner already.
    let _ = chown(&root, Some(4242), Some(4243));
    let opened = open(&format!(
        "remote.storage.url=file://{}/new",
        root.path().display()
    ));
    opened
        .block_on(opened.store.put("a/b/c", "x".into()))
        .unwrap();
    let owner = |path| {
        root.path()
            .join(path)
            .metadata()
            .map(|it| (it.uid(), it.gid()))
            .unwrap()
    };
    for path in ["new", "new/.uploads", "new/a", "new/a/b", "new/a/b/c"] {
        assert_eq!(owner(path), owner(""), "{path}");
    }
}
