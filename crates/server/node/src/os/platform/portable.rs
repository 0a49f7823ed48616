//! macOS, and the fallback that uses only POSIX. Statistics that cannot be measured are `None`.

use std::fs;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::BorrowedFd;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use milena_base::Timestamp;
use milena_broker::monitoring::ProcessStats;
use rustix::net::SendFlags;
use rustix::process::{Resource, Rlimit, getrlimit};

/// The bytes that do not fit into the socket are read again, so one copy is kept small.
const COPY_BYTES_MAX: usize = 64 * 1024;
/// macOS reports an unlimited hard limit of open files, but guarantees only `OPEN_MAX`. The JVM uses it too.
const OPEN_MAX: u64 = 10_240;

/// POSIX cannot hold back partial segments, so each write may get a segment of its own.
pub fn set_corked(_socket: BorrowedFd<'_>, _is_corked: bool) -> io::Result<()> {
    Ok(())
}

/// POSIX limits only the whole send buffer.
#[cfg_attr(test, allow(dead_code))]
pub const fn limit_unsent_bytes(_socket: BorrowedFd<'_>, _bytes: i32) {}

/// POSIX has no settings for the allocator.
#[cfg_attr(test, allow(dead_code))]
pub const fn return_freed_memory_early() {}

#[cfg_attr(test, allow(dead_code))]
pub const fn return_freed_memory() {}

#[cfg_attr(test, allow(dead_code))]
pub const fn limit_arenas(_count: i32) {}

/// Sends at most `length` bytes of a file through a buffer. Returns 0 at the end of the file.
pub fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    position: u64,
    length: usize,
) -> io::Result<usize> {
    let mut buffer = vec![0; length.min(COPY_BYTES_MAX)];
    // It is unknown whether the bytes are in the page cache, so the read may block.
    let read = milena_disk::run_blocking(|| rustix::io::pread(file, &mut buffer[..], position))?;
    Ok(rustix::net::send(
        socket,
        &buffer[..read],
        SendFlags::empty(),
    )?)
}

/// Lowers this thread's priority. `setpriority` would lower that of the whole process.
pub fn lower_thread_priority() {
    #[cfg(target_os = "macos")]
    // SAFETY: the call takes no pointers. A failure is harmless.
    unsafe {
        libc::pthread_set_qos_class_self_np(libc::qos_class_t::QOS_CLASS_UTILITY, 0);
    }
}

/// Only Linux has a scheduling policy for this.
pub fn disable_wakeup_preemption() {}

/// The highest soft limit of open files that can be set.
pub fn open_files_max(limit: Rlimit) -> Option<u64> {
    let guaranteed = || Some(limit.current?.max(OPEN_MAX));
    limit.maximum.or_else(guaranteed)
}

pub fn process(started_at: Timestamp) -> ProcessStats {
    let files = fs::read_dir("/dev/fd").ok();
    ProcessStats {
        started_at,
        cpu_seconds: cpu_seconds(),
        // Exclude the descriptor of the directory itself.
        open_files: files.map(|files| files.count().saturating_sub(1) as u64),
        open_files_max: getrlimit(Resource::Nofile).current,
        ..ProcessStats::default()
    }
}

/// POSIX reports only the peak of the resident memory.
pub fn resident_bytes() -> Option<u64> {
    None
}

fn cpu_seconds() -> Option<f64> {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the pointer is valid for one `rusage`, and all bit patterns are valid for that type.
    let (status, usage) = unsafe {
        let status = libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr());
        (status, usage.assume_init())
    };
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    (status == 0).then(|| seconds(usage.ru_utime) + seconds(usage.ru_stime))
}

/// POSIX cannot list the threads of a process.
pub fn threads_cpu_time(_name: &str) -> Option<Duration> {
    None
}

/// Only Linux lists the threads of a process.
pub fn describe_threads() -> Vec<String> {
    Vec::new()
}

