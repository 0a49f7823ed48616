//! The timers of a connection: the login deadline, the idle timeout and the throttle time.

use std::future::Future;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use milena_config::keys;
use tokio::time::{Instant, Sleep, sleep};
use tracing::warn;

use super::{ClientPeer, ConnectionTask, TurnContext};
use crate::connections::Traffic;
use crate::tls::handshake::LOGIN_TIMEOUT;

/// A duration longer than any node runs.
const INFINITE_TIMEOUT: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

impl ClientPeer {
    /// `connections.max.idle.ms`, or `None` if it is negative.
    fn idle_timeout(&self) -> Option<Duration> {
        let layers = self.node.broker.view.layers();
        let millis = layers.current().get(keys::CONNECTIONS_MAX_IDLE_MS);
        u64::try_from(millis).ok().map(Duration::from_millis)
    }

    /// The time until the first check of a new connection.
    pub fn first_check(&self, login_deadline: Instant) -> Duration {
        let login_timeout = self
            .has_login_deadline
            .then(|| login_deadline - Instant::now());
        login_timeout
            .or(self.idle_timeout())
            .unwrap_or(INFINITE_TIMEOUT)
    }
}

impl ConnectionTask {
    /// Checks the connection when the timer is due. Breaks if it must be closed.
    pub(super) fn poll_idle_timer(
        &mut self,
        turn: &mut TurnContext<'_, '_>,
        mut timer: Pin<&mut Sleep>,
    ) -> Poll<ControlFlow<()>> {
        ready!(timer.as_mut().poll(turn.context));
        let remaining = self.time_until_next_check(turn.traffic);
        if remaining.is_zero() {
            return Poll::Ready(ControlFlow::Break(()));
        }
        timer.reset(Instant::now() + remaining);
        Poll::Ready(ControlFlow::Continue(()))
    }

    /// The time until the next check of the connection, or zero if it must be closed now.
    fn time_until_next_check(&mut self, traffic: &Traffic) -> Duration {
        // The deadline applies only to the first login, not to a re-authentication in progress.
        if !std::mem::take(&mut self.peer.has_login_deadline) || !self.peer.is_login_pending {
            let idle_timeout = self.peer.idle_timeout();
            return idle_timeout.map_or(INFINITE_TIMEOUT, |idle_timeout| {
                self.remaining_idle_time(idle_timeout, traffic)
            });
        }
        let peer = self.peer.address();
        let node = &self.peer.node;
        if let Some(count) = node.client_error_count_to_log(peer.ip()) {
            let listener = node.broker.view.listener_name(self.peer.client.listener);
            let seconds = LOGIN_TIMEOUT.as_secs();
            warn!(%peer, listener, count, "connection closed: the client did not authenticate within {seconds} s");
        }
        Duration::ZERO
    }

    /// The remaining idle time, or zero if the connection has been idle for `idle_timeout`. Only requests are
    /// timestamped, so other bytes count as having just arrived. A client that waits for memory is not idle.
    fn remaining_idle_time(&mut self, idle_timeout: Duration, traffic: &Traffic) -> Duration {
        if std::mem::take(&mut self.peer.had_activity) || self.memory.is_waiting() {
            return idle_timeout;
        }
        let idle_time = self
            .peer
            .node
            .clock
            .mono()
            .since(traffic.last_request.get());
        idle_timeout.saturating_sub(idle_time)
    }

    /// Ready when the throttle time of a client has passed, and never if it is not throttled.
    pub(super) fn poll_unmuted(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if !self.connection.is_muted() {
            return Poll::Pending;
        }
        let remaining = self
            .connection
            .remaining_mute_time(self.peer.node.clock.mono());
        if !remaining.is_zero() {
            // A throttle time can only be extended, so an earlier timer just causes another check.
            let timer = self
                .mute_timer
                .get_or_insert_with(|| Box::pin(sleep(remaining)));
            ready!(timer.as_mut().poll(context));
        }
        self.mute_timer = None;
        Poll::Ready(())
    }
}
