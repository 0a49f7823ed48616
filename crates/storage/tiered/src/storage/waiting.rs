//! A way for tasks to wait for each other that works on any runtime.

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
