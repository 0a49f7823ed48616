//! The threads of remote storage.

use std::time::Duration;

use crate::open;

#[test]
fn the_panic_of_a_task_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let opened = open(&format!(
        "remote.storage.url=file://{}",
        dir.path().display()
    ));
    let (sender, panics) = std::sync::mpsc::channel();
    opened.on_panic(move || sender.send(()).unwrap());
    let runtime = opened.storage.runtime();
    runtime.spawn(Box::pin(async { panic!("a bug") }));
    panics.recv_timeout(Duration::from_mins(1)).unwrap();
}
