//! The `waiters` thread, which completes expired parked requests. It is woken only for a deadline earlier than its next
//! one.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread::JoinHandle;

use milena_base::Instant;
use milena_broker::mailbox::Outbox;
use milena_broker::monitoring::{Activity, DiskUse, WorkLabel};

use super::next_event;
use crate::context::NodeContext;
use crate::os::thread::spawn;

thread_local! {
    static ACTIVITY: RefCell<Option<Arc<Activity>>> = const { RefCell::new(None) };
}

pub fn spawn_expiration_thread(node: Arc<NodeContext>, wakeups: Receiver<bool>) -> JoinHandle<()> {
    spawn("waiters", move || {
        node.guard("waiters", || expire_parked_requests(&node, &wakeups))
    })
}

/// A fetch that expires reads its logs once more, but nearly always from memory. If this thread is stuck, a disk is
/// therefore a possible cause only if its step has missed the page cache.
fn report_disk_accesses(activity: Arc<Activity>) {
    ACTIVITY.set(Some(activity));
    milena_disk::set_blocking_hook(|access| {
        ACTIVITY.with_borrow(|activity| activity.iter().for_each(|it| it.on_disk_access()));
        access();
    });
}

fn expire_parked_requests(node: &NodeContext, wakeups: &Receiver<bool>) {
    let activities = &node.broker.view.counts.activities;
    let activity = activities.register("waiters", DiskUse::None);
    report_disk_accesses(activity.clone());
    let mut out = Outbox::default();
    loop {
        let deadline = node.broker.waiting.deadline().unwrap_or(Instant::NEVER);
        activity.set_deadline(deadline, node.clock.mono());
        if matches!(
            next_event(node, wakeups, deadline),
            None | Some(Some(false))
        ) {
            return;
        }
        let now = node.clock.now();
        activity.begin_step(WorkLabel::of(&format_args!("Expire")), now.mono);
        activity.set_deadline(Instant::NEVER, now.mono);
        node.broker.waiting.expire(now, &mut out);
        node.deliver_outbox(&mut out);
        activity.end_step(node.clock.mono());
    }
}

#[cfg(test)]
mod tests {
    use milena_broker::monitoring::Counts;

    use super::*;

    #[test]
    fn only_a_step_that_has_accessed_a_disk_may_be_stuck_because_of_it() {
        let activity = Counts::default()
            .activities
            .register("waiters", DiskUse::None);
        report_disk_accesses(activity.clone());
        let work = WorkLabel::of(&format_args!("Expire"));
        let now = Instant::ZERO;
        let disk_use = || activity.report(now).disk_use;
        activity.begin_step(work, now);
        assert_eq!(disk_use(), DiskUse::None);
        assert_eq!(milena_disk::run_blocking(disk_use), DiskUse::Any);
        activity.end_step(now);
        activity.begin_step(work, now);
        assert_eq!(disk_use(), DiskUse::None);
    }
}
