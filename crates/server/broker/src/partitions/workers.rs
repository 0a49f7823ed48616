//! Parallel work on logs. Thousands may have to be opened or closed, and each waits for the disk.

use std::sync::{Arc, Mutex};

use milena_config::keys;

use super::Partitions;

/// A thread pool for work on many logs, provided by the I/O layer. Without one, the work runs sequentially.
pub trait Workers: Send + Sync {
    /// Calls `job` with each number below `count`, in any order and at most `parallelism` at the same time. Returns when all
    /// are done.
    fn run(&self, parallelism: usize, count: usize, job: &(dyn Fn(usize) + Sync));
}

impl Partitions {
    /// Installs the thread pool. Called once by the I/O layer.
    pub fn set_workers(&self, workers: Arc<dyn Workers>) {
        let was_set = self.workers.set(workers).is_err();
        assert!(!was_set, "a node gets its workers once");
    }

    /// Maps `work` over the items, preserving their order. It runs `num.recovery.threads.per.data.dir` items in
    /// parallel per directory.
    pub(crate) fn parallel_map<T: Send, R: Send>(
        &self,
        items: Vec<T>,
        work: impl Fn(T) -> R + Sync,
    ) -> Vec<R> {
        self.map_on_workers(self.dirs.all().len(), items, work)
    }

    /// Like [`Partitions::parallel_map`], for items in one directory.
    pub(crate) fn parallel_map_in_dir<T: Send, R: Send>(
        &self,
        items: Vec<T>,
        work: impl Fn(T) -> R + Sync,
    ) -> Vec<R> {
        self.map_on_workers(1, items, work)
    }

    fn map_on_workers<T: Send, R: Send>(
        &self,
        dirs: usize,
        items: Vec<T>,
        work: impl Fn(T) -> R + Sync,
    ) -> Vec<R> {
        let Some(workers) = self.workers.get() else {
            return items.into_iter().map(work).collect();
        };
        let slots: Vec<_> = items.into_iter().map(|item| WorkSlot::new(item)).collect();
        let layers = self.view.layers();
        let per_dir = layers
            .current()
            .get(keys::NUM_RECOVERY_THREADS_PER_DATA_DIR)
            .max(1) as usize;
        let parallelism = per_dir * dirs;
        workers.run(parallelism, slots.len(), &|index| {
            slots[index].process(&work)
        });
        slots
            .into_iter()
            .filter_map(WorkSlot::into_result)
            .collect()
    }
}

/// Holds an item, and later its result.
struct WorkSlot<T, R>(Mutex<(Option<T>, Option<R>)>);

impl<T, R> WorkSlot<T, R> {
    fn new(item: T) -> WorkSlot<T, R> {
        WorkSlot(Mutex::new((Some(item), None)))
    }

    fn process(&self, work: impl Fn(T) -> R) {
        let mut slot = self.0.lock().expect("one piece, one worker");
        let (item, result) = &mut *slot;
        *result = item.take().map(work);
    }

    fn into_result(self) -> Option<R> {
        let (_, result) = self.0.into_inner().expect("a panic has ended the work");
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_is_processed_once_and_order_is_preserved() {
        let slots: Vec<WorkSlot<i32, i32>> = (0..4).map(WorkSlot::new).collect();
        for index in [2, 0, 3, 1] {
            slots[index].process(|item| item * 10);
        }
        let results: Vec<i32> = slots
            .into_iter()
            .filter_map(WorkSlot::into_result)
            .collect();
        assert_eq!(results, [0, 10, 20, 30]);
    }
}
