//! Empties the cordoned log directories of one broker, and evens out the others.

use std::cmp::Reverse;

use crate::DirLoad;
use crate::bytes::TOLERANCE_BYTES_MIN;
use crate::dir_choice::best_dir;

/// A log directory that is online.
#[derive(Clone, Debug)]
pub struct LogDir {
    /// The bytes that its replicas may take, or `None` if that is unknown.
    pub capacity_bytes: Option<u64>,
    /// The size of each replica in it.
    pub replica_bytes: Vec<u64>,
    pub is_cordoned: bool,
}

/// Moves a replica to another directory. All fields are positions in the input of [`plan_log_dirs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirMove {
    pub from: usize,
    pub replica: usize,
    pub to: usize,
}

/// Moves every replica that fits into another directory out of the cordoned ones. Then plans moves until each of the
/// others is within 10 % of its share of the bytes, or no move brings it closer. The shares follow the capacities if all
/// of them are known, and are equal otherwise.
pub fn plan_log_dirs(dirs: &[LogDir]) -> Vec<DirMove> {
    let mut layout = Layout::new(dirs);
    layout.empty_cordoned();
    layout.even_out();
    let mut moves = layout.replicas;
    moves.retain(|replica| replica.from != replica.to);
    moves
}

struct Layout<'a> {
    dirs: &'a [LogDir],
    /// One entry for each directory that is not cordoned, with its position in `dirs`.
    loads: Vec<(usize, DirLoad)>,
    replicas: Vec<DirMove>,
}

