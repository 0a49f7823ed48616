//! Measures how many synced appends per second a disk gives concurrent writers that each have their own file.
//!
//!   syncs EMPTY_DIRECTORY WRITERS SECONDS

use std::error::Error;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// The size of a batch with one JSON record.
const APPEND_BYTES: usize = 270;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, writers, seconds] = &arguments[..] else {
        return Err("usage: syncs EMPTY_DIRECTORY WRITERS SECONDS".into());
    };
    let create = |index: usize| File::create_new(Path::new(directory).join(index.to_string()));
    let files = (0..writers.parse()?).map(create);
    let files = files.collect::<io::Result<Vec<_>>>()?;
    files.iter().try_for_each(File::sync_all)?;
    let begun = Instant::now();
    let end = begun + Duration::try_from_secs_f64(seconds.parse()?)?;
    let spawn = |file| thread::spawn(move || append_until(file, end));
    let threads: Vec<_> = files.into_iter().map(spawn).collect();
    let mut appends = 0;
    for writer in threads {
        appends += writer.join().expect("a writer does not panic")?;
    }
    println!("{}", appends as f64 / begun.elapsed().as_secs_f64());
    Ok(())
}

/// Returns the number of appends.
fn append_until(mut file: File, end: Instant) -> io::Result<u64> {
    let mut appends = 0;
    while Instant::now() < end {
        file.write_all(&[7; APPEND_BYTES])?;
        file.sync_data()?;
        appends += 1;
    }
    Ok(appends)
}
