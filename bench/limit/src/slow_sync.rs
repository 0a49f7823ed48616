//! A library for `LD_PRELOAD` that delays each `fsync` and `fdatasync` of a process, as a slower disk would.
//!
//! `SYNC_DELAY_FILE` names a file with the delay in microseconds. Each call reads it, so that a running broker can be
//! measured with several delays. If a space and a directory follow, only the files in that directory are delayed.

use std::time::Duration;
use std::{env, fs, thread};

use libc::{c_int, c_long};

fn configured_delay(descriptor: c_int) -> Option<Duration> {
    let text = fs::read_to_string(env::var_os("SYNC_DELAY_FILE")?).ok()?;
    let (micros, directory) = text.split_once(' ').unwrap_or((&text, ""));
    let path = || fs::read_link(format!("/proc/self/fd/{descriptor}"));
    let applies = directory.is_empty() || path().is_ok_and(|path| path.starts_with(directory));
    let micros = micros.parse().ok().filter(|_| applies)?;
    Some(Duration::from_micros(micros))
}

fn delayed(system_call: c_long, descriptor: c_int) -> c_int {
    thread::sleep(configured_delay(descriptor).unwrap_or_default());
    // SAFETY: Both system calls take only a file descriptor, which the kernel validates.
    unsafe { libc::syscall(system_call, descriptor) as c_int }
}

#[unsafe(no_mangle)]
pub extern "C" fn fsync(descriptor: c_int) -> c_int {
    delayed(libc::SYS_fsync, descriptor)
}

#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    delayed(libc::SYS_fdatasync, descriptor)
}
