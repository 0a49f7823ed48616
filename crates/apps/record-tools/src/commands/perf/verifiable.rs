//! What the verifiable clients have in common: their events, and how the consumers stop.

use std::pin::pin;
use std::time::Duration;

use milena_cli::output::{StdoutWatcher, Stop, out};
use milena_cli::signals::{StopSignals, listen_with_timeout};
use milena_client::consumer::ConsumerRecord;
use milena_client::{Error, now_millis};
use tokio::time::timeout;

use super::{json, to_stop};

/// How long the current poll may still take after a signal.
const LAST_POLL_TIMEOUT: Duration = Duration::from_secs(1);

pub fn print_event(name: &str, members: &[(&str, String)]) {
    out(json::line(now_millis(), name, members));
}

pub fn print_record(record: &ConsumerRecord) {
    let text =
        |bytes: Option<&[u8]>| json::text_or_null(bytes.map(String::from_utf8_lossy).as_deref());
    let members = [
        ("key", text(record.key.as_deref())),
        ("value", text(record.value.as_deref())),
        ("topic", json::text(&record.topic)),
        ("partition", record.partition.to_string()),
        ("offset", record.offset.to_string()),
    ];
    print_event("record_data", &members);
}

/// Stops a consumer after a signal, or when its standard output is closed.
pub struct Shutdown {
    signals: StopSignals,
    stdout: StdoutWatcher,
    pub is_requested: bool,
}

impl Shutdown {
    pub fn listen() -> Shutdown {
        Shutdown {
            signals: listen_with_timeout(),
            stdout: StdoutWatcher::start(),
            is_requested: false,
        }
    }

    /// Awaits a poll of the consumer. If a shutdown is requested meanwhile, the poll gets a timeout.
    pub async fn poll<T>(
        &mut self,
        poll: impl Future<Output = Result<Vec<T>, Error>>,
    ) -> Result<Vec<T>, Stop> {
        let mut poll = pin!(poll);
        tokio::select! {
            batch = &mut poll => return batch.map_err(to_stop),
            _ = self.signals.next() => {}
            () = self.stdout.closed() => {}
        }
        self.is_requested = true;
        // Records that this poll has returned have to be printed, since they may be committed.
        let batch = timeout(LAST_POLL_TIMEOUT, poll).await;
        batch.unwrap_or(Ok(Vec::new())).map_err(to_stop)
    }

    /// Prints the event that precedes closing the consumer.
    pub fn begin(&self) {
        if self.is_requested {
            print_event("shutdown_requested", &[]);
        }
    }

    /// Prints the last events.
    pub fn complete(&self) {
        print_event("shutdown_complete", &[]);
        if !self.is_requested {
            print_event("shutdown_requested", &[]);
        }
    }
}