impl<'a> Layout<'a> {
    fn new(dirs: &'a [LogDir]) -> Layout<'a> {
        let load = |dir: &LogDir| DirLoad {
            capacity_bytes: dir.capacity_bytes.unwrap_or(u64::MAX),
            bytes: dir.replica_bytes.iter().sum(),
            replicas: dir.replica_bytes.len(),
        };
        let usable = dirs.iter().enumerate().filter(|(_, dir)| !dir.is_cordoned);
        let replicas = dirs.iter().enumerate().flat_map(|(from, dir)| {
            (0..dir.replica_bytes.len()).map(move |replica| DirMove {
                from,
                replica,
                to: from,
            })
        });
        Layout {
            dirs,
            loads: usable.map(|(index, dir)| (index, load(dir))).collect(),
            replicas: replicas.collect(),
        }
    }

    fn empty_cordoned(&mut self) {
        let dirs = self.dirs;
        let replicas = self.replicas.iter_mut();
        let mut leaving: Vec<_> = replicas.filter(|it| dirs[it.from].is_cordoned).collect();
        // The largest go first, while there is space for them.
        leaving.sort_by_key(|replica| Reverse(size(dirs, replica)));
        for replica in leaving {
            let bytes = size(dirs, replica);
            let loads = self.loads.iter_mut().map(|(index, load)| (*index, load));
            if let Some((index, load)) = best_dir(loads, bytes) {
                load.add(bytes);
                replica.to = index;
            }
        }
    }

    fn even_out(&mut self) {
        let mut shares = self.shares();
        // Each move lowers the sum of the squared surpluses, so this loop ends.
        while let Some((position, to)) = self.next_move(&shares) {
            let replica = &mut self.replicas[position];
            let bytes = i128::from(size(self.dirs, replica));
            let from = std::mem::replace(&mut replica.to, to);
            for (dir, change) in [(from, -bytes), (to, bytes)] {
                shares[dir].as_mut().expect("it is not cordoned").surplus += change;
            }
        }
    }

    /// The position of a replica, and the emptiest directory that a move can help.
    fn next_move(&self, shares: &[Option<Share>]) -> Option<(usize, usize)> {
        let mut targets: Vec<(usize, Share)> = (0..)
            .zip(shares)
            .filter_map(|(index, share)| Some((index, (*share)?)))
            .collect();
        targets.sort_by_key(|(_, share)| share.surplus);
        targets.into_iter().find_map(|(to, target)| {
            let gains = self
                .replicas
                .iter()
                .enumerate()
                .filter_map(|(position, replica)| {
                    let gain = shares[replica.to]?.gain(target, size(self.dirs, replica).into())?;
                    Some((gain, position))
                });
            gains.max().map(|(_, position)| (position, to))
        })
    }

    /// One entry for each directory. A cordoned one has no share.
    fn shares(&self) -> Vec<Option<Share>> {
        let is_known = |(index, _): &(usize, DirLoad)| self.dirs[*index].capacity_bytes > Some(0);
        let is_weighted = self.loads.iter().all(is_known);
        let weight = |load: &DirLoad| i128::from(if is_weighted { load.capacity_bytes } else { 1 });
        let total_weight: i128 = self.loads.iter().map(|(_, load)| weight(load)).sum();
        let total: i128 = self
            .loads
            .iter()
            .map(|(_, load)| i128::from(load.bytes))
            .sum();
        let mut shares = vec![None; self.dirs.len()];
        for (index, load) in &self.loads {
            let bytes = total * weight(load) / total_weight;
            // If the whole broker exceeds its capacity, each directory may do so to the same degree.
            let excess_max = if is_weighted { 0 } else { i128::MIN };
            shares[*index] = Some(Share {
                surplus: i128::from(load.bytes) - bytes,
                surplus_max: (i128::from(load.capacity_bytes) - bytes).max(excess_max),
                tolerance: (bytes / 10).max(TOLERANCE_BYTES_MIN.into()),
            });
        }
        shares
    }
}

fn size(dirs: &[LogDir], replica: &DirMove) -> u64 {
    dirs[replica.from].replica_bytes[replica.replica]
}

/// How a directory's bytes compare with those that it should hold.
#[derive(Clone, Copy, Debug)]
struct Share {
    surplus: i128,
    /// The surplus at which the directory is full.
    surplus_max: i128,
    tolerance: i128,
}

impl Share {
    /// How much a move from this directory to `target` helps, or `None` if it is useless or does not fit.
    fn gain(self, target: Share, bytes: i128) -> Option<i128> {
        let is_needed = self.surplus > self.tolerance || -target.surplus > target.tolerance;
        let fits = target.surplus + bytes <= target.surplus_max;
        let gain = bytes * (self.surplus - target.surplus - bytes);
        (is_needed && fits && bytes >= target.tolerance / 1000 && gain > 0).then_some(gain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn dir(capacity_gib: Option<u64>, replicas_gib: &[u64]) -> LogDir {
        LogDir {
            capacity_bytes: capacity_gib.map(|gib| gib * GIB),
            replica_bytes: replicas_gib.iter().map(|gib| gib * GIB).collect(),
            is_cordoned: false,
        }
    }

    fn cordoned(replicas_gib: &[u64]) -> LogDir {
        LogDir {
            is_cordoned: true,
            ..dir(Some(1000), replicas_gib)
        }
    }

    fn destinations(dirs: &[LogDir]) -> Vec<usize> {
        plan_log_dirs(dirs).iter().map(|moved| moved.to).collect()
    }

    #[test]
    fn a_replica_is_not_moved_into_a_directory_that_is_too_small() {
        let large = dir(Some(400), &[50; 6]);
        let small = dir(Some(40), &[]);
        assert_eq!(plan_log_dirs(&[large.clone(), small.clone()]), []);
        assert_eq!(destinations(&[large, small, dir(Some(400), &[])]), [2; 3]);
    }

    #[test]
    fn a_cordoned_directory_is_emptied_as_far_as_its_replicas_fit() {
        let dirs = [
            cordoned(&[30, 60, 200]),
            dir(Some(35), &[]),
            dir(Some(70), &[]),
        ];
        assert_eq!(destinations(&dirs), [1, 2]);
        assert_eq!(plan_log_dirs(&[cordoned(&[1]), cordoned(&[])]), []);
        assert_eq!(plan_log_dirs(&[dir(Some(9), &[1; 8]), cordoned(&[])]), []);
    }

    #[test]
    fn empty_replicas_are_spread_over_the_directories() {
        let dirs = [cordoned(&[0; 4]), dir(Some(9), &[]), dir(Some(9), &[])];
        assert_eq!(destinations(&dirs), [1, 2, 1, 2]);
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
