//! Checks that the nodes' metadata logs are identical wherever they overlap.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use milena_raft::BATCH_BYTES_MAX;
use milena_records::batches;

/// Batches by base offset, over all segments.
fn read(dir: &Path) -> Result<BTreeMap<i64, Vec<u8>>, String> {
    let mut found = BTreeMap::new();
    let entries = fs::read_dir(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    for entry in entries {
        let path = entry.map_err(|e| e.to_string())?.path();
        if path.extension().is_none_or(|extension| extension != "log") {
            continue;
        }
        let bytes = fs::read(&path).map_err(|e| e.to_string())?;
        for batch in batches(Bytes::from(bytes)) {
            let Ok(batch) = batch else { break };
            let bytes = batch.bytes();
            assert!(bytes.len() <= BATCH_BYTES_MAX);
            found.insert(batch.header().base_offset().0, bytes.to_vec());
        }
    }
    Ok(found)
}

/// Returns the number of compared batches. The last batch of each log may be uncommitted and may differ.
pub fn agree(dirs: &[PathBuf]) -> Result<usize, String> {
    let logs: Result<Vec<_>, String> = dirs.iter().map(|dir| read(dir)).collect();
    compare(&logs?, dirs)
}

fn compare(logs: &[BTreeMap<i64, Vec<u8>>], dirs: &[PathBuf]) -> Result<usize, String> {
    let common_end = logs.iter().filter_map(|log| log.last_key_value());
    let common_end = common_end.map(|(base, _)| *base).min().unwrap_or(0);
    let mut bases = logs[0].range(..common_end).map(|(base, _)| base);
    if !bases.any(|base| logs.iter().all(|log| log.contains_key(base))) {
        return Err("the metadata logs have no batch in common".into());
    }
    let mut compared = 0;
    let mut seen: BTreeMap<i64, (usize, &Vec<u8>)> = BTreeMap::new();
    for (at, log) in logs.iter().enumerate() {
        for (base, bytes) in log.range(..common_end) {
            match seen.get(base) {
                Some((other, known)) if *known != bytes => {
                    return Err(format!(
                        "the batch at offset {base} differs between {} and {}",
                        dirs[*other].display(),
                        dirs[at].display()
                    ));
                }
                Some(_) => compared += 1,
                None => drop(seen.insert(*base, (at, bytes))),
            }
        }
    }
    Ok(compared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_that_do_not_overlap_do_not_agree() {
        let log = |bases: &[i64]| bases.iter().map(|base| (*base, vec![1])).collect();
        let dirs = ["a", "b"].map(PathBuf::from);
        let beside = |bases| compare(&[log(&[0, 1, 2]), log(bases)], &dirs);
        assert_eq!(beside(&[1, 2]), Ok(1));
        assert!(beside(&[]).is_err());
        assert!(beside(&[5, 6]).is_err());
    }
}
