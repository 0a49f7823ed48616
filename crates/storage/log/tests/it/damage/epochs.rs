//! A leader epoch checkpoint that contradicts the batches.

use milena_base::Epoch;
use milena_testkit::layout::{self, low_byte};

use super::*;

pub(super) fn five_batches() -> Stopped {
    Stopped::after(|log| {
        for _ in 0..5 {
            append(log, batch(2, 20, START));
        }
    })
}

#[test]
fn an_epoch_that_begins_too_early_is_removed() {
    let stopped = five_batches();
    let path = stopped.0.dir().join("leader-epoch-checkpoint");
    stopped.edit_file(path, |file| *file = b"0\n2\n0 0\n1 4\n".to_vec());

    assert_eq!(stopped.open().reader().epoch_for(Offset(9)), Some(Epoch(0)));
}

#[test]
fn one_batch_does_not_overrule_the_checkpoint() {
    let stopped = five_batches();
    let last_epoch = 4 * batch_bytes() + low_byte(layout::LEADER_EPOCH);
    stopped.edit(FileKind::Log, 0, |file| file[last_epoch] = 1);

    assert_eq!(stopped.open().reader().epoch_for(Offset(9)), Some(Epoch(0)));
}
