//! A search through the records of a topic, forwards, or backwards from the end. It has a limit in records, bytes and time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use milena_client::Client;
use milena_client::consumer::ConsumerRecord;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_registry::resolver::Resolver;
use tokio::time::Instant;

use super::reader::Reader;
use super::wanted::{From, RecordFilter};
use crate::ask::{Partition, Time, offsets};
use crate::schemas;
use crate::session::Session;
use crate::trouble::Trouble;

/// Records on a page.
const FOUND_MAX: usize = 50;
/// Bytes of keys, values and headers.
const BYTES_MAX: usize = 64 * 1024 * 1024;
const TIME_MAX: Duration = Duration::from_secs(20);
/// A live page ends by itself after a while: somebody may have forgotten it.
const LIVE_MAX: Duration = Duration::from_secs(30 * 60);
/// A search backwards begins with so many records of each partition, and takes four times as many each time.
const WINDOW: i64 = FOUND_MAX as i64;
/// Others are served between so many records.
const AT_ONCE: usize = 256;

/// Why a search has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    All,
    Enough,
    Limit,
}

/// What was read so far.
#[derive(Debug, Default)]
pub struct Went {
    pub records: usize,
    pub bytes: usize,
    pub found: usize,
}

pub struct Search {
    session: Arc<Session>,
    wanted: RecordFilter,
    begins: BTreeMap<Partition, i64>,
    /// Forwards: offsets of the next records. Backwards: those after the next ones.
    at: BTreeMap<Partition, i64>,
    way: Way,
    until: Instant,
    schemas: Option<Resolver>,
    pub went: Went,
}

enum Way {
    Forwards(Box<Reader>),
    Backwards {
        window: i64,
        /// What was found in the last window, newest first.
        ready: BTreeMap<Partition, VecDeque<ConsumerRecord>>,
        /// Where the next window ends.
        highs: BTreeMap<Partition, i64>,
    },
}

/// Where each partition is begun.
async fn starts(
    client: &mut Client,
    from: &From,
    begins: &BTreeMap<Partition, i64>,
    ends: &BTreeMap<Partition, i64>,
) -> Result<BTreeMap<Partition, i64>, Trouble> {
    let within = |(partition, end): (&Partition, &i64), offset: i64| {
        let begin = begins.get(partition).copied().unwrap_or_default();
        (partition.clone(), offset.clamp(begin.min(*end), *end))
    };
    let of = |all: &[(i32, i64)], partition: &Partition| {
        let own = all.iter().find(|(index, _)| *index == partition.1);
        own.map(|(_, offset)| *offset)
    };
    Ok(match from {
        From::Newest(before) => {
            let high =
                |(p, end): (&Partition, &i64)| within((p, end), of(before, p).unwrap_or(*end));
            ends.iter().map(high).collect()
        }
        From::Oldest => begins.clone(),
        From::Offset(offset) => ends.iter().map(|own| within(own, *offset)).collect(),
        From::Offsets(all) => {
            let start = |(p, end): (&Partition, &i64)| within((p, end), of(all, p).unwrap_or(*end));
            ends.iter().map(start).collect()
        }
        From::Time(time) => {
            let partitions: Vec<Partition> = ends.keys().cloned().collect();
            let found = offsets(client, &partitions, Time::At(*time)).await?;
            // Where all records are older, there is nothing to see.
            let start = |(p, end): (&Partition, &i64)| match found.get(p) {
                Some(offset) if *offset >= 0 => (p.clone(), *offset),
                _ => (p.clone(), *end),
            };
            ends.iter().map(start).collect()
        }
        From::Live => ends.clone(),
    })
}

