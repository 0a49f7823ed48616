//! The order, the cost and the verification of streams. `docs/internals/backup.md` has the figures that these print.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Epoch, Now, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_config::topic_policy::BACKUP_EXCLUSION;
use milena_log::SourceLogStart;
use milena_metadata::{ConfigResource, Generation, Image, Origin};
use milena_protocol::{FeatureLevelRecord, MetadataRecord};
use milena_tiered::Runtime;

use super::claims::Claims;
use super::stream_cleanup::has_rested;
use super::stream_copy::{Gap, StreamCopy};
use super::stream_pass::{self, Goal, Outcome};
use super::sweep::needs_no_copy;
use super::testing::{self, Broker, Request, Site, is_stream_dir};
use super::{Identity, Kinds, Progress, Round, Writer, cuts, final_piece, verification};
use crate::blobs::{self, Position};
use crate::positions::StoredPositions;
use crate::streams::{NO_LINK, StreamPiece};
use crate::testing::{HOUR, NOW, PARTITION};
use crate::topic_description::{LogKind, config_record};

const DAY: i64 = 24 * HOUR;
const SEGMENT_BYTES: u32 = 1 << 30;

fn copier<'a>(site: &'a Site, writer: &'a Writer<Broker>) -> StreamCopy<'a> {
    StreamCopy {
        storage: &site.storage,
        layout: &site.layout,
        id: PARTITION,
        reader: &site.broker.reader,
        throttle: &writer.throttle,
    }
}

/// Appends a record and copies it into a piece of its own. Returns the key.
fn add_piece(site: &mut Site) -> String {
    let start = site.log.log_end();
    site.append(100);
    let previous = cuts::cut(&site.broker.reader, Offset::ZERO..start, u64::MAX).unwrap();
    let mut gap = Gap {
        offsets: start..Offset::MAX,
        link: previous.map_or(NO_LINK, |it| it.tag),
        replaces: None,
    };
    let writer = site.writer();
    let copy = copier(site, &writer);
    let piece = site
        .runtime
        .run(copy.write_next(&mut gap, start + 1, || Ok(())));
    copy.key(&piece.unwrap().unwrap())
}

fn start_pass(site: &Site, writer: &Arc<Writer<Broker>>) {
    let goal = Goal {
        id: PARTITION,
        leader_epoch: Epoch(0),
        offsets: Offset::ZERO..site.log.log_end(),
    };
    assert!(stream_pass::start(writer, &site.layout, false, vec![goal]));
}

