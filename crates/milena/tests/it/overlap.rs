//! Runs two tests for each core, because they wait about half of the time. With more, the nodes' threads of low priority
//! starve, and uploads time out.
//!
//! A variable in `.cargo/config.toml` could not depend on the machine, and the test harness has no other hook.

const THREADS: &str = "RUST_TEST_THREADS";

#[used]
#[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array"))]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
static BEFORE_MAIN: extern "C" fn() = set_test_threads;

extern "C" fn set_test_threads() {
    if std::env::var_os(THREADS).is_none() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        // SAFETY: before `main`, no other thread can read the environment.
        unsafe { std::env::set_var(THREADS, (2 * cores).to_string()) };
    }
}

#[test]
fn the_number_of_threads_is_set_before_main() {
    assert!(std::env::var_os(THREADS).is_some());
}
