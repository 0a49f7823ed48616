//! Reads windows with one Fetch request, and scans the response on another thread. Several of these run at once, so
//! that the network, the broker and the scans overlap.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use milena_base::{HeldBytes, Uuid};
use milena_client::{Connection, Error, Pending};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::{FetchRequest, FetchResponse, Str};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::merge::RESPONSE_BYTES_MAX;
use crate::scan::{Ending, Scanner};
use crate::window::Window;

/// The last version of Fetch that names topics.
const BY_NAME_VERSION_MAX: i16 = 12;
/// Every window has records, but a broker may have to download them from remote storage first.
const WAIT_MS: i32 = 500;
const SCAN_THREADS_MAX: usize = 4;

/// All searches of a process share these threads, because the console runs inside a broker.
static SCAN_THREADS: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new(cores.min(SCAN_THREADS_MAX))
});

pub struct Read {
    pub window: Window,
    pub ending: Ending,
    /// The partition's last stable offset, if the leader has returned it.
    pub stable_end: Option<i64>,
}

pub struct Reads {
    pub reads: Vec<Read>,
    pub has_scanned: bool,
    /// The memory of the candidates.
    pub held: HeldBytes,
}

/// The topic's id makes the request fail if the topic was deleted and created again.
pub fn send(
    leader: &Connection,
    (topic, topic_id): (&Str, Uuid),
    windows: &[Window],
    is_read_committed: bool,
) -> Result<Pending<FetchRequest>, Error> {
    let partition = |window: &Window| FetchPartition {
        partition: window.partition,
        fetch_offset: window.unread.start,
        partition_max_bytes: window.fetch_bytes as i32,
        ..Default::default()
    };
    let request = FetchRequest {
        max_wait_ms: WAIT_MS,
        min_bytes: 1,
        max_bytes: RESPONSE_BYTES_MAX as i32,
        isolation_level: i8::from(is_read_committed),
        topics: vec![FetchTopic {
            topic: topic.clone(),
            topic_id,
            partitions: windows.iter().map(partition).collect(),
        }],
        ..Default::default()
    };
    let has_id = topic_id != Uuid::default();
    leader.send_capped(
        &request,
        if has_id {
            i16::MAX
        } else {
            BY_NAME_VERSION_MAX
        },
    )
}

pub async fn receive(
    sent: Result<Pending<FetchRequest>, Error>,
    windows: Vec<Window>,
    scanner: Scanner,
) -> Reads {
    let response = async { sent?.response().await }.await;
    let response = response.and_then(|it| Error::check(it.error_code, None).map(|()| it));
    let thread = SCAN_THREADS.acquire().await;
    let scanned = spawn_blocking(move || {
        let _thread = thread;
        scan(&response, windows, scanner)
    });
    scanned.await.expect("a scan does not panic")
}

fn scan(
    response: &Result<FetchResponse, Error>,
    windows: Vec<Window>,
    mut scanner: Scanner,
) -> Reads {
    let topics = response.iter().flat_map(|it| &it.responses);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let partitions = BTreeMap::from_iter(partitions.map(|data| (data.partition_index, data)));
    let read = |mut window: Window| {
        let data = partitions.get(&window.partition);
        let ending = match (response, data) {
            (Err(error), _) => Ending::Failed(error.clone()),
            (Ok(_), Some(data)) => scanner.scan(&mut window, data),
            (Ok(response), None) if response.throttle_time_ms > 0 => Ending::Throttled,
            (Ok(_), None) => Ending::Empty,
        };
        let stable_end = data
            .filter(|it| it.error_code == 0)
            .map(|it| it.last_stable_offset);
        Read {
            window,
            ending,
            stable_end,
        }
    };
    let reads = windows.into_iter().map(read).collect();
    Reads {
        reads,
        has_scanned: scanner.scanned_bytes > 0,
        held: scanner.held,
    }
}
