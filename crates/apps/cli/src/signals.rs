//! SIGINT and SIGTERM for the tools that finish their work before they exit.

use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::output;

/// A tool has this long to finish after a signal. Docker kills a container after ten seconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// A signal within this time is a copy of the first one: `timeout` signals both its child and its process group.
const REPEAT_DELAY: Duration = Duration::from_secs(1);

pub struct StopSignals {
    interrupts: Signal,
    terminations: Signal,
}

impl StopSignals {
    /// Starts to handle the signals. If the tool then cannot finish, because a broker or the reader of its output does
    /// not respond, the process exits after a timeout or on a second signal.
    pub fn listen() -> StopSignals {
        let signals = StopSignals::register();
        // The tool's own thread may be blocked in a write.
        std::thread::spawn(|| milena_client::run(exit_if_stop_stalls()));
        signals
    }

    fn register() -> StopSignals {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate()];
        let [interrupts, terminations] =
            kinds.map(|kind| signal(kind).expect("signal handlers can be installed"));
        StopSignals {
            interrupts,
            terminations,
        }
    }

    /// Waits for a signal, and returns its number. It can be cancelled without losing one.
    pub async fn next(&mut self) -> i32 {
        let kind = tokio::select! {
            _ = self.interrupts.recv() => SignalKind::interrupt(),
            _ = self.terminations.recv() => SignalKind::terminate(),
        };
        kind.as_raw_value()
    }
}

async fn exit_if_stop_stalls() {
    let number = StopSignals::register().next().await;
    let second_signal = async {
        tokio::time::sleep(REPEAT_DELAY).await;
        StopSignals::register().next().await
    };
    let _ = tokio::time::timeout(STOP_TIMEOUT, second_signal).await;
    // Standard error may be blocked too.
    let message = || output::err("Stopped before the requests in progress were complete.\n");
    let _ = tokio::time::timeout(REPEAT_DELAY, tokio::task::spawn_blocking(message)).await;
    std::process::exit(128 + number);
}
