//! Limits the time that a tool takes to finish its work after a stop signal.

use std::time::Duration;

pub use milena_signals::StopSignals;

use crate::output;

/// A tool has this long to finish after a signal. Docker kills a container after ten seconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts to handle the stop signals. If the tool then cannot finish, because a broker or the reader of its output does
/// not respond, the process exits after a timeout or on a second signal.
pub fn listen_with_timeout() -> StopSignals {
    output::outlive_terminal();
    let mut for_tool = None;
    // The tool's own thread may be blocked in a write.
    let spawned = milena_signals::spawn_listener("signals", || {
        // Both listen before the tool continues, or a signal could stop the tool without starting the timeout.
        let own = StopSignals::register()?;
        for_tool = Some(StopSignals::register()?);
        Ok(exit_if_stop_stalls(own))
    });
    spawned.expect("signal handlers can be installed");
    for_tool.expect("it was registered")
}

async fn exit_if_stop_stalls(mut signals: StopSignals) {
    let number = signals.next().await;
    let _ = tokio::time::timeout(STOP_TIMEOUT, signals.next_deliberate()).await;

    // Standard error may be blocked too.
    let message = || output::err("Stopped before the requests in progress were complete.\n");
    let _ = tokio::time::timeout(MESSAGE_TIMEOUT, tokio::task::spawn_blocking(message)).await;
    std::process::exit(128 + number);
}
