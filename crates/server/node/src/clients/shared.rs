//! The part of a connection that other threads reach: its inbox of replies, and its state while its task waits.
//!
//! The thread that completes a parked request sends a small response itself, because waking the connection's task costs
//! more than the write. It never waits for the task or for a disk: whatever it cannot do at once is left to the task.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError, TryLockError};
use std::task::{Context, Poll, ready};

use milena_auth::Session;
use milena_base::Instant;
use milena_broker::monitoring::ConnectionStats;
use milena_broker::requests::Reply;

use crate::clients::connection::{ClientPeer, ConnectionTask, IdleConnection};
use crate::clients::inbox::Inbox;
use crate::connections::admission::ConnectionPermit;
use crate::connections::{OpenConnection, Traffic};
use crate::os::socket::close_gracefully;
use crate::threads::network_threads;

enum State {
    /// Nothing is in flight, so it needs no buffers and queues.
    Idle(IdleConnection),
    Active(Box<ConnectionTask>),
    Closed,
}

impl State {
    fn activate(&mut self) -> Option<&mut ConnectionTask> {
        if matches!(self, State::Idle(_)) {
            *self = self.take_task().map_or(State::Closed, State::Active);
        }
        match self {
            State::Active(task) => Some(task),
            State::Idle(_) | State::Closed => None,
        }
    }

    fn take_task(&mut self) -> Option<Box<ConnectionTask>> {
        match std::mem::replace(self, State::Closed) {
            State::Idle(idle) => Some(Box::new(idle.into_task())),
            State::Active(task) => Some(task),
            State::Closed => None,
        }
    }

    fn shrink_if_idle(&mut self) {
        if matches!(self, State::Active(task) if task.is_idle())
            && let Some(task) = self.take_task()
        {
            *self = State::Idle(task.into_idle());
        }
    }
}

struct SharedConnection {
    listener: usize,
    host: IpAddr,
    port: u16,
    session: Arc<Session>,
    opened_at: Instant,
    traffic: Traffic,
    inbox: Inbox,
    /// The task holds this lock while it is polled, which includes the execution of requests.
    state: Mutex<State>,
}

impl OpenConnection for SharedConnection {
    fn listener(&self) -> usize {
        self.listener
    }

    fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    fn stats(&self) -> ConnectionStats {
        ConnectionStats {
            session: self.session.clone(),
            host: self.host,
            port: self.port,
            listener: self.listener,
            opened_at: self.opened_at,
            last_request_at: self.traffic.last_request.get(),
            bytes_in: self.traffic.bytes_in.get(),
            bytes_out: self.traffic.bytes_out.get(),
        }
    }

    fn enqueue(&self, sequence: u64, reply: Reply) -> bool {
        self.inbox.push(sequence, reply)
    }

    fn flush(&self, may_send: bool) {
        // A panic poisons the state, which ends the task.
        let send = || catch_unwind(AssertUnwindSafe(|| self.send_replies())).unwrap_or(false);
        if !(may_send && send()) || self.inbox.take_locked_out() {
            self.inbox.wake_task();
        }
    }

    fn has_client_closed(&self) -> bool {
        let state = self.state.try_lock();
        state.is_ok_and(|state| matches!(&*state, State::Active(task) if task.has_client_closed()))
    }

    fn start_check(&self) {
        self.inbox.start_check();
    }

    fn close(&self) {
        self.inbox.close();
    }
}

impl SharedConnection {
    /// Returns whether the task has nothing left to do.
    fn send_replies(&self) -> bool {
        let Ok(mut state) = self.state.try_lock() else {
            return false;
        };
        let State::Active(task) = &mut *state else {
            return false;
        };
        let is_done = task.send_for_waiting_task(&self.inbox, &self.traffic);
        if is_done {
            state.shrink_if_idle();
        }
        is_done
    }

    fn poll(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A sender is often preempted by the client that its write has woken, and this thread serves others too.
        let mut locked = self.state.try_lock();
        if matches!(locked, Err(TryLockError::WouldBlock)) {
            self.inbox.on_locked_out();
            locked = self.state.try_lock();
        }
        let mut state = match locked {
            Ok(state) => state,
            Err(TryLockError::WouldBlock) => return Poll::Pending,
            Err(TryLockError::Poisoned(_)) => {
                return Poll::Ready(Err(io::Error::other("a response broke an invariant")));
            }
        };
        let Some(task) = state.activate() else {
            return Poll::Ready(Ok(()));
        };
        let poll = task.poll(context, &self.inbox, &self.traffic);
        if poll.is_pending() {
            state.shrink_if_idle();
        }
        poll
    }

    fn take_task(&self) -> Option<Box<ConnectionTask>> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.take_task()
    }
}

/// The task's reference to its connection.
struct OwnedConnection {
    shared: Arc<SharedConnection>,
    _permit: ConnectionPermit,
}

impl OwnedConnection {
    /// If the client should get time to read the last response, another task waits for that and keeps the permit.
    fn finish(self, result: io::Result<()>) {
        let task = self.shared.take_task();
        if let Some(stream) = task.and_then(|task| task.finish(result)) {
            network_threads::spawn(async move {
                close_gracefully(stream).await;
                drop(self);
            });
        }
    }
}

/// This matters after a panic, so that the last request's effects on others, such as responses to parked requests, are
/// still delivered.
impl Drop for OwnedConnection {
    fn drop(&mut self) {
        if let Some(mut task) = self.shared.take_task() {
            task.leave_node();
        }
    }
}

/// Spawns the task that serves a connection until it closes.
pub fn spawn(
    peer: ClientPeer,
    traffic: Traffic,
    permit: ConnectionPermit,
    login_deadline: Instant,
) {
    let node = peer.node.clone();
    let id = peer.client.connection;
    let first_check = peer.first_check(login_deadline);
    let shared = Arc::new(SharedConnection {
        listener: peer.client.listener,
        host: peer.client.host,
        port: peer.client.port,
        session: peer.client.session.clone(),
        opened_at: traffic.last_request.get(),
        traffic,
        inbox: Inbox::default(),
        state: Mutex::new(State::Idle(IdleConnection::new(peer))),
    });
    node.connections.open(id, shared.clone(), first_check);
    let owned = OwnedConnection {
        shared,
        _permit: permit,
    };
    network_threads::spawn(serve(owned));
}

/// Unlike an `async fn`, the closure holds nothing but the connection.
fn serve(owned: OwnedConnection) -> impl Future<Output = ()> {
    let mut open = Some(owned);
    poll_fn(move |context| {
        let owned = open.as_ref().expect("a finished task is not polled");
        let result = ready!(owned.shared.poll(context));
        if let Some(owned) = open.take() {
            owned.finish(result);
        }
        Poll::Ready(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every connection holds these, however idle it is.
    #[test]
    fn an_idle_connection_is_small() {
        fn result_bytes<A, F>(_: fn(A) -> F) -> usize {
            size_of::<F>()
        }
        let task = result_bytes(serve);
        let shared = size_of::<SharedConnection>();
        assert!(task <= 40 && shared <= 304, "{task} and {shared}");
        assert!(size_of::<Session>() <= 112);
    }
}
