//! Evens out the log directories of one broker.

use crate::bytes::TOLERANCE_BYTES_MIN;

/// A log directory that is online and not cordoned.
#[derive(Clone, Debug)]
pub struct LogDir {
    /// The size of the directory's volume, or `None` if that is unknown.
    pub capacity_bytes: Option<u64>,
    /// The size of each replica in it.
    pub replica_bytes: Vec<u64>,
}

/// Moves a replica to another directory. All fields are positions in the input of [`plan_log_dirs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirMove {
    pub from: usize,
    pub replica: usize,
    pub to: usize,
}

/// Plans moves until each directory is within 10 % of its share of the bytes, or no move brings the fullest or the
/// emptiest closer. The shares follow the capacities if all of them are known, and are equal otherwise.
pub fn plan_log_dirs(dirs: &[LogDir]) -> Vec<DirMove> {
    let shares = shares(dirs);
    let bytes = |dir: &LogDir| {
        dir.replica_bytes
            .iter()
            .map(|bytes| i128::from(*bytes))
            .sum::<i128>()
    };
    let mut surplus: Vec<i128> = dirs
        .iter()
        .zip(&shares)
        .map(|(dir, share)| bytes(dir) - share)
        .collect();
    let replicas = dirs.iter().enumerate().flat_map(|(from, dir)| {
        (0..dir.replica_bytes.len()).map(move |replica| DirMove {
            from,
            replica,
            to: from,
        })
    });
    let mut replicas: Vec<DirMove> = replicas.collect();
    let size = |replica: &DirMove| i128::from(dirs[replica.from].replica_bytes[replica.replica]);
    let tolerance = |dir: usize| (shares[dir] / 10).max(TOLERANCE_BYTES_MIN.into());
    // Each move lowers the sum of the squared surpluses, so this loop ends.
    while (0..dirs.len()).any(|dir| surplus[dir].abs() > tolerance(dir)) {
        let emptiest = (0..dirs.len())
            .min_by_key(|dir| surplus[*dir])
            .expect("there is a directory");
        let gain = |replica: &DirMove| {
            size(replica) * (surplus[replica.to] - surplus[emptiest] - size(replica))
        };
        let useful = replicas
            .iter_mut()
            .filter(|replica| size(replica) >= tolerance(emptiest) / 1000 && gain(replica) > 0);
        let Some(best) = useful.max_by_key(|replica| gain(replica)) else {
            break;
        };
        surplus[best.to] -= size(best);
        surplus[emptiest] += size(best);
        best.to = emptiest;
    }
    replicas.retain(|replica| replica.from != replica.to);
    replicas
}

/// The bytes that each directory should hold.
fn shares(dirs: &[LogDir]) -> Vec<i128> {
    let capacities: Option<Vec<u64>> = dirs
        .iter()
        .map(|dir| dir.capacity_bytes.filter(|bytes| *bytes > 0))
        .collect();
    let weights = capacities.unwrap_or_else(|| vec![1; dirs.len()]);
    let total_weight: i128 = weights.iter().map(|weight| i128::from(*weight)).sum();
    let total: i128 = dirs
        .iter()
        .flat_map(|dir| &dir.replica_bytes)
        .map(|bytes| i128::from(*bytes))
        .sum();
    weights
        .iter()
        .map(|weight| total * i128::from(*weight) / total_weight)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn dir(capacity_gib: Option<u64>, replicas_gib: &[u64]) -> LogDir {
        LogDir {
            capacity_bytes: capacity_gib.map(|gib| gib * GIB),
            replica_bytes: replicas_gib.iter().map(|gib| gib * GIB).collect(),
        }
    }

    #[test]
    fn an_empty_directory_is_filled_in_proportion_to_its_capacity() {
        let equal = [dir(None, &[1; 12]), dir(Some(300), &[])];
        assert_eq!(plan_log_dirs(&equal).len(), 6);
        let larger = [dir(Some(100), &[1; 12]), dir(Some(300), &[])];
        assert_eq!(plan_log_dirs(&larger).len(), 9);
    }

    #[test]
    fn nothing_moves_if_no_move_helps() {
        assert_eq!(plan_log_dirs(&[dir(None, &[10]), dir(None, &[])]), []);
        assert_eq!(
            plan_log_dirs(&[dir(None, &[5, 5, 1]), dir(None, &[10])]),
            []
        );
        assert_eq!(plan_log_dirs(&[]), []);
    }
}