/// A timer that one thread waits for, and that others set. The thread still wakes at a deadline that was postponed.
#[derive(Default)]
pub struct Timer {
    deadline: Mutex<Option<Instant>>,
    advanced: Condvar,
}

impl Timer {
    pub fn new() -> io::Result<Timer> {
        Ok(Timer::default())
    }

    /// Replaces the deadline, even if it has passed.
    pub fn set(&self, delay: Duration) {
        let next = Instant::now() + delay;
        let mut deadline = self.deadline.lock().unwrap_or_else(PoisonError::into_inner);
        if deadline
            .replace(next)
            .is_none_or(|previous| next < previous)
        {
            self.advanced.notify_one();
        }
    }

    /// Waits for at most `timeout`, and returns whether the timer has expired.
    pub fn wait(&self, timeout: Duration) -> bool {
        let end = Instant::now() + timeout;
        let mut deadline = self.deadline.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let now = Instant::now();
            let has_expired = deadline.take_if(|at| *at <= now).is_some();
            if has_expired || end <= now {
                return has_expired;
            }
            let remaining = deadline.unwrap_or(end).min(end) - now;
            let woken = self.advanced.wait_timeout(deadline, remaining);
            (deadline, _) = woken.unwrap_or_else(PoisonError::into_inner);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use rustix::net::{AddressFamily, SocketType};

    use super::*;

    #[test]
    fn a_file_is_sent_completely_through_a_socket_that_fills_up() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        rustix::net::sockopt::set_socket_send_buffer_size(&socket, 32 * 1024).unwrap();
        rustix::net::connect(&socket, &listener.local_addr().unwrap()).unwrap();
        let sender = TcpStream::from(socket);
        let mut receiver = listener.accept().unwrap().0;
        sender.set_nonblocking(true).unwrap();
        let file = fs::File::open(std::env::current_exe().unwrap()).unwrap();
        let mut expected = vec![0; 1 << 20];
        (&file).read_exact(&mut expected).unwrap();
        let send = |position, length| send_file(sender.as_fd(), file.as_fd(), position, length);

        set_corked(sender.as_fd(), true).unwrap();
        let mut sent = 0;
        let mut received = Vec::new();
        while received.len() < expected.len() {
            while sent < expected.len() {
                match send(sent as u64, expected.len() - sent) {
                    Ok(0) => panic!("the file has more bytes"),
                    Ok(count) => sent += count,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => panic!("{error}"),
                }
            }
            let in_flight = (sent - received.len()) as u64;
            (&mut receiver)
                .take(in_flight)
                .read_to_end(&mut received)
                .unwrap();
        }
        assert!(received == expected);
        assert_eq!(send(file.metadata().unwrap().len(), 10).unwrap(), 0);
    }

    #[test]
    fn statistics_that_cannot_be_measured_are_absent() {
        let stats = process(Timestamp(5));
        assert!(
            stats.cpu_seconds > Some(0.0) && stats.open_files >= Some(3),
            "{stats:?}"
        );
        assert_eq!((stats.threads, stats.resident_bytes), (None, None));
        assert_eq!(threads_cpu_time("network"), None);
        assert_eq!(resident_bytes(), None);
        assert!(describe_threads().is_empty());
    }

    #[test]
    fn changing_how_a_thread_is_scheduled_does_not_change_the_niceness() {
        let before = rustix::process::getpriority_process(None);
        lower_thread_priority();
        disable_wakeup_preemption();
        assert_eq!(rustix::process::getpriority_process(None), before);
    }

    #[test]
    fn an_unlimited_hard_limit_is_not_requested() {
        let highest = |current, maximum| open_files_max(Rlimit { current, maximum });
        assert_eq!(highest(Some(256), None), Some(OPEN_MAX));
        assert_eq!(highest(Some(100_000), None), Some(100_000));
        assert_eq!(highest(Some(256), Some(4096)), Some(4096));
    }
}
