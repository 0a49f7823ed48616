//! Linux: `sendfile`, priorities for single threads, and statistics from `/proc`.

use std::fs;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use milena_base::Timestamp;
use milena_broker::monitoring::ProcessStats;
use rustix::process::{Resource, Rlimit, getrlimit};

/// Linux reports CPU time in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;
/// A thread with this niceness gets about a tenth of a contended core.
const LOW_PRIORITY_NICENESS: i32 = 10;

/// A corked socket sends only full segments. Uncorking it sends the rest immediately.
pub fn set_corked(socket: BorrowedFd<'_>, is_corked: bool) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_cork(socket, is_corked)?)
}

/// A socket with this many unsent bytes accepts no more. Bytes that wait for their acknowledgement do not count.
pub fn limit_unsent_bytes(socket: BorrowedFd<'_>, bytes: i32) {
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, bytes);
}

/// Sets an option that the kernel may lack. The socket also works without it.
fn set_option(socket: BorrowedFd<'_>, level: i32, name: i32, value: i32) {
    let pointer = (&raw const value).cast();
    let length = size_of::<i32>() as libc::socklen_t;
    // SAFETY: the pointer and the length describe `value`, which outlives the call.
    unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, pointer, length) };
}

/// Makes glibc keep at most 4 MiB at the end of each arena. That ends its adaptive threshold for `mmap`, so this sets
/// the highest value that the threshold would reach.
pub fn return_freed_memory_early() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` only sets parameters, under the allocator's lock.
    unsafe {
        libc::mallopt(libc::M_TRIM_THRESHOLD, 4 << 20);
        libc::mallopt(libc::M_MMAP_THRESHOLD, 32 << 20);
    }
}

/// Returns all free pages to the system, also those in the middle of an arena.
pub fn return_freed_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` touches only free memory, under the allocator's locks.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Makes glibc's threads share this many arenas. Those that exist already remain in use.
#[cfg_attr(not(target_env = "gnu"), allow(unused_variables))]
pub fn limit_arenas(count: i32) {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` only sets a parameter, under the allocator's lock.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, count);
    }
}

/// Sends at most `length` bytes of a file without copying them. Returns 0 at the end of the file.
pub fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    mut position: u64,
    length: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(
        socket,
        file,
        Some(&mut position),
        length,
    )?)
}

/// Lowers this thread's priority (`nice`).
pub fn lower_thread_priority() {
    // A failure is harmless, because the thread also works at normal priority.
    let _ = rustix::process::setpriority_process(None, LOW_PRIORITY_NICENESS);
}

/// When this thread wakes, it waits for a free core or for its turn. Its share of the CPU time does not change.
pub fn disable_wakeup_preemption() {
    // SAFETY: the parameters are integers, for which zero is valid, and they outlive the call. A failure is harmless.
    unsafe {
        let parameters: libc::sched_param = std::mem::zeroed();
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_BATCH, &parameters);
    }
}

/// The highest soft limit of open files that can be set.
pub fn open_files_max(limit: Rlimit) -> Option<u64> {
    limit.maximum
}

/// The statistics of this process. Unavailable values are omitted from the metrics.
pub fn process(started_at: Timestamp) -> ProcessStats {
    let read = |name: &str| fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default();
    let status = read("status");
    let io = read("io");
    let kilobytes = |key| field(&status, key).map(|kilobytes| kilobytes * 1024);
    let files = fs::read_dir("/proc/self/fd").ok();
    ProcessStats {
        started_at,
        cpu_seconds: cpu_time(Path::new("/proc/self")).map(|time| time.as_secs_f64()),
        threads: field(&status, "Threads:"),
        // Exclude the descriptor of the directory itself.
        open_files: files.map(|files| files.count().saturating_sub(1) as u64),
        open_files_max: getrlimit(Resource::Nofile).current,
        virtual_bytes: kilobytes("VmSize:"),
        resident_bytes: kilobytes("VmRSS:"),
        anonymous_bytes: kilobytes("RssAnon:"),
        disk_read_bytes: field(&io, "read_bytes:"),
        disk_written_bytes: field(&io, "write_bytes:"),
    }
}

/// The resident memory. Unlike [`process`], this does not list the open files.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    Some(field(&status, "VmRSS:")? * 1024)
}

/// The first number in the line that starts with `key`.
fn field(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    line.split_whitespace().next()?.parse().ok()
}

/// The CPU time of a process or thread.
fn cpu_time(dir: &Path) -> Option<Duration> {
    let stat = fs::read_to_string(dir.join("stat")).ok()?;
    // The name is in parentheses and may contain any character.
    let (_, numbers) = stat.rsplit_once(')')?;
    let mut numbers = numbers.split_whitespace().skip(11);
    let mut next = || numbers.next()?.parse::<u64>().ok();
    let ticks = next()? + next()?;
    Some(Duration::from_secs_f64(ticks as f64 / TICKS_PER_SECOND))
}

/// The CPU time of all threads with this name.
pub fn threads_cpu_time(name: &str) -> Option<Duration> {
    let threads = fs::read_dir("/proc/self/task").ok()?;
    let paths = threads.flatten().map(|thread| thread.path());
    let has_name = |path: &std::path::PathBuf| {
        fs::read_to_string(path.join("comm")).is_ok_and(|comm| comm.trim_end() == name)
    };
    let times = paths.filter(has_name).filter_map(|path| cpu_time(&path));
    Some(times.sum())
}

/// One line for each thread of the process: its name and state, the kernel function that it waits in, and its CPU time.
pub fn describe_threads() -> Vec<String> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    let describe = |thread: fs::DirEntry| {
        let read = |name| fs::read_to_string(thread.path().join(name)).ok();
        let name = read("comm")?;
        let status = read("status")?;
        let state = status
            .lines()
            .find_map(|line| line.strip_prefix("State:"))?;
        let function = read("wchan").filter(|function| !["", "0"].contains(&function.as_str()));
        Some(format!(
            "thread {} {}: {}{}, {:.2} s of CPU",
            thread.file_name().display(),
            name.trim_end(),
            state.trim(),
            function.map_or_else(String::new, |function| format!(" in {function}")),
            cpu_time(&thread.path())?.as_secs_f64()
        ))
    };
    threads.flatten().filter_map(describe).collect()
}

/// A timer that one thread waits for, and that others can set without waking it.
pub struct Timer(OwnedFd);

impl Timer {
    pub fn new() -> io::Result<Timer> {
        let flags = libc::TFD_CLOEXEC | libc::TFD_NONBLOCK;
        // SAFETY: The call takes no pointer.
        let descriptor = unsafe { libc::timerfd_create(libc::CLOCK_MONOTONIC, flags) };
        if descriptor < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: The descriptor is open, and has no other owner.
        Ok(Timer(unsafe { OwnedFd::from_raw_fd(descriptor) }))
    }

    /// Replaces the deadline, even if it has passed.
    pub fn set(&self, delay: Duration) {
        let timespec = |time: Duration| libc::timespec {
            tv_sec: time.as_secs() as _,
            tv_nsec: time.subsec_nanos().into(),
        };
        let setting = libc::itimerspec {
            it_interval: timespec(Duration::ZERO),
            // Zero would disable the timer.
            it_value: timespec(delay.max(Duration::from_nanos(1))),
        };
        // SAFETY: `setting` outlives the call, and the last argument may be null. Only invalid arguments make it fail.
        unsafe {
            libc::timerfd_settime(
                self.0.as_raw_fd(),
                0,
                &raw const setting,
                std::ptr::null_mut(),
            );
        }
    }

    /// Waits for at most `timeout`, and returns whether the timer has expired. A signal can end the wait early.
    pub fn wait(&self, timeout: Duration) -> bool {
        let mut entry = libc::pollfd {
            fd: self.0.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        // SAFETY: The pointer refers to one entry, which outlives the call.
        let ready = unsafe { libc::poll(&raw mut entry, 1, timeout_ms) };
        ready > 0 && rustix::io::read(&self.0, &mut [0_u8; 8]).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_of_this_process_are_read() {
        let stats = process(Timestamp(5));
        assert!(
            stats.threads >= Some(1) && stats.open_files >= Some(3),
            "{stats:?}"
        );
        assert!(stats.anonymous_bytes < stats.resident_bytes, "{stats:?}");
        assert!(stats.resident_bytes < stats.virtual_bytes, "{stats:?}");
        assert!(stats.cpu_seconds.is_some() && stats.open_files_max.is_some());
        assert_eq!(field("VmRSS:\t  12 kB\n", "VmSize:"), None);
    }
}
