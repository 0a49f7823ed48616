//! Two ways for tasks to wait for each other that work on any runtime.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use crate::store::lock;

/// A value that is set once, and that any number of tasks can wait for.
pub(super) struct Signal<T>(Mutex<(Option<T>, Vec<Waker>)>);

impl<T: Clone> Signal<T> {
    pub fn new() -> Arc<Signal<T>> {
        Arc::new(Signal(Mutex::new((None, Vec::new()))))
    }

    pub fn set(&self, value: T) {
        let (_, wakers) = std::mem::replace(&mut *lock(&self.0), (Some(value), Vec::new()));
        wakers.into_iter().for_each(Waker::wake);
    }

    pub async fn wait(&self) -> T {
        poll_fn(|context| {
            let (value, wakers) = &mut *lock(&self.0);
            if let Some(value) = value {
                return Poll::Ready(value.clone());
            }
            if !wakers.iter().any(|it| it.will_wake(context.waker())) {
                wakers.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await
    }
}

/// Admits a fixed number of tasks at once, in the order of their arrival.
pub(super) struct Semaphore {
    permits: usize,
    /// The first `permits` entries are admitted.
    line: Mutex<VecDeque<Arc<Signal<()>>>>,
}

pub(super) struct Permit<'a> {
    semaphore: &'a Semaphore,
    turn: Arc<Signal<()>>,
}

impl Semaphore {
    pub fn new(permits: usize) -> Semaphore {
        let line = Mutex::default();
        Semaphore { permits, line }
    }

    pub async fn acquire(&self) -> Permit<'_> {
        let permit = Permit {
            semaphore: self,
            turn: Signal::new(),
        };
        self.change(|line| line.push_back(permit.turn.clone()));
        permit.turn.wait().await;
        permit
    }

    fn change(&self, change: impl FnOnce(&mut VecDeque<Arc<Signal<()>>>)) {
        let mut line = lock(&self.line);
        change(&mut line);
        let admitted: Vec<_> = line.iter().take(self.permits).cloned().collect();
        drop(line);
        admitted.iter().for_each(|turn| turn.set(()));
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let is_other = |turn: &Arc<Signal<()>>| !Arc::ptr_eq(turn, &self.turn);
        self.semaphore.change(|line| line.retain(is_other));
    }
}