impl Search {
    pub async fn begin(
        mut client: Client,
        session: Arc<Session>,
        topic: &MetadataResponseTopic,
        wanted: RecordFilter,
    ) -> Result<Search, Trouble> {
        let name = topic.name.clone().unwrap_or_default();
        let partitions = topic.partitions.iter().map(|p| p.partition_index);
        let partitions = partitions.filter(|p| wanted.partition.is_none_or(|own| own == *p));
        let partitions: Vec<Partition> = partitions.map(|p| (name.clone(), p)).collect();
        if partitions.is_empty() {
            return Err(Trouble::not_there(format!(
                "The topic {name} has no such partition."
            )));
        }
        let begins = offsets(&mut client, &partitions, Time::Beginning).await?;
        let ends = offsets(&mut client, &partitions, Time::End).await?;
        let at = starts(&mut client, &wanted.from, &begins, &ends).await?;
        let is_live = wanted.from == From::Live;
        let way = match wanted.from {
            From::Newest(_) => Way::Backwards {
                window: WINDOW,
                ready: BTreeMap::new(),
                highs: at.clone(),
            },
            _ => {
                let reader = Reader::new(&session, &at, (!is_live).then_some(ends))?;
                Way::Forwards(Box::new(reader))
            }
        };
        Ok(Search {
            session,
            wanted,
            begins,
            at,
            way,
            until: Instant::now() + if is_live { LIVE_MAX } else { TIME_MAX },
            schemas: None,
            went: Went::default(),
        })
    }

    /// Searches and returns records that have a schema as JSON, if `is_wanted` and the node has a registry.
    pub fn decoding(mut self, is_wanted: bool) -> Search {
        self.schemas = schemas::resolver(&self.session).filter(|_| is_wanted);
        self
    }

    /// The next record that fits, or why there is none.
    pub async fn next(&mut self) -> Result<Result<ConsumerRecord, End>, Trouble> {
        if self.went.found >= FOUND_MAX && self.wanted.from != From::Live {
            return Ok(Err(End::Enough));
        }
        let found = match &self.way {
            Way::Forwards(_) => self.next_forwards().await?,
            Way::Backwards { .. } => self.next_backwards().await?,
        };
        // A live view must not show records that arrive after its user has logged out.
        if self.session.is_closed() {
            return Ok(Err(End::Limit));
        }
        if let Ok(record) = &found {
            self.went.found += 1;
            let (own, is_back) = (
                (record.topic.clone(), record.partition),
                matches!(self.way, Way::Backwards { .. }),
            );
            self.at.insert(
                own,
                if is_back {
                    record.offset
                } else {
                    record.offset + 1
                },
            );
        }
        Ok(found)
    }

    /// Where a search that has not come to its end goes on: the fields `from` and `at` of the page.
    pub fn further(&self) -> Option<(&'static str, String)> {
        let from = match self.wanted.from {
            From::Live => return None,
            From::Newest(_) => "newest",
            _ => "offset",
        };
        let offsets = self
            .at
            .iter()
            .map(|((_, partition), offset)| format!("{partition}:{offset}"));
        Some((from, offsets.collect::<Vec<_>>().join(",")))
    }

    fn is_over_limit(&self) -> bool {
        Instant::now() >= self.until
            || self.went.bytes > BYTES_MAX && self.wanted.from != From::Live
    }

    async fn next_forwards(&mut self) -> Result<Result<ConsumerRecord, End>, Trouble> {
        loop {
            if self.is_over_limit() {
                return Ok(Err(End::Limit));
            }
            let Way::Forwards(reader) = &mut self.way else {
                return Ok(Err(End::All));
            };
            let (mut next, is_at_end) = (reader.next(self.until).await?, reader.is_at_end());
            if let Some(record) = &mut next {
                self.decode(record).await;
            }
            match next {
                Some(record) if self.fits(&record).await => return Ok(Ok(record)),
                Some(record) => {
                    let own = (record.topic, record.partition);
                    self.at.insert(own, record.offset + 1);
                }
                None if is_at_end => return Ok(Err(End::All)),
                None => {}
            }
        }
    }

