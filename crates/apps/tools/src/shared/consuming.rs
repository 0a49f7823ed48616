//! How the console consumers write their output, and when they stop.

use std::io::Write;
use std::pin::pin;
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::shared::output;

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
    signals: Vec<(i32, Signal)>,
    stdout: output::StdoutWatcher,
}

impl Events {
    pub fn new() -> Events {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate()];
        let listen = |kind: SignalKind| Some((kind.as_raw_value(), signal(kind).ok()?));
        Events {
            signals: kinds.into_iter().filter_map(listen).collect(),
            stdout: output::StdoutWatcher::new(),
        }
    }

    /// Returns a pending event without waiting.
    pub async fn pending(&mut self) -> Option<StopReason> {
        let mut closed = pin!(self.stdout.closed());
        std::future::poll_fn(|context| {
            let signals = self.signals.iter_mut();
            let received = |(number, signal): &mut (i32, Signal)| {
                let received = signal.poll_recv(context).is_ready();
                received.then_some(StopReason::Signal(*number))
            };
            let received = signals.filter_map(received).last();
            let mut is_closed = || closed.as_mut().poll(context).is_ready();
            Poll::Ready(received.or_else(|| is_closed().then_some(StopReason::OutputClosed)))
        })
        .await
    }
}
