//! Runs the disk work of the mailboxes that serve all log directories. Each such mailbox has one thread for it. If the
//! work does not end in time, the mailbox leaves that thread to it, and starts another for its next call.

use std::cell::Cell;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SendError, Sender, channel, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_broker::mailbox::Outbox;
use milena_broker::monitoring::{DiskUse, WorkLabel};
use milena_broker::storage::{DiskThreads, DiskWork};

use crate::context::NodeContext;
use crate::os::thread::try_spawn;

/// A mailbox waits for two seconds. It counts short waits, so that a pause of the whole process does not use them up.
const WAIT: Duration = Duration::from_millis(100);
const WAITS_MAX: u32 = 20;

thread_local! {
    /// The idle disk thread of this mailbox. It ends when this is dropped.
    static DISK_THREAD: Cell<Option<DiskThread>> = const { Cell::new(None) };
}

struct DiskThread {
    work: Sender<DiskWork>,
    /// It has no buffer, so either the mailbox receives the effects, or they return to the disk thread.
    effects: Receiver<Outbox>,
}

impl DiskThread {
    /// `run` calls the work. `on_late` receives the effects that the mailbox no longer waits for.
    fn start(
        name: &str,
        run: impl Fn(DiskWork) -> Option<Outbox> + Send + 'static,
        on_late: impl FnOnce(Outbox) + Send + 'static,
    ) -> io::Result<DiskThread> {
        let (work, queue) = channel();
        let (sender, effects) = sync_channel(0);
        try_spawn(name, move || {
            let mut results = queue.iter().map_while(run);
            if let Some(SendError(effects)) = results.find_map(|out| sender.send(out).err()) {
                on_late(effects);
            }
        })?;
        Ok(DiskThread { work, effects })
    }

    /// Returns `None` if the work is overdue or has panicked. The thread must then be dropped.
    fn run(&self, work: DiskWork, waits_max: u32) -> Option<Outbox> {
        self.work.send(work).ok()?;
        let mut results = (0..waits_max).map(|_| self.effects.recv_timeout(WAIT));
        let result = results.find(|result| !matches!(result, Err(RecvTimeoutError::Timeout)));
        result?.ok()
    }
}

pub struct NodeDiskThreads(Weak<NodeContext>);

impl NodeDiskThreads {
    pub fn install(node: &Arc<NodeContext>) {
        let threads = NodeDiskThreads(Arc::downgrade(node));
        node.broker.partitions.set_disk_threads(Arc::new(threads));
    }

    fn start_thread(&self) -> Option<DiskThread> {
        let node = self.0.upgrade()?;
        let name = format!("{}-disk", std::thread::current().name()?);
        let activities = &node.broker.view.counts.activities;
        let activity = activities.register_temporary(&name, DiskUse::Any);
        let owner = node.clone();
        let thread = name.clone();
        let run = move |work: DiskWork| {
            let mut effects = None;
            owner.guard(&thread, || {
                let mut out = Outbox::default();
                activity.begin_step(WorkLabel::of(&format_args!("DiskWork")), owner.clock.mono());
                work(&mut out);
                activity.end_step(owner.clock.mono());
                effects = Some(out);
            });
            effects
        };
        let on_late = move |mut out: Outbox| node.guard("disk", || node.deliver_outbox(&mut out));
        DiskThread::start(&name, run, on_late).ok()
    }
}

impl DiskThreads for NodeDiskThreads {
    fn run(&self, work: DiskWork) -> Option<Outbox> {
        let Some(thread) = DISK_THREAD.take().or_else(|| self.start_thread()) else {
            // No thread can be started now.
            let mut out = Outbox::default();
            work(&mut out);
            return Some(out);
        };
        let effects = thread.run(work, WAITS_MAX)?;
        DISK_THREAD.set(Some(thread));
        Some(effects)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use milena_broker::mailbox::Action;

    use super::*;

    #[test]
    fn the_effects_of_overdue_work_are_carried_out_when_it_ends() {
        let (late, late_effects) = channel();
        let (unblock, blocked) = channel();
        let run = |work: DiskWork| {
            let mut out = Outbox::default();
            work(&mut out);
            Some(out)
        };
        let thread = DiskThread::start("test", run, move |out| late.send(out).unwrap()).unwrap();
        let effects = thread.run(Box::new(|out| out.post(Action::BrokerEpoch(1))), 600);
        assert_matches!(effects.unwrap().actions[..], [Action::BrokerEpoch(1)]);
        let hang = move |out: &mut Outbox| out.post(Action::BrokerEpoch(blocked.recv().unwrap()));
        assert!(thread.run(Box::new(hang), 1).is_none());
        drop(thread);
        unblock.send(2).unwrap();
        let late_effects = Vec::from_iter(late_effects.iter().flat_map(|out| out.actions));
        assert_matches!(late_effects[..], [Action::BrokerEpoch(2)]);
    }
}
