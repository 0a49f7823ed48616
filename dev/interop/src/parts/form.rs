//! Selects how many of a part's cases run.

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// What CI runs: one case for each capability.
    Short,
    /// What `--long` runs: all cases.
    Long,
}

impl Form {
    /// The short form has only the first `short_count` cases.
    pub fn select<T>(
        self,
        cases: impl IntoIterator<Item = T>,
        short_count: usize,
    ) -> impl Iterator<Item = T> {
        cases.into_iter().take(match self {
            Form::Short => short_count,
            Form::Long => usize::MAX,
        })
    }
}
