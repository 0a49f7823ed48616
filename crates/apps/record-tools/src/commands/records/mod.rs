//! `milena records`: prints the results of the search that the console also uses.

mod flags;
mod line;

use std::mem::take;

use milena_base::{BytePool, one_line};
use milena_cli::connect;
use milena_cli::output::{StdoutWatcher, err, out, report_failure};
use milena_cli::progress::Progress;
use milena_search::json_line::JsonLine;
use milena_search::{Event, Filter, Found, Order, Resources, Search, SearchError};

use flags::Command;

const USAGE_ERROR: i32 = 2;
/// Only records of many megabytes take a search beyond a small part of this.
const MEMORY_BYTES_MAX: u64 = 1 << 30;
const RECORD_BYTES_MAX: usize = 128 << 20;
const OUTPUT_BUFFER_BYTES: usize = 48 << 10;

/// Runs the command and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    let command = match Command::parse(args) {
        Ok(command) => command,
        Err(stop) => return stop.report(USAGE_ERROR),
    };
    milena_client::run(async {
        let stdout = StdoutWatcher::start();
        tokio::select! {
            result = run(command) => result.unwrap_or_else(report_failure),
            () = stdout.closed() => 1,
        }
    })
}

async fn run(command: Command) -> Result<i32, SearchError> {
    let Command {
        query,
        prints_json,
        schemas,
        properties,
        assumes_utc,
    } = command;
    // This precedes the results, because a search that follows or is interrupted prints no summary.
    if assumes_utc {
        err(format_args!("{}\n", flags::utc_notice()));
    }
    let client = connect::admin(&properties)?;
    let has_registry = schemas.is_some();
    let resources = Resources {
        pool: BytePool::new(MEMORY_BYTES_MAX),
        record_bytes_max: RECORD_BYTES_MAX,
        retry_timeout: client.config().api_timeout,
        schemas,
    };
    let progress = Progress::counting(&format!("Searching {}", query.topic), "offsets");
    let mut search = Search::begin(client, query.clone(), resources).await?;
    let mut printer = Printer {
        prints_json,
        buffer: String::new(),
    };
    let printed = printer
        .print_all(&mut search, progress, query.order == Order::Follow)
        .await;
    printer.flush();
    printed?;

    err(summary(&search, &query.filter));
    let gaps = gaps(&search, &query.filter, has_registry);
    gaps.iter()
        .for_each(|(gap, _)| err(format_args!("Warning: {gap}\n")));
    Ok(i32::from(gaps.iter().any(|(_, is_failure)| *is_failure)))
}

struct Printer {
    prints_json: bool,
    buffer: String,
}

impl Printer {
    async fn print_all(
        &mut self,
        search: &mut Search,
        progress: Progress,
        follows: bool,
    ) -> Result<(), SearchError> {
        let mut progress = Some(progress);
        let mut was_readable = true;
        loop {
            match search.next_event().await? {
                Event::Found(found) => self.print(&found),
                Event::Exhausted | Event::LimitReached => return Ok(()),
                Event::Progress => {
                    self.flush();
                    let (read, total) = search.progress();
                    progress.take_if(|_| follows && read == total);
                    progress.iter().for_each(|it| it.set(read, total));

                    // A following search has no summary.
                    if follows
                        && was_readable
                        && let Some(gap) = unreadable(search)
                    {
                        err(format_args!("Warning: {gap} Retrying.\n"));
                    }
                    was_readable = search.unreadable.is_empty();
                }
            }
        }
    }

    fn print(&mut self, found: &Found) {
        if self.prints_json {
            let mut line = JsonLine::new(found);
            while let Some(piece) = line.write(&mut self.buffer) {
                out(piece);
            }
        } else {
            line::write(found, &mut self.buffer);
        }
        if self.buffer.len() >= OUTPUT_BUFFER_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if !self.buffer.is_empty() {
            out(take(&mut self.buffer));
        }
    }
}

/// It repeats the times, so that a wrong zone is noticed.
fn summary(search: &Search, filter: &Filter) -> String {
    let [since, until] = [("since", filter.since), ("until", filter.until)].map(|(word, time)| {
        time.map_or(String::new(), |time| format!(" {word} {}", line::utc(time)))
    });
    format!(
        "Found {} of {} scanned records{since}{until}.\n",
        search.matches, search.counts.records
    )
}

fn unreadable(search: &Search) -> Option<String> {
    let partitions = Vec::from_iter(search.unreadable.iter().map(i32::to_string));
    (!partitions.is_empty()).then(|| {
        format!(
            "no leader returned the records of these partitions: {}.",
            partitions.join(", ")
        )
    })
}

/// What the search has left out, and whether that makes it incomplete. Undecoded values do not, because binary data can
/// begin like a schema id by chance.
fn gaps(search: &Search, filter: &Filter, has_registry: bool) -> Vec<(String, bool)> {
    let mut gaps = Vec::from_iter(unreadable(search).map(|gap| (gap, true)));
    if let count @ 1.. = search.counts.too_large {
        let mib = RECORD_BYTES_MAX >> 20;
        gaps.push((
            format!("records above {mib} MiB were not searched: {count}."),
            true,
        ));
    }
    if let count @ 1.. = search.counts.undecoded {
        let verb = if filter.anywhere.is_empty() {
            "printed"
        } else {
            "searched"
        };
        let reason = search.decoding_failure.as_deref().filter(|_| has_registry);
        let reason = reason.map_or(
            "To decode them, add --schema-registry URL.".into(),
            one_line,
        );
        gaps.push((
            format!("values with a schema are {verb} as bytes: {count}. {reason}"),
            false,
        ));
    }
    if search.is_unordered() {
        gaps.push((
            "the records were too large to be sorted by time.".into(),
            false,
        ));
    }
    gaps
}
