//! Spreads independent runs over threads.

use std::sync::Mutex;
use std::sync::mpsc::channel;

/// Works on `jobs` items at a time, and passes the results to `collect` as they arrive. If a job panics, so does this.
pub fn for_each<T, R: Send>(
    items: impl Iterator<Item = T> + Send,
    jobs: usize,
    work: impl Fn(T) -> R + Sync,
    collect: impl FnMut(R),
) {
    let items = Mutex::new(items);
    let next_result = || {
        let item = items.lock().ok()?.next()?;
        Some(work(item))
    };
    let (sender, results) = channel();
    std::thread::scope(|scope| {
        for sender in vec![sender; jobs.max(1)] {
            let mut results = std::iter::from_fn(&next_result);
            scope.spawn(move || results.try_for_each(|result| sender.send(result).ok()));
        }
        results.into_iter().for_each(collect);
    });
}
