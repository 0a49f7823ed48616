//! Streams the results of a search into the page, with its progress, until the page is full.

use std::io;
use std::time::Duration;

use maud::{Html, html};
use milena_client::dead_letter;
use milena_search::display::Format;
use milena_search::{Event, Search};
use milena_web::{ChunkSender, Pairs, path};
use tokio::time::Instant;

use super::schema_names::SchemaNames;
use super::search::PageSearch;
use super::{TAB, render};
use crate::page_error::PageError;
use crate::parts::{
    empty_state, error_banner, format_bytes, format_count, hidden_field, no_matches, pluralize,
};

const TABLE_START: &str = "<div class=\"scrolls\" tabindex=\"0\"><table class=\"records\"><thead><tr>\
                     <th scope=\"col\" class=\"number\">Partition</th><th scope=\"col\" class=\"number\">Offset</th>\
                     <th scope=\"col\">Time</th><th scope=\"col\">Key</th><th scope=\"col\">Value</th></tr></thead><tbody>";
const TABLE_END: &str = "</tbody></table></div>";
/// Proxies reject much longer links, so the offsets of more partitions are sent as a form.
const LINK_BYTES_MAX: usize = 4000;
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// The user may have left the page open.
const TIMEOUT: Duration = Duration::from_mins(30);

/// What is needed to repeat the page's search from other offsets.
pub struct Resume {
    pub query: Pairs,
    pub form_token: String,
}

impl Resume {
    /// Without a search, the button starts from the beginning.
    pub fn button(
        &self,
        path: &str,
        search: Option<&Search>,
        label: &str,
        is_download: bool,
    ) -> Html {
        let mut query = self.query.clone();
        let is_kept = |name: &str| !["positions", "done", "form-token"].contains(&name);
        query.0.retain(|(name, _)| is_kept(name));
        let positions = search.into_iter().flat_map(Search::positions);
        let positions = Vec::from_iter(positions.map(|(id, offset)| format!("{id}:{offset}")));
        query.0.push(("positions".into(), positions.join(",")));
        let link = format!("{path}?{}", query.encode());
        let title = is_download.then_some("All matches as JSON lines");
        html! {
            @if link.len() <= LINK_BYTES_MAX {
                a.button href=(link) download[is_download] title=[title] { (label) }
            } @else {
                form method="post" action=(path) {
                    (hidden_field("form-token", &self.form_token))
                    @for (name, value) in &query.0 { (hidden_field(name, value)) }
                    button.second title=[title] { (label) }
                }
            }
        }
    }
}

/// The script fills and shows it when the first report arrives.
pub fn progress_bar() -> Html {
    html! {
        div id="search-progress" hidden {
            progress max="100" aria-label="Progress of the search" {}
            span {}
            button.second type="button" { "Stop" }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StopReason {
    Exhausted,
    PageFull,
    TimedOut,
}

pub struct Results {
    pub topic: String,
    pub format: Format,
    pub is_live: bool,
    pub resume: Resume,
    pub schema_names: SchemaNames,
    /// Shown if a result is a dead letter.
    pub replay_hint: Html,
}

impl Results {
    pub async fn stream(mut self, mut search: PageSearch, chunks: &ChunkSender) -> io::Result<()> {
        chunks.send(TABLE_START).await?;
        let began = Instant::now();
        let mut reported = began;
        let mut has_dead_letters = false;
        let result = loop {
            let row = match search.next_event().await {
                Ok(Event::Found(found)) => {
                    has_dead_letters |= dead_letter::has_origin_header(&found.record);
                    let schema = self.schema_names.describe(found.schema.as_ref()).await;
                    Some(render::row(&found, schema.as_ref(), self.format))
                }
                Ok(Event::Progress) if began.elapsed() >= TIMEOUT => {
                    break Ok(StopReason::TimedOut);
                }
                Ok(Event::Progress) if self.is_live || reported.elapsed() < REPORT_INTERVAL => {
                    continue;
                }
                Ok(Event::Progress) => {
                    reported = Instant::now();
                    None
                }
                Ok(Event::Exhausted) => break Ok(StopReason::Exhausted),
                Ok(Event::LimitReached) => break Ok(StopReason::PageFull),
                Err(error) => break Err(error),
            };
            // Once Stop is shown, each row comes with a report, so that a resumed search does not repeat it.
            let chunk = html! { (row.unwrap_or_default()) @if reported > began { (self.report(&search.search)) } };
            chunks.send(chunk.into_string()).await?;
        };
        let footer = self.footer(&search.search, result);
        // After an error, the search may hold more memory than it has counted, so it must not wait for the browser.
        drop(search);
        chunks.send(TABLE_END).await?;
        let footer = html! { (footer) @if has_dead_letters { (self.replay_hint) } };
        chunks.send(footer.into_string()).await
    }

    fn page(&self) -> String {
        path(&["topics", &self.topic, TAB])
    }

    /// The first template has what the page shows after Stop. The second shows that the first has arrived completely.
    fn report(&self, search: &Search) -> Html {
        let (read, total) = search.progress();
        let percent = (100.0 * read as f64 / total.max(1) as f64).floor();
        html! {
            template {
                p role="status" { (counts(search)) "The search was stopped." (gaps(search)) }
                (self.resume.button(&self.page(), Some(search), "Resume", false))
            }
            template data-percent=(percent) data-counts=(counts(search)) {}
        }
    }

    fn footer(&self, search: &Search, result: Result<StopReason, PageError>) -> Html {
        let stop_reason = match result {
            Ok(stop_reason) => stop_reason,
            Err(error) => return error_banner(&error),
        };
        let is_complete = stop_reason == StopReason::Exhausted && search.unreadable.is_empty();
        html! {
            p role="status" {
                (counts(search))
                @match stop_reason {
                    StopReason::Exhausted if !is_complete => {},
                    StopReason::Exhausted => "There are no more records.",
                    StopReason::PageFull => "There may be more records.",
                    StopReason::TimedOut => "The search reached its time limit.",
                }
                (gaps(search))
            }
            @if stop_reason != StopReason::Exhausted && !self.is_live {
                (self.resume.button(&self.page(), Some(search), "Continue", false))
            } @else if is_complete && search.is_topic_empty {
                (empty_state("This topic is empty.", html! { a.button href=(path(&["topics", &self.topic, "new-record"])) { "Produce a record" } }))
            } @else if is_complete && search.matches == 0 {
                (no_matches("record", &self.page()))
            }
        }
    }
}

fn counts(search: &Search) -> String {
    let matches = pluralize(search.matches, "record");
    let scanned = format_count(search.counts.records as i64);
    format!(
        "{matches} found in {scanned} scanned ({}). ",
        format_bytes(search.counts.bytes as i64)
    )
}

/// What the search has left out.
fn gaps(search: &Search) -> Html {
    let counts = search.counts;
    html! {
        @if search.is_unordered() { " The records were too large to be sorted by time." }
        @if !search.unreadable.is_empty() { " " (pluralize(search.unreadable.len(), "partition")) " without a leader could not be searched." }
        @if counts.too_large > 0 { " " (pluralize(counts.too_large as usize, "oversized record")) " could not be searched." }
        @if search.decoding_failure.is_some() { " " (pluralize(counts.undecoded as usize, "value")) " with a schema could not be decoded." }
    }
}