    async fn next_backwards(&mut self) -> Result<Result<ConsumerRecord, End>, Trouble> {
        loop {
            let Way::Backwards { ready, highs, .. } = &mut self.way else {
                return Ok(Err(End::All));
            };
            let time = |(_, found): &(&Partition, &mut VecDeque<ConsumerRecord>)| {
                found.front().map(|record| record.timestamp)
            };
            let newest = ready
                .iter_mut()
                .filter(|(_, found)| !found.is_empty())
                .max_by_key(time);
            if let Some(record) = newest.and_then(|(_, found)| found.pop_front()) {
                return Ok(Ok(record));
            }
            // Whoever goes on does so before what was read.
            self.at.clone_from(highs);
            if highs.iter().all(|(partition, high)| {
                self.begins.get(partition).is_none_or(|begin| high <= begin)
            }) {
                return Ok(Err(End::All));
            }
            if self.is_over_limit() {
                return Ok(Err(End::Limit));
            }
            self.read_window().await?;
        }
    }

    /// Reads the records before the last window.
    async fn read_window(&mut self) -> Result<(), Trouble> {
        let Way::Backwards { window, highs, .. } = &self.way else {
            return Ok(());
        };
        let (window, ends) = (*window, highs.clone());
        let begin = |partition: &Partition| self.begins.get(partition).copied().unwrap_or_default();
        let low = |(partition, high): (&Partition, &i64)| {
            (
                partition.clone(),
                (high - window).max(begin(partition)).min(*high),
            )
        };
        let lows: BTreeMap<Partition, i64> = ends.iter().map(low).collect();
        let mut reader = Reader::new(&self.session, &lows, Some(ends))?;
        let mut found: BTreeMap<Partition, VecDeque<ConsumerRecord>> = BTreeMap::new();
        while !self.is_over_limit()
            && let Some(mut record) = reader.next(self.until).await?
        {
            self.decode(&mut record).await;
            if self.fits(&record).await {
                let own = (record.topic.clone(), record.partition);
                let newest = found.entry(own).or_default();
                newest.push_front(record);
                // The page is full before it needs more of one partition.
                newest.truncate(FOUND_MAX);
            }
        }
        // Whoever goes on would miss what was not read. The first window counts even so, or nobody would get any further.
        if window > WINDOW && !reader.is_at_end() {
            return Ok(());
        }
        if let Way::Backwards {
            window,
            ready,
            highs,
        } = &mut self.way
        {
            (*window, *ready, *highs) = (window.saturating_mul(4), found, lows);
        }
        Ok(())
    }

    async fn decode(&mut self, record: &mut ConsumerRecord) {
        if let Some(resolver) = &mut self.schemas {
            schemas::decode(resolver, record).await;
        }
    }

    /// Counts a record, and says whether it is wanted.
    async fn fits(&mut self, record: &ConsumerRecord) -> bool {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let headers = record.headers.iter();
        let headers =
            headers.map(|header| header.key.len() + header.value.as_deref().map_or(0, <[u8]>::len));
        self.went.records += 1;
        self.went.bytes +=
            key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len) + headers.sum::<usize>();
        if self.went.records.is_multiple_of(AT_ONCE) {
            tokio::task::yield_now().await;
        }
        let in_headers = || {
            let mut headers = record.headers.iter();
            headers.any(|header| {
                let value = header.value.as_deref().unwrap_or_default();
                has(
                    &[&header.key[..], b": ", value].concat(),
                    &self.wanted.header,
                )
            })
        };
        has(key.unwrap_or_default(), &self.wanted.key)
            && has(value.unwrap_or_default(), &self.wanted.value)
            && (self.wanted.header.is_empty() || in_headers())
    }
}

/// Whether bytes have a text in them, in large or small letters.
fn has(bytes: &[u8], text: &str) -> bool {
    let text = text.as_bytes();
    text.is_empty()
        || bytes
            .windows(text.len())
            .any(|part| part.eq_ignore_ascii_case(text))
}
