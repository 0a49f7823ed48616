//! A library for `LD_PRELOAD` that delays each `fsync` and `fdatasync` of a process, as a slower disk would.
//!
//! `SYNC_DELAY_FILE` names a file with the delay in microseconds. Each call reads it, so that a running broker can be
//! measured with several delays.

use std::time::Duration;
use std::{env, fs, thread};

use libc::{c_int, c_long};

fn configured_delay() -> Option<Duration> {
    let text = fs::read_to_string(env::var_os("SYNC_DELAY_FILE")?).ok()?;
    let micros = text.parse().ok()?;
    Some(Duration::from_micros(micros))
}

fn delayed(system_call: c_long, descriptor: c_int) -> c_int {
    thread::sleep(configured_delay().unwrap_or_default());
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
