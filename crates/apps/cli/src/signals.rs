//! SIGINT, SIGTERM and SIGHUP for the tools that finish their work before they exit.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::output;

/// A tool has this long to finish after a signal. Docker kills a container after ten seconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// A signal within this time is a copy of the first one: `timeout` signals both its child and its process group.
const REPEAT_DELAY: Duration = Duration::from_secs(1);
const INSTALLED: &str = "signal handlers can be installed";

static STOPS_ON_HANGUP: AtomicBool = AtomicBool::new(false);

/// Makes SIGHUP a stop signal. The binary calls this unless the signal is ignored, which only unsafe code can detect.
pub fn stop_on_hangup() {
    STOPS_ON_HANGUP.store(true, Ordering::Relaxed);
}

pub struct StopSignals(Vec<(SignalKind, Signal)>);

impl StopSignals {
    /// Starts to handle the signals. If the tool then cannot finish, because a broker or the reader of its output does
    /// not respond, the process exits after a timeout or on a second signal.
    pub fn listen() -> StopSignals {
        let signals = StopSignals::register().expect(INSTALLED);
        output::outlive_terminal();
        // The tool's own thread may be blocked in a write.
        std::thread::spawn(|| milena_client::run(exit_if_stop_stalls()));
        signals
    }

    /// Starts to handle the signals, without a limit on the time that the tool takes to finish.
    pub fn register() -> io::Result<StopSignals> {
        let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
        if STOPS_ON_HANGUP.load(Ordering::Relaxed) {
            kinds.push(SignalKind::hangup());
        }
        let streams = kinds.into_iter().map(|kind| Ok((kind, signal(kind)?)));
        streams.collect::<io::Result<_>>().map(StopSignals)
    }

    /// Waits for a signal, and returns its number. It can be cancelled without losing one.
    pub async fn next(&mut self) -> i32 {
        std::future::poll_fn(|context| {
            for (kind, stream) in &mut self.0 {
                if stream.poll_recv(context).is_ready() {
                    return Poll::Ready(kind.as_raw_value());
                }
            }
            Poll::Pending
        })
        .await
    }
}

async fn exit_if_stop_stalls() {
    let number = StopSignals::register().expect(INSTALLED).next().await;
    let second_signal = async {
        tokio::time::sleep(REPEAT_DELAY).await;
        // The shell and the kernel each send SIGHUP when a terminal is closed, so it does not hasten the exit.
        let mut signals = StopSignals::register().expect(INSTALLED);
        while signals.next().await == SignalKind::hangup().as_raw_value() {}
    };
    let _ = tokio::time::timeout(STOP_TIMEOUT, second_signal).await;
    // Standard error may be blocked too.
    let message = || output::err("Stopped before the requests in progress were complete.\n");
    let _ = tokio::time::timeout(REPEAT_DELAY, tokio::task::spawn_blocking(message)).await;
    std::process::exit(128 + number);
}
