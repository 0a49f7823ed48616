//! Disk work of the mailboxes that serve all log directories. A system call cannot be cancelled, and neither can the
//! wait for a partition whose lock is held during one. Such a mailbox therefore hands the work to another thread, and
//! waits only for a limited time. Work that takes longer is overdue: it still completes, and its effects are carried
//! out. Until then, further calls of that mailbox for the same directories are refused, so they stay in order.
//!
//! With one log directory there is nothing else to serve, and the work runs on the mailbox's own thread.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use milena_base::TopicIdPartition;

use super::Partitions;
use super::hosted::Hosted;
use crate::dir_index::DirIndex;
use crate::events::reply::Outbox;

pub type DiskWork = Box<dyn FnOnce(&mut Outbox) + Send>;

/// The threads for disk work, provided by the I/O layer. Without them, the work runs on the caller's thread.
pub trait DiskThreads: Send + Sync {
    /// Runs `work` on another thread, and returns its effects. Returns `None` if it does not end in time. The I/O layer
    /// then carries out the effects itself.
    fn run(&self, work: DiskWork) -> Option<Outbox>;
}

/// Overdue work delays only the later calls of the same caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DirCaller {
    Metadata,
    /// The metadata mailbox, while it looks for a replica's directory or for room. This changes no open log.
    Search,
    InSync,
    MoveSteps,
    MoveRequests,
    Tiering,
    LagSampler,
}

pub(crate) enum DirCall<T> {
    Done(T),
    /// The work was not started, because a directory is unresponsive.
    Refused,
    Overdue(LateResult<T>),
}

/// Receives the result of overdue work.
pub(crate) struct LateResult<T>(Arc<Mutex<Option<T>>>);

impl<T> LateResult<T> {
    /// The result, once the work has ended.
    pub(crate) fn take(&self) -> Option<T> {
        lock(&self.0).take()
    }
}

type CallKey = (DirCaller, Vec<DirIndex>);

#[derive(Default)]
pub(super) struct DirCalls {
    threads: OnceLock<Arc<dyn DiskThreads>>,
    in_progress: Arc<Mutex<BTreeSet<CallKey>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while held")
}

impl Partitions {
    /// Installs the threads. Called once by the I/O layer.
    pub fn set_disk_threads(&self, threads: Arc<dyn DiskThreads>) {
        let was_set = self.dir_calls.threads.set(threads).is_err();
        assert!(!was_set, "a node gets its disk threads once");
    }

    /// Runs work that may wait for these directories.
    pub(crate) fn call_in_dirs<T: Send + 'static>(
        &self,
        caller: DirCaller,
        dirs: &[DirIndex],
        out: &mut Outbox,
        work: impl FnOnce(&mut Outbox) -> T + Send + 'static,
    ) -> DirCall<T> {
        if dirs
            .iter()
            .any(|dir| self.dirs.get(*dir).health.is_stalled())
        {
            return DirCall::Refused;
        }
        let threads = self.dir_calls.threads.get();
        let Some(threads) = threads.filter(|_| self.dirs.all().len() > 1) else {
            return DirCall::Done(work(out));
        };
        let key = (caller, dirs.to_vec());
        let in_progress = self.dir_calls.in_progress.clone();
        if !lock(&in_progress).insert(key.clone()) {
            return DirCall::Refused;
        }
        let result = LateResult(Arc::new(Mutex::new(None)));
        let slot = result.0.clone();
        let effects = threads.run(Box::new(move |out| {
            let value = work(out);
            // The caller may make its next call as soon as it finds the result.
            let mut slot = lock(&slot);
            lock(&in_progress).remove(&key);
            *slot = Some(value);
        }));
        let Some(effects) = effects else {
            return DirCall::Overdue(result);
        };
        out.replies.extend(effects.replies);
        out.actions.extend(effects.actions);
        DirCall::Done(result.take().expect("the work has ended"))
    }

    /// Like [`Partitions::call_in_dirs`]. Returns `None` if the work was refused or is overdue.
    pub(crate) fn call_in_dir<T: Send + 'static>(
        &self,
        caller: DirCaller,
        dir: DirIndex,
        out: &mut Outbox,
        work: impl FnOnce(&mut Outbox) -> T + Send + 'static,
    ) -> Option<T> {
        match self.call_in_dirs(caller, &[dir], out, work) {
            DirCall::Done(result) => Some(result),
            DirCall::Refused | DirCall::Overdue(_) => None,
        }
    }

    /// Like [`Partitions::call_in_dir`], for work on one replica. It is registered as I/O of the replica's directory.
    pub(crate) fn call_on_replica<T: Send + 'static>(
        self: &Arc<Self>,
        caller: DirCaller,
        hosted: &Arc<Hosted>,
        out: &mut Outbox,
        work: impl FnOnce(&Partitions, &Hosted, &mut Outbox) -> T + Send + 'static,
    ) -> Option<T> {
        let partitions = self.clone();
        let dir = hosted.dir();
        let hosted = hosted.clone();
        self.call_in_dir(caller, dir, out, move |out| {
            let _io_guard = partitions.begin_io(&hosted);
            work(&partitions, &hosted, out)
        })
    }

    /// Like [`Partitions::hosted`], but it also returns `None` if the log is not open and does not open in time.
    pub(crate) fn hosted_for(
        self: &Arc<Self>,
        caller: DirCaller,
        id: TopicIdPartition,
    ) -> Option<Arc<Hosted>> {
        self.hosted_if_open(id).or_else(|| {
            let partitions = self.clone();
            let dir = self.dir_index(id)?;
            let open = move |_: &mut Outbox| partitions.hosted(id);
            self.call_in_dir(caller, dir, &mut Outbox::default(), open)?
        })
    }

    /// Whether a call for this directory would be refused.
    pub(crate) fn is_unresponsive(&self, caller: DirCaller, dir: DirIndex) -> bool {
        self.dirs.get(dir).health.is_stalled()
            || lock(&self.dir_calls.in_progress).contains(&(caller, vec![dir]))
    }

    /// The directories of each call that is in progress and may change a log.
    pub fn dirs_of_running_calls(&self) -> Vec<Vec<DirIndex>> {
        let calls = lock(&self.dir_calls.in_progress);
        let calls = calls.iter().filter(|call| call.0 != DirCaller::Search);
        calls.map(|(_, dirs)| dirs.clone()).collect()
    }
}
