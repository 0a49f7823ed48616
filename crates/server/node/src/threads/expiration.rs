//! The `waiters` thread, which completes expired parked requests. It is woken only for a deadline earlier than its next
//! one, and never waits for a disk.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread::JoinHandle;

use milena_base::Instant;
use milena_broker::mailbox::Outbox;
use milena_broker::monitoring::{DiskUse, WorkLabel};

use super::next_event;
use crate::context::NodeContext;
use crate::os::thread::spawn;

pub fn spawn_expiration_thread(node: Arc<NodeContext>, wakeups: Receiver<bool>) -> JoinHandle<()> {
    spawn("waiters", move || {
        node.guard("waiters", || expire_parked_requests(&node, &wakeups))
    })
}

fn expire_parked_requests(node: &NodeContext, wakeups: &Receiver<bool>) {
    let activities = &node.broker.view.counts.activities;
    let activity = activities.register("waiters", DiskUse::None);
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
