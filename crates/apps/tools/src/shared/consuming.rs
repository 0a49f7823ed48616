//! How the console consumers write their output, and when they stop.

use std::io::Write;
use std::pin::pin;
use std::task::Poll;

use crate::shared::output;
use crate::shared::signals::StopSignals;

/// Why reading ended.
pub(crate) enum StopReason {
    LimitReached,
    Signal(i32),
    Failed(String),
    /// The formatter can't print a record.
    Unreadable(String),
    /// Standard output was closed by its reader.
    OutputClosed,
}

pub(crate) fn flush(out: &mut Vec<u8>) -> std::io::Result<()> {
    if out.is_empty() {
        return Ok(());
    }
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(out).and_then(|()| stdout.flush());
    out.clear();
    written
}

/// The events that shut the tool down cleanly, even while no records arrive: Ctrl-C, SIGTERM, and a closed standard
/// output (as with `head`).
pub(crate) struct Events {
    signals: StopSignals,
    stdout: output::StdoutWatcher,
}

impl Events {
    pub fn new() -> Events {
        Events {
            signals: StopSignals::listen(),
            stdout: output::StdoutWatcher::new(),
        }
    }

    /// Returns a pending event without waiting.
    pub async fn pending(&mut self) -> Option<StopReason> {
        let mut closed = pin!(self.stdout.closed());
        let mut signal = pin!(self.signals.next());
        std::future::poll_fn(|context| {
            let received = match signal.as_mut().poll(context) {
                Poll::Ready(number) => Some(StopReason::Signal(number)),
                Poll::Pending => None,
            };
            let mut is_closed = || closed.as_mut().poll(context).is_ready();
            Poll::Ready(received.or_else(|| is_closed().then_some(StopReason::OutputClosed)))
        })
        .await
    }
}