/// Calls `act` with a round of a new process, which has begun with this metadata.
fn with_round<T>(site: &Site, image: &Image, act: impl FnOnce(Round<'_, Broker>) -> T) -> T {
    let writer = site.writer();
    let Identity {
        disk,
        checkpoint,
        node,
        ..
    } = site.identity();
    let mut claims = Claims::load(disk, checkpoint, node);
    let claim = claims.renew(&site.storage, &site.layout, image);
    act(Round {
        writer: &writer,
        storage: &site.storage,
        generation: &Generation::from_image(image).unwrap(),
        layout: &site.layout,
        image,
        kinds: Kinds::new(image),
        node,
        sole_writer: site.runtime.run(claim).unwrap().unwrap(),
        settings: site.broker.settings,
    })
}

fn stored_positions(site: &Site) -> StoredPositions {
    let stored = StoredPositions::read_recent(&site.storage, &site.layout, 1);
    site.runtime.run(stored).unwrap()
}

/// The offsets that a round writes if the metadata has this generation by the time that it reads its log.
fn offsets_of_round(current_generation: u64) -> usize {
    let mut site = Site::new(1, SEGMENT_BYTES);
    site.append(100);
    let image = site.broker.image.clone();
    let current = Generation::new(current_generation, Origin::Founded, None, Timestamp(NOW));
    site.broker.image = Arc::new(testing::image(1, &current));

    with_round(&site, &image, |round| {
        let mut progress = Progress::default();
        let written = round.back_up_partitions(&mut progress, Vec::new());
        site.runtime.run(written).unwrap();
    });
    stored_positions(&site).latest.len()
}

/// The offsets of the first complete part, if the log start offset moves to 3 of 5 during the first such request to its stream.
fn offsets_after_deletion(latency: Duration, request: Request) -> (Offset, Offset) {
    let mut site = Site::new(1, SEGMENT_BYTES);
    (0..5).for_each(|_| site.append(100));
    site.cloud.state().latency = latency;
    super::run(site.broker.clone(), site.storage.clone(), site.identity());
    for _ in 0..1000 {
        site.runtime.advance_by(latency / 2);
        let is_awaited =
            |it: &(Request, String, _)| it.0 == request && it.1.starts_with(crate::streams::ROOT);
        if site.cloud.state().requests.iter().any(is_awaited) {
            site.log.advance_log_start(&SourceLogStart(Offset(3)));
            break;
        }
    }
    site.runtime.advance_by(Duration::from_mins(1));
    let stored = stored_positions(&site);
    (
        stored.latest[&PARTITION].1.log_start,
        stored.complete_ends[&PARTITION],
    )
}

#[test]
fn a_part_has_no_records_that_were_deleted_before_their_copy() {
    // With the longer latency, the pass outlasts its round.
    for latency in [50, 6000].map(Duration::from_millis) {
        assert_eq!(
            offsets_after_deletion(latency, Request::List),
            (Offset(3), Offset(5))
        );
        assert_eq!(
            offsets_after_deletion(latency, Request::Write),
            (Offset(0), Offset(5))
        );
    }
}

#[test]
fn a_piece_that_is_deleted_while_it_waits_is_cut_again() {
    // Two logs get the permits, and wait for the quota. The third waits for a permit.
    let mut site = Site::new(3, 1 << 20);
    (0..8).for_each(|_| site.append(600 << 10));
    let writer = site.writer();
    writer.throttle.set_rate(1 << 20);
    let goal = |index| Goal {
        id: TopicIdPartition::new(PARTITION.topic_id, index),
        leader_epoch: Epoch(0),
        offsets: Offset::ZERO..Offset(8),
    };
    assert!(stream_pass::start(
        &writer,
        &site.layout,
        false,
        (0..3).map(goal).collect()
    ));
    site.runtime.advance_by(Duration::from_secs(1));
    site.log.advance_log_start(&SourceLogStart(Offset(4)));
    site.runtime.advance_by(Duration::from_secs(50));
    assert!(matches!(
        writer.streams.take_outcome(),
        Some(Outcome::Complete)
    ));
}

#[test]
fn a_deleted_topic_fails_no_pass_and_leaves_its_part() {
    let site = Site::new(1, SEGMENT_BYTES);
    let writer = site.writer();
    let goal = Goal {
        id: TopicIdPartition::new(Uuid([9; 16]), 0),
        leader_epoch: Epoch(1),
        offsets: Offset::ZERO..Offset(8),
    };
    let position = Position {
        log_start: goal.offsets.start,
        high_watermark: goal.offsets.end,
    };
    let mut positions = [(goal.id, position)].into();
    assert!(stream_pass::start(&writer, &site.layout, false, vec![goal]));
    site.runtime.advance_by(Duration::from_secs(1));
    assert!(matches!(
        writer.streams.take_outcome(),
        Some(Outcome::Complete)
    ));
    writer.streams.remove_skipped(&mut positions);
    assert!(positions.is_empty());
}

#[test]
fn a_corrected_quota_applies_to_the_waiting_writes() {
    let mut site = Site::new(1, 1024);
    (0..5).for_each(|_| site.append(900));
    let writer = site.writer();
    writer.throttle.set_rate(1);
    start_pass(&site, &writer);
    site.runtime.advance_by(Duration::from_secs(10));
    assert!(writer.streams.take_outcome().is_none());
    writer.throttle.set_rate(1 << 20);
    site.runtime.advance_by(Duration::from_secs(2));
    assert!(matches!(
        writer.streams.take_outcome(),
        Some(Outcome::Complete)
    ));
}

#[test]
fn the_delay_for_the_stream_of_an_excluded_topic_survives_a_restart() {
    let mut site = Site::new(1, SEGMENT_BYTES);
    let delay = Duration::from_hours(24);
    site.broker.settings.deletion_delay = delay;
    add_piece(&mut site);
    let mut image = Image::clone(&site.broker.image);
    let level = FeatureLevelRecord {
        name: "metadata.version".into(),
        feature_level: 21,
    };
    image.replay(&MetadataRecord::FeatureLevel(level)).unwrap();
    let exclusion = config_record(
        ConfigResource::default_broker(),
        BACKUP_EXCLUSION,
        Some("orders"),
    );
    image.replay(&exclusion).unwrap();

    let position = Position {
        log_start: Offset::ZERO,
        high_watermark: Offset(1),
    };
    with_round(&site, &image, |round| {
        let has_rested = || {
            let check = has_rested(
                &site.storage,
                &site.layout,
                PARTITION,
                LogKind::Plain,
                delay,
            );
            site.runtime.run(check).unwrap()
        };
        site.runtime.run(round.back_up_metadata()).unwrap();
        assert!(!has_rested());
        skip_hours(&site, 25);
        let positions = [(PARTITION, position)].into();
        let outdated = site.runtime.run(round.outdated_streams(&positions));
        assert!(outdated.unwrap()[0].1.0 < NOW + HOUR && has_rested());
    });
}

#[test]
fn a_round_stores_no_offsets_that_it_reads_after_its_generation_has_ended() {
    assert_eq!([1, 2].map(offsets_of_round), [1, 0]);
}

#[test]
fn a_cut_has_the_batches_that_fit_despite_gaps_and_segments() {
    let mut site = Site::new(1, 1024);
    let offsets = [0, 1, 2, 7, 8, 20, 21, 22, 23, 40, 41, 90];
    for offset in offsets {
        site.append_at(Offset(offset), 200);
    }
    let reader = &site.broker.reader;
    assert!(reader.segment_count() > 2);
    let size = reader.size_bytes() / offsets.len() as u64;

    for (start, end) in (0..91).flat_map(|start| [5, 22, 30, 91].map(|end| (start, end))) {
        for count in [0, 1, 2, 5, 100] {
            let inside = offsets.iter().filter(|it| (start..end).contains(*it));
            let batches = Vec::from_iter(inside.take(count.max(1)));
            let expected = batches
                .last()
                .map(|last| (**last + 1, batches.len() as u64 * size));
            let cut = cuts::cut(reader, Offset(start)..Offset(end), count as u64 * size + 9);
            let found = cut.unwrap().map(|it| (it.to.0, it.bytes));
            assert_eq!(found, expected, "{count} of {start}..{end}");
        }
    }
}

#[test]
fn a_piece_is_copied_without_reading_the_rest_of_its_segment() {
    let mut site = Site::new(1, SEGMENT_BYTES);
    (0..40).for_each(|_| site.append(512 << 10));
    let mut gap = Gap {
        offsets: Offset::ZERO..Offset::MAX,
        link: NO_LINK,
        replaces: None,
    };
    let writer = site.writer();
    let copy = copier(&site, &writer);
    // This fails any scan that reaches it.
    let segment = "/data/orders-0/00000000000000000000.log".as_ref();
    site.disk.flip_bit(segment, 15 << 20, 0).unwrap();

    let piece = site
        .runtime
        .run(copy.write_next(&mut gap, Offset(8), || Ok(())));
    assert_eq!(piece.unwrap().map(|it| it.to), Some(Offset(8)));
    let damaged = site
        .runtime
        .run(copy.write_next(&mut gap, Offset(40), || Ok(())));
    assert!(damaged.is_err());
}

#[test]
fn new_records_precede_repairs() {
    let mut site = Site::new(1, SEGMENT_BYTES);
    let keys = [(); 4].map(|()| add_piece(&mut site));
    site.cloud.bucket.set_object(&keys[0], None);
    site.cloud.bucket.set_object(&keys[2], None);
    site.append(100);
    site.cloud.state().requests.clear();

    start_pass(&site, &site.writer());
    site.runtime.advance_by(Duration::from_secs(1));
    let requests = std::mem::take(&mut site.cloud.state().requests);
    let writes = requests.iter().filter(|it| it.0 == Request::Write);
    let first_offset = |key: &str| {
        key.rsplit('/').next().unwrap()[..20]
            .parse::<i64>()
            .unwrap()
    };
    assert_eq!(
        Vec::from_iter(writes.map(|it| first_offset(&it.1))),
        [4, 0, 2]
    );
}

#[test]
fn the_chain_of_a_log_that_is_no_longer_compacted_stays_until_its_stream_has_caught_up() {
    let mut site = Site::new(1, SEGMENT_BYTES);
    (0..5).for_each(|_| site.append(100));
    let writer = site.writer();
    let kinds = Kinds::new(&site.broker.image);
    assert!(!needs_no_copy(&writer, &kinds, PARTITION, Offset(5)));
    start_pass(&site, &writer);
    site.runtime.advance_by(Duration::from_secs(1));
    assert!(needs_no_copy(&writer, &kinds, PARTITION, Offset(5)));
}

#[test]
fn a_final_upload_obeys_the_quota() {
    let mut site = Site::new(1, 1024);
    (0..11).for_each(|_| site.append(900));
    let writer = site.writer();
    writer.throttle.set_rate(100);
    let copy = copier(&site, &writer);
    let mut gaps = site.runtime.run(final_piece::find_gaps(&copy)).unwrap();
    let upload = final_piece::extend_stream(&copy, &mut gaps, || Ok(()));
    site.runtime.run(upload).unwrap();
    assert!(gaps.is_empty());
    assert!(site.runtime.now().wall.0 - NOW >= 90_000);
}

/// Lets time pass in steps of ten minutes, in each of which a background task runs once.
fn skip_hours(site: &Site, hours: i64) {
    for _ in 0..6 * hours {
        let now = site.runtime.now();
        site.runtime.advance(Now {
            mono: now.mono + Duration::from_mins(10),
            wall: Timestamp(now.wall.0 + HOUR / 6),
        });
    }
}

fn restart_verification(site: &Site) -> Arc<Writer<Broker>> {
    site.runtime.clear();
    let writer = site.writer();
    site.runtime
        .spawn(Box::pin(verification::run(writer.clone())));
    writer
}

#[test]
fn each_piece_is_read_once_in_30_days_also_across_restarts() {
    for (interval_mins, restart_hours) in [(5, 2), (5, 25), (5, 2400), (360, 25), (360, 2400)] {
        let mut site = Site::new(1, SEGMENT_BYTES);
        site.broker.settings.interval = Duration::from_mins(interval_mins);
        let mut reads = BTreeMap::<String, Vec<i64>>::new();
        for hour in 0..2400 {
            if hour % restart_hours == 0 {
                restart_verification(&site);
            }
            if hour % 7 == 0 && hour < 280 {
                reads.insert(add_piece(&mut site), vec![NOW + hour * HOUR]);
            }
            skip_hours(&site, 1);
        }

        for (request, key, time) in &site.cloud.state().requests {
            if let Some(times) = reads.get_mut(key).filter(|_| *request == Request::Read) {
                times.push(time.0);
            }
        }
        let pauses = reads
            .values()
            .flat_map(|it| it.array_windows().map(|[a, b]| b - a));
        let pauses = Vec::from_iter(pauses);
        let shortest = pauses.iter().min().unwrap();
        let longest = pauses.iter().max().unwrap();
        println!(
            "interval {interval_mins} min, a restart every {restart_hours} h: {:.1} to {:.1} days between reads",
            *shortest as f64 / DAY as f64,
            *longest as f64 / DAY as f64
        );
        assert_eq!(pauses.len(), 3 * reads.len());
        assert!(*shortest >= 26 * DAY && *longest <= 30 * DAY);
    }
}

#[test]
fn a_restart_does_not_forget_a_damaged_piece() {
    let mut site = Site::new(1, SEGMENT_BYTES);
    let keys = [(); 3].map(|()| add_piece(&mut site));
    let mut bytes = site.cloud.bucket.objects()[&keys[1]].to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    site.cloud.bucket.set_object(&keys[1], Some(bytes.into()));
    restart_verification(&site);
    skip_hours(&site, 30 * 24);

    let writer = restart_verification(&site);
    skip_hours(&site, 2);
    start_pass(&site, &writer);
    site.runtime.advance_by(Duration::from_secs(1));
    assert_eq!(writer.streams.take_replaced(), keys[1..2]);
}

/// A site in which every stream has just over 2,000 pieces, which are three pages, and each request takes 50 ms.
fn site_with_long_streams(partitions: i32) -> Site {
    let mut site = Site::new(partitions, SEGMENT_BYTES);
    site.runtime
        .run(blobs::write(&site.storage, "blob", b""))
        .unwrap();
    let mut names = Vec::new();
    let mut link = NO_LINK;
    for from in (0..=2000).map(Offset) {
        site.append(10);
        let cut = cuts::cut(&site.broker.reader, from..from + 1, 0)
            .unwrap()
            .unwrap();
        let stream = StreamPiece {
            link: std::mem::replace(&mut link, cut.tag),
            tag: cut.tag,
            bytes: cut.bytes,
            generation: 1,
        };
        let piece = stream.piece(from..cut.to, Epoch(0), Timestamp(NOW));
        let key = site.layout.piece(PARTITION, &piece);
        names.extend(key.rsplit('/').next().map(str::to_owned));
    }
    let mut state = site.cloud.state();
    state.common_pieces = (
        names.into_iter().collect(),
        site.cloud.bucket.objects()["blob"].clone(),
    );
    state.latency = Duration::from_millis(50);
    drop(state);
    site
}

/// Adds a record to each partition, and waits for the next complete part. Returns the seconds since its round began,
/// and the number of writes, pages and header reads of streams.
fn run_round(site: &mut Site) -> (f64, [usize; 3]) {
    site.append(10);
    site.cloud.state().requests.clear();
    let mut seen = 0;
    for _ in 0..900 {
        site.runtime.advance_by(Duration::from_secs(1));
        let requests = &site.cloud.state().requests;
        let new = &requests[std::mem::replace(&mut seen, requests.len())..];
        let mut writes = new.iter().filter(|it| it.0 == Request::Write);
        let completion = writes.find_map(|(_, key, time)| {
            let part = site
                .layout
                .parse_positions(key)
                .filter(|it| it.is_complete)?;
            Some((time.0 - part.time.0) as f64 / 1000.0)
        });
        if let Some(seconds) = completion {
            let is_of_stream =
                |key: &str| key.rfind('/').is_some_and(|at| is_stream_dir(&key[..=at]));
            let count = |kind| {
                requests
                    .iter()
                    .filter(|it| it.0 == kind && is_of_stream(&it.1))
                    .count()
            };
            return (
                seconds,
                [Request::Write, Request::List, Request::ReadHeader].map(count),
            );
        }
    }
    panic!("no round is complete");
}

#[test]
fn only_one_round_in_twelve_lists_the_pieces() {
    let mut site = site_with_long_streams(3);
    super::run(site.broker.clone(), site.storage.clone(), site.identity());
    let rounds = Vec::from_iter((0..15).map(|_| run_round(&mut site).1));
    assert_eq!(rounds[0], [3, 9, 6]);
    assert_eq!(rounds[1..12], [[3, 0, 0]; 11]);
    // The verification lists them too, at about the same time.
    assert_eq!(rounds[12..].iter().map(|it| it[2]).sum::<usize>(), 6);
}

#[test]
#[ignore = "lists ten million keys"]
fn a_round_of_5000_partitions_takes_less_than_five_minutes() {
    let mut site = site_with_long_streams(5000);
    super::run(site.broker.clone(), site.storage.clone(), site.identity());
    for (name, pages) in [("with an inspection", 15_000), ("without one", 0)] {
        let (seconds, requests) = run_round(&mut site);
        println!("{name}: {seconds:.1} s, and {requests:?} writes, pages and header reads");
        assert_eq!(requests[..2], [5000, pages]);
        assert!(seconds < 300.0);
    }
}
