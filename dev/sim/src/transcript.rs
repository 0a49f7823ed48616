//! The human-readable record of a run: faults, the nodes' log lines, and the checkers' observations.

use std::cell::RefCell;
use std::fmt::{self, Write};
use std::sync::OnceLock;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use crate::plan::{MILLI, SECOND, Time};

thread_local! {
    /// Log lines of the node that is being stepped.
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// The destination of lines. If it is disabled, nothing is formatted.
#[derive(Debug, Default)]
pub struct Transcript {
    lines: Option<Vec<String>>,
    printing: bool,
}

impl Transcript {
    pub fn recorded() -> Transcript {
        Transcript {
            lines: Some(Vec::new()),
            printing: false,
        }
    }

    pub fn printed() -> Transcript {
        Transcript {
            lines: Some(Vec::new()),
            printing: true,
        }
    }

    pub fn is_on(&self) -> bool {
        self.lines.is_some()
    }

    pub fn line(&mut self, at: Time, source: impl fmt::Display, description: impl fmt::Display) {
        let Some(lines) = &mut self.lines else {
            return;
        };
        let (seconds, micros) = (at / SECOND, at % SECOND / (MILLI / 1000));
        let line = format!("{seconds:>4}.{micros:06} {source:<4} {description}");
        if self.printing {
            println!("{line}");
        }
        lines.push(line);
    }

    /// Collects the lines that a node logged since the last call.
    pub fn node_lines(&mut self, at: Time, source: impl fmt::Display + Copy) {
        if self.is_on() {
            for line in LINES.take() {
                self.line(at, source, line);
            }
        }
    }

    pub fn into_lines(self) -> Vec<String> {
        self.lines.unwrap_or_default()
    }
}

/// Runs with the nodes' log lines going to the transcript.
pub fn capture_logs<T>(body: impl FnOnce() -> T) -> T {
    // While only one subscriber exists, `tracing` disables a call site for good if a thread without a subscriber
    // reaches it first. Tests run beside each other, so a second subscriber is kept.
    static SECOND_SUBSCRIBER: OnceLock<Dispatch> = OnceLock::new();
    SECOND_SUBSCRIBER.get_or_init(|| Dispatch::new(Collector));
    tracing::subscriber::with_default(Collector, body)
}

struct Collector;

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut text = Text::default();
        event.record(&mut text);
        let level = match *event.metadata().level() {
            Level::ERROR => "ERROR ",
            Level::WARN => "warn ",
            _ => "",
        };
        let line = format!("{level}{}{}", text.message, text.fields);
        LINES.with_borrow_mut(|lines| lines.push(line));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing into a string can't fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
