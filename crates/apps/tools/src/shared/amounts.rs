//! Formats sizes for people.

pub fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    match (bytes.max(1).ilog2() / 10).min(5) {
        0 => format!("{bytes} B"),
        power => format!(
            "{:.1} {}",
            bytes as f64 / 1024_f64.powi(power as i32),
            UNITS[power as usize - 1]
        ),
    }
}
