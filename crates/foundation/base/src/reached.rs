//! Coverage markers for rare branches, so that the simulator can report those that no seed has reached. The simulator
//! finds the names in the source, so each must be a literal argument of [`reached`]. Like plants, they exist only in
//! the simulator's build.

#[cfg(feature = "plants")]
mod coverage {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    thread_local!(static REACHED: RefCell<BTreeSet<&'static str>> = const { RefCell::new(BTreeSet::new()) });

    /// Notes that this thread took the branch of this name.
    pub fn reached(branch: &'static str) {
        REACHED.with_borrow_mut(|reached| reached.insert(branch));
    }

    /// The branches that this thread took since the last call.
    pub fn take_reached() -> BTreeSet<&'static str> {
        REACHED.take()
    }
}

#[cfg(not(feature = "plants"))]
mod coverage {

    use std::collections::BTreeSet;

    /// Notes that this thread took the branch of this name.
    #[inline(always)]
    pub const fn reached(_: &'static str) {}

    /// The branches that this thread took since the last call.
    pub fn take_reached() -> BTreeSet<&'static str> {
        BTreeSet::new()
    }
}

pub use coverage::{reached, take_reached};
