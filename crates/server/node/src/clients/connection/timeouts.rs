//! The timers of a connection: the login deadline, the idle timeout and the throttle time.

use std::future::Future;
use std::ops::ControlFlow;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use milena_base::Instant;
use milena_config::keys;
use tokio::time::sleep;
use tracing::warn;

use super::{ClientPeer, ConnectionTask};
use crate::connections::Traffic;
use crate::tls::handshake::LOGIN_TIMEOUT;

/// A duration longer than any node runs.
const INFINITE_TIMEOUT: Duration = Duration::from_hours(262800);

impl ClientPeer {
    /// `connections.max.idle.ms`, or `None` if it is negative.
    fn idle_timeout(&self) -> Option<Duration> {
        let layers = self.node.broker.view.layers();
        let millis = layers.current().get(keys::CONNECTIONS_MAX_IDLE_MS);
        u64::try_from(millis).ok().map(Duration::from_millis)
    }

    /// When a new connection is first checked.
    pub fn first_check(&self, login_deadline: Instant) -> Instant {
        if self.has_login_deadline {
            return login_deadline;
        }
        self.node.clock.mono() + self.idle_timeout().unwrap_or(INFINITE_TIMEOUT)
    }
}

impl ConnectionTask {
    /// Schedules the next check, or breaks if the connection must be closed.
    pub(super) fn check_timeouts(&mut self, traffic: &Traffic) -> ControlFlow<()> {
        let remaining = self.time_until_next_check(traffic);
        if remaining.is_zero() {
            return ControlFlow::Break(());
        }
        let node = &self.peer.node;
        let next_check = node.clock.mono() + remaining;
        node.connections
            .schedule_check(self.peer.client.connection, next_check);
        ControlFlow::Continue(())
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
        if let Some(count) = node.client_error_count_to_log(peer.ip(), &["login timeout"]) {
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
