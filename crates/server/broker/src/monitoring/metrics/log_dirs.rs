//! `kafka.log`: log directories and the log cleaner.

use milena_base::Instant;
use milena_metrics::{Family, Label, Sink};

use crate::broker::Broker;
use crate::partitions::dirs::Dir;

static OFFLINE_COUNT: Family<'static> = Family::gauge(
    "kafka_log_logmanager_offlinelogdirectorycount",
    "kafka.log:type=LogManager,name=OfflineLogDirectoryCount",
    "Log directories that have failed.",
);
static DIR_OFFLINE: Family<'static> = Family::gauge(
    "kafka_log_logmanager_logdirectoryoffline",
    "kafka.log:type=LogManager,name=LogDirectoryOffline",
    "1 for a log directory that has failed.",
);
static CORDONED_COUNT: Family<'static> = Family::gauge(
    "kafka_log_logmanager_cordonedlogdirectorycount",
    "kafka.log:type=LogManager,name=CordonedLogDirectoryCount",
    "Cordoned log directories, which accept no new partitions.",
);
static DIR_CORDONED: Family<'static> = Family::gauge(
    "kafka_log_logmanager_logdirectorycordoned",
    "kafka.log:type=LogManager,name=LogDirectoryCordoned",
    "1 for a cordoned log directory, which accepts no new partitions.",
);
static UNCLEANABLE_PARTITIONS: Family<'static> = Family::gauge(
    "kafka_log_logcleanermanager_uncleanable_partitions_count",
    "kafka.log:type=LogCleanerManager,name=uncleanable-partitions-count",
    "Compacted partitions that cannot be cleaned. The server log gives the reason.",
);
static SINCE_LAST_SCAN: Family<'static> = Family::gauge(
    "kafka_log_logcleanermanager_time_since_last_run_ms",
    "kafka.log:type=LogCleanerManager,name=time-since-last-run-ms",
    "Milliseconds since the cleaner's last scan, or since startup.",
);
static MAX_DIRTY_PERCENT: Family<'static> = Family::gauge(
    "kafka_log_logcleanermanager_max_dirty_percent",
    "kafka.log:type=LogCleanerManager,name=max-dirty-percent",
    "Uncleaned percentage of the dirtiest compacted log.",
);
static MAX_CLEAN_TIME: Family<'static> = Family::gauge(
    "kafka_log_logcleaner_max_clean_time_secs",
    "kafka.log:type=LogCleaner,name=max-clean-time-secs",
    "Seconds that the last cleaning took.",
);
static RECOPY_PERCENT: Family<'static> = Family::gauge(
    "kafka_log_logcleaner_cleaner_recopy_percent",
    "kafka.log:type=LogCleaner,name=cleaner-recopy-percent",
    "Percentage of the bytes read that the last cleaning retained.",
);

type DirPredicate = fn(&Dir) -> bool;

/// The `logDirectory` label. The path is quoted, as in Kafka's MBeans.
pub(super) fn quoted_path(dir: &Dir) -> String {
    format!("\"{}\"", dir.log_dir.path().display())
}

pub(super) fn collect(broker: &Broker, now: Instant, sink: &mut dyn Sink) {
    let dirs = broker.partitions.dirs.all();
    let paths: Vec<String> = dirs.iter().map(quoted_path).collect();
    let states: [(_, _, DirPredicate); 2] = [
        (&OFFLINE_COUNT, &DIR_OFFLINE, Dir::is_offline),
        (&CORDONED_COUNT, &DIR_CORDONED, Dir::is_cordoned),
    ];
    for (count, per_dir, predicate) in states {
        sink.single(
            count,
            dirs.iter().filter(|dir| predicate(dir)).count() as f64,
        );
        if sink.family(per_dir) {
            for (dir, path) in dirs.iter().zip(&paths) {
                let labels = [("logDirectory", Label::Text(path))];
                sink.series(&labels, predicate(dir).into());
            }
        }
    }
    let cleaner = &broker.view.counts.cleaner;
    let report = cleaner.report();
    if sink.family(&UNCLEANABLE_PARTITIONS) {
        for (index, path) in broker.partitions.dirs.indexes().zip(&paths) {
            let count = report.uncleanable.get(&index).copied().unwrap_or(0);
            sink.series(&[("logDirectory", Label::Text(path))], count as f64);
        }
    }
    sink.single(
        &SINCE_LAST_SCAN,
        now.since(report.scanned_at).as_millis() as f64,
    );
    sink.single(&MAX_DIRTY_PERCENT, cleaner.dirtiest_percent.get() as f64);
    sink.single(&MAX_CLEAN_TIME, cleaner.last_clean_seconds.get() as f64);
    sink.single(&RECOPY_PERCENT, cleaner.last_retained_percent.get() as f64);
}
